//! What must hold once the events have stopped, as far as there is room: rollouts have ended, and every component has
//! its size, spread as it asks. Where room is short, no lower priority has what it could give up.

use model::{
    frozen::{ComponentSpecV1, ScaleV1},
    id::{ComponentId, NodeId, RevisionNumber},
    placement::{Constraints, Domain, Regions},
};
use state::{AppRecord, NodeRecord, Placement, Rollout, command::PlacementPhase};

use crate::scheduling::{cluster::Cluster, manifests::broken_artifact, oracle::matching_nodes, rules};

/// One component of a revision, and what runs of it on living nodes.
struct Deployed<'a> {
    cluster: &'a Cluster,
    app: &'a AppRecord,
    id: ComponentId,
    revision: RevisionNumber,
    spec: &'a ComponentSpecV1,
    /// Living nodes that may run it.
    nodes: Vec<&'a NodeRecord>,
    running: Vec<&'a Placement>,
}

pub(super) fn check(cluster: &Cluster) -> Vec<String> {
    let mut violations = check_overbooking(cluster);
    violations.extend(cluster.state.check().err());
    for app in cluster.state.apps() {
        let mut running = cluster.state.placements_of(&app.id).filter(|one| one.should_run());
        let left = running.find(|one| app.active_revisions().all(|revision| revision != one.revision));
        violations.extend(left.map(|one| format!("an old revision still runs: {} {}", one.instance, one.revision)));
        let has_no_run =
            cluster.state.job(&app.id).is_some_and(|job| job.open_runs().next().is_none()) && app.rollout != Rollout::Progressing;
        let holds = cluster.state.placements_of(&app.id).any(Placement::should_run) || app.desired_scaled() > 0 || !app.pending.is_empty();
        violations.extend((has_no_run && holds).then(|| format!("a Job without a run holds something: {}", app.id)));
        let has_failed = matches!(app.rollout, Rollout::Failed { .. });
        let Some(revision) = (if has_failed { app.serving } else { Some(app.wanted) }) else { continue };
        let specs = cluster.state.revision(&app.id, revision).into_iter().flat_map(|revision| &revision.frozen.spec.components);
        let components: Vec<Deployed<'_>> = specs.map(|spec| Deployed::new(cluster, app, revision, spec)).collect();
        if components.iter().any(|component| component.spec.digest == broken_artifact()) {
            continue;
        }
        violations.extend(components.iter().filter_map(Deployed::check_size));
        if components.iter().any(|component| component.running.len() < component.size() || component.nodes.is_empty()) {
            continue;
        }
        if app.rollout == Rollout::Progressing {
            violations.push(format!("the rollout does not end: {} {revision}", app.id));
        } else if app.settled_revision().is_some() && !cluster.state.is_job(app) {
            violations.extend(components.iter().filter_map(Deployed::check_booking));
            // It waits for a node with room, and is not moved for anything less.
            if cluster.state.placements_of(&app.id).any(|one| cluster.state.missing_booking(one).is_some()) {
                continue;
            }
            violations.extend(
                components
                    .iter()
                    .filter_map(|component| (!has_failed).then(|| component.check_status()).flatten().or_else(|| component.check_spread())),
            );
        }
    }
    violations
}

/// No instance stays in excess of an overbooked node while another node could take it.
pub(super) fn check_overbooking(cluster: &Cluster) -> Vec<String> {
    let state = &cluster.state;
    let could_move = |placement: &Placement| {
        let id = &placement.instance.component;
        let app = state.app(&id.app).filter(|app| app.settled_revision() == Some(placement.revision))?;
        let spec = state.revision(&app.id, placement.revision)?.component(id.component.as_str())?;
        let deployed = Deployed::new(cluster, app, placement.revision, spec);
        deployed.scale()?;
        let other = deployed.nodes.iter().find(|node| deployed.has_room(node) && deployed.is_open(node))?;
        Some(format!("{} stays overbooked: {} could move to {}", cluster.name(placement.node), placement.instance, other.name))
    };
    let excess = state.nodes().filter(|node| is_alive(cluster, node.id)).flat_map(|node| scheduler::overbooking::excess(state, node));
    excess.filter_map(|id| could_move(state.placement(id)?)).collect()
}

fn is_alive(cluster: &Cluster, node: NodeId) -> bool {
    cluster.workers.get(&node).is_some_and(|worker| worker.outage.is_none())
}

fn shares(domain: Domain, one: &NodeRecord, other: &NodeRecord) -> bool {
    match domain {
        Domain::Node => one.id == other.id,
        Domain::Zone => one.locality.zone == other.locality.zone,
        Domain::Region => one.locality.region == other.locality.region,
    }
}

fn instances_on(cluster: &Cluster, node: NodeId) -> usize {
    let serves = |one: &&Placement| cluster.state.app(&one.instance.component.app).is_some_and(|app| app.serving == Some(one.revision));
    cluster.state.placements_on(node).filter(|one| one.should_run()).filter(serves).count()
}

impl<'a> Deployed<'a> {
    fn new(cluster: &'a Cluster, app: &'a AppRecord, revision: RevisionNumber, spec: &'a ComponentSpecV1) -> Self {
        let id = app.id.component(spec.name.clone());
        let mut nodes = matching_nodes(&cluster.state, &id, revision);
        nodes.retain(|node| is_alive(cluster, node.id));
        let of_it = |one: &&Placement| one.should_run() && one.revision == revision && one.instance.component == id;
        let running =
            cluster.state.placements_of(&app.id).filter(of_it).filter(|one| nodes.iter().any(|node| node.id == one.node)).collect();
        Self { cluster, app, id, revision, spec, nodes, running }
    }

    fn scale(&self) -> Option<&ScaleV1> {
        self.app.scale.get(&self.spec.name)
    }

    fn rules(&self) -> &'a Constraints {
        rules::of(&self.cluster.state, &self.id, self.revision)
    }

    fn size(&self) -> usize {
        let size = self.app.scaled_replicas(self.spec.name.as_str());
        size.map_or(self.nodes.len(), |size| {
            (size as usize).max(usize::from(rules::has_idle_instance(&self.cluster.state, self.app, &self.spec.name)))
        })
    }

    fn count_on(&self, node: &NodeRecord) -> usize {
        self.running.iter().filter(|one| one.node == node.id).count()
    }

    fn booking(&self) -> u64 {
        self.cluster.state.revision(&self.app.id, self.revision).map_or(0, |revision| revision.booking(self.spec))
    }

    /// An instance has booked what it uses, unless neither its node nor another has the room.
    fn check_booking(&self) -> Option<String> {
        let state = &self.cluster.state;
        let loads = self.cluster.traffic.by_node.values().flatten().filter(|load| load.component == self.id);
        let used = loads.filter_map(|load| load.memory).max().unwrap_or(0);
        let can_move = self.nodes.iter().any(|node| self.has_room(node) && self.is_open(node));
        let could_grow = |one: &&Placement| {
            state.missing_booking(one).zip(state.node(one.node)).is_some_and(|(more, node)| can_move || self.free_memory(node) >= more)
        };
        // A booking need not grow into the last sixth of a node, so its instances borrow there.
        let is_nearly_full =
            |node: &NodeRecord| self.count_on(node) > 0 && self.free_memory(node) < self.offered_memory(node) / 6 + (1 << 20);
        let is_short = used > self.booking() && !self.nodes.iter().any(|node| is_nearly_full(node)) || self.running.iter().any(could_grow);
        is_short.then(|| format!("uses more than it books: {} uses {used} bytes", self.id))
    }

    fn free_memory(&self, node: &NodeRecord) -> u64 {
        self.offered_memory(node).saturating_sub(self.cluster.state.booked_memory(node.id))
    }

    /// A server also holds the data of the Volumes.
    fn offered_memory(&self, node: &NodeRecord) -> u64 {
        scheduler::capacity::offered_memory(&self.cluster.state, node)
    }

    /// Whether `node` could run one more instance, once the instances that this revision replaces are gone.
    fn has_room(&self, node: &NodeRecord) -> bool {
        let on_node = || self.cluster.state.placements_on(node.id).filter(|one| one.instance.component == self.id);
        let replaced: u64 = on_node().filter(|one| one.revision != self.revision).map(|one| one.memory_bytes).sum();
        let unbooked = on_node().filter(|one| one.revision == self.revision && one.is_parked()).count() as u64;
        let replaced_cpu = rules::booked_cpu(&self.cluster.state, on_node().filter(|one| one.revision != self.revision));
        self.free_memory(node) + replaced >= (unbooked + 1) * self.booking()
            && self.free_cpu(node) + replaced_cpu >= (unbooked + 1) * self.cpu_need()
    }

    fn free_cpu(&self, node: &NodeRecord) -> u64 {
        u64::from(node.cpu_millis).saturating_sub(rules::booked_cpu(&self.cluster.state, self.cluster.state.placements_on(node.id)))
    }

    fn cpu_need(&self) -> u64 {
        rules::cpu_need(&self.cluster.state, &self.id, self.revision)
    }

    /// Whether the rules let `node` have one more instance.
    fn is_open(&self, node: &NodeRecord) -> bool {
        (self.scale().is_some() || self.count_on(node) == 0)
            && rules::opponents(&self.cluster.state, node.id, &self.id, self.revision).next().is_none()
    }

    /// Whether runs alone keep it off `node`.
    fn is_kept_off_by_runs(&self, node: &NodeRecord) -> bool {
        let state = &self.cluster.state;
        let mut opponents = rules::opponents(state, node.id, &self.id, self.revision).peekable();
        opponents.peek().is_some() && opponents.all(|other| rules::gives_way(state, other, &self.id, self.revision)) && self.has_room(node)
    }

    /// Whether one instance of a lower priority could make room on `node`. Rollouts hold room that no placement shows.
    fn could_preempt(&self, node: &NodeRecord) -> bool {
        let state = &self.cluster.state;
        let is_switching = |one: &Placement| state.app(&one.instance.component.app).is_some_and(AppRecord::is_switching);
        let yields = |one: &Placement| {
            one.instance.component != self.id
                && rules::rank(state, &one.instance.component, one.revision) < rules::rank(state, &self.id, self.revision)
                && rules::spare_instances(state, one, |other| is_alive(self.cluster, other.node) && other.phase == PlacementPhase::Ready)
                    > 0
                && self.free_memory(node) + one.memory_bytes >= self.booking()
                && self.free_cpu(node) + rules::booked_cpu(state, std::iter::once(one)) >= self.cpu_need()
        };
        !state.placements_on(node.id).any(is_switching) && state.placements_on(node.id).filter(|one| one.should_run()).any(yields)
    }

    fn check_size(&self) -> Option<String> {
        let (id, size, running) = (&self.id, self.size(), self.running.len());
        let takes_one = |node: &&NodeRecord| self.has_room(node) && self.is_open(node);
        let on_dead_node = |one: &Placement| one.should_run() && one.instance.component == *id && !is_alive(self.cluster, one.node);
        let is_heard = !self.cluster.state.placements_of(&self.app.id).any(on_dead_node);
        let is_unused = self.cluster.demand.get(id).is_none_or(|demand| *demand == 0) && !rules::is_job(&self.cluster.state, id);
        match self.scale() {
            _ if running < size && self.nodes.iter().any(takes_one) => Some(format!("instances are missing: {id} has {running} of {size}")),
            _ if running < size && self.nodes.iter().any(|node| self.is_open(node) && self.could_preempt(node)) => {
                Some(format!("a lower priority keeps the room: {id} has {running} of {size}"))
            }
            _ if running < size && self.nodes.iter().any(|node| self.is_kept_off_by_runs(node)) => {
                Some(format!("a run keeps a service off its node: {id} has {running} of {size}"))
            }
            _ if running > size => Some(format!("surplus instances: {id} has {running} of {size}")),
            Some(ScaleV1::Auto { min, .. }) if is_unused && is_heard && size > (*min).max(self.regions_kept()) as usize => {
                Some(format!("no scale-down without load: {id} has the size {size}"))
            }
            _ => None,
        }
    }

    /// The regions in which it has an instance without any load.
    fn regions_kept(&self) -> u32 {
        if self.rules().regions == Some(Regions::All) { self.cluster.state.regions().count() as u32 } else { 1 }
    }

    /// `get apps` must call the component ready, unless it waits for a dead node.
    fn check_status(&self) -> Option<String> {
        let cluster = self.cluster;
        let view = cluster.servers[&cluster.leader?].view(&cluster.state, &cluster.apps, cluster.now).app(&self.app.id)?;
        let status = view.status.components.iter().find(|status| status.name == self.spec.name)?;
        let lacks_node = self.scale().is_none() && matching_nodes(&cluster.state, &self.id, self.revision).len() > self.nodes.len();
        (status.ready != status.wanted && !lacks_node).then(|| format!("shown as degraded: {} {}/{}", self.id, status.ready, status.wanted))
    }

    /// No single move may improve the spread. Only a spread over regions counts for a move between two.
    fn check_spread(&self) -> Option<String> {
        let cluster = self.cluster;
        self.scale()?;
        cluster.state.revision(&self.app.id, self.revision).filter(|revision| revision.frozen.rebalances(&self.spec.name))?;
        // A region that is cut off keeps its instances for longer than a world settles, and their component does not move meanwhile.
        let is_cut_off = |node: &NodeRecord| cluster.state.workers_in(&node.locality.region).all(|other| !is_alive(cluster, other.id));
        let mut own = cluster.state.placements_of(&self.app.id).filter(|one| one.should_run() && one.instance.component == self.id);
        let is_kept = own.any(|one| one.revision == self.revision && cluster.state.node(one.node).is_some_and(is_cut_off));
        let domains = Some(self.rules().domains()).filter(|domains| !domains.is_empty() && !is_kept)?;
        let in_domain = |domain: Domain, node: &NodeRecord| {
            self.nodes.iter().filter(|other| shares(domain, node, other)).map(|other| self.count_on(other)).sum::<usize>()
        };
        let names_it = |app: &AppRecord| {
            app.replicas.keys().any(|name| {
                rules::of(&cluster.state, &app.id.component(name.clone()), app.target_revision())
                    .affinity
                    .iter()
                    .any(|target| target.of(&app.id) == self.id)
            })
        };
        let is_tied = !self.rules().affinity.is_empty() || cluster.state.apps().any(names_it);
        let need = self.booking();
        for from in self.nodes.iter().filter(|node| self.count_on(node) > 0) {
            let living = cluster.state.workers_in(&from.locality.region).filter(|node| is_alive(cluster, node.id));
            let living: Vec<usize> = living.map(|node| instances_on(cluster, node.id)).collect();
            let tolerance = (living.iter().sum::<usize>() / living.iter().filter(|count| **count > 0).count().max(1) / 4).max(1);
            for to in self
                .nodes
                .iter()
                .filter(|node| domains.contains(&Domain::Region) || shares(Domain::Region, from, node))
                .filter(|node| self.free_memory(node) >= need && self.free_cpu(node) >= self.cpu_need() && self.is_open(node))
            {
                let crossed = domains.iter().filter(|domain| !shares(**domain, from, to));
                let mut changes = crossed.map(|domain| (domain, in_domain(*domain, from).cmp(&(in_domain(*domain, to) + 1))));
                let is_roomy = self.free_memory(to) >= need + self.offered_memory(to) / 4;
                let what = match changes.find(|(_, change)| change.is_ne()) {
                    Some((domain, change)) if change.is_gt() => format!("not spread over {domain:?}"),
                    None if !is_tied
                        && is_roomy
                        && shares(Domain::Region, from, to)
                        && instances_on(cluster, from.id) > instances_on(cluster, to.id) + tolerance =>
                    {
                        "nodes are uneven".to_owned()
                    }
                    _ => continue,
                };
                return Some(format!("{what}: {} could move from {} to {}", self.id, from.name, to.name));
            }
        }
        None
    }
}
