//! The simulation in the quick tier of the tests. Its seeds follow the seeds of the long tests, so a full run repeats no world.

use simulation::{Replica, Scenario};

use crate::{WORLDS, run_without_violations, scheduling};

#[test]
fn raft_groups_of_three_and_five_lose_no_write() {
    for (seed, members) in (WORLDS..).zip([3, 3, 5]) {
        let outcome = run_without_violations::<Replica>(seed, &Scenario::of(members, 10));
        assert!(outcome.acknowledged > 0 && outcome.compared > 0, "nothing was checked with seed {seed}: {outcome:#?}");
    }
}

#[test]
fn scheduling_keeps_its_guarantees() {
    for seed in (scheduling::WORLDS..).take(3) {
        let outcome = simulation::scheduling::run(seed, None);
        assert!(outcome.violations.is_empty(), "cargo xtask simulate scheduling --rounds 1 --seed {seed}: {:#?}", outcome.violations);
        assert!(outcome.placements > 0, "nothing was placed with seed {seed}");
    }
}
