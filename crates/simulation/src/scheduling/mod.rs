//! Simulates scheduling: the scheduler, autoscaler, rebalancer, releases and liveness of the product against modelled workers,
//! traffic and elections, in virtual time.
//!
//! Start with [`run`]. A seed draws nodes, manifests (`manifests`) and events (`events`); `oracle` checks every step,
//! and `outcome` what must hold once the events have stopped. The log is one state that a leader writes at once: Raft
//! has its own simulation.

mod bug;
mod cluster;
mod control_plane;
mod events;
mod faults;
mod gateway;
mod history;
mod jobs;
mod machines;
mod manifests;
mod oracle;
mod outcome;
mod regions;
mod resizing;
mod rules;
mod saturation;
mod traffic;
mod volumes;
mod worker;
mod world;

pub use self::{
    bug::SchedulingBug,
    faults::{instances_of_a_suspect, nodes_crashed_by_one_app, run_with_faults},
    history::{HistoryBug, HistoryOutcome, run_with_lost_history},
    jobs::{JobsOutcome, run_with_jobs, run_with_quota},
    machines::{MachinesOutcome, run_with_machines},
    regions::run_with_regions,
    resizing::run_with_resized_nodes,
    saturation::instances_under_a_burst,
    volumes::{VolumesOutcome, run_with_volumes},
};
use crate::{
    random::Random,
    scheduling::{events::Events, world::World},
};

/// Events in one world: enough to interact, few enough to analyze.
const EVENTS: u32 = 14;

/// Time without a write after which nothing is still due: longer than every window and delay of the manifests and the
/// scheduler, except the retry of a move that failed.
const CALM_MS: u64 = 35_000;

/// Time after the last event in which a cluster must become calm.
const SETTLE_MAX_MS: u64 = 300_000;

#[derive(Debug, Default)]
pub struct SchedulingOutcome {
    pub violations: Vec<String>,
    /// Events and plans, with their times.
    pub trace: Vec<String>,
    pub placements: u64,
    /// Placements beyond what was lost or asked for.
    pub needless: u64,
    pub moves: u64,
    pub rollbacks: u64,
    pub preemptions: u64,
    pub virtual_ms: u64,
}

/// Runs the world of `seed`.
pub fn run(seed: u64, bug: Option<SchedulingBug>) -> SchedulingOutcome {
    let mut random = Random::new(seed);
    let mut world = World::new(random.fork(), bug);
    let mut events = Events::new(random.fork(), &mut world);
    for _ in 0..EVENTS {
        let pause_ms = if random.chance(500) { random.between(0, 2_000) } else { random.between(2_000, 14_000) };
        world.advance(pause_ms);
        events.perform(&mut world);
    }
    let settle_until = world.cluster.now.0 + SETTLE_MAX_MS;
    while !world.is_calm(CALM_MS) && world.cluster.now.0 < settle_until {
        events.promote_waiting(&mut world);
        world.advance(1_000);
    }
    let mut violations = std::mem::take(&mut world.oracle.violations);
    if !world.is_calm(CALM_MS) {
        violations.push(format!("the cluster still changes {} s after the last event", SETTLE_MAX_MS / 1_000));
    }
    violations.extend(outcome::check(&world.cluster));
    let (placements, needless, moves) = (world.oracle.placements, world.oracle.needless(), world.oracle.moves);
    if needless * 10 > placements - needless {
        violations.push(format!("needless placements: {needless} of {placements}"));
    }
    let rollbacks = world.oracle.rollbacks;
    SchedulingOutcome {
        violations,
        placements,
        needless,
        moves,
        rollbacks,
        preemptions: world.oracle.preemptions,
        virtual_ms: world.cluster.elapsed_ms(),
        trace: world.oracle.trace,
    }
}
