//! Placement, scaling and failover keep their guarantees in random clusters, and each guarantee notices a planted bug.

use simulation::scheduling::{
    SchedulingBug, instances_of_a_suspect, instances_under_a_burst, nodes_crashed_by_one_app, run, run_with_faults, run_with_jobs,
    run_with_machines, run_with_quota, run_with_regions, run_with_resized_nodes, run_with_volumes,
};

/// Worlds from seed 0 on. `cargo xtask simulate scheduling` runs more.
pub const WORLDS: u64 = 60;

/// Worlds in which a planted bug must be noticed. Most are noticed in the first few.
const PLANTED_WORLDS_MAX: u64 = 300;

#[test]
fn guarantees_hold_in_random_clusters() {
    let (mut placements, mut moves, mut rollbacks, mut preemptions) = (0, 0, 0, 0);
    // In worlds 112 and 384, a full cluster can replace only some of the instances that have outgrown their nodes. World 185 loses a region.
    for seed in (0..WORLDS).chain([112, 185, 384]) {
        let outcome = run(seed, None);
        assert!(outcome.violations.is_empty(), "cargo xtask simulate scheduling --rounds 1 --seed {seed}: {:#?}", outcome.violations);
        (placements, moves, rollbacks) = (placements + outcome.placements, moves + outcome.moves, rollbacks + outcome.rollbacks);
        preemptions += outcome.preemptions;
    }
    assert!(placements > 20 * WORLDS && moves > WORLDS, "hardly anything happened: {placements} placements, {moves} moves");
    assert!(rollbacks >= 5 && preemptions >= 5, "{rollbacks} rollbacks, {preemptions} preemptions");
}

#[test]
fn work_leaves_a_node_that_cannot_serve_and_returns_after_its_cure() {
    for seed in 0..WORLDS / 2 {
        let (violations, trace) = run_with_faults(seed);
        assert!(violations.is_empty(), "{}\nseed {seed}: {violations:#?}", trace.join("\n"));
    }
}

#[test]
fn instances_follow_their_users_between_regions_and_moves_end() {
    for seed in 0..WORLDS / 10 {
        let (violations, trace) = run_with_regions(seed);
        assert!(violations.is_empty(), "{}\nseed {seed}: {violations:#?}", trace.join("\n"));
    }
}

#[test]
fn instances_leave_a_node_that_shrinks() {
    for seed in 0..WORLDS / 3 {
        let (violations, trace) = run_with_resized_nodes(seed);
        assert!(violations.is_empty(), "{}\nseed {seed}: {violations:#?}", trace.join("\n"));
    }
}

#[test]
fn a_node_without_cpu_gets_no_further_instance() {
    for seed in 0..3 {
        assert_eq!(instances_under_a_burst(seed, true), ([3, 3, 4], Vec::new()), "seed {seed}");
        assert_eq!(instances_under_a_burst(seed, false), ([20; 3], Vec::new()), "seed {seed}: a component that waits");
    }
}

#[test]
fn an_app_that_crashes_workers_is_moved_once() {
    assert_eq!([0, 1, 2].map(nodes_crashed_by_one_app), [2; 3]);
}

#[test]
fn a_suspect_grows_only_on_the_healthy_node_that_it_has() {
    assert_eq!([0, 1, 2].map(instances_of_a_suspect), [[1, 5]; 3]);
}

#[test]
fn machines_come_and_go_without_flapping() {
    let (mut added, mut removed) = (0, 0);
    for seed in 0..WORLDS / 2 {
        let outcome = run_with_machines(seed);
        assert!(outcome.violations.is_empty(), "seed {seed}: {:#?}\n{}", outcome.violations, outcome.steps.join("\n"));
        (added, removed) = (added + outcome.added, removed + outcome.removed);
    }
    assert!(added >= 20 && removed >= 10, "hardly anything happened: {added} machines came, {removed} went");
}

#[test]
fn jobs_lose_no_task_and_starve_no_service() {
    let (mut succeeded, mut repeated, mut preemptions) = (0, 0, 0);
    for seed in 0..WORLDS / 5 {
        let outcome = run_with_jobs(seed);
        assert!(outcome.violations.is_empty(), "{}\nseed {seed}: {:#?}", outcome.trace.join("\n"), outcome.violations);
        (succeeded, repeated, preemptions) =
            (succeeded + outcome.succeeded_runs, repeated + outcome.repeated, preemptions + outcome.preemptions);
    }
    assert!(succeeded >= 15 && repeated >= 5 && preemptions >= 5, "{succeeded} runs, {repeated} repeated tasks, {preemptions} preemptions");
}

#[test]
fn a_volume_has_one_live_holder_and_returns_to_its_service() {
    let (mut grants, mut runs) = (0, 0);
    // In the last two worlds, an instance would fit on a server only without the data of the Volumes.
    for seed in (0..WORLDS / 2).chain([62, 451]) {
        let outcome = run_with_volumes(seed);
        assert!(outcome.violations.is_empty(), "{}\nseed {seed}: {:#?}", outcome.trace.join("\n"), outcome.violations);
        (grants, runs) = (grants + outcome.grants, runs + outcome.succeeded_runs);
    }
    assert!(grants >= 100 && runs >= 15, "hardly anything happened: {grants} grants, {runs} runs");
}

#[test]
fn a_run_leaves_the_quota_to_a_service() {
    for seed in 0..3 {
        let outcome = run_with_quota(seed);
        assert!(
            outcome.violations.is_empty() && outcome.preemptions > 0,
            "{}\nseed {seed}: {:#?}",
            outcome.trace.join("\n"),
            outcome.violations
        );
    }
}

#[test]
fn planted_bugs_are_found() {
    let cases = [
        (SchedulingBug::ForgetsDeadNodes, "placed on a dead node"),
        (SchedulingBug::NoGrace, "a living node counts as quiet"),
        (SchedulingBug::HiddenWaiting, "requests are refused, nothing grows"),
        (SchedulingBug::MissingLoadIsZero, "shrinks on missing reports"),
        (SchedulingBug::NoRebalancing, "nodes are uneven"),
        (SchedulingBug::NoRebalancing, "not spread over"),
        (SchedulingBug::LostVerdicts, "a condemned release goes on"),
        (SchedulingBug::IgnoresRules, "placed against a selector or a taint"),
        (SchedulingBug::IgnoresRules, "`antiAffinity` is broken"),
        (SchedulingBug::NoPreemption, "a lower priority keeps the room"),
        (SchedulingBug::Preempts, "preempted while no higher priority waits"),
        (SchedulingBug::Preempts, "preemption goes in a circle"),
        (SchedulingBug::Restless, "needless placements"),
        (SchedulingBug::Restless, "the cluster still changes"),
    ];
    // Each world runs once for all violations that its bug must cause.
    for cases in cases.chunk_by(|first, second| first.0 == second.0) {
        let (bug, mut missing) = (cases[0].0, cases.to_vec());
        let seed = (0..PLANTED_WORLDS_MAX).find(|seed| {
            let violations = run(*seed, Some(bug)).violations;
            missing.retain(|(_, expected)| !violations.iter().any(|violation| violation.starts_with(expected)));
            missing.is_empty()
        });
        let seed = seed.unwrap_or_else(|| panic!("no world notices {missing:?}"));
        println!("{bug:?} is noticed with seed {seed}");
    }
}

#[test]
fn same_seed_gives_same_trace() {
    assert_eq!(run(42, None).trace, run(42, None).trace);
}
