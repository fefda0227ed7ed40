//! What a worker reports to the control plane, and the answer.

use std::collections::{BTreeMap, BTreeSet};

use model::id::{ComponentId, Digest, Generation, NodeId, PlacementId, RevisionNumber};
use model::outcome::Cause;
use serde::{Deserialize, Serialize};
use transport::{AuthorityDigest, AuthorityList};

use crate::{pace::Pace, peer::Introduction, time::Time};

/// A report of a worker: the complete status, sent on every change. [`UnchangedReport`] repeats it every few seconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// The node that reports.
    pub node: NodeId,
    /// The generation of its assignment.
    pub generation: Generation,
    /// The worker's process id, for process metrics.
    pub pid: u32,
    /// Increases with every report of this process. Reports can arrive out of order over different paths.
    #[serde(default)]
    pub sequence: u64,
    /// All its placements.
    pub placements: Vec<ReportedPlacement>,
    /// Events for users, repeated until a report with them is accepted.
    #[serde(default)]
    pub events: Vec<ReportedEvent>,
    /// The authorities it trusts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authorities: Option<HeldAuthorities>,
    /// The node is stopping: its instances must run elsewhere first.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub leaving: bool,
    /// The node has not compiled all artifacts that it was asked to precompile.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub precompiling: bool,
    /// Components whose requests through this node's gateway all failed recently.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub failing: BTreeSet<ComponentId>,
    /// The requests through this node's gateway.
    #[serde(default, skip_serializing_if = "RequestReport::is_empty")]
    pub requests: RequestReport,
    /// The targets of upstreams that currently fail from this node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed_targets: Vec<FailedTarget>,
    /// Why the programs of these placements are not preloaded, each as `REASON; FIX`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub not_preloaded: BTreeMap<PlacementId, String>,
    /// Facts about a node without a control plane. Its version and address may have changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub introduction: Option<Introduction>,
    /// The pace that it keeps.
    #[serde(default, skip_serializing_if = "Pace::is_normal")]
    pub pace: Pace,
}

/// Stands for an accepted [`Report`] that is still true.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnchangedReport {
    /// The node that reports.
    pub node: NodeId,
    /// The worker's process id.
    pub pid: u32,
    /// The number of that report.
    pub sequence: u64,
}

impl Report {
    /// The short form of this report, if it says the same as `accepted`. A node that stops needs a complete answer.
    pub fn unchanged_since(&self, accepted: &Self) -> Option<UnchangedReport> {
        let Self { node, pid, sequence, .. } = *accepted;
        (!self.leaving && *accepted == Self { sequence, ..self.clone() }).then_some(UnchangedReport { node, pid, sequence })
    }
}

/// The requests through one gateway.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RequestReport {
    /// When the worker began to count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
    /// The components with [errors](RequestCounts::has_errors) or [without an answer](RequestCounts::has_no_answer), in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<RecentFailures>,
}

/// The requests of a component in the last minute.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RecentFailures {
    /// The component.
    pub component: ComponentId,
    /// The revision that had the traffic.
    pub serving: Option<RevisionNumber>,
    /// When the last failed or abandoned request was counted.
    pub at: Time,
    /// All its requests.
    pub minute: RequestCounts,
    /// The newest of them, which show whether it has recovered.
    pub latest: RequestCounts,
    /// The most frequent cause, if a request has failed.
    pub cause: Option<Cause>,
}

/// Requests that have ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RequestCounts {
    /// All of them.
    pub requests: u64,
    /// The failed requests.
    pub failed: u64,
    /// The requests whose client has left before the response.
    pub abandoned: u64,
}

impl RequestReport {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl RequestCounts {
    /// The sum of both.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            requests: self.requests.saturating_add(other.requests),
            failed: self.failed.saturating_add(other.failed),
            abandoned: self.abandoned.saturating_add(other.abandoned),
        }
    }

    /// Whether at least 1 % have failed.
    pub fn has_errors(self) -> bool {
        self.failed >= self.requests.div_ceil(100).max(1)
    }

    /// Whether at least 10 % have failed, and at least five: fewer may be one client with invalid requests.
    pub fn is_severe(self) -> bool {
        self.failed >= self.requests.div_ceil(10).max(5)
    }

    /// Whether every client has left, and at least three.
    pub fn has_no_answer(self) -> bool {
        self.abandoned >= self.requests.max(3)
    }
}

/// A target of an upstream that fails from one node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FailedTarget {
    /// The component.
    pub component: ComponentId,
    /// The revision of its app.
    pub revision: RevisionNumber,
    /// The target with its port: `https://old.example:443`.
    pub target: String,
    /// Its name has another address that works.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
    /// `E0521` and the like.
    pub code: String,
    /// The error, without the target: `connection refused`.
    pub message: String,
}

/// An event on a worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReportedEvent {
    /// Starts at 1 in each process.
    pub sequence: u64,
    /// The time of the event.
    pub at: Time,
    /// The kind of event.
    pub kind: ReportedEventKind,
    /// The component, if the event has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub component: Option<ComponentId>,
    /// One sentence.
    pub message: String,
}

/// The kinds of worker events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ReportedEventKind {
    /// The worker serves requests.
    WorkerStarted,
    /// A component was compiled.
    CodeCompiled,
    /// Guests of a component started to trap.
    GuestsTrapped,
}

/// The phase of a placement according to its worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReportedPlacement {
    /// The placement.
    pub placement: PlacementId,
    /// The phase.
    pub phase: Phase,
}

/// The phases of a placement, in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", tag = "phase")]
pub enum Phase {
    /// Received by the worker.
    Assigned,
    /// Downloads the artifact.
    Fetching,
    /// Compiles the artifact.
    Compiling {
        /// Start of the compilation; absent when it is done.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        since: Option<Time>,
        /// The size of the artifact in bytes.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        bytes: Option<u64>,
    },
    /// Has compiled its code, and waits for the grant of its Volume.
    AwaitingGrant,
    /// Starts a probe sandbox.
    Starting,
    /// Waits for a dependency, for example a secret.
    Waiting {
        /// The dependency.
        message: String,
    },
    /// Takes requests.
    Ready,
    /// Finishes its current requests.
    Draining,
    /// Has stopped.
    Stopped,
    /// Cannot run.
    Failed {
        /// `E0301` and the like.
        code: String,
        /// One sentence.
        message: String,
    },
}

/// The response to a report: the current servers and their keys.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReportAnswer {
    /// All servers, in order of id.
    pub servers: Vec<KnownServer>,
    /// Nodes up to this id that are not in the list are no servers or were removed.
    pub complete_to: NodeId,
    /// `HOST:PORT` of all API, peer and mesh sockets of servers. Guests can never connect to them.
    #[serde(default)]
    pub closed: Vec<String>,
    /// The trusted authorities, if the report has an older set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authorities: Option<AuthorityList>,
    /// For a stopping node: no instance would be lost that can run elsewhere.
    pub may_leave: bool,
    /// The server has too many workers: this one should move to a server that has fewer than this number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub move_below: Option<u32>,
    /// The region of the node that has reported.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub region: String,
    /// The pace that the worker should keep.
    #[serde(default, skip_serializing_if = "Pace::is_normal")]
    pub pace: Pace,
    /// Always set. Without it, a worker of 0.5 sends no [`UnchangedReport`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accepts_unchanged: bool,
}

/// The workers of other nodes at one server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RemoteWorkers {
    /// Those that follow its assignment stream.
    pub connected: u32,
}

/// The authorities that a worker trusts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HeldAuthorities {
    /// The version of the set.
    pub version: u64,
    /// The authority that signed its certificate.
    pub shows: AuthorityDigest,
}

/// A server as a worker knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KnownServer {
    /// The node id.
    pub node: NodeId,
    /// `HOST:PORT` of its peer port; empty if it has none.
    pub peer: String,
    /// SHA-256 of its public key.
    pub key: Digest,
    /// Empty if it has none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub region: String,
}
