//! Log lines and access lines, and the query that selects them.

use model::id::{AppId, ComponentId, Name, RevisionNumber};
use model::{
    Code,
    outcome::{Cause, Outcome},
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::time::Time;

/// The request id of what a component writes during a health check.
pub const HEALTH_CHECK_REQUEST_ID: &str = "health-check";

/// The `node` of the [`LogEntry::Absent`] that stands for all nodes that a large cluster has left out.
pub const OTHER_NODES: &str = "*";

/// The query of `GET /v1/logs`. Absent fields do not filter.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LogQuery {
    /// Lines of this app: `hello` or `team/hello`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub app: Option<AppId>,
    /// Lines of this component of the app.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub component: Option<Name>,
    /// Continue with new lines.
    #[serde(default)]
    pub follow: bool,
    /// Only the last existing lines.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tail: Option<u32>,
    /// Only lines since this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub since: Option<Time>,
    /// Only lines that contain this text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grep: Option<String>,
    /// Include access lines.
    #[serde(default)]
    pub access: bool,
    /// Only lines with this request id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<String>,
    /// Only lines whose request id begins with this: `12.` for run 12 of a Job, `12.7.` for its task 7.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request_prefix: Option<String>,
    /// Only access lines with this status: `404`, `5xx`, or `failed` for every failed request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<String>,
    /// Leave out what components wrote during health checks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_health_checks: bool,
    /// Ask only the node with this name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Ask all nodes, also in a cluster of more than 200 workers. That takes seconds.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all_nodes: bool,
}

/// A line of the response.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", tag = "type")]
pub enum LogEntry {
    /// Output of a guest, or a message of the host about it.
    Line(LogLine),
    /// An access line.
    Access(AccessLine),
    /// The log of a node is missing, because its worker does not answer.
    Absent {
        /// The node; `*` for all that a cluster of more than 200 workers has left out.
        node: String,
        /// The cause.
        reason: String,
    },
    /// Lines are missing, because they arrived faster than they could be stored or sent.
    Dropped {
        /// The number of lines.
        lines: u64,
        /// The component, if known.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[schema(value_type = Option<String>)]
        component: Option<ComponentId>,
        /// Whether they were access lines.
        #[serde(default)]
        access: bool,
    },
}

/// A line of a component.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct LogLine {
    /// The time of the line.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    /// The component.
    #[schema(value_type = String)]
    pub component: ComponentId,
    /// Its revision.
    #[schema(value_type = u64)]
    pub revision: RevisionNumber,
    /// The name of the node.
    #[serde(default)]
    pub node: String,
    /// The source of the line.
    pub stream: LogStream,
    /// The id of the current request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request_id: Option<String>,
    /// The trace id of that request, 32 hex digits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace_id: Option<String>,
    /// Without the line end.
    pub text: String,
}

/// The source of a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub enum LogStream {
    /// The guest's standard output.
    Stdout,
    /// The guest's standard error.
    Stderr,
    /// A message of the host, for example about a trap or a denied connection.
    Host,
}

/// A completed request.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct AccessLine {
    /// The end of the request.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    /// Its id from `X-Request-Id`.
    pub request_id: String,
    /// The component; absent if no route matched.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub component: Option<ComponentId>,
    /// Its revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub revision: Option<RevisionNumber>,
    /// The number of the instance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ordinal: Option<u32>,
    /// The name of the gateway's node.
    #[serde(default)]
    pub node: String,
    /// The address of the client.
    pub client: String,
    /// The method.
    pub method: String,
    /// The requested host.
    pub host: String,
    /// Path and query of the request.
    pub path: String,
    /// `HTTP/1.1` or `HTTP/2`, with the TLS version if any: `HTTP/2 TLSv1.3`.
    pub protocol: String,
    /// The trace id, 32 hex digits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace_id: Option<String>,
    /// The status of the response.
    pub status: u16,
    /// The error code, such as `E0501`, if the gateway created the response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// The status with which a gRPC call has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grpc_status: Option<u8>,
    /// Why the request has failed, such as `trap`. Absent if it has not failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub failure: Option<Cause>,
    /// Size of the request body.
    pub request_bytes: u64,
    /// Size of the response body.
    pub response_bytes: u64,
    /// From the first byte of the request to the last byte of the response, in microseconds.
    pub duration_micros: u64,
}

impl AccessLine {
    /// Whether the request has failed, and why. A line of 0.5 has no `failure`.
    pub fn outcome(&self) -> Outcome {
        Outcome::of(self.status, self.code.as_deref().and_then(Code::parse))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_entry_is_flat_and_starts_with_its_type() {
        let line = LogLine {
            at: "2026-11-21T05:10:21.042Z".parse().expect("a time"),
            component: "hello/web".parse().expect("an id"),
            revision: RevisionNumber(2),
            node: "one".into(),
            stream: LogStream::Stderr,
            request_id: None,
            trace_id: None,
            text: "boom".into(),
        };
        let text = serde_json::to_string(&LogEntry::Line(line.clone())).expect("plain data");
        expect_test::expect![[r#"{"type":"line","at":"2026-11-21T05:10:21.042Z","component":"hello/web","revision":2,"node":"one","stream":"stderr","text":"boom"}"#]].assert_eq(&text);
        assert_eq!(serde_json::from_str::<LogEntry>(&text).expect("its own text"), LogEntry::Line(line));
    }
}
