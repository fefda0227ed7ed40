//! A world in which a burst reaches a component that either computes or waits.

use model::id::Digest;

use crate::{
    random::Random,
    scheduling::{manifests, world::World},
};

/// Longer than every window and delay of the manifest and the scheduler.
const CALM_MS: u64 = 35_000;

/// Three nodes get the burst, then the leader changes, then a fourth node joins. Returns the instances after each of these
/// events, and the violations.
pub fn instances_under_a_burst(seed: u64, computes: bool) -> ([usize; 3], Vec<String>) {
    let mut world = World::new(Random::new(seed), None);
    (0..3).for_each(|_| _ = world.join(true, "", false, 16 << 30));
    let source = if computes { manifests::computing_artifact() } else { Digest::of(b"waiting") };
    let web = format!("{{source: \"{source}\", scale: {{min: 1, max: 20}}, reuse: {{mode: serial, sandboxes: 4}}}}");
    let text = format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: shop}}, spec: {{components: {{web: {web}}}}}}}");
    world.request(format!("apply {text}"), manifests::change(&text, &world.cluster.state));
    world.advance(CALM_MS);
    let settle = |world: &mut World| {
        world.advance(CALM_MS);
        world.cluster.state.placements().filter(|placement| placement.should_run()).count()
    };
    world.set_demand("shop/web".parse().expect("a valid name"), 60);
    let after_burst = settle(&mut world);
    world.transfer_leadership();
    let after_election = settle(&mut world);
    world.join(false, "", false, 16 << 30);
    let after_join = settle(&mut world);
    ([after_burst, after_election, after_join], world.oracle.violations)
}
