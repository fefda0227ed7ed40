//! What must hold once the events have stopped, as far as there is room: rollouts have ended, and every component has
//! its size, spread over zones and nodes.

use model::{
    frozen::{ComponentSpecV1, ScaleV1},
    id::{ComponentId, NodeId, RevisionNumber},
};
use state::{AppRecord, NodeRecord, Placement, Rollout};

use crate::scheduling::{cluster::Cluster, manifests::broken_artifact, oracle::matching_nodes};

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
    let mut violations = Vec::new();
    violations.extend(cluster.state.check().err());
    for app in cluster.state.apps() {
        let mut running = cluster.state.placements_of(&app.id).filter(|one| one.should_run());
        let left = running.find(|one| app.active_revisions().all(|revision| revision != one.revision));
        violations.extend(left.map(|one| format!("an old revision still runs: {} {}", one.instance, one.revision)));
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
        } else if !has_failed {
            violations.extend(components.iter().filter_map(|component| component.check_status().or_else(|| component.check_spread())));
        }
    }
    violations
}

fn is_alive(cluster: &Cluster, node: NodeId) -> bool {
    cluster.workers.get(&node).is_some_and(|worker| worker.outage.is_none())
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

    fn size(&self) -> usize {
        let size = self.app.scaled_replicas(self.spec.name.as_str());
        size.map_or(self.nodes.len(), |size| (size as usize).max(usize::from(self.app.is_idle(&self.spec.name))))
    }

    fn count_on(&self, node: &NodeRecord) -> usize {
        self.running.iter().filter(|one| one.node == node.id).count()
    }

    fn free_memory(&self, node: &NodeRecord) -> u64 {
        node.memory_bytes.saturating_sub(self.cluster.state.booked_memory(node.id))
    }

    /// Whether `node` could run one more instance, once the instances that this revision replaces are gone.
    fn has_room(&self, node: &NodeRecord) -> bool {
        let on_node = || self.cluster.state.placements_on(node.id).filter(|one| one.instance.component == self.id);
        let replaced: u64 = on_node().filter(|one| one.revision != self.revision).map(|one| one.memory_bytes).sum();
        let unbooked = on_node().filter(|one| one.revision == self.revision && one.is_parked()).count() as u64;
        self.free_memory(node) + replaced >= (unbooked + 1) * self.spec.instance_memory_bytes
    }

    fn check_size(&self) -> Option<String> {
        let (id, size, running) = (&self.id, self.size(), self.running.len());
        let takes_one = |node: &&NodeRecord| self.has_room(node) && (self.scale().is_some() || self.count_on(node) == 0);
        let on_dead_node = |one: &Placement| one.should_run() && one.instance.component == *id && !is_alive(self.cluster, one.node);
        let is_heard = !self.cluster.state.placements_of(&self.app.id).any(on_dead_node);
        let is_unused = self.cluster.demand.get(id).is_none_or(|demand| *demand == 0);
        match self.scale() {
            _ if running < size && self.nodes.iter().any(takes_one) => Some(format!("instances are missing: {id} has {running} of {size}")),
            _ if running > size => Some(format!("surplus instances: {id} has {running} of {size}")),
            Some(ScaleV1::Auto { min, .. }) if is_unused && is_heard && size > (*min).max(1) as usize => {
                Some(format!("no scale-down without load: {id} has the size {size}"))
            }
            _ => None,
        }
    }

    /// `get apps` must call the component ready, unless it waits for a dead node.
    fn check_status(&self) -> Option<String> {
        let cluster = self.cluster;
        let view = cluster.servers[&cluster.leader?].view(&cluster.state, &cluster.apps, cluster.now).app(&self.app.id)?;
        let status = view.status.components.iter().find(|status| status.name == self.spec.name)?;
        let lacks_node = self.scale().is_none() && matching_nodes(&cluster.state, &self.id, self.revision).len() > self.nodes.len();
        (status.ready != status.wanted && !lacks_node).then(|| format!("shown as degraded: {} {}/{}", self.id, status.ready, status.wanted))
    }

    /// No single move may improve the spread.
    fn check_spread(&self) -> Option<String> {
        let cluster = self.cluster;
        self.scale()?;
        cluster.state.revision(&self.app.id, self.revision).filter(|revision| revision.frozen.rebalances(&self.spec.name))?;
        let in_zone = |node: &NodeRecord| {
            self.nodes.iter().filter(|other| other.locality.zone == node.locality.zone).map(|other| self.count_on(other)).sum::<usize>()
        };
        let living: Vec<usize> =
            cluster.workers.keys().filter(|node| is_alive(cluster, **node)).map(|node| instances_on(cluster, *node)).collect();
        let tolerance = (living.iter().sum::<usize>() / living.iter().filter(|count| **count > 0).count().max(1) / 4).max(1);
        let need = self.spec.instance_memory_bytes;
        for from in self.nodes.iter().filter(|node| self.count_on(node) > 0) {
            for to in self.nodes.iter().filter(|node| self.free_memory(node) >= need && self.count_on(node) < self.count_on(from)) {
                let keeps_zones = from.locality.zone == to.locality.zone || in_zone(from) > in_zone(to);
                let is_roomy = self.free_memory(to) >= need + to.memory_bytes / 4;
                let what = match () {
                    () if self.count_on(from) >= self.count_on(to) + 2 => "not spread over nodes",
                    () if in_zone(from) >= in_zone(to) + 2 => "not spread over zones",
                    () if keeps_zones && is_roomy && instances_on(cluster, from.id) > instances_on(cluster, to.id) + tolerance => {
                        "nodes are uneven"
                    }
                    () => continue,
                };
                return Some(format!("{what}: {} could move from {} to {}", self.id, from.name, to.name));
            }
        }
        None
    }
}
