//! A bounded log of changed objects for watches, one change per object and log entry. It contains only which object
//! changed; readers fetch the current value.
//!
//! Neither hashed nor part of a snapshot: after a restore only newer changes are known. `apply` must not depend on it.

use std::fmt;

use model::{
    id::{AppId, Index, InstanceId, Name, NodeId, ObjectId, PlacementId, RevisionNumber, TokenId},
    kinds::Kind,
};
use rpds::RedBlackTreeMapSync;

use crate::limits::CHANGES_MAX;

/// Changes per page. The first append after a clone copies the newest page.
const PAGE_CHANGES: usize = 64;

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
    Volume(ObjectId),
}

/// All object kinds, as manifests and listings name them.
pub const OBJECT_KINDS: [&str; 13] = [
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
    Kind::Volume.name(),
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
            Self::Volume(_) => Kind::Volume.name(),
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
            Self::Config(id) | Self::Secret(id) | Self::Store(id) | Self::Queue(id) | Self::Volume(id) => id.fmt(out),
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

/// The last [`CHANGES_MAX`] changes, numbered consecutively. Clones share their pages.
#[derive(Debug, Clone)]
pub(crate) struct WatchCache {
    /// Each page is one allocation. Separate allocations for the changes would be scattered among short-lived allocations, and would
    /// keep the free memory between them resident.
    pages: RedBlackTreeMapSync<usize, Vec<ObjectChange>>,
    /// The next number.
    next: usize,
    /// Changes up to this index are incomplete.
    compacted_up_to: Index,
}

impl WatchCache {
    /// Changes up to `floor` are unknown.
    pub(crate) fn since(floor: Index) -> Self {
        Self { pages: RedBlackTreeMapSync::new_sync(), next: 0, compacted_up_to: floor }
    }

    /// Appends the changes of the entry at `index`, and evicts the oldest.
    pub(crate) fn extend(&mut self, index: Index, changed: impl Iterator<Item = (ObjectKey, Op)>) {
        let newest = self.pages.last().and_then(|(_, page)| page.last());
        let first = newest.filter(|newest| newest.index == index).map_or(0, |newest| newest.number + 1);
        for (number, (object, op)) in (first..).zip(changed) {
            self.push(ObjectChange { index, number, object, op });
        }
    }

    fn push(&mut self, change: ObjectChange) {
        match self.pages.get_mut(&(self.next / PAGE_CHANGES)) {
            Some(page) => {
                page.reserve_exact(PAGE_CHANGES - page.len());
                page.push(change);
            }
            None => self.pages.insert_mut(self.next / PAGE_CHANGES, vec![change]),
        }
        if let Some(evicted) = self.next.checked_sub(CHANGES_MAX) {
            let (page, position) = (evicted / PAGE_CHANGES, evicted % PAGE_CHANGES);
            self.compacted_up_to = self.pages[&page][position].index;
            if position == PAGE_CHANGES - 1 {
                self.pages.remove_mut(&page);
            }
        }
        self.next += 1;
    }

    pub(crate) fn after(&self, index: Index) -> Result<impl Iterator<Item = &ObjectChange>, Compacted> {
        if index < self.compacted_up_to {
            return Err(Compacted { oldest: self.compacted_up_to });
        }
        // Counts from the end, because most watches miss only the last few.
        let first = self.next - self.pages.values().flatten().rev().take_while(|change| change.index > index).count();
        Ok(self.pages.range(first / PAGE_CHANGES..).flat_map(|(_, page)| page).skip(first % PAGE_CHANGES))
    }

    pub(crate) fn len(&self) -> usize {
        self.next.min(CHANGES_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_clone_keeps_its_newest_changes_in_a_bounded_number_of_pages() {
        const PER_ENTRY: usize = 3;
        const KEPT_ENTRIES: u64 = (CHANGES_MAX / PER_ENTRY) as u64;
        let mut cache = WatchCache::since(Index(0));
        let mut clones = Vec::new();
        for index in 1..=KEPT_ENTRIES + PAGE_CHANGES as u64 {
            cache.extend(Index(index), std::iter::repeat_n((ObjectKey::Cluster, Op::Modified), PER_ENTRY));
            clones.extend((index >= KEPT_ENTRIES).then(|| (index, cache.clone())));
        }
        for (newest, cache) in clones {
            let oldest = newest - KEPT_ENTRIES;
            assert_eq!(cache.compacted_up_to, Index(oldest));
            assert!(cache.pages.values().map(Vec::capacity).sum::<usize>() < CHANGES_MAX + 2 * PAGE_CHANGES);
            for after in [oldest, newest - 1, newest] {
                let expected = (after + 1..=newest).flat_map(|index| (0..PER_ENTRY as u32).map(move |number| (index, number)));
                assert!(cache.after(Index(after)).unwrap().map(|change| (change.index.0, change.number)).eq(expected), "{after}");
            }
        }
    }
}
