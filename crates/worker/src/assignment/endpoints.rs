//! Which nodes have ready instances of which component: the table of the control plane. Does no I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
    time::Duration,
};

use api::{
    endpoints::{ComponentEndpoints, EndpointUpdate, MeshNode, TableChecksum, TableHalf},
    pace::{broadcast_pause_max, broadcast_window},
};
use gateway::{RemoteEndpoints, RemoteNode};
use model::id::{AppId, Index, Name, NodeId};
use rpds::RedBlackTreeMapSync;
use serde::Serialize;
use transport::{ClusterId, KeyDigest, MemberList, NodeIdentity, Role};

use crate::{
    assignment::{
        change_log::ChangeLog,
        journal::{self, Journaled, PersistError},
        state::ProgramKey,
    },
    limits::{PROBED_NEIGHBORS_MAX, PROBED_NODES, PROBED_NODES_MAX},
};

/// What is known of the instances on other nodes.
#[derive(Debug, Clone, Default)]
pub enum Endpoints {
    /// No answer of the control plane yet.
    #[default]
    Pending,
    /// The newest table.
    Known(EndpointTable),
}

impl Endpoints {
    /// Whether gateways of other nodes call instances of this one, and the other way round.
    pub fn has_other_nodes(&self) -> bool {
        matches!(self, Self::Known(table) if table.nodes.size() > 1)
    }

    /// See [`EndpointTable::propagation_delay`].
    pub fn propagation_delay(&self) -> Duration {
        if let Self::Known(table) = self { table.propagation_delay() } else { Duration::ZERO }
    }
}

/// Nodes and the endpoints of components. Clones share their data.
#[derive(Debug, Clone, Default)]
pub struct EndpointTable {
    index: Index,
    nodes: RedBlackTreeMapSync<NodeId, MeshNode>,
    components: RedBlackTreeMapSync<ProgramKey, Arc<ComponentEndpoints>>,
    changed: ChangeLog<ProgramKey>,
}

/// The result of an update.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct EndpointChanges {
    /// Nodes were added or removed, or have another address or state.
    pub nodes: bool,
    /// Components whose endpoints have changed.
    pub components: BTreeSet<ProgramKey>,
}

/// The table is of an older state than the one in use.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the endpoint table {offered} is older than {current}")]
pub struct StaleTable {
    offered: Index,
    current: Index,
}

impl EndpointTable {
    /// Applies `update` and returns what has changed.
    ///
    /// # Errors
    /// It is of an older state. The table is unchanged.
    pub fn update(&mut self, update: EndpointUpdate) -> Result<EndpointChanges, StaleTable> {
        if update.index < self.index {
            return Err(StaleTable { offered: update.index, current: self.index });
        }
        let before = self.clone();
        self.index = update.index;
        let mut named_nodes: BTreeSet<NodeId> = update.removed_nodes.iter().copied().collect();
        let mut named = BTreeSet::new();
        if update.is_complete(TableHalf::Nodes) {
            named_nodes.extend(std::mem::take(&mut self.nodes).keys());
        }
        if update.is_complete(TableHalf::Components) {
            named.extend(std::mem::take(&mut self.components).keys().cloned());
        }
        for node in &update.removed_nodes {
            self.nodes.remove_mut(node);
        }
        for node in update.nodes {
            named_nodes.insert(node.node);
            self.nodes.insert_mut(node.node, node);
        }
        for (component, revision) in update.removed_components {
            let key = ProgramKey { component, revision };
            self.components.remove_mut(&key);
            named.insert(key);
        }
        for endpoints in update.components {
            let key = ProgramKey { component: endpoints.component.clone(), revision: endpoints.revision };
            named.insert(key.clone());
            self.components.insert_mut(key, Arc::new(endpoints));
        }
        named_nodes.retain(|node| before.nodes.get(node) != self.nodes.get(node));
        named.retain(|key| before.components.get(key) != self.components.get(key));
        named.iter().for_each(|key| self.changed.push(key.clone()));
        let is_there =
            |(_, endpoints): &(&ProgramKey, &Arc<ComponentEndpoints>)| endpoints.ready.iter().any(|(node, _)| named_nodes.contains(node));
        if !named_nodes.is_empty() {
            named.extend(self.components.iter().filter(is_there).map(|(key, _)| key.clone()));
        }
        Ok(EndpointChanges { nodes: !named_nodes.is_empty(), components: named })
    }

    pub fn index(&self) -> Index {
        self.index
    }

    pub fn checksum(&self) -> TableChecksum {
        let mut checksum = TableChecksum::default();
        self.nodes.values().for_each(|node| checksum.add(node));
        self.components.values().for_each(|endpoints| checksum.add(&**endpoints));
        checksum
    }

    /// How long a change may wait for the other nodes: a server collects changes, and then writes them to one node after the other.
    pub fn propagation_delay(&self) -> Duration {
        broadcast_pause_max(self.nodes.size()) + broadcast_window(self.nodes.size())
    }

    /// Whether the table has a component of `app`.
    pub fn has_app(&self, app: &AppId) -> bool {
        self.components.range(ProgramKey::first_of(app)..).next().is_some_and(|(key, _)| key.component.app == *app)
    }

    /// The ready instances of each component of `app`, without those on silent nodes.
    pub fn instances_of(&self, app: &AppId) -> BTreeMap<Name, u32> {
        let mut instances = BTreeMap::new();
        for (key, endpoints) in self.components.range(ProgramKey::first_of(app)..).take_while(|(key, _)| key.component.app == *app) {
            let heard = endpoints.ready.iter().filter(|(node, _)| self.nodes.get(node).is_some_and(|node| !node.silent));
            // The revisions of a release do the same work.
            let known: &mut u32 = instances.entry(key.component.component.clone()).or_default();
            *known = heard.map(|(_, count)| count).sum::<u32>().max(*known);
        }
        instances
    }

    /// The endpoints of a component on nodes other than `own`. A component that is not in the table has no queue
    /// either.
    pub fn remote(&self, key: &ProgramKey, own: NodeId) -> RemoteEndpoints {
        let component = key.component.clone();
        let revision = key.revision;
        let Some(endpoints) = self.components.get(key) else {
            return RemoteEndpoints {
                component,
                revision,
                max_in_flight: 0,
                queue_length: 0,
                queue_wait: Duration::ZERO,
                nodes: Vec::new(),
            };
        };
        let node = |(id, instances): &(NodeId, u32)| {
            let node = self.nodes.get(id).filter(|node| *id != own && !node.mesh.is_empty())?;
            let far_region = (node.region != self.region_of(own)).then(|| node.region.clone());
            Some(RemoteNode { node: *id, instances: *instances, silent: node.silent, far_region })
        };
        RemoteEndpoints {
            component,
            revision,
            max_in_flight: endpoints.max_in_flight,
            queue_length: endpoints.queue_length,
            queue_wait: endpoints.queue_wait.duration(),
            nodes: endpoints.ready.iter().filter_map(node).collect(),
        }
    }

    /// Empty in a cluster with one region.
    pub fn region_of(&self, node: NodeId) -> &str {
        self.nodes.get(&node).map_or("", |node| &node.region)
    }

    /// The workers in other regions than that of `own`, by region. Silent ones come last, and each node has an order of its own.
    pub fn far_regions(&self, own: NodeId) -> BTreeMap<String, Vec<NodeId>> {
        let own_region = self.region_of(own);
        let mut far: Vec<&MeshNode> = self.nodes.values().filter(|node| node.region != own_region && !node.mesh.is_empty()).collect();
        far.sort_by_key(|node| (node.silent, node.node.0.wrapping_add(own.0).wrapping_mul(0x9e37_79b9_7f4a_7c15)));
        let mut regions: BTreeMap<String, Vec<NodeId>> = BTreeMap::new();
        far.into_iter().for_each(|node| regions.entry(node.region.clone()).or_default().push(node.node));
        regions
    }

    /// All components, with their revisions.
    pub fn components(&self) -> impl Iterator<Item = &ProgramKey> {
        self.components.keys()
    }

    /// The mesh addresses of all nodes.
    pub fn addresses(&self) -> impl Iterator<Item = (NodeId, &str)> {
        self.nodes.values().filter(|node| !node.mesh.is_empty()).map(|node| (node.node, node.mesh.as_str()))
    }

    /// The mesh address of `node`.
    pub fn address(&self, node: NodeId) -> Option<&str> {
        self.nodes.get(&node).map(|node| node.mesh.as_str())
    }

    /// The workers that `own` probes: the next ones in the ring of all ids. A silent one may probe nobody, so it does not count. With
    /// several regions also some neighbors: in a cut no control plane tells which of them are lost.
    pub fn probed_by(&self, own: NodeId) -> Vec<NodeId> {
        let ring = self.nodes.range(own..).chain(self.nodes.range(..own)).map(|(_, node)| node);
        let (mut probed, mut living) = (Vec::new(), 0);
        for node in ring.filter(|node| node.node != own && !node.mesh.is_empty()).take(PROBED_NODES_MAX) {
            probed.push(node.node);
            living += usize::from(!node.silent);
            if living == PROBED_NODES {
                break;
            }
        }
        let region = self.region_of(own);
        if self.nodes.values().any(|node| node.region != region) {
            let near = self.nodes.values().filter(|node| node.region == region && node.node != own && !node.mesh.is_empty());
            let more: Vec<NodeId> = near.map(|node| node.node).filter(|node| !probed.contains(node)).take(PROBED_NEIGHBORS_MAX).collect();
            probed.extend(more);
        }
        probed
    }

    /// Whether gateways try `node` last.
    pub fn is_avoided(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.silent)
    }

    /// The public keys of all nodes.
    pub fn members(&self, cluster: ClusterId) -> MemberList {
        let mut members = MemberList { complete_to: NodeId(self.index.0), ..MemberList::default() };
        for node in self.nodes.values() {
            for (key, role) in [(node.worker_key, Role::Worker), (node.server_key, Role::Server)] {
                members.keys.extend(key.map(|key| (KeyDigest::from_bytes(key.0), NodeIdentity { cluster, node: node.node, role })));
            }
        }
        members
    }

    /// The table that a worker has saved in `path`, as an update.
    pub fn load(path: &Path) -> Result<Option<EndpointUpdate>, PersistError> {
        let Some((whole, changes)) = journal::read(path)? else { return Ok(None) };
        let mut table = Self::default();
        // Each was applied to the one before, so none is stale.
        std::iter::once(whole).chain(changes).for_each(|update| drop(table.update(update)));
        Ok(Some(table.snapshot()))
    }

    /// The whole table, as an update.
    pub fn snapshot(&self) -> EndpointUpdate {
        EndpointUpdate {
            index: self.index,
            whole: true,
            nodes: self.nodes.values().cloned().collect(),
            components: self.components.values().map(|endpoints| (**endpoints).clone()).collect(),
            ..EndpointUpdate::default()
        }
    }
}

impl Journaled for EndpointTable {
    fn whole(&self) -> impl Serialize {
        self.snapshot()
    }

    fn change_since(&self, earlier: &Self) -> Option<impl Serialize> {
        let mut change = EndpointUpdate { index: self.index, ..EndpointUpdate::default() };
        for key in self.changed.since(&earlier.changed)? {
            match self.components.get(&key) {
                Some(endpoints) => change.components.push(ComponentEndpoints::clone(endpoints)),
                None => change.removed_components.push((key.component, key.revision)),
            }
        }
        if !self.nodes.ptr_eq(&earlier.nodes) {
            change.nodes.extend(self.nodes.values().filter(|node| earlier.nodes.get(&node.node) != Some(node)).cloned());
            change.removed_nodes.extend(earlier.nodes.keys().filter(|node| !self.nodes.contains_key(node)));
        }
        Some(change)
    }
}

#[cfg(test)]
mod tests;
