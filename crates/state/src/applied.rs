//! Results of commands. They are stored for idempotency keys, so variants and fields are only ever appended.

use model::id::{AppId, Index, NodeId, RevisionNumber, TokenId};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Applied {
    /// A node joined, or joined again.
    Joined {
        /// Stays the same after restarts.
        node: NodeId,
        /// Whether the node joined for the first time.
        fresh: bool,
        /// The lost node that it replaced.
        replaced: Option<NodeId>,
    },
    /// An app was deployed.
    Deployed {
        app: AppId,
        /// The wanted revision.
        revision: RevisionNumber,
        version: Index,
        outcome: DeployOutcome,
    },
    /// An earlier revision was restored.
    Undone {
        app: AppId,
        /// The new revision.
        revision: RevisionNumber,
        /// The revision that it repeats.
        restored: RevisionNumber,
        version: Index,
    },
    /// An app is being deleted.
    Deleted {
        app: AppId,
        /// Whether it is already removed, because it had no placements.
        gone: bool,
    },
    /// A plan was applied.
    PlanApplied {
        /// Applied steps.
        done: u32,
        /// Steps that no longer matched the state and were skipped.
        stale: u32,
    },
    /// Phases of placements were recorded.
    StatusUpdated {
        /// Placements whose phase changed.
        changed: u32,
        /// Skipped phases of placements that are removed or on another node.
        stale: u32,
    },
    /// Events of a worker were recorded.
    EventsRecorded {
        events: u32,
    },
    /// The cluster was founded.
    Founded {
        node: NodeId,
    },
    /// The facts of a node were updated.
    NodeUpdated {
        node: NodeId,
        changed: bool,
    },
    /// A node was removed.
    NodeRemoved {
        node: NodeId,
        /// Placements that were removed with it.
        placements: u32,
    },
    TokenCreated {
        id: TokenId,
    },
    TokenRevoked {
        id: TokenId,
    },
    /// A server reported its state hash.
    StateHashReported {
        /// Whether it belongs to one of the last checkpoints and is kept.
        kept: bool,
    },
    /// A Config, a Secret or a Namespace was written.
    Put {
        version: Index,
        /// The version number of a Secret.
        number: Option<u64>,
        outcome: PutOutcome,
    },
    /// A Config, a Secret or a Namespace was deleted.
    ObjectDeleted,
    /// The group was recovered with one server.
    Recovered {
        /// The only server.
        node: NodeId,
        /// Servers that lost this role.
        retired: u32,
    },
    /// The intent is in the audit log.
    IntentRecorded,
    /// A rotation of the authority began.
    AuthorityRotating {
        /// Index of the entry that began it.
        rotation: Index,
    },
    /// Nodes confirmed a phase of the rotation.
    AuthorityConfirmed {
        /// New confirmations; 0 when the rotation is in a later phase or complete.
        newly_confirmed: u32,
        /// Whether the next phase began.
        advanced: bool,
    },
    /// A step in the creation of the storage group was recorded.
    StorageGroupAdvanced {
        /// False for a step that no longer matched the state.
        changed: bool,
    },
    /// A release was promoted, paused, resumed or aborted.
    Steered {
        app: AppId,
        /// The wanted revision.
        revision: RevisionNumber,
        /// False if it was like this already.
        changed: bool,
    },
    /// An account, or the result of an order.
    AcmeRecorded,
    /// A step of a timer.
    TimerAdvanced {
        /// False if it no longer fitted.
        is_done: bool,
    },
    /// A run outside the schedule is open.
    Triggered {
        run: Index,
    },
    JobsAdvanced {
        /// The steps that still fitted.
        done: u32,
    },
    /// A run of a Job was started or cancelled.
    RunChanged {
        run: u64,
    },
    LedgerUpdated {
        changed: bool,
    },
    ClockFollowed {
        changed: bool,
    },
    /// A Volume was borrowed, renewed or returned.
    TransferChanged {
        transfer: Index,
    },
    VotersChosen,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeployOutcome {
    /// The app is new.
    Created,
    /// The app has a new revision.
    Revised,
    /// The same revision with another scale or protection.
    Adjusted,
    /// The same revision, retried after it failed.
    Retried,
    /// The app was deployed like this already.
    Unchanged,
    /// The same revision, which is no longer exempt. From schema 19 on.
    Readmitted,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PutOutcome {
    Created,
    Changed,
    /// The content was the same. Secrets cannot be compared and always count as changed.
    Unchanged,
}
