//! What the assignments of all workers have in common, kept up to date once per server. An update costs as much as the change.
//!
//! Every worker needs the routes of every app, and most run nothing of it. That part is encoded here once. What a worker needs of an app
//! that it runs or precompiles is left to its stream (see [`sent_assignment`](super::sent_assignment)).

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::Bound,
    sync::Arc,
};

use api::node::{AssignedApp, AssignedCluster};
use model::id::{AppId, Digest, Index, NodeId, PlacementId};
use rpds::RedBlackTreeMapSync;
use scheduler::{
    limits::PRECOMPILE_EVERYWHERE_MAX,
    spares::{Cutoff, Spares},
};
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;
use state::{AppRecord, State, limits::RECOVERY_STEP, watch_cache::ObjectKey};
use zeroize::Zeroize;

use crate::views::{
    assignment::{AssignmentSources, ReferencedVersions, assigned},
    limits::DELETED_APPS_KEPT,
};

/// Follows the state, and makes a [`Snapshot`] of it.
#[derive(Debug, Default)]
pub struct AssignmentTable {
    snapshot: Snapshot,
    /// Also those in `deleted`.
    apps: BTreeMap<AppId, Arc<AppEntry>>,
    /// Oldest first.
    deleted: VecDeque<(Index, AppId)>,
    workers: Vec<NodeId>,
}

/// The table at one index. Clones share their data.
#[derive(Debug, Clone, Default)]
pub struct Snapshot {
    pub(super) state: State,
    pub(super) cluster: Arc<AssignedCluster>,
    /// By the index of their last change.
    entries: RedBlackTreeMapSync<EntryKey, Arc<AppEntry>>,
    /// Every app that has changed after this index has an entry with a higher one.
    complete_after: Index,
    /// No app is missing that was deleted after this index.
    deletions_after: Index,
}

pub(super) type EntryKey = (Index, AppId);

#[derive(Debug, Default)]
pub(super) struct AppEntry {
    /// When anything of it has changed last.
    changed: Index,
    /// Of the app's record; `None` once it is deleted.
    version: Option<Index>,
    references: ReferencedVersions,
    /// For workers that neither run nor precompile anything of it; `None` if they need nothing.
    pub(super) shared: Option<EncodedApp>,
    pub(super) shared_changed: Index,
    /// Sorted.
    placements: Vec<(NodeId, PlacementId)>,
    spares: SpareNodes,
}

#[derive(Debug, Default, PartialEq)]
struct SpareNodes {
    /// Sorted.
    artifacts: Vec<(NodeId, Digest)>,
    cutoffs: Vec<Cutoff>,
}

/// An [`AssignedApp`] as JSON. It may contain secrets, and is zeroized on drop.
#[derive(Clone)]
pub struct EncodedApp(Arc<Json>);

struct Json(Box<RawValue>);

/// The workers that may have news after an update.
#[derive(Debug, PartialEq, Eq)]
pub enum Audience {
    All,
    Nodes(BTreeSet<NodeId>),
}

/// What has changed since the last update.
#[derive(Debug, Default)]
struct Changes {
    apps: BTreeSet<AppId>,
    nodes: BTreeSet<NodeId>,
    /// Any app, Config or Secret may have.
    versions: bool,
    /// Any node may have, or the rules that choose spares.
    all_nodes: bool,
}

impl AssignmentTable {
    pub fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    /// Updates the table to `state`, which must not be older than in the last call.
    pub fn update(&mut self, state: &State, sources: &impl AssignmentSources) -> Audience {
        if state.index() == self.snapshot.index() {
            return Audience::Nodes(BTreeSet::new());
        }
        let mut changes = self.changes(state);
        if changes.all_nodes || !changes.nodes.is_empty() {
            let is_small = |workers: &[NodeId]| workers.len() <= PRECOMPILE_EVERYWHERE_MAX;
            let workers: Vec<NodeId> = state.nodes().filter(|node| node.is_worker()).map(|node| node.id).collect();
            changes.all_nodes |= is_small(&workers) != is_small(&self.workers);
            self.workers = workers;
        }
        self.add_dependents(state, &mut changes);
        let acme_thumbprint = state.acme_account().map(|account| account.thumbprint.clone());
        let cluster = Arc::new(AssignedCluster { trusted_proxies: state.cluster_spec().trusted_proxies, acme_thumbprint });
        let mut is_shared = std::mem::replace(&mut self.snapshot.cluster, cluster.clone()) != cluster;
        self.snapshot.state = state.clone();
        let mut nodes = changes.nodes;
        for app in changes.apps {
            let [before, now] = self.update_app(state, app, sources);
            is_shared |= now.shared_changed == state.index();
            nodes.extend(before.nodes().chain(now.nodes()));
        }
        self.forget_deleted();
        if is_shared { Audience::All } else { Audience::Nodes(nodes) }
    }

    fn changes(&mut self, state: &State) -> Changes {
        let before = &self.snapshot.state;
        let is_first = before.index() == Index(0);
        let Some(changed) = state.changes_after(before.index()).ok().filter(|_| !is_first) else {
            // An app may have come and gone, and another server may have sent it.
            self.snapshot.complete_after = state.index();
            let other_nodes = state.nodes().filter(|node| before.node(node.id) != Some(node)).map(|node| node.id);
            let apps = state.apps().filter(|app| self.apps.get(&app.id).is_none_or(|entry| entry.version.is_none()));
            return Changes {
                apps: apps.map(|app| app.id.clone()).collect(),
                nodes: other_nodes.collect(),
                versions: true,
                all_nodes: true,
            };
        };
        let schema = |state: &State| state.cluster().map(|cluster| cluster.schema);
        let mut changes = Changes { all_nodes: schema(before) != schema(state), ..Changes::default() };
        for change in changed {
            match &change.object {
                ObjectKey::App(app) | ObjectKey::Revision(app, _) => drop(changes.apps.insert(app.clone())),
                ObjectKey::Placement(_, instance) => drop(changes.apps.insert(instance.component.app.clone())),
                ObjectKey::Node(node, _) => drop(changes.nodes.insert(*node)),
                ObjectKey::Config(_) | ObjectKey::Secret(_) => changes.versions = true,
                _ => {}
            }
        }
        changes
    }

    /// Adds the apps that depend on a changed node, Config or Secret.
    fn add_dependents(&self, state: &State, changes: &mut Changes) {
        let placed = changes.nodes.iter().flat_map(|node| state.placements_on(*node));
        changes.apps.extend(placed.map(|placement| placement.instance.component.app.clone()));
        if !changes.versions && !changes.all_nodes && changes.nodes.is_empty() {
            return;
        }
        let nodes: Vec<NodeId> = changes.nodes.iter().copied().collect();
        for (app, entry) in self.apps.iter().filter(|(_, entry)| entry.version.is_some()) {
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
    fn update_app(&mut self, state: &State, app: AppId, sources: &impl AssignmentSources) -> [Arc<AppEntry>; 2] {
        let before = self.apps.remove(&app).unwrap_or_default();
        self.snapshot.entries.remove_mut(&(before.changed, app.clone()));
        let mut entry = state.app(&app).map(|record| AppEntry::of(state, record, &self.workers, sources)).unwrap_or_default();
        let is_shared = entry.shared != before.shared;
        (entry.changed, entry.shared_changed) = (state.index(), if is_shared { state.index() } else { before.shared_changed });
        if entry.version.is_none() {
            self.deleted.push_back((entry.changed, app.clone()));
        }
        let entry = Arc::new(entry);
        self.snapshot.entries.insert_mut((entry.changed, app.clone()), entry.clone());
        self.apps.insert(app, entry.clone());
        [before, entry]
    }

    fn forget_deleted(&mut self) {
        let surplus = self.deleted.len().saturating_sub(DELETED_APPS_KEPT);
        for key in self.deleted.drain(..surplus) {
            // Unless the app has returned.
            if self.snapshot.entries.remove_mut(&key) {
                self.apps.remove(&key.1);
                self.snapshot.deletions_after = key.0;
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

    /// The entries that have changed after `index`, from behind `key` on.
    pub(super) fn entries(&self, index: Index, key: Option<EntryKey>) -> impl Iterator<Item = (&EntryKey, &AppEntry)> {
        // No id is lower.
        let first = || Bound::Included((Index(index.0 + 1), "0/0".parse().expect("digits are names")));
        self.entries.range((key.map_or_else(first, Bound::Excluded), Bound::Unbounded)).map(|(key, entry)| (key, &**entry))
    }
}

impl AppEntry {
    fn of(state: &State, record: &AppRecord, workers: &[NodeId], sources: &impl AssignmentSources) -> Self {
        let mut placements: Vec<_> = state.placements_of(&record.id).map(|placement| (placement.node, placement.id)).collect();
        placements.sort_unstable();
        Self {
            version: Some(record.status_version),
            references: ReferencedVersions::of(state, &record.id, state.revisions(&record.id)),
            shared: assigned(state, record, &[], &[], sources).as_ref().map(EncodedApp::of),
            placements,
            spares: SpareNodes::of(state, record, workers),
            ..Self::default()
        }
    }

    /// The workers with more than the shared part.
    fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.placements.iter().map(|(node, _)| *node).chain(self.spares.artifacts.iter().map(|(node, _)| *node))
    }

    /// What `node` needs of the app, if that is more than the shared part.
    pub(super) fn own_part(&self, state: &State, app: &AppId, node: NodeId, sources: &impl AssignmentSources) -> Option<EncodedApp> {
        let (placements, precompiled) = (of_node(&self.placements, node), of_node(&self.spares.artifacts, node));
        if placements.is_empty() && precompiled.is_empty() {
            return None;
        }
        let placements: Vec<_> = placements.iter().filter_map(|(_, id)| state.placement(*id)).collect();
        let precompiled: Vec<Digest> = precompiled.iter().map(|(_, digest)| *digest).collect();
        assigned(state, state.app(app)?, &placements, &precompiled, sources).as_ref().map(EncodedApp::of)
    }
}

fn of_node<T>(sorted: &[(NodeId, T)], node: NodeId) -> &[(NodeId, T)] {
    let rest = &sorted[sorted.partition_point(|(other, _)| *other < node)..];
    &rest[..rest.iter().take_while(|(other, _)| *other == node).count()]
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
    fn of(app: &AssignedApp) -> Self {
        Self(Arc::new(Json(serde_json::value::to_raw_value(app).expect("an assignment has string keys only"))))
    }

    pub fn text(&self) -> &str {
        self.0.0.get()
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
