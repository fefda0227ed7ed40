//! A bounded log of changed objects for watches, one change per object and log entry. It contains only which object
//! changed; readers fetch the current value.
//!
//! Neither hashed nor part of a snapshot: after a restore only newer changes are known. `apply` must not depend on it.

use std::fmt;

use model::{
    id::{AppId, Index, InstanceId, Name, NodeId, ObjectId, PlacementId, RevisionNumber, TokenId},
    kinds::Kind,
};

use crate::{limits::CHANGES_MAX, paged_map::PagedMap};

/// Identifies an object of any kind, with enough data to describe a deleted one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ObjectKey {
    Cluster,
    /// Id and name.
    Node(NodeId, String),
    JoinToken(TokenId),
    ApiToken(TokenId),
    App(AppId),
    Revision(AppId, RevisionNumber),
    Placement(PlacementId, InstanceId),
    Config(ObjectId),
    Secret(ObjectId),
    Namespace(Name),
    Store(ObjectId),
    Queue(ObjectId),
}

/// All object kinds, as manifests and listings name them.
pub const OBJECT_KINDS: [&str; 12] = [
    Kind::Cluster.name(),
    Kind::Node.name(),
    "JoinToken",
    "ApiToken",
    Kind::App.name(),
    Kind::Revision.name(),
    Kind::Instance.name(),
    Kind::Config.name(),
    Kind::Secret.name(),
    Kind::Namespace.name(),
    Kind::Store.name(),
    Kind::Queue.name(),
];

impl ObjectKey {
    /// The kind, as manifests and listings name it.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Cluster => Kind::Cluster.name(),
            Self::Node(..) => Kind::Node.name(),
            Self::JoinToken(_) => "JoinToken",
            Self::ApiToken(_) => "ApiToken",
            Self::App(_) => Kind::App.name(),
            Self::Revision(..) => Kind::Revision.name(),
            Self::Placement(..) => Kind::Instance.name(),
            Self::Config(_) => Kind::Config.name(),
            Self::Secret(_) => Kind::Secret.name(),
            Self::Namespace(_) => Kind::Namespace.name(),
            Self::Store(_) => Kind::Store.name(),
            Self::Queue(_) => Kind::Queue.name(),
        }
    }
}

/// The object as users name it.
impl fmt::Display for ObjectKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => out.pad("cluster"),
            Self::Node(_, name) => out.pad(name),
            Self::JoinToken(id) | Self::ApiToken(id) => id.fmt(out),
            Self::App(id) => id.fmt(out),
            Self::Revision(app, number) => write!(out, "{app} {number}"),
            Self::Placement(_, instance) => instance.fmt(out),
            Self::Config(id) | Self::Secret(id) | Self::Store(id) | Self::Queue(id) => id.fmt(out),
            Self::Namespace(name) => name.fmt(out),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Op {
    Added,
    Modified,
    Deleted,
}

/// A change of one object by one log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectChange {
    pub index: Index,
    /// Position among the changes of the entry, the same on every server.
    pub number: u32,
    pub object: ObjectKey,
    pub op: Op,
}

/// The requested changes are no longer kept; the client must list again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("changes before index {oldest} are no longer kept: list again, and watch from the index of that list")]
pub struct Compacted {
    /// The lowest index after which all changes are kept.
    pub oldest: Index,
}

/// The last [`CHANGES_MAX`] changes.
#[derive(Debug, Clone)]
pub(crate) struct WatchCache {
    /// By a consecutive number.
    entries: PagedMap<ObjectChange>,
    /// The next number.
    next: u64,
    /// Changes up to this index are incomplete.
    compacted_up_to: Index,
}

impl WatchCache {
    /// Changes up to `floor` are unknown.
    pub(crate) fn since(floor: Index) -> Self {
        Self { entries: PagedMap::empty(), next: 0, compacted_up_to: floor }
    }

    /// Appends the changes of the entry at `index`, and evicts the oldest.
    pub(crate) fn extend(&mut self, index: Index, changed: impl Iterator<Item = (ObjectKey, Op)>) {
        let newest = self.next.checked_sub(1).and_then(|newest| self.entries.get(newest));
        let first = newest.filter(|newest| newest.index == index).map_or(0, |newest| newest.number + 1);
        for (number, (object, op)) in (first..).zip(changed) {
            self.entries.insert(self.next, ObjectChange { index, number, object, op });
            self.next += 1;
            let forgotten = self.next.checked_sub(CHANGES_MAX as u64 + 1);
            if let Some(oldest) = forgotten.and_then(|oldest| self.entries.remove(oldest)) {
                self.compacted_up_to = oldest.index;
            }
        }
    }

    pub(crate) fn after(&self, index: Index) -> Result<impl Iterator<Item = &ObjectChange>, Compacted> {
        if index < self.compacted_up_to {
            return Err(Compacted { oldest: self.compacted_up_to });
        }
        // Counts from the end, because most watches miss only the last few.
        let news = self.entries.iter().rev().take_while(|(_, change)| change.index > index).count() as u64;
        Ok(self.entries.from(self.next - news))
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.size()
    }
}
