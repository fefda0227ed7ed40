//! What only the logs and snapshots of earlier releases need. Their entries must have the same results for ever, so `apply` asks
//! [`State::follows`] wherever its behavior has changed.
//!
//! A cluster below [`OLDEST_PEER_SCHEMA`](crate::command::OLDEST_PEER_SCHEMA) writes nothing but changes of its membership, so no
//! code outside `apply` needs these rules.

mod sentences;
mod starts;

use model::frozen::ComponentSpecV1;

use crate::{
    State,
    limits::{INSTANCES_MAX, NODES_MAX},
};

/// A behavior of `apply` that older entries lack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// A revision that never served is marked.
    UnservedRevisions,
    /// An undo skips revisions that are identical to the current revision.
    UndoSkipsIdentical,
    /// An app can take a route that another app releases but still serves.
    RoutesMove,
    /// A restored snapshot becomes a cluster of its own.
    Restores,
    /// An undo skips the stages of a release.
    UngatedUndo,
    /// The current limits of nodes and instances apply.
    LargeClusters,
    /// Stored data has a ledger, and buckets and topics take their ids from the clock.
    Ledger,
    /// Runs give way to services in a quota.
    ServicesOutrankRuns,
    /// Instances may book less than their limit.
    BookingByUse,
    /// A key of a Secret stays while a standby reads it.
    StandbyHoldsKeys,
    /// A revision has not served while one of its components cannot start.
    StartFailures,
    /// Expired tokens do not keep a namespace, and a recovery records its time.
    Logins,
    /// Leaders record their timelines.
    Timelines,
    /// A revision records the components that have started.
    RecordedStarts,
    /// The Cluster sets the limit of stored data.
    StorageLimit,
}

impl Rule {
    /// The first schema with this rule.
    pub const fn schema(self) -> u32 {
        match self {
            Self::UnservedRevisions => 3,
            Self::UndoSkipsIdentical => 4,
            Self::RoutesMove => 6,
            Self::Restores => 10,
            Self::UngatedUndo => 12,
            Self::LargeClusters => 14,
            Self::Ledger | Self::ServicesOutrankRuns | Self::BookingByUse | Self::StandbyHoldsKeys => 16,
            Self::StartFailures | Self::Logins | Self::Timelines => 17,
            Self::RecordedStarts | Self::StorageLimit => 18,
        }
    }
}

impl State {
    /// Whether `rule` holds for the next entry.
    pub(crate) fn follows(&self, rule: Rule) -> bool {
        self.has_schema(rule.schema())
    }

    pub(crate) fn nodes_max(&self) -> usize {
        if self.follows(Rule::LargeClusters) { NODES_MAX } else { 5_000 }
    }

    pub(crate) fn instances_max(&self) -> u64 {
        if self.follows(Rule::LargeClusters) { INSTANCES_MAX } else { 100_000 }
    }

    /// Whether a new revision may book less than its limit. This rule also depended on the schema of the workers.
    pub(crate) fn books_by_use(&self) -> bool {
        self.follows(Rule::BookingByUse) && self.node_below(Rule::BookingByUse.schema()).is_none()
    }
}

/// Whether the imports of `component` are only the marker that stored revisions have for a site with `files`.
pub(crate) fn has_site_marker(component: &ComponentSpecV1) -> bool {
    component.imports == ["site files"]
}
