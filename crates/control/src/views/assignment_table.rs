//! What the assignments of all workers have in common, kept up to date once per server. An update costs as much as the change.
//!
//! Every worker with ingress needs the routes of every app, and most run nothing of it. That part is encoded here once. What a worker needs of an app
//! that it runs or precompiles is left to its stream (see [`sent_assignment`](super::sent_assignment)).

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

use api::node::{AssignedApp, AssignedCluster, Scope};
use model::id::{AppId, Digest, Index, NodeId, PlacementId};
use scheduler::{
    limits::PRECOMPILE_EVERYWHERE_MAX,
    spares::{Cutoff, Spares},
};
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;
use state::{
    AppRecord, Placement, State,
    command::StopCause,
    limits::RECOVERY_STEP,
    watch_cache::{ObjectKey, Op},
};
use zeroize::Zeroize;

use crate::views::{
    assignment::{AssignmentSources, ReferencedVersions, assigned},
    change_order::{ChangeOrder, Position},
    limits::DELETED_APPS_KEPT,
    scope::{Audience, Listeners, NodeLinks, Recipients},
};

/// Follows the state, and makes a [`Snapshot`] of it.
#[derive(Debug, Default)]
pub struct AssignmentTable {
    snapshot: Snapshot,
    /// Also those in `deleted`.
    apps: BTreeMap<AppId, (Position, Arc<AppEntry>)>,
    /// Oldest first.
    deleted: VecDeque<(Position, AppId)>,
    workers: Vec<NodeId>,
    listeners: Listeners,
    /// The last [`AppEntry::number`].
    numbered: u64,
}

/// The table at one index. Clones share their data.
#[derive(Debug, Clone, Default)]
pub struct Snapshot {
    pub(super) state: State,
    pub(super) cluster: Arc<AssignedCluster>,
    pub(super) links: NodeLinks,
    entries: ChangeOrder<Listed>,
    /// Every app that has changed after this index has an entry with a higher one.
    complete_after: Index,
    /// No app is missing that was deleted after this index.
    deletions_after: Index,
}

/// An entry, with a copy of what the stream of a worker reads that runs nothing of the app.
#[derive(Debug, Clone)]
pub(super) struct Listed {
    pub(super) changed: Index,
    pub(super) number: u64,
    pub(super) shared: Option<EncodedApp>,
    pub(super) shared_changed: Index,
    own_nodes: NodeBits,
    pub(super) app: Arc<AppId>,
    pub(super) entry: Arc<AppEntry>,
}

#[derive(Debug, Default)]
pub(super) struct AppEntry {
    /// Stands for the app in every stream, where names would take too long to compare. Never 0.
    number: u64,
    /// When anything of it has changed last, other than the phases of its instances.
    changed: Index,
    /// Of the app's record; `None` once it is deleted.
    version: Option<Index>,
    references: ReferencedVersions,
    /// For workers that neither run nor precompile anything of it; `None` if they need nothing.
    shared: Option<EncodedApp>,
    shared_changed: Index,
    /// Sorted.
    placements: Vec<(NodeId, Placed)>,
    spares: SpareNodes,
    /// The workers with more than the shared part, and when theirs may have changed last. Sorted.
    own_changed: Vec<(NodeId, Index)>,
}

/// A Bloom filter of nodes.
#[derive(Debug, Clone, Default)]
struct NodeBits([u64; 4]);

/// What can change in a placement and is part of an assignment. Its phase is not.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Placed {
    id: PlacementId,
    stops: Option<StopCause>,
    booked_bytes: u64,
    grant: Option<u64>,
}

#[derive(Debug, Clone, Default, PartialEq)]
struct SpareNodes {
    /// Sorted.
    artifacts: Vec<(NodeId, Digest)>,
    cutoffs: Vec<Cutoff>,
}

/// An [`AssignedApp`] as JSON. It may contain secrets, and is zeroized on drop.
#[derive(Clone)]
pub struct EncodedApp(Arc<Json>);

struct Json(Box<RawValue>);

/// What has changed since the last update.
#[derive(Debug, Default)]
struct Changes {
    apps: BTreeSet<AppId>,
    /// Apps that may differ in more than their record, their placements and what they refer to.
    revised: BTreeSet<AppId>,
    /// Apps that have gained or lost a placement, if only for a moment.
    placed: BTreeSet<AppId>,
    /// The changes are not known, so that holds for all.
    are_all_revised: bool,
    nodes: BTreeSet<NodeId>,
    /// Any app, Config or Secret may have.
    versions: bool,
    /// Any node may have, or the rules that choose spares.
    all_nodes: bool,
}

/// What may have changed of an app. Its entry shows more: the spares, what it refers to, and placements that stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Extent {
    Status,
    Placements,
    Any,
}

impl AssignmentTable {
    pub fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    /// Updates the table to `state`, which must not be older than in the last call.
    pub fn update(&mut self, state: &State, sources: &impl AssignmentSources) -> Audience {
        if state.index() == self.snapshot.index() {
            return Audience::default();
        }
        let mut changes = self.changes(state);
        if changes.all_nodes || !changes.nodes.is_empty() {
            let is_small = |workers: &[NodeId]| workers.len() <= PRECOMPILE_EVERYWHERE_MAX;
            let workers: Vec<NodeId> = state.nodes().filter(|node| node.is_worker()).map(|node| node.id).collect();
            changes.all_nodes |= is_small(&workers) != is_small(&self.workers);
            self.workers = workers;
        }
        self.add_dependents(state, &mut changes);
        let cluster = Arc::new(AssignedCluster {
            trusted_proxies: state.cluster_spec().trusted_proxies,
            acme_thumbprint: state.acme_account().map(|account| account.thumbprint.clone()),
            allows_journals: true,
            timeline: state.position().timeline,
            is_partial: false,
        });
        let has_other_cluster = std::mem::replace(&mut self.snapshot.cluster, cluster.clone()) != cluster;
        let earlier = std::mem::replace(&mut self.snapshot.state, state.clone());
        let has_other_nodes = changes.all_nodes || !changes.nodes.is_empty();
        let (mut nodes, mut shared) = (changes.nodes, Vec::new());
        for app in changes.apps {
            let is_revised =
                changes.are_all_revised || changes.revised.contains(&app) || !is_same_record(earlier.app(&app), state.app(&app));
            let extent = if is_revised {
                Extent::Any
            } else if changes.placed.contains(&app) {
                Extent::Placements
            } else {
                Extent::Status
            };
            if extent != Extent::Status {
                self.listeners.update(state, &app, &|revision: &_| sources.app(revision));
            }
            let [before, now] = self.update_app(state, app.clone(), extent, has_other_nodes, sources);
            shared.extend((now.shared_changed == state.index()).then_some(app));
            let left = before.own_changed.iter().filter(|(node, _)| now.own_changed(*node).is_none());
            nodes.extend(now.own_changed.iter().filter(|(_, at)| *at == state.index()).chain(left).map(|(node, _)| *node));
        }
        self.forget_deleted();
        self.snapshot.links = self.listeners.links.clone();
        let with_callers = shared.iter().flat_map(|app| self.listeners.calling(app)).chain(nodes.iter().copied()).collect();
        Audience {
            cluster: Recipients::all_or(has_other_cluster || !shared.is_empty(), nodes),
            own: Recipients::all_or(has_other_cluster, with_callers),
        }
    }

    fn changes(&mut self, state: &State) -> Changes {
        let before = &self.snapshot.state;
        let is_first = before.index() == Index(0);
        let Some(changed) = state.changes_after(before.index()).ok().filter(|_| !is_first) else {
            // An app may have come and gone, and another server may have sent it.
            self.snapshot.complete_after = state.index();
            let other_nodes = state.nodes().filter(|node| before.node(node.id) != Some(node)).map(|node| node.id);
            let apps = state.apps().filter(|app| self.apps.get(&app.id).is_none_or(|(_, entry)| entry.version.is_none()));
            return Changes {
                apps: apps.map(|app| app.id.clone()).collect(),
                nodes: other_nodes.collect(),
                revised: BTreeSet::new(),
                placed: BTreeSet::new(),
                are_all_revised: true,
                versions: true,
                all_nodes: true,
            };
        };
        let schema = |state: &State| state.cluster().map(|cluster| cluster.schema);
        let mut changes = Changes { all_nodes: schema(before) != schema(state), ..Changes::default() };
        for change in changed {
            match &change.object {
                ObjectKey::App(app) => drop(changes.apps.insert(app.clone())),
                ObjectKey::Revision(app, _) => drop(changes.revised.insert(app.clone())),
                ObjectKey::Placement(_, instance) => {
                    let apps = if change.op == Op::Modified { &mut changes.apps } else { &mut changes.placed };
                    if !apps.contains(&instance.component.app) {
                        apps.insert(instance.component.app.clone());
                    }
                }
                ObjectKey::Node(node, _) => drop(changes.nodes.insert(*node)),
                ObjectKey::Config(_) | ObjectKey::Secret(_) | ObjectKey::Volume(_) => changes.versions = true,
                _ => {}
            }
        }
        changes
    }

    /// Adds the apps that depend on a changed node, Config or Secret.
    fn add_dependents(&self, state: &State, changes: &mut Changes) {
        let placed = changes.nodes.iter().flat_map(|node| state.placements_on(*node));
        changes.revised.extend(placed.map(|placement| placement.instance.component.app.clone()));
        changes.apps.extend(changes.revised.iter().chain(&changes.placed).cloned());
        if !changes.versions && !changes.all_nodes && changes.nodes.is_empty() {
            return;
        }
        let nodes: Vec<NodeId> = changes.nodes.iter().copied().collect();
        for (app, (_, entry)) in self.apps.iter().filter(|(_, (_, entry))| entry.version.is_some()) {
            let is_outdated = || state.app(app).map(|record| record.status_version) != entry.version || entry.references.changed(state);
            let has_other_spares = || {
                (changes.all_nodes || entry.spares.cutoffs.iter().any(|cutoff| nodes.iter().any(|node| cutoff.admits(*node))))
                    && state.app(app).is_some_and(|record| SpareNodes::of(state, record, &self.workers) != entry.spares)
            };
            if !changes.apps.contains(app) && (changes.versions && is_outdated() || has_other_spares()) {
                changes.apps.insert(app.clone());
            }
        }
    }

    /// Returns the old and the new entry.
    fn update_app(
        &mut self,
        state: &State,
        app: AppId,
        extent: Extent,
        has_other_nodes: bool,
        sources: &impl AssignmentSources,
    ) -> [Arc<AppEntry>; 2] {
        let (mut position, before) = self.apps.remove(&app).unwrap_or_default();
        let mut entry = state.app(&app).map(|record| AppEntry::of(state, record, sources)).unwrap_or_default();
        // Choosing spares reads all workers.
        entry.spares = if extent == Extent::Status && !has_other_nodes && entry.placements == before.placements {
            before.spares.clone()
        } else {
            state.app(&app).map(|record| SpareNodes::of(state, record, &self.workers)).unwrap_or_default()
        };
        let is_shared = entry.shared != before.shared;
        let has_other_inputs = entry.references != before.references;
        let is_new_to_all = extent == Extent::Any || is_shared || has_other_inputs || entry.version.is_none();
        // Every stream reads an entry that has changed.
        let is_same =
            !is_new_to_all && extent == Extent::Status && (&entry.placements, &entry.spares) == (&before.placements, &before.spares);
        entry.changed = if is_same { before.changed } else { state.index() };
        entry.shared_changed = if is_shared { state.index() } else { before.shared_changed };
        self.numbered += u64::from(before.number == 0);
        entry.number = if before.number == 0 { self.numbered } else { before.number };
        entry.own_changed = entry.changes_by_node((!is_new_to_all).then_some(&*before));
        let entry = Arc::new(entry);
        if !is_same {
            self.snapshot.entries.remove(position);
            position = self.snapshot.entries.push(Listed::of(&app, &entry));
        }
        if entry.version.is_none() {
            self.deleted.push_back((position, app.clone()));
        }
        self.apps.insert(app, (position, entry.clone()));
        [before, entry]
    }

    fn forget_deleted(&mut self) {
        let surplus = self.deleted.len().saturating_sub(DELETED_APPS_KEPT);
        for (position, app) in self.deleted.drain(..surplus) {
            // Unless the app has returned.
            if self.snapshot.entries.remove(position)
                && let Some((_, entry)) = self.apps.remove(&app)
            {
                self.snapshot.deletions_after = entry.changed;
            }
        }
    }
}

impl Snapshot {
    pub fn index(&self) -> Index {
        self.state.index()
    }

    pub fn lists(&self, node: NodeId) -> bool {
        self.state.node(node).is_some()
    }

    /// Whether the entries after `index` are all that a stream of this table lacks.
    pub(super) fn continues(&self, index: Index) -> bool {
        index >= self.deletions_after
    }

    /// The same for a worker that has followed another server. The entries before a recovery may be lost.
    pub(super) fn resumes(&self, index: Index) -> bool {
        self.continues(index) && index >= self.complete_after && index.0 / RECOVERY_STEP == self.index().0 / RECOVERY_STEP
    }

    /// The entries behind `position` that have changed after `index`.
    pub(super) fn entries(&self, index: Index, position: Position) -> impl Iterator<Item = &(Position, Listed)> {
        self.entries.after(move |other, listed| listed.changed <= index || other <= position)
    }
}

impl Listed {
    fn of(app: &AppId, entry: &Arc<AppEntry>) -> Self {
        let mut own_nodes = NodeBits::default();
        entry.own_changed.iter().for_each(|(node, _)| own_nodes.insert(*node));
        let AppEntry { changed, number, shared_changed, .. } = **entry;
        Self { changed, number, shared: entry.shared.clone(), shared_changed, own_nodes, app: Arc::new(app.clone()), entry: entry.clone() }
    }

    /// As [`AppEntry::own_changed`].
    pub(super) fn own_changed(&self, node: NodeId) -> Option<Index> {
        self.own_nodes.may_contain(node).then(|| self.entry.own_changed(node))?
    }
}

impl AppEntry {
    fn of(state: &State, record: &AppRecord, sources: &impl AssignmentSources) -> Self {
        let placed =
            |one: &Placement| (one.node, Placed { id: one.id, stops: one.stop_cause(), booked_bytes: one.memory_bytes, grant: one.grant });
        let mut placements: Vec<_> = state.placements_of(&record.id).map(placed).collect();
        placements.sort_unstable();
        Self {
            version: Some(record.status_version),
            references: ReferencedVersions::of(state, &record.id, state.revisions(&record.id)),
            shared: assigned(state, record, &[], &[], Scope::Cluster, sources).as_ref().map(EncodedApp::of),
            placements,
            ..Self::default()
        }
    }

    /// The value of `own_changed`. `before` is the last entry, if only placements and spares may differ from it.
    fn changes_by_node(&self, before: Option<&Self>) -> Vec<(NodeId, Index)> {
        let placed = self.placements.iter().map(|(node, _)| *node);
        let nodes: BTreeSet<NodeId> = placed.chain(self.spares.artifacts.iter().map(|(node, _)| *node)).collect();
        let earlier = |node| before.filter(|before| before.work_of(node) == self.work_of(node))?.own_changed(node);
        nodes.into_iter().map(|node| (node, earlier(node).unwrap_or(self.changed))).collect()
    }

    /// When the part of `node` may have changed last; `None` if it needs no more than the shared part.
    fn own_changed(&self, node: NodeId) -> Option<Index> {
        self.own_changed.binary_search_by_key(&node, |(other, _)| *other).ok().map(|at| self.own_changed[at].1)
    }

    /// What `node` runs and precompiles.
    fn work_of(&self, node: NodeId) -> (OfNode<'_, Placed>, OfNode<'_, Digest>) {
        (of_node(&self.placements, node), of_node(&self.spares.artifacts, node))
    }

    /// What `node` needs of the app, for which [`Self::own_changed`] has an index.
    pub(super) fn own_part(
        &self,
        state: &State,
        app: &AppId,
        node: NodeId,
        scope: Scope,
        sources: &impl AssignmentSources,
    ) -> Option<EncodedApp> {
        let (placements, precompiled) = self.work_of(node);
        let placements: Vec<_> = placements.iter().filter_map(|(_, placed)| state.placement(placed.id)).collect();
        let precompiled: Vec<Digest> = precompiled.iter().map(|(_, digest)| *digest).collect();
        assigned(state, state.app(app)?, &placements, &precompiled, scope, sources).as_ref().map(EncodedApp::of)
    }
}

/// Whether both are the same app with the same assignments. Every phase of an instance changes the record's status.
fn is_same_record(before: Option<&AppRecord>, now: Option<&AppRecord>) -> bool {
    let without_status = |record: &AppRecord| AppRecord { status_version: Index(0), pending: BTreeMap::new(), ..record.clone() };
    before.map(without_status) == now.map(without_status)
}

type OfNode<'a, T> = &'a [(NodeId, T)];

fn of_node<T>(sorted: &[(NodeId, T)], node: NodeId) -> OfNode<'_, T> {
    let rest = &sorted[sorted.partition_point(|(other, _)| *other < node)..];
    &rest[..rest.iter().take_while(|(other, _)| *other == node).count()]
}

impl NodeBits {
    fn insert(&mut self, node: NodeId) {
        let (word, bit) = Self::place(node);
        self.0[word] |= bit;
    }

    fn may_contain(&self, node: NodeId) -> bool {
        let (word, bit) = Self::place(node);
        self.0[word] & bit != 0
    }

    fn place(node: NodeId) -> (usize, u64) {
        ((node.0 / 64 % 4) as usize, 1 << (node.0 % 64))
    }
}

impl SpareNodes {
    fn of(state: &State, record: &AppRecord, workers: &[NodeId]) -> Self {
        let mut spares = Self::default();
        for revision in record.active_revisions().filter_map(|number| state.revision(&record.id, number)) {
            for component in &revision.frozen.spec.components {
                let (nodes, cutoff) = Spares::of(state, record, revision, component).among(workers);
                spares.artifacts.extend(nodes.into_iter().map(|node| (node, component.digest)));
                spares.cutoffs.extend(cutoff);
            }
        }
        spares.artifacts.sort_unstable();
        spares.artifacts.dedup();
        spares
    }
}

impl EncodedApp {
    pub(super) fn of(app: &AssignedApp) -> Self {
        Self(Arc::new(Json(serde_json::value::to_raw_value(app).expect("an assignment has string keys only"))))
    }

    pub fn text(&self) -> &str {
        self.0.0.get()
    }

    pub(super) fn hash(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.text().hash(&mut hasher);
        hasher.finish()
    }
}

impl PartialEq for EncodedApp {
    fn eq(&self, other: &Self) -> bool {
        self.text() == other.text()
    }
}

impl Serialize for EncodedApp {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.0.serialize(serializer)
    }
}

impl std::fmt::Debug for EncodedApp {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("EncodedApp(…)")
    }
}

impl Drop for Json {
    fn drop(&mut self) {
        Box::<str>::from(std::mem::take(&mut self.0)).zeroize();
    }
}
