//! `cargo xtask bench`: the figures of docs/benchmarks.md, as ratios to a baseline in the same run. Owns what is measured and how it is reported;
//! must never tune the product for it: it starts the release binary as a user does.

mod background_load;
mod balance;
pub mod calls;
mod change;
mod chart;
mod cluster;
mod cores;
pub mod drones;
mod edge;
mod frameworks;
mod growth;
mod headline;
mod hollow;
mod hostile;
mod javascript;
mod jobs;
mod language;
mod log_export;
mod lost;
mod memory;
mod neighbors;
mod nodes;
mod programs;
mod python;
mod recovery;
mod releases;
mod report;
mod rollout;
mod rust;
pub mod server;
mod servers;
mod shares;
mod step;
mod volumes;
mod wrk;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};

use Measure::{Several, Single, Whole};
use report::Section;
use server::Bench;

/// Usage of `bench`.
const USAGE: &str = "usage: cargo xtask bench [BENCHMARK] [OPTIONS]

Cost (most need wrk):
  headline    the default: the main figures at the top of docs/benchmarks.md, and their chart (needs nginx and openssl)
  calls       CPU time per request on three nodes, with a hop, a link, a Store or a Queue (some rows need npm, wasmtime or nginx)
              --only: hello, hop, link-local, link-remote, read, read-keyvalue, write, write-keyvalue, message, each also with -js;
              hello-reused, allocate, dependency, dependency-calls, read-spread, read-equal,
              idle, hop-nginx, hello-wasmtime, hello-reused-wasmtime, hello-js-wasmtime,
              link-remote-wasmtime, link-remote-js-wasmtime; hello-proxied, hello-reused-proxied (nginx in front of wasmtime)
  change      CPU time of one more `apply` on a worker and on the leader, with 100 and 2,000 apps and --workers (30)
  rollout     time from `shoal apply` of compiled code to its first response
  drones      reports per second through the drone tracker on three nodes
  javascript  a TypeScript service compared with Node.js: an edit, a request, and the memory of --apps (100) services
  python      a Flask service compared with gunicorn: an edit and a request
  rust        an axum service with `listen` compared with nginx in front of wasmtime and of the native program (needs PostgreSQL)
  servers     FastAPI, `ws` and grpc-go with `listen`, compared with their native processes (needs npm, Python and Debian's grpc-go)
  frameworks  programs with the manifests that `shoal init` writes (needs npm, Python and Go)
              --only: flask, django, fastapi, express, nestjs (first request); burst, memory, burst-plain, leaving (Flask);
              go, hono (CPU time)
  growth      many operations at a usual size and at ten times that size, beside a baseline, the worst first
              (needs npm, Python, Go, curl and docker-registry)
              --only: a name in its table, or an interface: cli, api, gateway, rust, go, javascript, python

Load:
  edge        files, rate limits, --sockets (10000) WebSockets and upstreams (needs wrk and nginx)
              --only: files, limit, idle, chat, broadcast, upstream, failover, tunnels
  balance     the share of requests that three nodes forward, under equal load and with one entry node (needs wrk)
  cores       requests per second on 1, 2, 4 and more cores, on one node and across a hop (needs wrk and taskset)
  step        a sudden load of 3,000 requests per second on an autoscaled component (needs wrk)
  neighbors   how guests that use much CPU time and memory affect `hello`, and how `resources.cpu` divides a node (needs wrk)
  density     busy apps with default settings on nodes with 1 and 4 GiB (needs root)
  overload    guests that request three times their node's memory, next to a guest with reserved memory (needs root)
  hostile     resources that a worker leaks in --rounds rounds of hostile guests; a full run has 10000 (needs root)
  hollow      --nodes (5000) simulated workers, --ingress (50) of them with ingress, with --apps (10000) and --instances (150000)
              --only: idle, apply, rollout, commands, node, quarter, leader; SHOAL_SCENARIO_SECONDS (600) limits each

Faults:
  releases    failed requests when a release fails or hangs, at 1,000 requests per second
  recovery    time from `kill -9` of the worker process to the next response
  lost        time from the loss of a machine until its instances run elsewhere
  nodes       --workers (40) and --apps (1000) under traffic, while machines are killed and return
  cluster     leadership transfers and killed leaders on three servers (200 kills with --rounds 5)
  store       writes, reads and killed leaders of a Store, compared with etcd (needs etcd)
  stalls      writes and killed leaders of a Store while all servers stall, compared with etcd (needs etcd)
  volumes     SQLite on a Volume of three servers, compared with a Store (needs clang, wasi-libc and Python)
              --only: latency, inserts (64 clients), lost (the machine of a Volume with 256 MiB), release (Django)
  logs        log lines lost in a collector outage of one minute, and the CPU time of exporting 1,000 lines per second (needs wrk)
  jobs        100,000 tasks while a worker and the leader are killed

Options:
  --rounds N        number of rounds (5)
  --seconds N       duration of a round (5; 2 for edge)
  --only PART       run only this part; can be repeated
  --binary BINARY   measure BINARY instead of a new release build; SHOAL_BINARY does the same
  --against BINARY  also measure BINARY, such as an older release, and show the ratios
  --write           update the tables of this benchmark in docs/benchmarks.md";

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

/// The default size of `nodes`.
const WORKERS: usize = 40;

const BENCHMARKS: &[(&str, Measure)] = &[
    ("headline", Single(|bench, options| headline::measure(bench, options.rounds, options.seconds))),
    ("change", Single(|bench, options| change::measure(bench, options.workers.unwrap_or(change::WORKERS), options.rounds))),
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
    ("jobs", Single(|bench, _| jobs::measure(bench))),
    ("density", Single(|bench, options| memory::density(bench, options.seconds))),
    ("overload", Single(|bench, options| memory::overload(bench, options.seconds))),
    ("javascript", Single(|bench, options| javascript::measure(bench, options.rounds, options.seconds, options.apps))),
    ("python", Single(|bench, options| python::measure(bench, options.rounds, options.seconds))),
    ("rust", Single(|bench, options| rust::measure(bench, options.rounds, options.seconds))),
    ("servers", Single(|bench, options| servers::measure(bench, options.rounds, options.seconds))),
    ("frameworks", Single(|bench, options| frameworks::measure(bench, options.rounds, options.seconds, &options.only))),
    ("growth", Single(growth::measure)),
    ("logs", Single(|bench, options| log_export::measure(bench, options.rounds, options.seconds))),
    ("balance", Single(|bench, options| balance::measure(bench, options.rounds, options.seconds))),
    ("cores", Single(|bench, options| cores::measure(bench, options.rounds, options.seconds))),
    ("step", Single(|bench, options| step::measure(bench, options.rounds, options.seconds))),
    ("lost", Single(|bench, options| lost::measure(bench, options.rounds * 2))),
    ("nodes", Single(|bench, options| nodes::measure(bench, options.workers.unwrap_or(WORKERS), options.apps))),
    ("hollow", Single(|bench, options| hollow::measure(bench, options.hollow, &options.only))),
    ("hostile", Single(|bench, options| hostile::measure(bench, options.rounds))),
    ("cluster", Several(|bench, options| cluster::measure(bench, options.rounds))),
    ("store", Several(|bench, options| cluster::measure_stores(bench, options.rounds))),
    ("volumes", Several(|bench, options| volumes::measure(bench, options.rounds, options.seconds, &options.only))),
    ("stalls", Single(|bench, options| cluster::figure(bench, "stalls", options.rounds * 2))),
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
    /// The parts of `edge` and `volumes`, the rows of `calls`, `frameworks` and `growth`, or the scenarios of `hollow`; empty for all.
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
    if !["javascript", "python", "rust", "servers", "frameworks", "growth", "volumes"].contains(&options.selection.as_str()) {
        crate::guests::run(root)?;
    }
    let given = options.binary.clone().or_else(|| std::env::var_os("SHOAL_BINARY").map(PathBuf::from));
    let shoal = given.map_or_else(|| programs::build(root, "shoal"), Ok)?;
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
            "--ingress" => options.hollow.with_ingress = value()?.parse().context(USAGE)?,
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
        "growth" => growth::has_row(only),
        "volumes" => volumes::PARTS.contains(&only),
        _ => false,
    };
    ensure!(options.only.iter().all(|only| is_part(only) || is_scenario(only) || is_row(only)), USAGE);
    ensure!(!options.write || options.against.is_none(), "the page has the figures of one program: leave out --write or --against");
    (options.seconds, options.edge_seconds) = (seconds.unwrap_or(5), seconds.unwrap_or(2));
    Ok(options)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_usage_lists_exactly_the_benchmarks() {
        let first_words = USAGE.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
        let listed: BTreeSet<&str> = first_words.filter(|word| word.starts_with(char::is_alphabetic)).collect();
        assert_eq!(listed, BENCHMARKS.iter().map(|(name, _)| *name).collect::<BTreeSet<_>>());
    }
}
