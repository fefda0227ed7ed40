//! Simulates scheduling: the scheduler, autoscaler, rebalancer and liveness of the product against modelled workers,
//! traffic and elections, in virtual time.
//!
//! Start with [`run`]. A seed draws nodes, manifests (`manifests`) and events (`events`); `oracle` checks every step,
//! and `outcome` what must hold once the events have stopped. The log is one state that a leader writes at once: Raft
//! has its own simulation.

mod control_plane;
mod events;
mod manifests;
mod oracle;
mod outcome;
mod traffic;
mod worker;
mod world;

use crate::{
    random::Random,
    scheduling::{events::Events, world::World},
};

/// Virtual time between two steps: half the interval of load reports.
const STEP_MS: u64 = 125;

/// Events in one world: enough to interact, few enough to analyze.
const EVENTS: u32 = 14;

/// Time without a write after which nothing is still due: longer than every window and delay of the manifests and the
/// scheduler, except the retry of a move that failed.
const CALM_MS: u64 = 35_000;

/// Time after the last event in which a cluster must become calm.
const SETTLE_MAX_MS: u64 = 300_000;

/// A planted bug, which shows that a guarantee is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SchedulingBug {
    /// A new leader forgets which nodes are dead.
    ForgetsDeadNodes,
    /// The workers of a lost server get no time to reach another one.
    NoGrace,
    /// Workers report no requests that wait for a sandbox or for memory.
    HiddenWaiting,
    /// A missing load report counts as no load.
    MissingLoadIsZero,
    /// No node is ever steady enough for a move.
    NoRebalancing,
    /// The leader stops an instance after every second.
    Restless,
}

#[derive(Debug, Default)]
pub struct SchedulingOutcome {
    pub violations: Vec<String>,
    /// Events and plans, with their times.
    pub trace: Vec<String>,
    pub placements: u64,
    /// Placements beyond what was lost or asked for.
    pub needless: u64,
    pub moves: u64,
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
    let settle_until = world.now.0 + SETTLE_MAX_MS;
    while !world.is_calm(CALM_MS) && world.now.0 < settle_until {
        world.advance(1_000);
    }
    let mut violations = std::mem::take(&mut world.oracle.violations);
    if !world.is_calm(CALM_MS) {
        violations.push(format!("the cluster still changes {} s after the last event", SETTLE_MAX_MS / 1_000));
    }
    violations.extend(outcome::check(&world));
    let (placements, needless, moves) = (world.oracle.placements, world.oracle.needless(), world.oracle.moves);
    if needless * 10 > placements - needless {
        violations.push(format!("needless placements: {needless} of {placements}"));
    }
    SchedulingOutcome { violations, placements, needless, moves, virtual_ms: world.elapsed_ms(), trace: world.trace }
}
