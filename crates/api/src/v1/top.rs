//! Resource usage of nodes, components and instances.
//!
//! All counters start at `since`, when the counting process started. Clients compute rates from two readings. A
//! different `since` means that the counters restarted at zero.

use std::collections::BTreeMap;

use model::id::{AppId, ComponentId, InstanceId, Name, RevisionNumber};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{cluster::NodeState, coverage::Coverage};
use crate::time::Time;

/// The query of `GET /v1/top`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TopQuery {
    /// The kind of objects.
    pub kind: TopKind,
    /// Only components and instances of this namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub namespace: Option<Name>,
    /// Only components and instances of this app: `hello` or `team/hello`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub app: Option<AppId>,
    /// Ask only the node with this name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Ask all nodes, also in a cluster of more than 200 workers. That takes seconds.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all_nodes: bool,
}

impl TopQuery {
    /// The query for all apps and the default choice of nodes.
    pub fn new(kind: TopKind, namespace: Option<Name>) -> Self {
        Self { kind, namespace, app: None, node: None, all_nodes: false }
    }

    /// Removes the rows of other apps and nodes from `view`.
    pub fn filter(&self, view: &mut TopView) {
        let is_node = |node: &String| self.node.as_ref().is_none_or(|wanted| wanted == node);
        let is_app = |app: &AppId| self.app.as_ref().is_none_or(|wanted| wanted == app);
        view.nodes.retain(|usage| is_node(&usage.node));
        view.components.retain(|usage| is_node(&usage.node) && is_app(&usage.component.app));
        view.instances.retain(|usage| is_node(&usage.node) && is_app(&usage.instance.component.app));
    }
}

/// The kinds of objects with usage data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub enum TopKind {
    /// Nodes.
    Nodes,
    /// Components of apps.
    Apps,
    /// Instances of components.
    Instances,
}

/// A reading. Only the requested list is filled.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopView {
    /// The time of the reading.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    /// Nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<NodeUsage>,
    /// Components of apps, in order of id.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub components: Vec<ComponentUsage>,
    /// Instances, in order of id.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub instances: Vec<InstanceUsage>,
    /// Present if the figures are those of some nodes only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub coverage: Option<Coverage>,
    /// When each node was read, in a cluster that asks them some at a time. Rates of a node refer to its own times.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, String>)]
    pub read_at: BTreeMap<String, Time>,
}

/// The usage of a node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeUsage {
    /// The node's name.
    pub node: String,
    /// The state of its worker.
    pub state: NodeState,
    /// The control plane process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub control_plane: Option<ProcessUsage>,
    /// The worker process; absent while it does not answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker: Option<ProcessUsage>,
    /// The counters of the worker; absent while it does not answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serving: Option<WorkerUsage>,
}

/// The usage of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ProcessUsage {
    /// The process id. The counters restart with a new one.
    pub pid: u32,
    /// User and system CPU time since its start, in microseconds.
    pub cpu_micros: u64,
    /// Resident memory in bytes.
    pub resident_bytes: u64,
    /// Anonymous memory in bytes, a part of the resident memory.
    pub anonymous_bytes: u64,
}

/// The counters of a worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct WorkerUsage {
    /// The start of the counters.
    #[schema(value_type = String, format = DateTime)]
    pub since: Time,
    /// Existing sandboxes.
    pub sandboxes: u32,
    /// The limit of sandboxes.
    pub sandbox_slots: u32,
    /// Loaded programs.
    pub programs_loaded: u64,
    /// Open client connections.
    pub connections: u64,
    /// Completed requests.
    pub requests: u64,
    /// Requests in flight.
    pub in_flight: u64,
    /// Queued requests.
    pub waiting: u64,
    /// Dropped log lines of guests.
    pub log_lines_dropped: u64,
    /// Dropped access lines.
    pub access_lines_dropped: u64,
}

/// The usage of a component on one node, over all revisions and instances. An absent counter is zero.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ComponentUsage {
    /// The component.
    #[schema(value_type = String)]
    pub component: ComponentId,
    /// The node's name.
    pub node: String,
    /// The start of the counters.
    #[schema(value_type = String, format = DateTime)]
    pub since: Time,
    /// The counters.
    #[serde(flatten)]
    pub counts: ComponentCounts,
    /// Request latencies, from the end of the request headers to the end of the response. Empty buckets are omitted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub latency: Vec<LatencyBucket>,
    /// What the counters grew by in the last one to two minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recent: Option<RecentCounts>,
}

/// The growth of the counters of a component.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RecentCounts {
    /// The start of the period.
    #[schema(value_type = String, format = DateTime)]
    pub since: Time,
    /// The growth.
    #[serde(flatten)]
    pub counts: ComponentCounts,
}

/// A bucket of the latency histogram.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct LatencyBucket {
    /// The lower bound in microseconds, exclusive.
    pub above_micros: u64,
    /// The upper bound in microseconds, inclusive; absent in the last bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub up_to_micros: Option<u64>,
    /// The number of requests.
    pub count: u64,
}

/// The usage of an instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct InstanceUsage {
    /// The instance.
    #[schema(value_type = String)]
    pub instance: InstanceId,
    /// Its revision.
    #[schema(value_type = u64)]
    pub revision: RevisionNumber,
    /// The node's name.
    pub node: String,
    /// The start of the counters.
    #[schema(value_type = String, format = DateTime)]
    pub since: Time,
    /// Requests that were assigned to it.
    pub requests: u64,
    /// Requests in flight.
    pub in_flight: u32,
    /// The limit of concurrent requests.
    pub capacity: u32,
    /// Memory of its sandboxes in bytes.
    #[serde(default)]
    pub memory_bytes: u64,
    /// The memory that it has reserved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub booked_bytes: Option<u64>,
    /// Its `instanceMemory`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit_bytes: Option<u64>,
}

/// Defines the counters once, for the struct and for the sum.
macro_rules! counts {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// The counters of a component.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
        #[serde(rename_all = "camelCase")]
        pub struct ComponentCounts {
            $($(#[$doc])* #[serde(default, skip_serializing_if = "is_zero")] pub $name: u64,)*
        }

        impl ComponentCounts {
            /// The sum over two nodes. The peak memory is the maximum.
            #[must_use]
            pub fn and(self, other: Self) -> Self {
                let sum = Self { $($name: self.$name.saturating_add(other.$name),)* };
                Self { memory_peak_bytes: self.memory_peak_bytes.max(other.memory_peak_bytes), ..sum }
            }

            /// What each value grew by since the reading `before`.
            #[must_use]
            pub fn growth_since(self, before: Self) -> Self {
                Self { $($name: self.$name.saturating_sub(before.$name),)* }
            }
        }
    };
}

counts! {
    /// Completed requests.
    requests,
    /// Failed requests.
    errors,
    /// Requests whose client left before the response.
    abandoned,
    /// Total duration in microseconds.
    duration_micros,
    /// Requests in flight.
    in_flight,
    /// Queued requests.
    waiting,
    /// CPU time of guests, in microseconds.
    cpu_micros,
    /// Peak memory of one sandbox in bytes.
    memory_peak_bytes,
    /// Memory of all sandboxes in bytes.
    memory_held_bytes,
    /// Started sandboxes.
    instantiations,
    /// Guests that trapped or exited.
    traps,
    /// Requests that timed out.
    timeouts,
    /// Guests that exceeded their CPU time.
    cpu_exhausted,
    /// Denied memory allocations.
    memory_denials,
    /// Requests that were moved to the background pool.
    slow_lane,
    /// Reused sandboxes that were replaced.
    recycled,
    /// Outgoing requests.
    egress_calls,
    /// Denied outgoing requests.
    egress_denials,
    /// Dropped log lines.
    log_lines_dropped,
}

// serde passes a reference.
#[allow(clippy::trivially_copy_pass_by_ref)]
fn is_zero(count: &u64) -> bool {
    *count == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn omits_zero_counts() {
        let usage = ComponentUsage {
            component: "hello/web".parse().expect("an id"),
            node: "one".into(),
            since: "2026-11-21T05:10:21.042Z".parse().expect("a time"),
            counts: ComponentCounts { traps: 1, ..ComponentCounts::default() },
            latency: Vec::new(),
            recent: None,
        };
        let text = serde_json::to_string(&usage).expect("plain data");
        expect_test::expect![[r#"{"component":"hello/web","node":"one","since":"2026-11-21T05:10:21.042Z","traps":1}"#]].assert_eq(&text);
        assert_eq!(serde_json::from_str::<ComponentUsage>(&text).expect("its own text"), usage);
    }
}
