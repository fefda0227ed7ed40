//! Groups of three and five members under all faults lose no acknowledged write and converge. Each seed can be rerun
//! alone.

mod few_seeds;
mod history;
mod injected_bugs;
mod scheduling;
mod watch_bugs;

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use simulation::{Fault, Ledger, NoBugs, Outcome, Replica, Scenario, Subject, run};

/// Worlds of the long test with ten rounds each, from seed 0 on. `cargo xtask simulate` runs many more, and faster.
const WORLDS: u64 = 60;

#[test]
fn invariants_hold_for_600_rounds() {
    let next = AtomicU64::new(0);
    let all = Mutex::new(Vec::new());
    let work = || {
        while let Some(seed) = Some(next.fetch_add(1, Ordering::Relaxed)).filter(|seed| *seed < WORLDS) {
            let outcome = run_without_violations::<Replica>(seed, &Scenario::of(if seed % 4 == 0 { 5 } else { 3 }, 10));
            all.lock().expect("not poisoned").push(outcome);
        }
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..2).map(|_| scope.spawn(work)).collect();
        threads.into_iter().for_each(|thread| thread.join().expect("no world violates an invariant"));
    });
    let all = all.into_inner().expect("not poisoned");
    let check = |what: &str, least: usize, count: fn(&Outcome) -> usize| {
        let sum: usize = all.iter().map(count).sum();
        println!("{sum} {what}");
        assert!(sum > least, "only {sum} {what}");
    };
    check("writes were acknowledged", 12_000, |outcome| outcome.acknowledged);
    check("reads were answered", 3_000, |outcome| outcome.reads);
    check("states were compared", 1_200, |outcome| outcome.compared);
    check("states were compared by the members", 600, |outcome| outcome.compared_through_log);
    check("lists were watched", 600, |outcome| outcome.watched);
    check("changes reached two watchers", 3_000, |outcome| outcome.matching_changes);
    check("messages with a snapshot were accepted", 30, |outcome| outcome.snapshot_messages);
    check("watchers had to list again", 10, |outcome| outcome.listed_again);
    check("members joined", 30, |outcome| outcome.newcomers);
}

#[test]
fn invariants_hold_for_minimal_state_machine() {
    for seed in 0..4 {
        run_without_violations::<Ledger>(seed, &Scenario::of(3, 15));
    }
}

#[test]
fn failover_takes_less_than_a_second() {
    let scenario = Scenario { faults: vec![Fault::CrashLeader], ..Scenario::of(3, 15) };
    let mut failovers = run_without_violations::<Ledger>(7, &scenario).failovers;
    failovers.sort();
    let median = failovers[failovers.len() / 2];
    assert!(median < Duration::from_millis(850), "{failovers:?}");
}

#[test]
fn same_seed_gives_same_outcome() {
    let scenario = Scenario::of(3, 6);
    assert_eq!(run_without_violations::<Replica>(42, &scenario), run_without_violations::<Replica>(42, &scenario));
}

fn run_without_violations<S: Subject>(seed: u64, scenario: &Scenario) -> Outcome {
    let outcome = run::<S>(seed, scenario, Arc::new(NoBugs));
    assert!(outcome.violations.is_empty(), "seed {seed}: {outcome:#?}");
    outcome
}
