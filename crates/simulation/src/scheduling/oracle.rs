//! The guarantees that hold at every moment, checked against what really happens in the world.

use std::collections::{BTreeMap, BTreeSet};

use api::v1::WhyState;
use model::id::{ComponentId, NodeId, PlacementId, RevisionNumber, Timestamp};
use state::{
    Applied, NodeRecord, Placement, Refused, State,
    command::{Availability, PlacementPhase, Plan, PlanStep},
};

use crate::scheduling::world::World;

/// Outage after which every leader must avoid a node: a second of missing heartbeats, and the longest pause of a leader.
const KNOWN_DEAD_MS: u64 = 5_000;

/// Time after its return in which a node may still count as quiet: it has to find a server.
const RETURN_MS: u64 = 3_500;

/// Outage after which the last load report of a node is too old.
const LOAD_MISSING_MS: u64 = 2_500;

/// How long requests may be refused without growth or a reason: a pause, an election and a decision.
const REFUSED_MAX_MS: u64 = 6_000;

#[derive(Debug, Default)]
pub(super) struct Oracle {
    pub(super) violations: Vec<String>,
    pub(super) placements: u64,
    pub(super) moves: u64,
    /// Placements that were lost or asked for, less those that were made.
    credit: BTreeMap<(ComponentId, RevisionNumber), i64>,
    /// Desired instances after the last write. The flag is whether they run on every node.
    desired: BTreeMap<(ComponentId, RevisionNumber, bool), u64>,
    /// Placements that may be replaced, and were counted as asked for.
    lost: BTreeSet<PlacementId>,
    /// Since when the requests of a component are refused at one size.
    refused: BTreeMap<ComponentId, (Timestamp, Option<u32>)>,
}

impl Oracle {
    fn ask_for(&mut self, component: &ComponentId, revision: RevisionNumber, count: u64) {
        *self.credit.entry((component.clone(), revision)).or_default() += count as i64;
    }

    fn count_placement(&mut self, component: &ComponentId, revision: RevisionNumber) {
        *self.credit.entry((component.clone(), revision)).or_default() -= 1;
        self.placements += 1;
    }

    /// A move that was completed counts as asked for.
    fn count_stop(&mut self, placement: &Placement, why: &str) {
        if scheduler::rebalance::is_move(why) {
            self.moves += 1;
            self.ask_for(&placement.instance.component, placement.revision, 1);
        }
    }

    /// Placements that nothing asked for. What one component did not use excuses no other.
    pub(super) fn needless(&self) -> u64 {
        self.credit.values().map(|credit| credit.min(&0).unsigned_abs()).sum()
    }
}

fn violate(world: &mut World, text: String) {
    if !world.oracle.violations.contains(&text) {
        world.trace.push(format!("VIOLATION {text}"));
        world.oracle.violations.push(text);
    }
}

fn outage_ms(world: &World, node: NodeId) -> u64 {
    world.workers.get(&node).and_then(|worker| worker.outage).map_or(0, |outage| world.now.millis_since(outage.since))
}

/// Checks a plan before it is written.
pub(super) fn check_plan(world: &mut World, plan: &Plan) {
    count_lost(world);
    for step in &plan.steps {
        let text = describe(world, step);
        world.note(format!("  {text}"));
        let state = &world.state;
        let violation = match step {
            PlanStep::Place { instance, revision, node } | PlanStep::PlaceParked { instance, revision, node } => {
                world.oracle.count_placement(&instance.component, *revision);
                (outage_ms(world, *node) > KNOWN_DEAD_MS).then_some("placed on a dead node")
            }
            PlanStep::Stop { placement, why } => {
                let placement = state.placement(*placement).expect("a fresh plan stops placements that exist");
                world.oracle.count_stop(placement, why);
                is_needed(world, plan, placement).then_some("the last ready instance stops")
            }
            PlanStep::Resize { component, instances, .. } => {
                let shrinks =
                    state.app(&component.app).and_then(|app| app.scaled_replicas(component.component.as_str())) > Some(*instances);
                let mut running =
                    state.placements_of(&component.app).filter(|one| one.should_run() && one.instance.component == *component);
                (shrinks && running.any(|one| outage_ms(world, one.node) > LOAD_MISSING_MS)).then_some("shrinks on missing reports")
            }
            _ => None,
        };
        violation.into_iter().for_each(|violation| violate(world, format!("{violation}: {text}")));
    }
}

/// Whether `plan` leaves a component that has traffic and nodes without a ready instance, by stopping `placement`.
fn is_needed(world: &World, plan: &Plan, placement: &Placement) -> bool {
    let (state, component) = (&world.state, &placement.instance.component);
    let Some(app) = state.app(&component.app).filter(|app| app.serving == Some(placement.revision)) else { return false };
    let switches = plan.steps.iter().any(|step| matches!(step, PlanStep::Serve { app: id, .. } if *id == app.id));
    let is_stopped = app.scaled_replicas(component.component.as_str()) == Some(0) && !app.is_idle(&component.component);
    let stops = |one: &Placement| plan.steps.iter().any(|step| matches!(step, PlanStep::Stop { placement, .. } if *placement == one.id));
    let serves =
        |one: &&Placement| one.revision == placement.revision && one.instance.component == *component && one.phase == PlacementPhase::Ready;
    let has_nodes = state.nodes().any(|node| node.availability == Availability::Active);
    let mut ready = state.placements_of(&app.id).filter(|one| one.should_run()).filter(serves);
    serves(&placement) && !switches && !is_stopped && has_nodes && ready.all(stops)
}

/// Checks the state after a write, and counts the instances that it asks for.
pub(super) fn check_write(world: &mut World, answer: Result<Applied, Refused>) {
    if let Ok(Applied::PlanApplied { stale: stale @ 1.., .. }) = answer {
        violate(world, format!("a fresh plan has {stale} stale steps"));
    }
    let overbooked = world.state.nodes().find(|node| world.state.booked_memory(node.id) > node.memory_bytes);
    if let Some(text) = overbooked.map(|node| format!("{} is overbooked", node.name)) {
        violate(world, text);
    }
    let desired = desired_instances(&world.state);
    for (key, count) in &desired {
        let before = world.oracle.desired.get(key).copied().unwrap_or_default();
        world.oracle.ask_for(&key.0, key.1, count.saturating_sub(before));
    }
    world.oracle.desired = desired;
}

pub(super) fn check_step(world: &mut World) {
    let Some(leader) = world.leader.filter(|leader| world.now.0.is_multiple_of(500) && world.is_reachable(*leader)) else { return };
    let is_present = |node: &NodeId| world.workers.get(node).is_some_and(|worker| world.now.millis_since(worker.absent_at) > RETURN_MS);
    let observed = world.servers[&leader].observed(&world.state);
    if let Some(node) = observed.quiet.iter().copied().find(is_present) {
        violate(world, format!("a living node counts as quiet: {}", world.name(node)));
    }
    let size = |id: &ComponentId| world.state.app(&id.app).and_then(|app| app.scaled_replicas(id.component.as_str()));
    let since = |id: &ComponentId| world.oracle.refused.get(id).copied().filter(|(_, before)| *before == size(id));
    let refused = world.traffic.refused.iter().map(|id| (id.clone(), since(id).unwrap_or((world.now, size(id)))));
    world.oracle.refused = refused.collect();
    let overdue = world.oracle.refused.iter().filter(|(_, (since, _))| world.now.millis_since(*since) > REFUSED_MAX_MS);
    for id in overdue.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
        world.oracle.refused.remove(&id);
        let Some(answer) = world.servers[&leader].why(&world.state, &world.apps, &id, world.now) else { continue };
        if answer.steps.iter().all(|step| step.state == WhyState::Passes) {
            violate(world, format!("requests are refused, nothing grows and `why` names no limit: {id}"));
        }
    }
}

/// The nodes that should run a component that runs on every node.
pub(super) fn matching_nodes<'a>(state: &'a State, id: &ComponentId, revision: RevisionNumber) -> Vec<&'a NodeRecord> {
    let constraints = state.revision(&id.app, revision).and_then(|revision| revision.frozen.node_selector(&id.component));
    let active = state.nodes().filter(|node| node.availability == Availability::Active);
    active.filter(|node| constraints.is_none_or(|constraints| node.matches_constraints(constraints))).collect()
}

fn desired_instances(state: &State) -> BTreeMap<(ComponentId, RevisionNumber, bool), u64> {
    let mut desired = BTreeMap::new();
    for (app, revision) in
        state.apps().flat_map(|app| app.active_revisions().filter_map(move |number| Some((app, state.revision(&app.id, number)?))))
    {
        for component in &revision.frozen.spec.components {
            let id = app.id.component(component.name.clone());
            let size = app.scaled_replicas(component.name.as_str()).map(|size| size.max(u32::from(app.is_idle(&component.name))));
            let count = size.map_or_else(|| matching_nodes(state, &id, revision.number).len() as u64, u64::from);
            desired.insert((id, revision.number, size.is_none()), count);
        }
    }
    desired
}

/// Counts a replacement as asked for, once for each time that an instance is on an absent or drained node, has failed,
/// or needs memory that its node lacks.
fn count_lost(world: &mut World) {
    let state = &world.state;
    let is_lost = |placement: &&Placement| {
        let component = &placement.instance.component;
        let is_absent = world.workers.get(&placement.node).is_none_or(|worker| world.now.millis_since(worker.absent_at) <= RETURN_MS);
        let is_drained = state.node(placement.node).is_some_and(|node| node.availability == Availability::Drained);
        let needs_memory = placement.is_parked() && state.app(&component.app).is_some_and(|app| !app.is_idle(&component.component));
        is_absent || is_drained || needs_memory || matches!(placement.phase, PlacementPhase::Failed { .. })
    };
    let lost: Vec<&Placement> = state.placements().filter(|one| one.should_run()).filter(is_lost).collect();
    let known = std::mem::replace(&mut world.oracle.lost, lost.iter().map(|one| one.id).collect());
    for placement in lost.into_iter().filter(|one| !known.contains(&one.id)) {
        world.oracle.ask_for(&placement.instance.component, placement.revision, 1);
    }
}

fn describe(world: &World, step: &PlanStep) -> String {
    let placed = |id: &PlacementId| {
        world
            .state
            .placement(*id)
            .map_or_else(|| id.to_string(), |one| format!("{} {} on {}", one.instance, one.revision, world.name(one.node)))
    };
    match step {
        PlanStep::Place { instance, revision, node } => format!("place {instance} {revision} on {}", world.name(*node)),
        PlanStep::PlaceParked { instance, revision, node } => format!("place {instance} {revision} parked on {}", world.name(*node)),
        PlanStep::Unbook { placement } => format!("unbook {}", placed(placement)),
        PlanStep::Stop { placement, why } => format!("stop {}: {why}", placed(placement)),
        PlanStep::Forget { placement } => format!("forget {}", placed(placement)),
        PlanStep::Park { placement } => format!("park {}", placed(placement)),
        PlanStep::Book { placement } => format!("book {}", placed(placement)),
        PlanStep::Serve { app, revision } => format!("serve {app} {revision}"),
        PlanStep::CompleteRollout { app, revision } => format!("complete {app} {revision}"),
        PlanStep::MarkPending { instance, reason } => format!("{instance} {reason}"),
        PlanStep::ClearPending { instance } => format!("{instance} waits no more"),
        PlanStep::Resize { component, instances, why } => format!("resize {component} to {instances}: {why}"),
        other => format!("{other:?}"),
    }
}
