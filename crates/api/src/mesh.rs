//! Requests to a worker on its mesh port.
//!
//! Logs are [`crate::v1::LogEntry`] lines selected by [`crate::v1::LogQuery`], `why` answers a [`crate::v1::WhyQuery`]
//! with a [`GatewayWhy`], metrics are Prometheus text. The control plane forwards them without parsing.

use model::{
    id::{ComponentId, Generation, Index, Name, PlacementId, RevisionNumber},
    quantity::Millis,
};
use serde::{Deserialize, Serialize};

use crate::{
    node::Phase,
    time::Time,
    v1::{ComponentUsage, InstanceUsage, ProcessUsage, WhyAnswer, WorkerUsage},
};

/// `GET`, NDJSON of log entries.
pub const LOGS_PATH: &str = "/mesh/v1/logs";
/// `GET`, JSON: the [`Millis`] since the worker sent its last heartbeat that a server accepted, or null.
pub const CONTACT_PATH: &str = "/mesh/v1/contact";
/// `GET`, Prometheus text.
pub const METRICS_PATH: &str = "/mesh/v1/metrics";
/// `GET`, JSON.
pub const WHY_PATH: &str = "/mesh/v1/why";
/// `GET`, JSON.
pub const STATUS_PATH: &str = "/mesh/v1/status";

/// `GET`, JSON of [`WorkerFigures`].
pub const FIGURES_PATH: &str = "/mesh/v1/figures";

/// `GET` with a [`SamplingQuery`], a JSON list of [`crate::v1::ProfileStack`].
pub const PROFILE_PATH: &str = "/mesh/v1/profile";

/// `GET` with a [`crate::v1::TrafficQuery`], a JSON list of [`crate::v1::ComponentTraffic`].
pub const TRAFFIC_PATH: &str = "/mesh/v1/traffic";

/// `POST` with a [`crate::peer::ServerAddress`], at which a worker that has lost its servers finds one.
pub const RECALL_PATH: &str = "/mesh/v1/recall";

/// `POST` with a [`CronCall`] as its query; JSON of [`CronProgress`], when the call has ended or after two seconds.
pub const CRON_PATH: &str = "/mesh/v1/cron";

/// A gateway's explanation of a URL.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GatewayWhy {
    /// The steps that the gateway can check.
    #[serde(flatten)]
    pub answer: WhyAnswer,
    /// Whether this changes the response depends on the files of the site, which the control plane checks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub withheld_fallback: Option<model::routing::route::WithheldFallback>,
}

/// One attempt of a run of a cron trigger.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CronCall {
    /// The component.
    pub component: ComponentId,
    /// The path of the request.
    pub path: String,
    /// The revision that serves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<RevisionNumber>,
    /// The id of the run.
    pub run: Index,
    /// From 1.
    pub attempt: u32,
    /// The scheduled time.
    pub time: Time,
    /// Makes the call; otherwise it only asks.
    #[serde(default)]
    pub start: bool,
}

/// How far a [`CronCall`] is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", tag = "state")]
pub enum CronProgress {
    /// Ask again.
    Running,
    /// It has a result.
    Ended {
        /// Absent for a success.
        failure: Option<CronFailure>,
    },
}

/// Why a [`CronCall`] has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CronFailure {
    /// Without text of the guest.
    pub message: String,
    /// Another attempt may succeed.
    pub is_transient: bool,
}

impl CronCall {
    /// The target of its request.
    pub fn target(&self) -> String {
        crate::client::query::append(CRON_PATH, self)
    }
}

impl CronFailure {
    /// Of a call whose result nobody knows.
    pub fn lost(why: &str) -> Self {
        Self { message: format!("its result is unknown: {why}"), is_transient: true }
    }
}

/// The query of [`PROFILE_PATH`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SamplingQuery {
    /// The component.
    pub component: ComponentId,
    /// How long to sample.
    pub duration_ms: u64,
    /// The approximate size limit of the answer.
    pub bytes_max: usize,
}

/// The query of [`FIGURES_PATH`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FiguresQuery {
    /// Only components and instances of this namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<Name>,
    /// Fill `components`.
    #[serde(default)]
    pub components: bool,
    /// Fill `instances`.
    #[serde(default)]
    pub instances: bool,
}

/// The counters of a worker.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct WorkerFigures {
    /// The time of the reading, by the worker's clock.
    pub at: Time,
    /// Totals of the worker.
    pub worker: WorkerUsage,
    /// Its process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub process: Option<ProcessUsage>,
    /// In order of id.
    pub components: Vec<ComponentUsage>,
    /// In order of id.
    pub instances: Vec<InstanceUsage>,
}

/// The status of a worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct WorkerStatus {
    /// The program's version.
    pub version: String,
    /// Its process id.
    pub pid: u32,
    /// How long it has been running.
    pub uptime: Millis,
    /// The generation of its assignment; absent before the first.
    pub generation: Option<Generation>,
    /// Whether it has a connection to the control plane.
    pub connected: bool,
    /// Whether its gateway accepts connections. A new node starts to when it can serve what the others do.
    pub open: bool,
    /// Why it cannot serve, as far as it knows.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<crate::v1::NodeFaultView>,
    /// All its instances.
    pub instances: Vec<InstanceLoad>,
}

/// An instance and its load.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct InstanceLoad {
    /// The placement.
    pub placement: PlacementId,
    /// The component.
    pub component: ComponentId,
    /// The revision.
    pub revision: RevisionNumber,
    /// The number of the instance.
    pub ordinal: u32,
    /// Its phase.
    #[serde(flatten)]
    pub phase: Phase,
    /// Requests in flight.
    pub in_flight: u32,
}
