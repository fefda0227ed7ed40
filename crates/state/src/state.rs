//! [`State`], with read access to apps, revisions, placements, nodes and events.

use std::{ops::Bound, sync::Arc};

use model::{
    cron::TimerId,
    id::{AppId, ComponentId, Index, InstanceId, NodeId, PlacementId, RevisionNumber, Timestamp},
};
use rpds::RedBlackTreeMapSync;

use crate::{
    command::AcmeAccount,
    event::Event,
    idempotency::IdempotencyCache,
    indexes::Indexes,
    limits::{AUDIT_MAX, EVENTS_MAX},
    record::{
        AcmeFailure, ApiTokenRecord, AppRecord, AuditEntry, Authorities, ClusterRecord, ClusterSettings, ConfigRecord, JobRecord,
        JoinTokenRecord, Ledger, LoginRecord, NamespaceRecord, NodeRecord, Placement, QueueRecord, Revision, SecretRecord, StorageGroup,
        StoreRecord, Timeline, Timer, VolumeRecord,
    },
    reported_hashes::ReportedHashes,
    ring_buffer::RingBuffer,
    table::Table,
    watch_cache::WatchCache,
};

/// The replicated state at one index. Clones share their data and are cheap.
#[derive(Debug, Clone)]
pub struct State {
    pub(crate) index: Index,
    pub(crate) next_placement: PlacementId,
    /// At most one row.
    pub(crate) cluster: Table<ClusterRecord>,
    pub(crate) nodes: Table<NodeRecord>,
    pub(crate) join_tokens: Table<JoinTokenRecord>,
    pub(crate) api_tokens: Table<ApiTokenRecord>,
    /// By the digest of the ID token.
    pub(crate) logins: RedBlackTreeMapSync<[u8; 32], LoginRecord>,
    pub(crate) apps: Table<AppRecord>,
    pub(crate) revisions: Table<Revision>,
    pub(crate) placements: Table<Placement>,
    pub(crate) configs: Table<ConfigRecord>,
    pub(crate) secrets: Table<SecretRecord>,
    pub(crate) namespaces: Table<NamespaceRecord>,
    pub(crate) stores: Table<StoreRecord>,
    pub(crate) queues: Table<QueueRecord>,
    pub(crate) volumes: Table<VolumeRecord>,
    pub(crate) storage_group: Option<StorageGroup>,
    pub(crate) ledger: Arc<Ledger>,
    pub(crate) events: RingBuffer<Event>,
    pub(crate) audit: RingBuffer<AuditEntry>,
    pub(crate) idempotency: IdempotencyCache,
    pub(crate) reported_hashes: ReportedHashes,
    pub(crate) authorities: Arc<Authorities>,
    pub(crate) is_drill: bool,
    pub(crate) recovered_at: Option<Timestamp>,
    pub(crate) chosen_voters: Option<u32>,
    pub(crate) settings: Option<Arc<ClusterSettings>>,
    pub(crate) acme_account: Option<Arc<AcmeAccount>>,
    /// By host.
    pub(crate) acme_failures: RedBlackTreeMapSync<String, AcmeFailure>,
    pub(crate) timers: RedBlackTreeMapSync<TimerId, Timer>,
    pub(crate) jobs: RedBlackTreeMapSync<AppId, JobRecord>,
    /// Oldest first.
    pub(crate) timelines: Arc<Vec<Timeline>>,
    pub(crate) indexes: Indexes,
    pub(crate) watch_cache: WatchCache,
    /// Set by [`State::dry_run`]. Neither hashed nor part of a snapshot.
    pub(crate) is_dry_run: bool,
}

impl Default for State {
    fn default() -> Self {
        Self::empty()
    }
}

impl State {
    /// The state before the first entry.
    pub fn empty() -> Self {
        Self {
            index: Index(0),
            next_placement: PlacementId(1),
            cluster: Table::empty(),
            nodes: Table::empty(),
            join_tokens: Table::empty(),
            api_tokens: Table::empty(),
            logins: RedBlackTreeMapSync::new_sync(),
            apps: Table::empty(),
            revisions: Table::empty(),
            placements: Table::empty(),
            configs: Table::empty(),
            secrets: Table::empty(),
            namespaces: Table::empty(),
            stores: Table::empty(),
            queues: Table::empty(),
            volumes: Table::empty(),
            storage_group: None,
            ledger: Arc::default(),
            events: RingBuffer::empty(EVENTS_MAX, 0),
            audit: RingBuffer::empty(AUDIT_MAX, 0),
            idempotency: IdempotencyCache::empty(),
            reported_hashes: ReportedHashes::empty(),
            authorities: Arc::default(),
            is_drill: false,
            recovered_at: None,
            chosen_voters: None,
            settings: None,
            acme_account: None,
            acme_failures: RedBlackTreeMapSync::new_sync(),
            timers: RedBlackTreeMapSync::new_sync(),
            jobs: RedBlackTreeMapSync::new_sync(),
            timelines: Arc::default(),
            indexes: Indexes::empty(),
            watch_cache: WatchCache::since(Index(0)),
            is_dry_run: false,
        }
    }

    /// The number of voters that an operator has chosen, if any.
    pub fn chosen_voters(&self) -> Option<u32> {
        self.chosen_voters
    }

    /// A copy for a dry run. It records no events, audit entries, idempotent answers or changes for watches. Results
    /// are the same, except for a command that repeats an idempotency key used within the dry run.
    pub fn dry_run(&self) -> Self {
        Self { is_dry_run: true, ..self.clone() }
    }

    /// The index of the last applied entry; 0 before the first.
    pub fn index(&self) -> Index {
        self.index
    }

    /// Whether the cluster was restored to test a backup. Its components have the secrets of the original and repeat its
    /// messages, so they get no egress.
    pub fn is_drill(&self) -> bool {
        self.is_drill
    }

    /// Whether every server reads `schema`.
    pub fn has_schema(&self, schema: u32) -> bool {
        self.cluster.get(&()).is_some_and(|cluster| cluster.schema >= schema)
    }

    /// All apps, those being deleted included, ordered by id.
    pub fn apps(&self) -> impl Iterator<Item = &AppRecord> {
        self.apps.values()
    }

    /// The apps behind `id`; all without one.
    pub fn apps_after(&self, id: Option<AppId>) -> impl Iterator<Item = &AppRecord> {
        self.apps.range((id.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded)).map(|(_, app)| app)
    }

    pub fn apps_count(&self) -> usize {
        self.apps.size()
    }

    pub fn app(&self, id: &AppId) -> Option<&AppRecord> {
        self.apps.get(id)
    }

    /// The kept revisions of `app`, oldest first.
    pub fn revisions(&self, app: &AppId) -> impl DoubleEndedIterator<Item = &Revision> {
        let bounds = (app.clone(), RevisionNumber(0))..=(app.clone(), RevisionNumber(u64::MAX));
        self.revisions.range(bounds).map(|(_, revision)| revision)
    }

    pub fn all_revisions(&self) -> impl Iterator<Item = &Revision> {
        self.revisions.values()
    }

    pub fn revision(&self, app: &AppId, number: RevisionNumber) -> Option<&Revision> {
        self.revisions.get(&(app.clone(), number))
    }

    /// All placements, in order of decision.
    pub fn placements(&self) -> impl Iterator<Item = &Placement> {
        self.placements.values()
    }

    pub fn placement(&self, id: PlacementId) -> Option<&Placement> {
        self.placements.get(&id)
    }

    /// The placements of `app`, in order of decision.
    pub fn placements_of(&self, app: &AppId) -> impl Iterator<Item = &Placement> {
        let bounds = (app.clone(), PlacementId(0))..=(app.clone(), PlacementId(u64::MAX));
        self.indexes.placements_by_app.range(bounds).filter_map(|((_, id), ())| self.placements.get(id))
    }

    /// The placements on `node`, in order of decision.
    pub fn placements_on(&self, node: NodeId) -> impl Iterator<Item = &Placement> {
        let bounds = (node, PlacementId(0))..=(node, PlacementId(u64::MAX));
        self.indexes.placements_by_node.range(bounds).filter_map(|((_, id), ())| self.placements.get(id))
    }

    /// The placement of an instance of `revision`, unless it stops.
    pub fn running_placement(&self, component: &ComponentId, ordinal: u32, revision: RevisionNumber) -> Option<&Placement> {
        self.placements.get(self.indexes.running_placements.get(&(InstanceId { component: component.clone(), ordinal }, revision))?)
    }

    pub fn placement_count(&self, node: NodeId) -> usize {
        self.indexes.usage_by_node.get(&node).map_or(0, |booked| booked.placements)
    }

    /// Placements on `node` that do not stop.
    pub fn running_count(&self, node: NodeId) -> usize {
        self.indexes.usage_by_node.get(&node).map_or(0, |usage| usage.running)
    }

    pub fn nodes(&self) -> impl Iterator<Item = &NodeRecord> {
        self.nodes.values()
    }

    pub fn node(&self, id: NodeId) -> Option<&NodeRecord> {
        self.nodes.get(&id)
    }

    pub fn node_named(&self, name: &str) -> Option<&NodeRecord> {
        self.nodes.get(self.indexes.node_names.get(name)?)
    }

    /// Bytes booked on `node` by its placements.
    pub fn booked_memory(&self, node: NodeId) -> u64 {
        self.indexes.usage_by_node.get(&node).map_or(0, |booked| booked.memory_bytes)
    }

    /// The kept events after `sequence`, oldest first. If the first one is not `sequence + 1`, the events between were
    /// evicted.
    pub fn events_after(&self, sequence: u64) -> impl Iterator<Item = &Event> {
        self.events.after(sequence)
    }

    /// The sequence of the newest event; 0 before the first.
    pub fn newest_event(&self) -> u64 {
        self.events.newest()
    }

    pub fn worker_count(&self) -> usize {
        self.indexes.workers
    }

    /// Whether there are workers in more than one region. Those without a region form one.
    pub fn has_regions(&self) -> bool {
        self.indexes.workers_by_region.size() > 1
    }

    /// The regions that have workers, in order.
    pub fn regions(&self) -> impl Iterator<Item = &str> {
        self.indexes.workers_by_region.keys().map(String::as_str)
    }

    /// The workers of `region`, ordered by id.
    pub fn workers_in<'a>(&'a self, region: &str) -> impl Iterator<Item = &'a NodeRecord> + use<'a> {
        self.indexes.workers_by_region.get(region).into_iter().flat_map(|workers| workers.keys()).filter_map(|id| self.nodes.get(id))
    }

    /// Desired instances on each worker, of the components without a scale.
    pub fn desired_per_worker(&self) -> u64 {
        self.indexes.desired_per_worker
    }

    /// Desired instances of all apps.
    pub fn desired_instances(&self) -> u64 {
        self.indexes.desired_per_worker * self.indexes.workers as u64 + self.indexes.desired_scaled
    }

    pub(crate) fn revisions_before(&self, app: &AppId, number: RevisionNumber) -> impl DoubleEndedIterator<Item = &Revision> {
        let bounds = (Bound::Included((app.clone(), RevisionNumber(0))), Bound::Excluded((app.clone(), number)));
        self.revisions.range(bounds).map(|(_, revision)| revision)
    }

    /// Builds the indexes from the records.
    pub(crate) fn build_indexes(&self) -> Indexes {
        let mut derived = Indexes::empty();
        self.apps.values().for_each(|app| derived.add_app(app));
        self.apps.values().for_each(|app| derived.features.update(self, &app.id));
        self.revisions.values().for_each(|revision| derived.add_revision(revision));
        self.nodes.values().for_each(|node| derived.add_node(node));
        self.placements.values().for_each(|placement| derived.add_placement(placement, self.footprint_of(placement)));
        let configs: u64 = self.configs.values().map(ConfigRecord::bytes).sum();
        derived.value_bytes = configs + self.secrets.values().map(SecretRecord::bytes).sum::<u64>();
        derived
    }
}
