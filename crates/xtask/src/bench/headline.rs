//! The main figures that docs/benchmarks.md opens with, from parts of other benchmarks. Must never put unlike things side by side, such as a
//! reused sandbox and a fresh one.

use anyhow::Result;

use super::{
    background_load::BackgroundLoad,
    calls, change,
    chart::{self, Bar},
    drones, lost,
    report::Section,
    rollout,
    server::Bench,
};
use crate::process;

const CALL_ROWS: [&str; 10] = [
    "hello",
    "hello-wasmtime",
    "hello-proxied",
    "hello-reused",
    "hello-reused-wasmtime",
    "hello-reused-proxied",
    "hop",
    "hop-nginx",
    "link-local",
    "read-spread",
];

/// CPU time in microseconds, with a baseline.
struct Comparison {
    what: &'static str,
    micros: f64,
    baseline: &'static str,
    baseline_micros: f64,
    /// The highest ratio that is aimed at.
    goal: f64,
}

pub fn measure(bench: &Bench, rounds: usize, seconds: u64) -> Result<Section> {
    let background = BackgroundLoad::start()?;
    let mut comparisons = requests(bench, rounds, seconds)?;
    comparisons.extend(changes(bench, rounds)?);
    let first_answer = rollout::measure(bench, rounds * 8)?.number(0, "p50 ms")?;
    let replaced = lost::measure(bench, rounds)?.number(0, "instances back p50 ms")?;
    let reports = drones::measure(&process::root(), bench, None, rounds)?.number(0, "result")?;

    let how = format!("`cargo xtask bench`; µs are CPU time; medians of {rounds} rounds; {}", background.finish()?);
    let mut section = Section::new("Main figures", &how, &["what", "Shoal", "baseline", "ratio", "goal"]);
    for one in &comparisons {
        let beside = format!("{}: {:.0} µs", one.baseline, one.baseline_micros);
        section.row(vec![
            one.what.to_owned(),
            format!("{:.0} µs", one.micros),
            beside,
            format!("{:.2}", one.ratio()),
            format!("≤ {}", one.goal),
        ]);
    }
    for (what, figure) in [
        ("From `apply` of a new app to its first response", format!("{first_answer:.0} ms")),
        ("From a lost machine to its instances elsewhere", format!("{replaced:.0} ms")),
        ("Drone reports through a Queue into a Store", format!("{reports:.0} per second")),
    ] {
        section.row(vec![what.to_owned(), figure, String::new(), String::new(), String::new()]);
    }
    let bars: Vec<_> = comparisons.iter().map(|one| Bar { label: one.what, baseline: one.baseline, ratio: one.ratio() }).collect();
    Ok(section.with_chart(chart::svg("CPU time, as a multiple of the baseline", &bars)))
}

fn requests(bench: &Bench, rounds: usize, seconds: u64) -> Result<Vec<Comparison>> {
    let run = calls::Run { root: &process::root(), bench, old: None, rounds, seconds };
    let [hello, fresh, proxied_fresh, reused, reusing, proxied_reusing, hop, nginx, link, read] = calls::medians(&run, CALL_ROWS)?;
    let compare = |what, micros, baseline, baseline_micros, goal| Comparison { what, micros, baseline, baseline_micros, goal };
    Ok(vec![
        compare("A request in a fresh sandbox", hello.micros, "`wasmtime serve`, fresh", fresh.micros, 0.45),
        compare("A request in a fresh sandbox", hello.micros, "nginx and `wasmtime serve`, fresh", proxied_fresh.micros, 0.45),
        compare("A request in a reused sandbox", reused.micros, "`wasmtime serve`, reused", reusing.micros, 1.0),
        compare("A request in a reused sandbox", reused.micros, "nginx and `wasmtime serve`, reused", proxied_reusing.micros, 1.0),
        compare("Forwarding a request to another node", hop.asked_micros, "nginx", nginx.micros, 1.5),
        compare("Added by a call over a local link", link.micros - hello.micros, "a fresh request", hello.micros, 1.5),
        compare("A request that reads a Store", read.micros, "a fresh request", hello.micros, 3.0),
    ])
}

fn changes(bench: &Bench, rounds: usize) -> Result<[Comparison; 2]> {
    let [few, many] = change::costs(bench, change::WORKERS, rounds)?;
    let compare = |what, micros, baseline_micros| Comparison { what, micros, baseline: "with 100 apps", baseline_micros, goal: 1.5 };
    Ok([
        compare("An `apply` with 2,000 apps, on a worker", many.worker_micros, few.worker_micros),
        compare("An `apply` with 2,000 apps, on the leader", many.leader_micros, few.leader_micros),
    ])
}

impl Comparison {
    fn ratio(&self) -> f64 {
        self.micros / self.baseline_micros
    }
}
