//! `cargo xtask bench`: the figures of docs/benchmarks.md, as ratios to a baseline in the same run. Owns what is measured and how it is reported;
//! must never tune the product for it: it starts the release binary as a user does.

mod background_load;
pub mod calls;
mod change;
mod chart;
mod client;
mod cluster;
mod cold;
pub mod drones;
mod edge;
mod endpoints;
mod frameworks;
mod headline;
mod hollow;
mod hostile;
mod idle;
mod javascript;
mod jobs;
mod language;
mod lost;
mod machines;
mod many;
mod memory;
mod neighbors;
mod nginx;
mod nodes;
pub mod processes;
mod programs;
mod proxy;
mod pull;
mod python;
mod recovery;
mod releases;
mod report;
mod requests;
mod rollout;
pub mod server;
mod shares;
mod step;
mod wrk;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};

use Measure::{Several, Single, Whole};
use report::Section;
use server::Bench;

/// Usage of `bench`.
const USAGE: &str =
    "usage: cargo xtask bench [headline|requests|change|rollout|releases|recovery|neighbors|jobs|cold|idle|many|density|overload|javascript|python|frameworks|endpoints|step|lost|nodes|machines|hollow|pull|cluster|store|hostile|edge|calls|drones] [--rounds N] [--seconds N]
                         [--workers N] [--nodes N] [--apps N] [--instances N] [--only PART] [--sockets N]
                         [--binary BINARY] [--against BINARY] [--write]
  headline   the ten figures that docs/benchmarks.md opens with, and their chart; the default (needs wrk, nginx and openssl)
  change     what one more `apply` costs a worker and the leader, beside 100 and 2,000 apps on --workers (30)
  requests   CPU per request of `hello` against `wasmtime serve` 48, interleaved (needs wrk)
  rollout    from `shoal apply` of compiled code to its first 200
  releases   what a release that fails or hangs costs at 1,000 requests a second
  recovery   from `kill -9` of the worker to the next 200
  neighbors  what `hello` notices of guests that burn processor time and take memory, and how a busy node divides its
             processors by `resources.cpu` between services and Jobs (needs wrk)
  jobs       tasks per second, the first line of a run, lateness of schedules, 100,000 tasks through a killed worker and leader
  hostile    whether anything is left of attacking guests after --rounds rounds (10000 are meant)
  cold       the first request after code was unloaded
  idle       what 1,000 deployed apps of different artifacts cost while nobody asks for them
  cluster    three servers: beginning, idle, writes, transfers, killed leaders (needs perf; 200 kills with --rounds 5)
  store      writes, reads and killed leaders of a Store, beside etcd (needs etcd), messages through a Queue, and a Store in PostgreSQL
             beside pgbench (needs postgresql and 7 GiB of disk)
  many       10,000 apps over 100 artifacts: deploy, list, route
  density    busy apps with default settings on nodes of 1 and 4 GiB (needs root)
  javascript a service in TypeScript beside Node.js: an edit, a request, the memory of 100, or of fewer --apps (needs wrk)
  python     a service with Flask beside gunicorn: an edit and a request (needs wrk)
  frameworks programs under the manifests of `shoal init`, each beside its goal (needs wrk, npm, Python and Go). --only, which can be
             repeated, selects rows: the first request of flask, django, fastapi, express and nestjs; burst, memory, burst-plain
             and leaving with Flask; the CPU time of go and hono
  overload   guests that ask for three times the memory of their node, beside one with a booking (needs root)
  endpoints  from the first answer of a new instance until all gateways use it
  step       3,000 requests a second all at once, on a component that grows with load (needs wrk)
  lost       from the loss of a machine until its instances run elsewhere
  nodes      three servers, --workers (40) and --apps (1000) under traffic: machines are killed and return
  machines   `shoal node autoscale` from 3 to --workers (40) machines and back, under rising and falling load
  hollow     three servers, three workers and --nodes (5000) that run no guests, with --apps (10000) and --instances (150000).
             They join and deploy; --only, which can be repeated, selects among idle, apply, rollout, commands, node, quarter and
             leader. SHOAL_SCENARIO_SECONDS (600) limits each
  pull       50 MiB from a registry, beside skopeo (needs it and docker-registry)
  edge       files beside nginx, route policies, --sockets (10000) WebSockets and certificates, each beside its goal (needs wrk and
             openssl; nginx, pebble and curl for their parts). --only, which can be repeated, selects among files,
             policies, limit, idle, chat, broadcast, certificate, upstream, failover and tunnels
  calls      CPU per request on three nodes with a hop, a link, a Store or a Queue, from Rust and JavaScript, each beside its goal (needs
             wrk; npm, wasmtime, nginx and etcd for their rows). --only, which can be repeated, selects rows: hello, hop,
             link-local, link-remote, read, read-keyvalue, write, write-keyvalue and message, each also with -js; hello-reused, read-spread,
             hello-wasmtime, hello-reused-wasmtime, hello-js-wasmtime, link-remote-wasmtime, link-remote-js-wasmtime, hop-nginx, read-etcd, write-etcd and idle
  drones     reports a second through the drone tracker on three nodes
  --binary   measure the program BINARY instead of building one, as SHOAL_BINARY does
  --against  measure the program BINARY in the same run, such as an older one or one without a profile, and show the ratios
  --write    replace the tables that docs/benchmarks.md has of these figures, with their date";

/// What a benchmark works with.
struct Context<'a> {
    root: &'a Path,
    bench: &'a Bench,
    old: Option<&'a Bench>,
    options: &'a Options,
}

/// How a benchmark is run.
enum Measure {
    /// For one program, and then for the older one.
    Single(fn(&Bench, &Options) -> Result<Section>),
    /// The same with several tables.
    Several(fn(&Bench, &Options) -> Result<Vec<Section>>),
    /// Once; it alternates with an older program by itself, or has other baselines.
    Whole(fn(&Context<'_>) -> Result<Vec<Section>>),
}

/// Of `nodes` and `machines`.
const WORKERS: usize = 40;

const BENCHMARKS: [(&str, Measure); 30] = [
    ("headline", Single(|bench, options| headline::measure(bench, options.rounds, options.seconds))),
    ("change", Single(|bench, options| change::measure(bench, options.workers.unwrap_or(change::WORKERS), options.rounds))),
    ("requests", Whole(|run| Ok(vec![requests::measure(run.bench, run.old, run.options.rounds, run.options.seconds)?]))),
    (
        "calls",
        Whole(|&Context { root, bench, old, options }| {
            let run = calls::Run { root, bench, old, rounds: options.rounds, seconds: options.seconds };
            Ok(vec![calls::measure(&run, &options.only)?])
        }),
    ),
    ("drones", Whole(|run| Ok(vec![drones::measure(run.root, run.bench, run.old, run.options.rounds)?]))),
    ("rollout", Single(|bench, options| rollout::measure(bench, options.rounds * 8))),
    ("releases", Single(|bench, _| releases::measure(bench))),
    ("recovery", Single(|bench, options| recovery::measure(bench, options.rounds * 2))),
    ("neighbors", Single(|bench, options| neighbors::measure(bench, options.rounds, options.seconds))),
    ("neighbors", Single(|bench, options| shares::measure(bench, options.rounds, options.seconds))),
    ("jobs", Single(|bench, options| jobs::measure(bench, options.rounds))),
    ("cold", Single(|bench, options| cold::measure(bench, options.rounds * 40))),
    ("idle", Single(|bench, _| idle::measure(bench, 1_000))),
    ("many", Single(|bench, _| many::measure(bench, 10_000, 100))),
    ("density", Single(|bench, options| memory::density(bench, options.seconds))),
    ("overload", Single(|bench, options| memory::overload(bench, options.seconds))),
    ("javascript", Single(|bench, options| javascript::measure(bench, options.rounds, options.seconds, options.apps))),
    ("python", Single(|bench, options| python::measure(bench, options.rounds, options.seconds))),
    ("frameworks", Single(|bench, options| frameworks::measure(bench, options.rounds, options.seconds, &options.only))),
    ("endpoints", Single(|bench, options| endpoints::measure(bench, options.rounds * 20))),
    ("step", Single(|bench, options| step::measure(bench, options.rounds, options.seconds))),
    ("lost", Single(|bench, options| lost::measure(bench, options.rounds * 2))),
    ("nodes", Single(|bench, options| nodes::measure(bench, options.workers.unwrap_or(WORKERS), options.apps))),
    ("machines", Single(|bench, options| machines::measure(bench, options.workers.unwrap_or(WORKERS)))),
    ("hollow", Single(|bench, options| hollow::measure(bench, options.hollow, &options.only))),
    ("pull", Single(|bench, options| pull::measure(bench, options.rounds * 3))),
    ("hostile", Single(|bench, options| hostile::measure(bench, options.rounds))),
    ("cluster", Several(|bench, options| cluster::measure(bench, options.rounds))),
    ("store", Several(|bench, options| cluster::measure_stores(bench, options.rounds))),
    (
        "edge",
        Whole(|&Context { bench, old, options, .. }| {
            let run = edge::Run { bench, old, rounds: options.rounds, seconds: options.edge_seconds, sockets: options.sockets };
            Ok(vec![edge::measure(&run, &options.only)?])
        }),
    ),
];

/// Options of a run.
#[derive(Default)]
struct Options {
    selection: String,
    rounds: usize,
    seconds: u64,
    /// `edge` has many subjects, and short rounds keep those that it compares close in time.
    edge_seconds: u64,
    workers: Option<usize>,
    apps: usize,
    hollow: hollow::Size,
    /// The parts of `edge`, the rows of `calls` and `frameworks`, or the scenarios of `hollow`; empty for all.
    only: Vec<String>,
    sockets: usize,
    binary: Option<PathBuf>,
    against: Option<PathBuf>,
    write: bool,
}

/// Runs the selected benchmarks and prints their tables.
///
/// # Errors
/// A tool is missing, a build fails, a server does not start, or a request fails.
pub fn run(root: &Path, arguments: &[String]) -> Result<()> {
    let options = parse(arguments)?;
    // These build their own components.
    if !["javascript", "python", "frameworks"].contains(&options.selection.as_str()) {
        crate::guests::run(root)?;
    }
    let given = options.binary.clone().or_else(|| std::env::var_os("SHOAL_BINARY").map(PathBuf::from));
    let shoal = given.map_or_else(|| programs::build(root, &["shoal", "cluster-tests"], "shoal"), Ok)?;
    let guests = root.join("sample-apps/target/wasm32-wasip2/release");
    let old = options.against.clone().map(|shoal| Bench { shoal, guests: guests.clone() });
    let bench = Bench { shoal, guests };
    let context = Context { root, bench: &bench, old: old.as_ref(), options: &options };
    for (_, measure) in BENCHMARKS.iter().filter(|(name, _)| options.selection == *name) {
        let sections = measure.run(&context)?;
        sections.iter().for_each(Section::print);
        if options.write {
            report::write(&root.join("docs/benchmarks.md"), &sections)?;
        }
    }
    Ok(())
}

impl Measure {
    fn run(&self, context: &Context<'_>) -> Result<Vec<Section>> {
        let of = |bench| match self {
            Single(measure) => Ok(vec![measure(bench, context.options)?]),
            Several(measure) => measure(bench, context.options),
            Whole(measure) => measure(context),
        };
        let new = of(context.bench)?;
        match context.old.filter(|_| !matches!(self, Whole(_))) {
            Some(old) => Ok(new.into_iter().zip(of(old)?).map(|(new, old)| new.compare_with(&old)).collect()),
            None => Ok(new),
        }
    }
}

fn parse(arguments: &[String]) -> Result<Options> {
    let mut options = Options { selection: "headline".into(), rounds: 5, apps: 1_000, sockets: 10_000, ..Options::default() };
    let mut seconds = None;
    let mut rest = arguments.iter();
    while let Some(argument) = rest.next() {
        let mut value = || rest.next().context(USAGE);
        match argument.as_str() {
            name if BENCHMARKS.iter().any(|(known, _)| *known == name) => options.selection.clone_from(argument),
            "--rounds" => options.rounds = value()?.parse::<usize>().context(USAGE)?.clamp(1, 100_000),
            "--seconds" => seconds = Some(value()?.parse::<u64>().context(USAGE)?.clamp(1, 600)),
            "--workers" => options.workers = Some(value()?.parse::<usize>().context(USAGE)?.clamp(4, 500)),
            "--apps" => {
                options.hollow.apps = value()?.parse().context(USAGE)?;
                options.apps = options.hollow.apps.clamp(1, 9_000);
            }
            "--nodes" => options.hollow.nodes = value()?.parse().context(USAGE)?,
            "--instances" => options.hollow.instances = value()?.parse().context(USAGE)?,
            "--only" => options.only.push(value()?.clone()),
            "--sockets" => options.sockets = value()?.parse::<usize>().context(USAGE)?.clamp(10, 25_000),
            "--binary" => options.binary = Some(value()?.into()),
            "--against" => options.against = Some(value()?.into()),
            "--write" => options.write = true,
            _ => bail!(USAGE),
        }
    }
    let is_edge = options.selection == "edge";
    let is_part = |only: &str| is_edge && edge::PARTS.iter().any(|(name, _)| *name == only);
    let is_scenario = |only: &str| options.selection == "hollow" && hollow::SCENARIOS.contains(&only);
    let is_row = |only: &str| match options.selection.as_str() {
        "calls" => calls::has_row(only),
        "frameworks" => frameworks::has_row(only),
        _ => false,
    };
    ensure!(options.only.iter().all(|only| is_part(only) || is_scenario(only) || is_row(only)), USAGE);
    ensure!(!options.write || options.against.is_none(), "the page has the figures of one program: leave out --write or --against");
    (options.seconds, options.edge_seconds) = (seconds.unwrap_or(5), seconds.unwrap_or(2));
    Ok(options)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_every_benchmark_of_the_usage() {
        let (_, rest) = USAGE.split_once('[').unwrap();
        for name in rest.split_once(']').unwrap().0.split('|') {
            assert!(parse(&[name.to_owned()]).is_ok_and(|options| options.selection == name), "{name}");
        }
    }
}
