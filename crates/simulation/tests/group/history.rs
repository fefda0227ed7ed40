//! Workers follow the current history while servers go back in time, and the guarantees notice planted bugs.

use simulation::scheduling::{HistoryBug, run_with_lost_history};

const WORLDS: u64 = 20;

#[test]
fn workers_follow_the_current_history() {
    let mut resets = 0;
    for seed in 0..WORLDS {
        let outcome = run_with_lost_history(seed, None);
        assert!(outcome.violations.is_empty(), "seed {seed}: {:#?}", outcome.violations);
        resets += u64::from(outcome.resets);
    }
    assert!(resets > WORLDS, "hardly anything was lost: {resets} resets");
}

#[test]
fn planted_bugs_are_noticed() {
    let bugs = [
        (HistoryBug::ComparesIndexes, "mixes two histories"),
        (HistoryBug::ComparesIndexes, "ends without the current assignment"),
        (HistoryBug::TrustsAnyServer, "for a stale server"),
        (HistoryBug::TrustsAnyServer, "gets a lost history"),
    ];
    for (bug, expected) in bugs {
        let mut violations = (0..10 * WORLDS).flat_map(|seed| run_with_lost_history(seed, Some(bug)).violations);
        assert!(violations.any(|violation| violation.contains(expected)), "{bug:?}: {expected}");
    }
}
