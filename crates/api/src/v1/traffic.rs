//! Requests, errors and latency of components over the last minutes.

use model::id::{AppId, ComponentId, Name};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{coverage::Coverage, top::LatencyBucket};
use crate::time::Time;

/// The query of `GET /v1/traffic`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TrafficQuery {
    /// The last 15 minutes of this app: `NAME` or `NAMESPACE/NAME`. Without it: the last minute of all apps, without `latency`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub app: Option<AppId>,
    /// Only apps of this namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub namespace: Option<Name>,
}

impl TrafficQuery {
    /// The period for one app: long enough to see a release and the time before it.
    pub const HISTORY_MS: u64 = 15 * 60_000;

    /// The period for all apps.
    pub const OVERVIEW_MS: u64 = 60_000;
}

/// The traffic of components, summed over all nodes. It is up to five seconds old.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TrafficView {
    /// The time of the reading.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    /// The length of an interval in milliseconds.
    pub interval_ms: u64,
    /// The components that had requests, in order of id.
    pub components: Vec<ComponentTraffic>,
    /// Nodes whose requests are not included: the worker does not answer, or its version keeps no history.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_nodes: Vec<String>,
    /// Nodes whose worker has restarted within the period, and has lost its earlier requests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restarted_nodes: Vec<String>,
    /// Present if the figures are those of some nodes only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub coverage: Option<Coverage>,
    /// For one app in a cluster with several regions: where its requests enter and are served now.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub regions: Vec<RegionTraffic>,
}

/// One component in one region that has instances of it, or requests for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RegionTraffic {
    /// The component.
    #[schema(value_type = String)]
    pub component: ComponentId,
    /// Empty for the nodes without a region.
    pub region: String,
    /// Requests a second that enter at its gateways.
    pub entered: u32,
    /// Requests a second that its instances serve.
    pub served: u32,
    /// Its ready instances.
    pub instances: u32,
    /// Whether a worker of it reports. If not, its requests are unknown.
    pub reports: bool,
}

/// The traffic of a component, over all its revisions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ComponentTraffic {
    /// The component.
    #[schema(value_type = String)]
    pub component: ComponentId,
    /// The intervals that had requests, the oldest first. The last one may still grow.
    pub intervals: Vec<TrafficInterval>,
}

/// The requests that ended in one interval.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TrafficInterval {
    /// Its start.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    /// Completed requests.
    pub requests: u64,
    /// Failed requests.
    pub errors: u64,
    /// Total duration in microseconds.
    pub duration_micros: u64,
    /// Request latencies, the shortest first. Empty buckets are omitted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub latency: Vec<LatencyBucket>,
}

impl TrafficInterval {
    /// The length of an interval. Intervals start at its multiples, so that those of all nodes match.
    pub const LENGTH_MS: u64 = 10_000;

    /// Adds the requests of `other`.
    pub fn add(&mut self, other: &Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.errors = self.errors.saturating_add(other.errors);
        self.duration_micros = self.duration_micros.saturating_add(other.duration_micros);
        for bucket in &other.latency {
            match self.latency.binary_search_by_key(&bucket.above_micros, |own| own.above_micros) {
                Ok(at) => self.latency[at].count = self.latency[at].count.saturating_add(bucket.count),
                Err(at) => self.latency.insert(at, *bucket),
            }
        }
    }
}
