//! Worlds with a Volume that a service, two Jobs and transfers share, between the other events. Some revisions of the service have a second
//! Volume. `oracle` checks every grant.

use api::node::Phase;
use model::id::{AppId, Digest, ObjectId};
use state::{
    AppRecord, Rollout, VolumeRecord,
    command::{Change, PutVolume, TransferAction},
};

use crate::{
    random::Random,
    scheduling::{
        events::Events,
        jobs::{self, Batch},
        manifests::{self, broken_artifact, unstartable_artifact},
        world::{STEP_MS, World},
    },
};

const EVENTS: u32 = 12;

const MOUNT: &str = "volume: {to: notes, paths: {data: /data}}";

#[derive(Debug, Default)]
pub struct VolumesOutcome {
    pub violations: Vec<String>,
    pub trace: Vec<String>,
    pub grants: u64,
    pub succeeded_runs: usize,
}

/// Runs the world of `seed`.
pub fn run_with_volumes(seed: u64) -> VolumesOutcome {
    let mut random = Random::new(seed);
    let mut world = World::new(random.fork(), None);
    let mut events = Events::new(random.fork(), &mut world);
    let mut batch = Batch::new(random.fork());
    for id in [volume_id(), "index".parse().expect("a name")] {
        let event = format!("declare the Volume {id}");
        let put = PutVolume { id, metadata: Default::default(), max_bytes: 1 << 20, provider: None, expected_version: None };
        world.request(event, Change::PutVolume(put));
    }
    deploy(&mut world, Digest::of(b"notes"), 0, &mut random);
    for number in 1..=EVENTS {
        use_volume(&mut world, number, &mut random);
        (0..random.between(0, 8_000) / STEP_MS).for_each(|_| batch.step(&mut world));
        events.perform(&mut world);
        batch.outcome.violations.extend(world.cluster.state.check().err());
    }
    deploy(&mut world, Digest::of(b"notes"), EVENTS + 1, &mut random);
    batch.settle(&mut world, &mut events);
    batch.check_runs(&world);
    let mut violations = std::mem::take(&mut batch.outcome.violations);
    violations.extend(check_service(&world).map(str::to_owned));
    violations.append(&mut world.oracle.violations);
    VolumesOutcome { violations, trace: world.oracle.trace, grants: world.oracle.grants, succeeded_runs: batch.outcome.succeeded_runs }
}

fn volume_id() -> ObjectId {
    "notes".parse().expect("a name")
}

fn app_id() -> AppId {
    "notes".parse().expect("a name")
}

fn use_volume(world: &mut World, number: u32, random: &mut Random) {
    let transfer = world.cluster.state.volume(&volume_id()).and_then(|volume| Some(volume.transfer.as_ref()?.id));
    match (random.below(10), transfer) {
        // The other transfers expire.
        (0..7, Some(transfer)) => {
            let action = TransferAction::Return { transfer, is_initialized: false };
            world.request("return the Volume".to_owned(), Change::TransferVolume(volume_id(), action));
        }
        (0..3, _) => deploy(world, Digest::of(&random.number().to_le_bytes()), number, random),
        (3, _) => deploy(world, if random.chance(300) { broken_artifact() } else { unstartable_artifact() }, number, random),
        (4, _) => world.request("undo notes".to_owned(), manifests::undo(app_id(), &world.cluster.state)),
        (5 | 6, _) => {
            let fields = format!("{MOUNT}, completions: 3, retries: 3, env: {{V: \"{number}\"}}, resources: {{memory: 16Mi}}");
            jobs::deploy(world, random.pick(&["migrate", "compact"]).unwrap_or_default(), &fields);
        }
        (7, None) => world.request("borrow the Volume".to_owned(), Change::TransferVolume(volume_id(), TransferAction::Borrow)),
        _ => {}
    }
}

fn deploy(world: &mut World, source: Digest, version: u32, random: &mut Random) {
    let scale = random.pick(&["", "", "scale: {min: 0, max: 1}, "]).unwrap_or_default();
    let small = "resources: {memory: 16Mi, instanceMemory: 16Mi}";
    let web = format!("web: {{source: \"{source}\", env: {{V: \"{version}\"}}, {scale}{small}, {MOUNT}}}");
    let front = format!("front: {{source: \"{}\", scale: {{replicas: 2}}, {small}}}", Digest::of(&version.to_le_bytes()));
    let mut components = if random.chance(300) { format!("{web}, {front}") } else { web };
    if random.chance(500) {
        let source = if random.chance(150) && version <= EVENTS { unstartable_artifact() } else { Digest::of(b"index") };
        components += &format!(", index: {{source: \"{source}\", {small}, {}}}", MOUNT.replace("notes", "index"));
    }
    let text = format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: notes}}, spec: {{components: {{{components}}}}}}}");
    world.request(format!("apply {text}"), manifests::change(&text, &world.cluster.state));
}

/// Once the cluster is calm, the last revision serves with its Volumes, unless something waits for a node.
fn check_service(world: &World) -> Option<&'static str> {
    let state = &world.cluster.state;
    let app = state.app(&app_id())?;
    if state.volume_users(&volume_id()).any(|(user, _)| !user.pending.is_empty()) {
        return None;
    }
    let mounted = state.revision(&app.id, app.wanted)?.frozen.volumes().values();
    mounted.filter_map(|name| state.volume_in(&app.id.namespace, name)).find_map(|volume| check_holder(world, app, volume))
}

fn check_holder(world: &World, app: &AppRecord, volume: &VolumeRecord) -> Option<&'static str> {
    let state = &world.cluster.state;
    let holder = state.volume_holder(volume).filter(|holder| holder.should_run() && holder.instance.component.app == app.id);
    let instance = holder.and_then(|holder| world.cluster.workers.get(&holder.node)?.instances.get(&holder.id));
    match instance {
        _ if app.rollout != Rollout::Done => Some("the last release of the service with the Volume has not ended"),
        Some(instance) if instance.phase == Phase::Ready && instance.revision == app.wanted && volume.is_initialized => None,
        _ => Some("the service does not have its Volume"),
    }
}
