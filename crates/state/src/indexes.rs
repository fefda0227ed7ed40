//! Indexes and sums derived from the records. Neither hashed nor part of snapshots; `check` compares them with a fresh
//! copy.

use model::id::{AppId, ComponentId, Digest, InstanceId, NodeId, PlacementId, RevisionNumber};
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

use crate::{
    command::NodeRole,
    record::{AppRecord, NodeRecord, Placement, Revision},
    references::{self, Reference},
    route_index::RouteIndex,
};

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Indexes {
    pub(crate) placements_by_app: RedBlackTreeMapSync<(AppId, PlacementId), ()>,
    pub(crate) placements_by_node: RedBlackTreeMapSync<(NodeId, PlacementId), ()>,
    /// The placement that runs an instance under a revision.
    pub(crate) running_placements: RedBlackTreeMapSync<(InstanceId, RevisionNumber), PlacementId>,
    /// Only nodes with placements.
    pub(crate) usage_by_node: RedBlackTreeMapSync<NodeId, NodeUsage>,
    /// The placements of each artifact, counted by node.
    pub(crate) placements_by_artifact: RedBlackTreeMapSync<(Digest, NodeId), usize>,
    /// The kept revisions with a component of each artifact.
    pub(crate) revisions_by_artifact: RevisionsBy<Digest>,
    /// The kept revisions whose `antiAffinity` names each component.
    pub(crate) revisions_by_avoided: RevisionsBy<ComponentId>,
    /// Desired instances on each worker, of the components without a scale.
    pub(crate) desired_per_worker: u64,
    /// Desired instances of the components with a scale.
    pub(crate) desired_scaled: u64,
    pub(crate) features: AppFeatures,
    pub(crate) routes: RouteIndex,
    /// The kept revisions that refer to each object.
    pub(crate) references: RevisionsBy<Reference>,
    /// Bytes of all Configs and Secrets.
    pub(crate) value_bytes: u64,
    pub(crate) node_names: RedBlackTreeMapSync<String, NodeId>,
    pub(crate) node_keys: RedBlackTreeMapSync<[u8; 32], (NodeId, NodeRole)>,
    pub(crate) servers: RedBlackTreeMapSync<NodeId, ()>,
    pub(crate) workers: usize,
    /// Only regions with workers.
    pub(crate) workers_by_region: RedBlackTreeMapSync<String, RedBlackTreeMapSync<NodeId, ()>>,
    pub(crate) nodes_by_schema: RedBlackTreeMapSync<(u32, NodeId), ()>,
}

/// Those of revisions count for the wanted one, the serving one and the standby.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AppFeature {
    /// An instance has found no node.
    Pending,
    GatedRelease,
    Job,
    Cron,
    MessageTrigger,
    AcmeHost,
    Auth,
    Volume,
    Deleting,
}

impl AppFeature {
    pub(crate) const ALL: [Self; 9] = [
        Self::Pending,
        Self::GatedRelease,
        Self::Job,
        Self::Cron,
        Self::MessageTrigger,
        Self::AcmeHost,
        Self::Auth,
        Self::Volume,
        Self::Deleting,
    ];
}

/// Only features that an app has.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct AppFeatures(pub(crate) RedBlackTreeMapSync<AppFeature, RedBlackTreeSetSync<AppId>>);

type RevisionsBy<K> = RedBlackTreeMapSync<K, RedBlackTreeMapSync<(AppId, RevisionNumber), ()>>;

/// Sums over the placements of one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct NodeUsage {
    pub(crate) memory_bytes: u64,
    pub(crate) cpu_millis: u64,
    pub(crate) limit_bytes: u64,
    pub(crate) placements: usize,
    /// Placements that do not stop.
    pub(crate) running: usize,
}

/// What the indexes need of the revision of a placement.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Footprint {
    pub(crate) artifact: Option<Digest>,
    pub(crate) cpu_millis: u32,
    /// Its `instanceMemory`.
    pub(crate) limit_bytes: u64,
}

impl Indexes {
    pub(crate) fn empty() -> Self {
        Self {
            placements_by_app: RedBlackTreeMapSync::new_sync(),
            placements_by_node: RedBlackTreeMapSync::new_sync(),
            running_placements: RedBlackTreeMapSync::new_sync(),
            usage_by_node: RedBlackTreeMapSync::new_sync(),
            placements_by_artifact: RedBlackTreeMapSync::new_sync(),
            revisions_by_artifact: RedBlackTreeMapSync::new_sync(),
            revisions_by_avoided: RedBlackTreeMapSync::new_sync(),
            desired_per_worker: 0,
            desired_scaled: 0,
            features: AppFeatures::default(),
            routes: RouteIndex::empty(),
            references: RedBlackTreeMapSync::new_sync(),
            value_bytes: 0,
            node_names: RedBlackTreeMapSync::new_sync(),
            node_keys: RedBlackTreeMapSync::new_sync(),
            servers: RedBlackTreeMapSync::new_sync(),
            workers: 0,
            workers_by_region: RedBlackTreeMapSync::new_sync(),
            nodes_by_schema: RedBlackTreeMapSync::new_sync(),
        }
    }

    pub(crate) fn add_app(&mut self, app: &AppRecord) {
        self.desired_per_worker += app.desired_per_node();
        self.desired_scaled += app.desired_scaled();
    }

    pub(crate) fn remove_app(&mut self, app: &AppRecord) {
        self.desired_per_worker -= app.desired_per_node();
        self.desired_scaled -= app.desired_scaled();
    }

    pub(crate) fn add_revision(&mut self, revision: &Revision) {
        self.routes.add(revision);
        references::references_of(&revision.app, &revision.frozen.spec)
            .into_iter()
            .for_each(|key| link(&mut self.references, key, revision));
        revision.frozen.spec.components.iter().for_each(|component| link(&mut self.revisions_by_artifact, component.digest, revision));
        revision.frozen.avoided().for_each(|target| link(&mut self.revisions_by_avoided, target.of(&revision.app), revision));
    }

    /// Routes are removed separately, because another kept revision may have them too.
    pub(crate) fn remove_references(&mut self, revision: &Revision) {
        references::references_of(&revision.app, &revision.frozen.spec)
            .into_iter()
            .for_each(|key| unlink(&mut self.references, key, revision));
        revision.frozen.spec.components.iter().for_each(|component| unlink(&mut self.revisions_by_artifact, component.digest, revision));
        revision.frozen.avoided().for_each(|target| unlink(&mut self.revisions_by_avoided, target.of(&revision.app), revision));
    }

    pub(crate) fn add_node(&mut self, node: &NodeRecord) {
        self.node_names.insert_mut(node.name.clone(), node.id);
        for (role, key) in node.keys.roles() {
            self.node_keys.insert_mut(key, (node.id, role));
        }
        if node.is_server() {
            self.servers.insert_mut(node.id, ());
        }
        self.nodes_by_schema.insert_mut((node.schema, node.id), ());
        self.workers += usize::from(node.is_worker());
        if node.is_worker() {
            let others = self.workers_by_region.get(&node.locality.region).cloned().unwrap_or_else(RedBlackTreeMapSync::new_sync);
            self.workers_by_region.insert_mut(node.locality.region.clone(), others.insert(node.id, ()));
        }
    }

    pub(crate) fn remove_node(&mut self, node: &NodeRecord) {
        self.node_names.remove_mut(&node.name);
        for (_, key) in node.keys.roles() {
            self.node_keys.remove_mut(&key);
        }
        self.servers.remove_mut(&node.id);
        self.nodes_by_schema.remove_mut(&(node.schema, node.id));
        self.workers -= usize::from(node.is_worker());
        match self.workers_by_region.get(&node.locality.region).map(|workers| workers.remove(&node.id)) {
            Some(others) if !others.is_empty() => self.workers_by_region.insert_mut(node.locality.region.clone(), others),
            _ => _ = self.workers_by_region.remove_mut(&node.locality.region),
        }
    }

    pub(crate) fn add_placement(&mut self, placement: &Placement, Footprint { artifact, cpu_millis, limit_bytes }: Footprint) {
        let id = placement.id;
        let node = placement.node;
        self.placements_by_app.insert_mut((placement.instance.component.app.clone(), id), ());
        self.placements_by_node.insert_mut((node, id), ());
        if placement.should_run() {
            self.running_placements.insert_mut((placement.instance.clone(), placement.revision), id);
        }
        if let Some(key) = artifact.map(|digest| (digest, node)) {
            self.placements_by_artifact.insert_mut(key, self.placements_by_artifact.get(&key).map_or(1, |count| count + 1));
        }
        let before = self.usage_by_node.get(&node).copied().unwrap_or_default();
        let memory_bytes = before.memory_bytes.saturating_add(placement.memory_bytes);
        let running = before.running + usize::from(placement.should_run());
        let cpu_millis = before.cpu_millis + u64::from(cpu_millis);
        let limit_bytes = before.limit_bytes.wrapping_add(limit_bytes);
        self.usage_by_node
            .insert_mut(node, NodeUsage { memory_bytes, cpu_millis, limit_bytes, placements: before.placements + 1, running });
    }

    /// The memory stays booked until the placement is removed.
    pub(crate) fn stop_placement(&mut self, placement: &Placement) {
        let key = (placement.instance.clone(), placement.revision);
        if self.running_placements.get(&key) == Some(&placement.id) {
            self.running_placements.remove_mut(&key);
            if let Some(usage) = self.usage_by_node.get_mut(&placement.node) {
                usage.running -= 1;
            }
        }
    }

    pub(crate) fn remove_placement(&mut self, placement: &Placement, Footprint { artifact, cpu_millis, limit_bytes }: Footprint) {
        let id = placement.id;
        let node = placement.node;
        self.placements_by_app.remove_mut(&(placement.instance.component.app.clone(), id));
        self.placements_by_node.remove_mut(&(node, id));
        self.stop_placement(placement);
        if let Some(key) = artifact.map(|digest| (digest, node)) {
            match self.placements_by_artifact.get_mut(&key) {
                Some(count) if *count > 1 => *count -= 1,
                _ => drop(self.placements_by_artifact.remove_mut(&key)),
            }
        }
        let before = self.usage_by_node.get(&node).copied().unwrap_or_default();
        if before.placements <= 1 {
            self.usage_by_node.remove_mut(&node);
            return;
        }
        let memory_bytes = before.memory_bytes.saturating_sub(placement.memory_bytes);
        let cpu_millis = before.cpu_millis.saturating_sub(u64::from(cpu_millis));
        let limit_bytes = before.limit_bytes.wrapping_sub(limit_bytes);
        self.usage_by_node
            .insert_mut(node, NodeUsage { memory_bytes, cpu_millis, limit_bytes, placements: before.placements - 1, ..before });
    }
}

fn link<K: Ord + Clone>(index: &mut RevisionsBy<K>, key: K, revision: &Revision) {
    let mut revisions = index.get(&key).cloned().unwrap_or_else(RedBlackTreeMapSync::new_sync);
    revisions.insert_mut((revision.app.clone(), revision.number), ());
    index.insert_mut(key, revisions);
}

fn unlink<K: Ord + Clone>(index: &mut RevisionsBy<K>, key: K, revision: &Revision) {
    let mut revisions = index.get(&key).cloned().unwrap_or_else(RedBlackTreeMapSync::new_sync);
    revisions.remove_mut(&(revision.app.clone(), revision.number));
    if revisions.is_empty() {
        index.remove_mut(&key);
    } else {
        index.insert_mut(key, revisions);
    }
}
