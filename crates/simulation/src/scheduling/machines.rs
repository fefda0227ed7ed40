//! Worlds in which `shoal node autoscale` runs: its decisions against a provider that is slow and fails now and then.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use api::v1::{Cure, JoinRole, JoinTokenView, NodeAvailability};
use cli::node_autoscaler::{
    Action, NodeAutoscaler, Settings,
    record::{Purpose, Snapshot},
};
use model::{id::Timestamp, machine_name};
use state::command::{Availability, Change, RemoveNode, SetAvailability};

use crate::{
    random::Random,
    scheduling::{events::Events, world::World},
};

/// Events in one world. Their pauses are longer than those of other worlds, so that machines follow them.
const EVENTS: u32 = 8;

/// Time without a step after which none is due: longer than the timeout, and than the pause after some failures.
const CALM_SECONDS: u64 = 90;

const SETTLE_SECONDS_MAX: u64 = 900;

#[derive(Debug, Default)]
pub struct MachinesOutcome {
    pub violations: Vec<String>,
    /// The steps of the loop, with their times.
    pub steps: Vec<String>,
    pub added: u32,
    pub removed: u32,
}

struct Machines {
    settings: Settings,
    autoscaler: NodeAutoscaler,
    /// The tokens of the loop.
    tokens: Vec<(Purpose, String)>,
    /// What the provider bills, with the time of the join for those that still start.
    billed: BTreeMap<String, Option<Timestamp>>,
    /// Of new machines.
    memory_bytes: u64,
    has_ssd: bool,
    /// Commands fail, and the loop is restarted.
    has_faults: bool,
    calm_seconds: u64,
    random: Random,
    outcome: MachinesOutcome,
}

/// Runs the world of `seed`.
pub fn run_with_machines(seed: u64) -> MachinesOutcome {
    let mut random = Random::new(seed);
    let mut world = World::new(random.fork(), None);
    let mut events = Events::new(random.fork(), &mut world);
    let mut machines = Machines::new(random.fork(), world.cluster.state.worker_count() as u32);
    for _ in 0..EVENTS {
        (0..random.between(0, 30)).for_each(|_| machines.pass_second(&mut world));
        events.perform(&mut world);
    }
    machines.has_faults = false;
    machines.settle(&mut world, &mut events);
    for component in world.cluster.demand.keys().cloned().collect::<Vec<_>>() {
        world.set_demand(component, 0);
    }
    machines.settle(&mut world, &mut events);
    machines.outcome.violations.append(&mut world.oracle.violations);
    machines.outcome
}

impl Machines {
    fn new(mut random: Random, workers: u32) -> Self {
        let [add_after, remove_after, timeout] = [3, 15, 40].map(Duration::from_secs);
        let (min, max) = (workers + u32::from(random.chance(300)), workers + random.between(2, 8) as u32);
        let settings = Settings { min, max, add_after, remove_after, timeout };
        let (memory_bytes, has_ssd) = (random.pick(&[384 << 20, 1 << 30, 2 << 30]).unwrap_or_default(), random.chance(500));
        let (autoscaler, (tokens, billed, outcome)) = (NodeAutoscaler::new(settings), Default::default());
        Self { settings, autoscaler, tokens, billed, memory_bytes, has_ssd, has_faults: true, calm_seconds: 0, random, outcome }
    }

    /// Runs until neither the loop nor the cluster changes anything, and checks the result.
    fn settle(&mut self, world: &mut World, events: &mut Events) {
        self.calm_seconds = 0;
        let is_calm = (0..SETTLE_SECONDS_MAX).any(|_| {
            events.promote_waiting(world);
            self.pass_second(world);
            self.calm_seconds >= CALM_SECONDS && world.is_calm(CALM_SECONDS * 500)
        });
        let Some(snapshot) = self.snapshot(world).filter(|_| is_calm) else {
            return self.outcome.violations.push("machines still come and go".to_owned());
        };
        let mut violate = |is_wrong: bool, what: &str| self.outcome.violations.extend(is_wrong.then(|| format!("{what}: {snapshot:?}")));
        let is_short = snapshot.usable() < self.settings.min || snapshot.capacity.shortages.iter().any(|one| one.cure == Cure::Yes);
        violate(is_short && snapshot.machines() < self.settings.max, "a machine is missing");
        let mut own = snapshot.capacity.nodes.iter().filter(|node| node.autoscaled && node.availability == NodeAvailability::Active);
        violate(snapshot.usable() > self.settings.min && own.any(|node| node.needed.is_none()), "a machine is spare");
        violate(!snapshot.changes.is_empty(), "a change does not end");
    }

    fn snapshot(&self, world: &World) -> Option<Snapshot> {
        let cluster = &world.cluster;
        let view = |(purpose, name): &(Purpose, String)| {
            let (note, expires_at) = (purpose.note(name), Timestamp(0).into());
            JoinTokenView { id: note.clone(), role: JoinRole::Worker, expires_at, uses_left: Some(1), by: String::new(), note }
        };
        let capacity = cluster.servers[&cluster.working_leader()?].capacity(&cluster.state, cluster.now);
        Some(Snapshot::new(self.tokens.iter().map(view).collect(), capacity))
    }

    fn pass_second(&mut self, world: &mut World) {
        world.advance(1_000);
        self.calm_seconds += 1;
        if self.has_faults && self.random.chance(10) {
            self.autoscaler = NodeAutoscaler::new(self.settings);
        }
        if world.cluster.working_leader().is_none() {
            return self.autoscaler.interrupt();
        }
        self.join_started(world);
        let Some(snapshot) = self.snapshot(world) else { return };
        for action in self.autoscaler.decide(&snapshot, &BTreeSet::new(), Duration::from_millis(world.cluster.elapsed_ms())).actions {
            self.outcome.steps.push(format!("{} ms: {action:?}", world.cluster.elapsed_ms()));
            self.calm_seconds = 0;
            self.carry_out(world, &snapshot, action);
        }
    }

    fn join_started(&mut self, world: &mut World) {
        for (name, joins_at) in &mut self.billed {
            if joins_at.take_if(|at| *at <= world.cluster.now).is_some() {
                world.join_as(name.clone(), false, "east", self.has_ssd, self.memory_bytes);
                self.outcome.added += 1;
            }
        }
        // An operator who removes a lost node also deletes its machine.
        self.billed.retain(|name, _| world.cluster.state.node_named(name).is_some() || self.tokens.iter().any(|(_, of)| of == name));
    }

    fn carry_out(&mut self, world: &mut World, snapshot: &Snapshot, action: Action) {
        let now = Duration::from_millis(world.cluster.elapsed_ms());
        match action {
            Action::Add { count, .. } => {
                (0..count).for_each(|_| self.order(world));
                let others = world.cluster.state.nodes().filter(|node| !self.billed.contains_key(&node.name)).count();
                self.check(others + self.billed.len() <= self.settings.max as usize, "more machines than --max");
            }
            Action::Drain { name, .. } => {
                let is_lost = snapshot.node(&name).is_some_and(|node| node.silent);
                self.check(
                    self.billed.contains_key(&name) && (is_lost || snapshot.usable() > self.settings.min),
                    "a wrong node is drained",
                );
                set_availability(world, &name, Availability::Drained);
                self.tokens.push((Purpose::Removing, name));
            }
            Action::Keep { name, .. } => {
                set_availability(world, &name, Availability::Active);
                self.tokens.retain(|(_, of)| *of != name);
            }
            Action::Remove { name, .. } if self.has_faults && self.random.chance(200) => {
                self.autoscaler.record_failed_remove(&name, now);
            }
            Action::Remove { name, .. } => {
                if let Some(node) = world.cluster.state.node_named(&name).map(|node| node.id) {
                    let is_unused = world.cluster.state.placement_count(node) == 0 || world.cluster.workers[&node].outage.is_some();
                    self.check(is_unused, "a machine with instances is deleted");
                    world.request(format!("remove {name}"), Change::RemoveNode(RemoveNode { node, lost: true }));
                    world.cluster.workers.remove(&node);
                    self.outcome.removed += 1;
                }
                self.billed.remove(&name);
                self.tokens.retain(|(_, of)| *of != name);
            }
            Action::Close { name, .. } => {
                self.check(world.cluster.state.node_named(&name).is_some(), "a machine is forgotten");
                self.tokens.retain(|(_, of)| *of != name);
            }
        }
    }

    /// A failed `--add` leaves a machine that never joins.
    fn order(&mut self, world: &World) {
        let name = machine_name::from_random(self.random.number() as u32);
        let has_failed = self.has_faults && self.random.chance(200);
        self.billed.insert(name.clone(), (!has_failed).then(|| Timestamp(world.cluster.now.0 + self.random.between(1_000, 20_000))));
        self.tokens.extend((!has_failed).then(|| (Purpose::Join, name.clone())));
        self.tokens.push((Purpose::Adding, name));
    }

    fn check(&mut self, holds: bool, violation: &str) {
        self.outcome.violations.extend((!holds).then(|| violation.to_owned()));
    }
}

fn set_availability(world: &mut World, name: &str, availability: Availability) {
    let node = world.cluster.state.node_named(name).expect("the snapshot has it").id;
    world.request(format!("{name} is {availability:?}"), Change::SetAvailability(SetAvailability { node, availability }));
}
