//! Worlds of three regions whose users come and go. Instances follow them or stay with their data, and moves end.

use std::collections::BTreeSet;

use model::id::{ComponentId, Digest, NodeId, Timestamp};

use crate::{
    random::Random,
    scheduling::{manifests, outcome, worker::Outage, world::World},
};

/// The servers are in the first.
const REGIONS: [&str; 3] = ["us", "eu", "ap"];

/// Longer than a peak of the load is remembered for these apps.
const CALM_MS: u64 = 35_000;
const SETTLE_MAX_MS: u64 = 300_000;

const AUTOSCALED: &str = "scale: {min: 1, max: 12, stabilize: {down: 10s}}";

/// Where an app must have instances, once the load is steady.
#[derive(Debug, Clone, Copy)]
enum Expected {
    WithUsers,
    Home,
    Everywhere,
}

/// The name, `scale` and further sections of each app.
const APPS: [(&str, &str, &str, Expected); 8] = [
    ("web", AUTOSCALED, "", Expected::WithUsers),
    ("rare", "scale: {min: 0, max: 6, stabilize: {down: 10s}}", "", Expected::WithUsers),
    ("asked", AUTOSCALED, ", placement: {regions: load}, links: {store: {data: {to: s, bucket: b}}}", Expected::WithUsers),
    ("all", AUTOSCALED, ", placement: {regions: all}", Expected::Everywhere),
    ("data", AUTOSCALED, ", links: {store: {data: {to: s, bucket: b}}}", Expected::Home),
    ("fixed", "scale: {replicas: 2}", "", Expected::Home),
    ("pinned", AUTOSCALED, ", placement: {rebalance: false}", Expected::Home),
    ("selected", AUTOSCALED, ", placement: {nodeSelector: {region: us}}", Expected::Home),
];

/// Returns the violations and the trace of the world of `seed`.
pub fn run_with_regions(seed: u64) -> (Vec<String>, Vec<String>) {
    let mut random = Random::new(seed);
    let mut world = World::new(random.fork(), None);
    (0..3).for_each(|_| _ = world.join(true, "east", false, 64 << 30));
    world.advance(1_000);
    (0..APPS.len()).for_each(|app| deploy(&mut world, app, 0));
    world.advance(5_000);
    for zone in ["north", "asia"] {
        (0..random.between(1, 3)).for_each(|_| _ = world.join(false, zone, false, 64 << 30));
    }
    let mut violations = Vec::new();
    for version in 1..=3 {
        (0..APPS.len()).for_each(|app| move_users(&mut world, app, &mut random));
        world.advance(random.between(0, 15_000));
        match random.below(4) {
            0 => deploy(&mut world, random.below(APPS.len() as u64) as usize, version),
            1 => cut_off(&mut world, REGIONS[1 + random.below(2) as usize], random.between(3_000, 60_000)),
            2 => world.transfer_leadership(),
            _ => violations.extend(swing(&mut world, &mut random)),
        }
        violations.extend(settle(&mut world));
    }
    violations.extend(outcome::check(&world.cluster));
    violations.append(&mut world.oracle.violations);
    (violations, world.oracle.trace)
}

fn component(app: usize) -> ComponentId {
    format!("{}/web", APPS[app].0).parse().expect("a valid name")
}

fn deploy(world: &mut World, app: usize, version: u32) {
    let (name, scale, more, _) = APPS[app];
    let web = format!("{{source: \"{}\", env: {{V: \"{version}\"}}, {scale}{more}}}", Digest::of(name.as_bytes()));
    let text = format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: {name}}}, spec: {{components: {{web: {web}}}}}}}");
    world.request(format!("apply {name}, version {version}"), manifests::change(&text, &world.cluster.state));
}

fn move_users(world: &mut World, app: usize, random: &mut Random) {
    let set = random.between(1, 7);
    let regions: Vec<&str> = (0..).zip(REGIONS).filter(|(bit, _)| set >> bit & 1 == 1).map(|(_, region)| region).collect();
    world.oracle.note_event(&world.cluster, &format!("the users of {} are in {regions:?}", APPS[app].0));
    world.cluster.users.insert(component(app), regions);
    world.set_demand(component(app), random.pick(&[3, 12, 48]).unwrap_or_default());
}

fn cut_off(world: &mut World, region: &str, millis: u64) {
    let (since, until) = (world.cluster.now, Some(Timestamp(world.cluster.now.0 + millis)));
    let nodes: Vec<NodeId> = world.cluster.state.workers_in(region).map(|node| node.id).collect();
    nodes.into_iter().for_each(|node| world.begin_outage(node, Outage { since, until, is_down: false }));
}

/// The users of the first app change their region every few seconds. Its instances must not chase them.
fn swing(world: &mut World, random: &mut Random) -> Option<String> {
    let mut placed = BTreeSet::new();
    world.set_demand(component(0), 3);
    for turn in 0..60 {
        world.cluster.users.insert(component(0), vec![REGIONS[turn % 3]]);
        world.advance(random.between(500, 3_000));
        placed.extend(world.cluster.state.placements_of(&component(0).app).filter(|_| turn >= 30).map(|one| one.id));
    }
    (placed.len() > 2 * REGIONS.len()).then(|| format!("instances chase the load: {} placements", placed.len()))
}

fn settle(world: &mut World) -> Vec<String> {
    let until = world.cluster.now.0 + SETTLE_MAX_MS;
    // The last change of users may have left no trace in the state yet.
    world.advance(CALM_MS);
    while !world.is_calm(CALM_MS) {
        if world.cluster.now.0 > until {
            return vec!["moves do not end".to_owned()];
        }
        world.advance(1_000);
    }
    let state = &world.cluster.state;
    let misplaced = |app: usize| {
        let id = component(app);
        let running = state.placements_of(&id.app).filter(|one| one.should_run());
        let found: BTreeSet<&str> = running.filter_map(|one| state.node(one.node)).map(|node| node.locality.region.as_str()).collect();
        let expected: &[&str] = match APPS[app].3 {
            Expected::WithUsers => &world.cluster.users[&id],
            Expected::Home => &REGIONS[..1],
            Expected::Everywhere => &REGIONS,
        };
        let is_right = found == expected.iter().copied().collect();
        (!is_right).then(|| format!("after {} ms {id} is in {found:?}, not in {expected:?}", world.cluster.elapsed_ms()))
    };
    (0..APPS.len()).filter_map(misplaced).collect()
}
