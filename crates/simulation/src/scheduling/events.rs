//! What happens to a cluster: load, deploys, and the faults of nodes and servers. A majority of the servers always
//! remains.

use model::id::{AppId, ComponentId, Digest, NodeId, Timestamp};
use scheduler::release::duration_millis;
use state::{
    AppRecord,
    command::{Availability, Change, RemoveNode, SetAvailability, SteerAction, SteerRollout, Undo},
};

use crate::{
    random::Random,
    scheduling::{
        control_plane::Process,
        manifests::{self, Manifest},
        worker::Outage,
        world::World,
    },
};

const TAINTS: [Option<&str>; 3] = [None, Some("team=db"), Some("team=web")];

pub(super) struct Events {
    random: Random,
    manifests: Vec<Manifest>,
    /// Memory is short in this world.
    is_tight: bool,
    has_zones: bool,
    /// Nodes have taints, and components placement rules and booked processor time.
    has_rules: bool,
}

impl Events {
    /// Forms the cluster, and deploys its apps.
    pub(super) fn new(mut random: Random, world: &mut World) -> Self {
        let (is_tight, has_zones, has_rules) = (random.chance(350), random.chance(500), random.chance(600));
        let servers = if random.chance(250) { 1 } else { 3 };
        // Above eight nodes not all of them precompile.
        let workers = if random.chance(200) { random.between(6, 9) } else { random.between(0, 4) };
        let apps = if random.chance(200) { random.between(8, 16) } else { random.between(1, 5) };
        let manifests = (0..apps).map(|number| Manifest::draw(format!("app{number}"), has_rules, &mut random)).collect();
        let mut events = Self { random, manifests, is_tight, has_zones, has_rules };
        (0..servers + workers).for_each(|number| events.join(world, number < servers));
        world.advance(1_000);
        (0..events.manifests.len()).for_each(|number| events.deploy(world, number));
        (0..2).for_each(|_| events.change_load(world));
        world.advance(5_000);
        events
    }

    pub(super) fn perform(&mut self, world: &mut World) {
        let app = self.random.below(self.manifests.len() as u64) as usize;
        let node = self.random.pick(&world.cluster.workers.keys().copied().collect::<Vec<_>>()).expect("a server is never removed");
        match self.random.below(if self.has_rules { 25 } else { 22 }) {
            0..=3 => self.change_load(world),
            4 => self.release_at_peak(world, app),
            5..=7 => {
                self.manifests[app].revise(&mut self.random);
                self.deploy(world, app);
            }
            8 => {
                let app: AppId = format!("app{app}").parse().expect("a valid name");
                world.request(format!("undo {app}"), Change::Undo(Undo { app, to: None }));
            }
            9 | 10 => self.join(world, false),
            11 => self.toggle_drain(world, node),
            12 | 13 => self.begin_outage(world, node, true),
            14 => self.begin_outage(world, node, false),
            15 => self.cut_off_workers(world),
            16 => self.remove_lost_worker(world),
            17 | 18 => self.interrupt_control_plane(world),
            19 | 20 => self.steer(world),
            21 => world.transfer_leadership(),
            22 => world.set_taint(node, self.random.pick(&TAINTS).flatten()),
            23 => self.fill_cluster(world),
            _ => self.contend_for_processors(world),
        }
    }

    fn steer(&mut self, world: &mut World) {
        use SteerAction::{Abort, Pause, Promote, PromoteFully, Resume};
        let releases: Vec<AppId> = world.cluster.state.apps().filter(|app| app.fallback().is_some()).map(|app| app.id.clone()).collect();
        if let (Some(app), Some(action)) =
            (self.random.pick(&releases), self.random.pick(&[Abort, Abort, Pause, Promote, PromoteFully, Resume]))
        {
            world.request(format!("{action:?} {app}"), Change::SteerRollout(SteerRollout { app, revision: None, action }));
        }
    }

    /// An operator lets every release go on that waits for one.
    pub(super) fn promote_waiting(&mut self, world: &mut World) {
        let state = &world.cluster.state;
        let action = |app: &AppRecord| {
            let (release, spec) = (app.release.as_ref()?, state.revision(&app.id, app.wanted)?.frozen.rollout());
            let has_no_hold = release.is_gated() && !release.is_promoted && duration_millis(spec, &release.stage).is_none();
            Some((app.id.clone(), release.is_paused.then_some(SteerAction::Resume).or(has_no_hold.then_some(SteerAction::Promote))?))
        };
        for (app, action) in state.apps().filter_map(action).collect::<Vec<_>>() {
            world.request(format!("{action:?} {app}"), Change::SteerRollout(SteerRollout { app, revision: None, action }));
        }
    }

    fn join(&mut self, world: &mut World, is_server: bool) {
        let zone = if self.has_zones { self.random.pick(&["east", "east", "west", "north"]).unwrap_or_default() } else { "" };
        let gibibytes = self.random.pick(if self.is_tight { &[1, 1, 2] } else { &[16, 64, 64] }).unwrap_or(1);
        let node = world.join(is_server, zone, self.random.chance(600), gibibytes << 30);
        if self.has_rules && self.random.chance(300) {
            world.set_taint(node, self.random.pick(&TAINTS).flatten());
        }
    }

    fn deploy(&mut self, world: &mut World, number: usize) {
        let text = self.manifests[number].text();
        world.request(format!("apply {text}"), manifests::change(&text, &world.cluster.state));
    }

    /// Deploys while the app has much load, which mostly ends soon after.
    fn release_at_peak(&mut self, world: &mut World, app: usize) {
        let component: ComponentId = format!("app{app}/web").parse().expect("a valid name");
        world.set_demand(component.clone(), 200);
        world.advance(3_000);
        self.manifests[app].revise(&mut self.random);
        self.deploy(world, app);
        world.advance(2_000);
        if self.random.chance(700) {
            world.set_demand(component, 0);
        }
    }

    /// One app after the other gets much load, so that the later ones find the room taken.
    fn fill_cluster(&mut self, world: &mut World) {
        for app in (0..self.manifests.len()).rev().take(4) {
            world.set_demand(format!("app{app}/web").parse().expect("a valid name"), 200);
            world.advance(1_000);
        }
    }

    /// An app books all processors by its load, and then one of a higher priority wants some.
    fn contend_for_processors(&mut self, world: &mut World) {
        let replicas = format!("scale: {{replicas: {}}}, placement: {{priority: 200}}", self.random.between(1, 3));
        for (name, fields) in
            [("crunch", "scale: {min: 1, max: 20, target: {concurrency: 10}, stabilize: {down: 30s}}"), ("vip", &replicas)]
        {
            let web = format!("{{source: \"{}\", resources: {{cpu: 1500m, instanceMemory: 64Mi}}, {fields}}}", Digest::of(b"contender"));
            let text = format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: {name}}}, spec: {{components: {{web: {web}}}}}}}");
            world.request(format!("apply {text}"), manifests::change(&text, &world.cluster.state));
            world.set_demand("crunch/web".parse().expect("a valid name"), 200);
            world.advance(6_000);
        }
    }

    fn change_load(&mut self, world: &mut World) {
        let services = world.cluster.state.apps().filter(|app| !world.cluster.state.is_job(app));
        let all = services.flat_map(|app| app.replicas.keys().map(|name| app.id.component(name.clone()))).collect();
        let busy: Vec<ComponentId> = world.cluster.demand.iter().filter(|(_, demand)| **demand > 0).map(|(id, _)| id.clone()).collect();
        let choices = if busy.is_empty() || self.random.chance(600) { all } else { busy };
        let Some(component) = self.random.pick(&choices) else { return };
        world.set_demand(component, self.random.pick(&[0, 0, 1, 12, 48, 200]).unwrap_or_default());
    }

    fn toggle_drain(&mut self, world: &mut World, node: NodeId) {
        let drained = world.cluster.state.nodes().find(|node| node.availability == Availability::Drained).map(|node| node.id);
        let (node, availability) = drained.map_or((node, Availability::Drained), |node| (node, Availability::Active));
        world.request(
            format!("{} is {availability:?}", world.cluster.name(node)),
            Change::SetAvailability(SetAvailability { node, availability }),
        );
    }

    fn begin_outage(&mut self, world: &mut World, node: NodeId, is_down: bool) {
        let is_server = world.cluster.servers.contains_key(&node);
        if world.cluster.workers[&node].outage.is_some()
            || is_server && (world.cluster.servers.len() == 1 || world.cluster.has_impaired_server())
        {
            return;
        }
        let millis = self.random.pick(&[700, 3_000, 8_000, 28_000, 50_000]).unwrap_or_default();
        let until = (!is_down || self.random.chance(600)).then_some(Timestamp(world.cluster.now.0 + millis));
        world.begin_outage(node, Outage { since: world.cluster.now, until, is_down });
    }

    /// A switch fails: most workers lose the servers together.
    fn cut_off_workers(&mut self, world: &mut World) {
        let until = Some(Timestamp(world.cluster.now.0 + self.random.between(2_000, 40_000)));
        let workers =
            world.cluster.workers.values().filter(|worker| worker.outage.is_none() && !world.cluster.servers.contains_key(&worker.node));
        for node in workers.map(|worker| worker.node).collect::<Vec<_>>() {
            if self.random.chance(800) {
                world.begin_outage(node, Outage { since: world.cluster.now, until, is_down: false });
            }
        }
    }

    fn remove_lost_worker(&mut self, world: &mut World) {
        let mut lost = world.cluster.workers.values().filter(|worker| worker.outage.is_some_and(|outage| outage.until.is_none()));
        if let Some(node) = lost.find(|worker| !world.cluster.servers.contains_key(&worker.node)).map(|worker| worker.node) {
            world.request(format!("remove {}", world.cluster.name(node)), Change::RemoveNode(RemoveNode { node, lost: true }));
            world.cluster.workers.remove(&node);
        }
    }

    /// Pauses or kills the control plane of one server, mostly that of the leader.
    fn interrupt_control_plane(&mut self, world: &mut World) {
        if world.cluster.has_impaired_server() {
            return;
        }
        let any = self.random.pick(&world.cluster.servers.keys().copied().collect::<Vec<_>>());
        let Some(server) = world.cluster.leader.filter(|_| self.random.chance(700)).or(any) else { return };
        let until = Timestamp(world.cluster.now.0 + self.random.pick(&[400, 400, 1_200, 3_000]).unwrap_or_default());
        world.interrupt(server, if self.random.chance(600) { Process::Paused { until } } else { Process::Killed { until } });
    }
}
