//! Worlds in which nodes report and cannot serve.

use model::{
    id::{Digest, NodeId},
    node_fault::FaultKind,
};
use state::Placement;

use super::{cluster::Cluster, events::Events, manifests, oracle::matching_nodes, outcome, world::World};
use crate::random::Random;

/// Longer than the brake for a mass loss, and than the wait after a cure.
const CALM_MS: u64 = 40_000;

/// One or two nodes have a fault through some events, and are cured. Returns the violations and the trace.
pub fn run_with_faults(seed: u64) -> (Vec<String>, Vec<String>) {
    let mut random = Random::new(seed);
    let mut world = World::new(random.fork(), None);
    let mut events = Events::new(random.fork(), &mut world);
    let nodes: Vec<NodeId> = world.cluster.workers.keys().copied().collect();
    let sick: Vec<NodeId> = (0..random.between(1, 2)).filter_map(|_| random.pick(&nodes)).collect();
    for node in &sick {
        world.set_fault(*node, random.pick(&[FaultKind::Unreachable, FaultKind::Crashing, FaultKind::DiskFull]));
    }
    for _ in 0..6 {
        events.perform(&mut world);
        world.advance(random.between(0, 8_000));
    }
    let mut violations = Vec::from_iter(settle(&mut world, &mut events));
    let stranded = world.cluster.state.placements().filter(|one| is_stranded(&world.cluster, one));
    violations.extend(stranded.map(|one| format!("{} stays on a node that cannot serve it", one.instance)));
    sick.iter().for_each(|node| world.set_fault(*node, None));
    violations.extend(settle(&mut world, &mut events));
    violations.extend(outcome::check(&world.cluster));
    violations.extend(world.oracle.violations);
    (violations, world.oracle.trace)
}

fn settle(world: &mut World, events: &mut Events) -> Option<String> {
    let is_calm = (0..300).any(|_| {
        events.promote_waiting(world);
        world.advance(1_000);
        world.is_calm(CALM_MS)
    });
    (!is_calm).then(|| "the cluster does not become calm".to_owned())
}

/// Whether a healthy node could replace `placement`, and nothing says that it waits for room there.
fn is_stranded(cluster: &Cluster, placement: &Placement) -> bool {
    let (id, worker) = (&placement.instance.component, &cluster.workers[&placement.node]);
    let is_affected = worker.fault.is_some_and(|(kind, _)| kind != FaultKind::DiskFull || worker.blocked().contains(&placement.id));
    let is_healthy = |node: NodeId| cluster.workers[&node].fault.is_none() && cluster.workers[&node].outage.is_none();
    let can_run = |revision: &state::Revision| revision.frozen.spec.components.iter().all(|one| one.digest != manifests::broken_artifact());
    is_affected
        && placement.should_run()
        && cluster.state.revision(&id.app, placement.revision).is_some_and(can_run)
        && cluster.state.app(&id.app).is_some_and(|app| app.scale.contains_key(&id.component) && app.pending.is_empty())
        && matching_nodes(&cluster.state, id, placement.revision).iter().any(|node| is_healthy(node.id))
}

/// Of six nodes, each of whose workers keeps dying once it runs that app. Its load and an election come after the second.
pub fn nodes_crashed_by_one_app(seed: u64) -> usize {
    let mut world = with_deadly_app(seed, 1);
    for round in 0..8 {
        world.advance(15_000);
        if round == 2 {
            world.transfer_leadership();
            world.set_demand("deadly/web".parse().expect("a valid name"), 200);
        }
        let nodes: Vec<NodeId> = world.cluster.state.placements().map(|one| one.node).collect();
        nodes.into_iter().for_each(|node| world.set_fault(node, Some(FaultKind::Crashing)));
    }
    world.cluster.workers.values().filter(|worker| worker.fault.is_some()).count()
}

/// One of two instances crashes its node, and the next. Then the load grows. Returns the instances on crashing nodes and on healthy ones.
pub fn instances_of_a_suspect(seed: u64) -> [usize; 2] {
    let mut world = with_deadly_app(seed, 2);
    let nodes = |world: &World| world.cluster.state.placements().filter(|one| one.should_run()).map(|one| one.node).collect::<Vec<_>>();
    world.advance(15_000);
    let spared = nodes(&world)[0];
    for _ in 0..2 {
        nodes(&world).into_iter().filter(|node| *node != spared).for_each(|node| world.set_fault(node, Some(FaultKind::Crashing)));
        world.advance(CALM_MS);
    }
    world.set_demand("deadly/web".parse().expect("a valid name"), 200);
    world.advance(CALM_MS);
    [false, true].map(|is_spared| nodes(&world).into_iter().filter(|node| (*node == spared) == is_spared).count())
}

fn with_deadly_app(seed: u64, min: u32) -> World {
    let mut world = World::new(Random::new(seed), None);
    (0..6).for_each(|number| _ = world.join(number < 3, "", false, 16 << 30));
    let web = format!("{{source: \"{}\", scale: {{min: {min}, max: 6, target: {{concurrency: 10}}}}}}", Digest::of(b"deadly"));
    let text = format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: deadly}}, spec: {{components: {{web: {web}}}}}}}");
    world.request(format!("apply {text}"), manifests::change(&text, &world.cluster.state));
    world
}
