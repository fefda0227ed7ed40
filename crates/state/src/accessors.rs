//! Read access to the cluster, its nodes, tokens and objects.

use std::collections::BTreeSet;

use model::{
    id::{AppId, Index, Name, NodeId, ObjectId, TokenId},
    queue::TopicId,
    store::BucketId,
};

use crate::{
    command::NodeRole,
    record::{
        ApiTokenRecord, AuditEntry, BucketRecord, ClusterRecord, ConfigRecord, JoinTokenRecord, NamespaceRecord, NodeRecord, Provided,
        QueueRecord, SecretRecord, StorageGroup, StoreRecord, TopicRecord, VolumeRecord,
    },
    state::State,
    watch_cache::{Compacted, ObjectChange, ObjectKey},
};

impl State {
    /// `None` before the cluster is founded.
    pub fn cluster(&self) -> Option<&ClusterRecord> {
        self.cluster.get(&())
    }

    /// The first node that reads less than `schema`.
    pub fn node_below(&self, schema: u32) -> Option<&NodeRecord> {
        self.nodes.get(&self.indexes.nodes_by_schema.range(..(schema, NodeId(0))).map(|((_, node), ())| *node).min()?)
    }

    /// The nodes with a control plane, ordered by id.
    pub fn servers(&self) -> impl Iterator<Item = &NodeRecord> {
        self.indexes.servers.keys().filter_map(|id| self.nodes.get(id))
    }

    /// The certificate keys of all nodes with their roles, ordered by key.
    pub fn known_keys(&self) -> impl Iterator<Item = ([u8; 32], NodeId, NodeRole)> {
        self.indexes.node_keys.iter().map(|(key, (node, role))| (*key, *node, *role))
    }

    /// The node and role whose public key has the sha256 `key`.
    pub fn node_with_key(&self, key: &[u8; 32]) -> Option<(NodeId, NodeRole)> {
        self.indexes.node_keys.get(key).copied()
    }

    /// Ordered by id. Expired tokens remain until the next token is created.
    pub fn join_tokens(&self) -> impl Iterator<Item = &JoinTokenRecord> {
        self.join_tokens.values()
    }

    pub fn join_token(&self, id: &TokenId) -> Option<&JoinTokenRecord> {
        self.join_tokens.get(id)
    }

    /// Ordered by id. Expired tokens remain until the next token is created.
    pub fn api_tokens(&self) -> impl Iterator<Item = &ApiTokenRecord> {
        self.api_tokens.values()
    }

    pub fn api_token(&self, id: &TokenId) -> Option<&ApiTokenRecord> {
        self.api_tokens.get(id)
    }

    /// Ordered by namespace and name.
    pub fn configs(&self) -> impl Iterator<Item = &ConfigRecord> {
        self.configs.values()
    }

    pub fn config(&self, id: &ObjectId) -> Option<&ConfigRecord> {
        self.configs.get(id)
    }

    /// Ordered by namespace and name.
    pub fn secrets(&self) -> impl Iterator<Item = &SecretRecord> {
        self.secrets.values()
    }

    pub fn secret(&self, id: &ObjectId) -> Option<&SecretRecord> {
        self.secrets.get(id)
    }

    /// Ordered by namespace and name.
    pub fn stores(&self) -> impl Iterator<Item = &StoreRecord> {
        self.stores.values()
    }

    pub fn store(&self, id: &ObjectId) -> Option<&StoreRecord> {
        self.stores.get(id)
    }

    pub fn bucket(&self, id: &BucketId) -> Option<&BucketRecord> {
        self.store(&id.store)?.buckets.get(&id.bucket)
    }

    /// Ordered by namespace and name.
    pub fn queues(&self) -> impl Iterator<Item = &QueueRecord> {
        self.queues.values()
    }

    pub fn queue(&self, id: &ObjectId) -> Option<&QueueRecord> {
        self.queues.get(id)
    }

    pub fn topic(&self, id: &TopicId) -> Option<&TopicRecord> {
        self.queue(&id.queue)?.topics.get(&id.topic)
    }

    /// The Stores, Queues and Volumes in databases.
    pub fn provided(&self) -> impl Iterator<Item = Provided<'_>> {
        let volumes = self.volumes().filter_map(VolumeRecord::provided);
        self.stores().filter_map(StoreRecord::provided).chain(self.queues().filter_map(QueueRecord::provided)).chain(volumes)
    }

    /// The Store or Queue of the bucket or topic `part`, if it is in a database.
    pub fn provider_of(&self, part: u64) -> Option<Provided<'_>> {
        self.provided().find(|provided| provided.parts.iter().any(|(_, id)| *id == part))
    }

    /// Whether there is a Store, a Queue or a Volume.
    pub fn has_stores_or_queues(&self) -> bool {
        self.stores().next().is_some() || self.queues().next().is_some() || self.volumes().next().is_some()
    }

    /// `None` until the first Store or Queue exists.
    pub fn storage_group(&self) -> Option<StorageGroup> {
        self.storage_group
    }

    /// The namespaces with a policy, ordered by name.
    pub fn namespaces(&self) -> impl Iterator<Item = &NamespaceRecord> {
        self.namespaces.values()
    }

    /// `None` if the namespace has no policy.
    pub fn namespace(&self, name: &Name) -> Option<&NamespaceRecord> {
        self.namespaces.get(name)
    }

    /// The kept audit entries after `sequence`, oldest first. If the first one is not `sequence + 1`, the entries
    /// between were evicted.
    pub fn audit_after(&self, sequence: u64) -> impl Iterator<Item = &AuditEntry> {
        self.audit.after(sequence)
    }

    /// The sequence of the newest audit entry; 0 before the first.
    pub fn newest_audit(&self) -> u64 {
        self.audit.newest()
    }

    /// Changes after the entry `index`, in order. Together with a listing at `index` they are complete.
    ///
    /// # Errors
    /// Some of these changes were evicted.
    pub fn changes_after(&self, index: Index) -> Result<impl Iterator<Item = &ObjectChange>, Compacted> {
        self.watch_cache.after(index)
    }

    /// The apps whose record, revisions or placements have changed after `index`. None if that is not known, or if a node, a Namespace or
    /// the Cluster has changed, on which any app may depend.
    pub fn apps_changed_after(&self, index: Index) -> Option<BTreeSet<&AppId>> {
        let mut apps = BTreeSet::new();
        for change in self.changes_after(index).ok()? {
            match &change.object {
                ObjectKey::Cluster | ObjectKey::Node(..) | ObjectKey::Namespace(_) => return None,
                ObjectKey::App(app) | ObjectKey::Revision(app, _) => apps.extend([app]),
                ObjectKey::Placement(_, instance) => apps.extend([&instance.component.app]),
                _ => {}
            }
        }
        Some(apps)
    }
}
