//! Artifacts that the state refers to. Every kept revision refers to its artifacts, because an undo needs them.

use std::collections::BTreeSet;

use model::id::{Digest, Index, NodeId};

use crate::{
    record::{Placement, Revision},
    state::State,
    watch_cache::{ObjectChange, ObjectKey},
};

impl State {
    /// The artifacts of all kept revisions: components and files.
    pub fn artifacts(&self) -> BTreeSet<Digest> {
        self.all_revisions().flat_map(|revision| revision.frozen.artifacts()).collect()
    }

    /// Those of the revisions that run or may get the traffic back.
    pub fn active_artifacts(&self) -> BTreeSet<Digest> {
        let apps = self.apps().filter(|app| !app.is_deleting);
        let revisions =
            apps.flat_map(|app| app.active_revisions().chain(app.standby()).filter_map(|number| self.revision(&app.id, number)));
        revisions.flat_map(|revision| revision.frozen.artifacts()).collect()
    }

    /// Those of the revisions that were added after `index`; all, if these are not known.
    pub fn artifacts_added_after(&self, index: Index) -> BTreeSet<Digest> {
        let Ok(changes) = self.changes_after(index) else { return self.artifacts() };
        let revision =
            |change: &ObjectChange| if let ObjectKey::Revision(app, number) = &change.object { self.revision(app, *number) } else { None };
        changes.filter_map(revision).flat_map(|revision| revision.frozen.artifacts()).collect()
    }

    /// The artifact that `placement` runs.
    pub fn artifact_of(&self, placement: &Placement) -> Option<Digest> {
        let component = &placement.instance.component;
        Some(self.revision(&component.app, placement.revision)?.component(component.component.as_str())?.digest)
    }

    /// The nodes with a placement of any component that runs `digest`.
    pub fn nodes_running(&self, digest: Digest) -> impl Iterator<Item = NodeId> {
        self.indexes.placements_by_artifact.range((digest, NodeId(0))..=(digest, NodeId(u64::MAX))).map(|((_, node), _)| *node)
    }

    pub fn runs_artifact(&self, node: NodeId, digest: Digest) -> bool {
        self.indexes.placements_by_artifact.contains_key(&(digest, node))
    }

    /// The kept revisions with a component that runs `digest`.
    pub fn revisions_running(&self, digest: &Digest) -> impl Iterator<Item = &Revision> {
        let keys = self.indexes.revisions_by_artifact.get(digest).into_iter().flat_map(|revisions| revisions.keys());
        keys.filter_map(|(app, number)| self.revision(app, *number))
    }

    /// Whether a placement on `node` runs `digest`, or has it among its files.
    pub fn needs_artifact(&self, node: NodeId, digest: &Digest) -> bool {
        if self.runs_artifact(node, *digest) {
            return true;
        }
        let placed: BTreeSet<_> =
            self.placements_on(node).map(|placement| (&placement.instance.component.app, placement.revision)).collect();
        placed.iter().filter_map(|(app, number)| self.revision(app, *number)).any(|revision| revision.frozen.artifacts().contains(digest))
    }
}
