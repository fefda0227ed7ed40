//! Worlds in which the memory of nodes shrinks and grows between the other events.

use crate::{
    random::Random,
    scheduling::{events::Events, outcome, world::World},
};

const RESIZES: u32 = 6;

/// Longer than every window and delay of the manifests and the scheduler.
const CALM_MS: u64 = 35_000;

const SETTLE_MAX_MS: u64 = 300_000;

/// Returns the violations and the trace.
pub fn run_with_resized_nodes(seed: u64) -> (Vec<String>, Vec<String>) {
    let mut random = Random::new(seed);
    let mut world = World::new(random.fork(), None);
    let mut events = Events::new(random.fork(), &mut world);
    for _ in 0..RESIZES {
        events.perform(&mut world);
        world.advance(random.between(0, 4_000));
        resize(&mut world, &mut random);
        world.advance(random.between(0, 8_000));
    }
    let settle_until = world.cluster.now.0 + SETTLE_MAX_MS;
    while !world.is_calm(CALM_MS) && world.cluster.now.0 < settle_until {
        events.promote_waiting(&mut world);
        world.advance(1_000);
    }
    let mut violations = std::mem::take(&mut world.oracle.violations);
    violations.extend((!world.is_calm(CALM_MS)).then(|| "the cluster still changes".to_owned()));
    violations.extend(outcome::check_overbooking(&world.cluster));
    (violations, world.oracle.trace)
}

fn resize(world: &mut World, random: &mut Random) {
    let state = &world.cluster.state;
    let node = random.pick(&state.nodes().map(|node| node.id).collect::<Vec<_>>()).expect("a server is never removed");
    let mut facts = state.node(node).expect("it was listed").facts();
    facts.memory_bytes = if random.chance(700) { (state.booked_memory(node) / 2).max(64 << 20) } else { 16 << 30 };
    let change = format!("has {} MiB", facts.memory_bytes >> 20);
    world.update_node(node, facts, &change);
}
