//! The robustness test: seeded schedules of faults on three servers, while clients use Configs, a Store, a Queue and SQLite.
//! docs/contributing/testing.md describes its checks and its environment variables.

mod bank;
mod faults;
mod machine;
mod schedule;
mod testbed;

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use cluster_tests::proxy::Network;

use self::{
    bank::{Counts, Program},
    schedule::{Fault, Step},
    testbed::Testbed,
};

/// By default, seed 1 injects these faults, and seed 2 injects all others.
const ESSENTIAL: &str = "Partition,Resets,Stalls,Clone,Restore(Directory) on Follower";

/// On a slow machine, seed 2 of the default run starts no fault after this time. That keeps the test within three minutes.
const TIME_BUDGET: Duration = Duration::from_secs(150);

/// The faults of seeds 1 and 2 in the default run with SQLite.
const SQLITE_ESSENTIAL: [&str; 2] =
    ["Freeze on Holder,KillWorker,PowerCut on StorageLeader", "Partition(Both) on Holder,PowerCut on Holder,Kill on StorageLeader"];

/// One test with all its seeds.
#[derive(Default)]
struct Series {
    /// Selects the SQLite workload and its faults.
    program: Option<Arc<Program>>,
    faults: BTreeMap<String, usize>,
    counts: Counts,
}

struct Run {
    seed: u64,
    /// The value of `SHOAL_TEST_ONLY`; empty for all faults.
    filter: String,
    /// `None` injects each selected fault once.
    count: Option<usize>,
    deadline: Option<Instant>,
}

/// Prints the schedule if the test fails.
struct FailureReport<'a> {
    test: &'static str,
    run: &'a Run,
    steps: &'a [Step],
    started: usize,
}

impl Drop for FailureReport<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- seed {} failed after starting {} steps of this schedule", self.run.seed, self.started);
            self.steps.iter().zip(1..).for_each(|(step, number)| eprintln!("{number:>4}. {step}"));
            let Run { seed, filter, .. } = self.run;
            let variables = format!("SHOAL_TEST_SEEDS={seed} SHOAL_TEST_FAULTS={} SHOAL_TEST_ONLY='{filter}'", self.started);
            eprintln!("to repeat it: {variables} cargo xtask test --test chaos {} -- --nocapture", self.test);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn survives_seeded_faults() {
    let default = vec![
        Run { seed: 1, filter: ESSENTIAL.to_owned(), count: None, deadline: None },
        Run { seed: 2, filter: format!("!{ESSENTIAL}"), count: None, deadline: Some(Instant::now() + TIME_BUDGET) },
    ];
    let mut series = Series::default();
    for run in selected_runs().unwrap_or(default) {
        execute(&run, &mut series).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sqlite_loses_nothing_in_seeded_faults() {
    let Some(program) = Program::build().await else { return };
    let default = (1..).zip(SQLITE_ESSENTIAL).map(|(seed, filter)| Run { seed, filter: filter.to_owned(), count: None, deadline: None });
    let mut series = Series { program: Some(Arc::new(program)), ..Series::default() };
    for run in selected_runs().unwrap_or_else(|| default.collect()) {
        execute(&run, &mut series).await;
        let (faults, Counts { transfers, reads, failed_requests, audits }) = (series.faults.values().sum::<usize>(), series.counts);
        println!(
            "so far: {faults} faults, {transfers} acknowledged transfers, {reads} reads, {failed_requests} failed requests, {audits} audits; \
             nothing lost, corrupt or stale"
        );
    }
    series.faults.iter().for_each(|(step, count)| println!("{count:>4} {step}"));
}

/// None if no variable is set.
fn selected_runs() -> Option<Vec<Run>> {
    let variables = ["SHOAL_TEST_SEEDS", "SHOAL_TEST_FAULTS", "SHOAL_TEST_ONLY"].map(|name| std::env::var(name).ok());
    if variables.iter().all(Option::is_none) {
        return None;
    }
    let [seeds, count, filter] = variables;
    let count = count.map(|count| count.parse().expect("SHOAL_TEST_FAULTS is a number"));
    let seeds = seeds.as_deref().unwrap_or("1").split(',').map(|seed| seed.trim().parse().expect("SHOAL_TEST_SEEDS is a list of numbers"));
    Some(seeds.map(|seed| Run { seed, filter: filter.clone().unwrap_or_default(), count, deadline: None }).collect())
}

async fn execute(run: &Run, series: &mut Series) {
    let (test, catalog) = match series.program {
        Some(_) => ("sqlite_loses_nothing", schedule::sqlite_catalog()),
        None => ("survives_seeded_faults", schedule::catalog()),
    };
    let (seed, catalog) = (run.seed, selected_steps(catalog, &run.filter));
    let steps = &schedule::generate(&catalog, seed, run.count.unwrap_or(catalog.len()));
    let has_time = || run.deadline.is_none_or(|deadline| Instant::now() < deadline);
    let mut report = FailureReport { test, run, steps, started: 0 };
    let start = Instant::now();
    if has_time() {
        let mut testbed = Testbed::start(seed, series.program.clone()).await;
        for step in steps.iter().take_while(|_| has_time()) {
            report.started += 1;
            let victim = testbed.select(step.target).await;
            let (number, name) = (report.started, testbed.machines[victim].name);
            testbed.note(&format!("seed {seed}, step {number} at {:.1?}: {step} ({name})", start.elapsed()));
            testbed.inject(step.fault, victim).await;
            testbed.until_healthy().await;
            *series.faults.entry(step.to_string()).or_default() += 1;
        }
        series.counts += testbed.finish().await;
    }
    println!("seed {seed}: ran {} of {} faults in {:.0?}", report.started, steps.len(), start.elapsed());
}

fn selected_steps(mut steps: Vec<Step>, filter: &str) -> Vec<Step> {
    if !Network::can_partition() {
        steps.retain(|step| !matches!(step.fault, Fault::Partition(_) | Fault::BrokenLink));
    }
    let names = filter.trim_start_matches('!').split(',');
    steps.retain(|step| names.clone().any(|name| step.to_string().contains(name)) != filter.starts_with('!'));
    assert!(!steps.is_empty(), "SHOAL_TEST_ONLY matches no fault");
    steps
}
