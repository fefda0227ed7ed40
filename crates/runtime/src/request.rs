//! The context of a request: client, trace, instance and time limit.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use http::{HeaderMap, HeaderValue, Method, StatusCode};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{component_metrics::RequestUsage, passage::Passage};

/// The context of a request.
#[derive(Debug, Clone)]
pub struct RequestContext {
    /// Part of every log line of the request.
    pub request_id: Arc<str>,
    /// The client's scheme.
    pub scheme: Scheme,
    /// Applies if it is earlier than the end of the program's own timeout.
    pub deadline: Option<Deadline>,
    /// How much of the program's `queue_wait` the request has used before.
    pub waited: Duration,
    /// The instance whose memory the sandbox uses.
    pub ordinal: u32,
    /// The trace of the request.
    pub trace: Option<Trace>,
    /// Records the resource usage of the request.
    pub usage: Option<Arc<RequestUsage>>,
    /// Why the request is sent.
    pub purpose: Purpose,
}

/// Why a request is sent. The request metrics count only requests from clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// For a client, a link or a trigger.
    Client,
    /// The `health.http` check of the component.
    HealthCheck,
    /// Keeps a sandbox running for `reuse.keepRunning`.
    Wake,
    /// Runs the top level of a program without a client.
    Start,
}

/// When the response to a request must have started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Deadline {
    /// The moment.
    pub at: Instant,
    /// The value of `setting`, for messages.
    pub limit: Duration,
    /// What a user has to raise.
    pub setting: TimeoutSetting,
}

/// A setting that limits the time of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimeoutSetting {
    /// `resources.timeout`.
    Resources,
    /// `timeout` of a route.
    Route,
    /// Both have the same value, and either may only follow the other.
    ResourcesAndRoute,
    /// `health.http.timeout`.
    HealthCheck,
}

impl Deadline {
    /// `limit` from now.
    pub fn after(limit: Duration, setting: TimeoutSetting) -> Self {
        Self { at: Instant::now() + limit, limit, setting }
    }

    /// The earlier of the program's own deadline and that of a request.
    pub(crate) fn shortened_by(self, given: Option<Self>) -> Self {
        match given.filter(|given| given.at < self.at) {
            Some(given) if given.setting == TimeoutSetting::Route && given.limit == self.limit => {
                Self { setting: TimeoutSetting::ResourcesAndRoute, ..given }
            }
            earlier => earlier.unwrap_or(self),
        }
    }

    pub(crate) fn remaining(self) -> Duration {
        self.at.saturating_duration_since(Instant::now())
    }
}

impl TimeoutSetting {
    pub(crate) fn describe(self) -> &'static str {
        match self {
            Self::Resources => "`resources.timeout` of the component",
            Self::Route => "`timeout` of its route",
            Self::ResourcesAndRoute => "`resources.timeout` of the component, and `timeout` of its route if that is set",
            Self::HealthCheck => "`health.http.timeout` of the component",
        }
    }
}

/// Gives a request a new sandbox for itself, whatever its program reuses. An extension of the request.
#[derive(Debug, Clone, Default)]
pub struct OwnSandbox {
    /// Ends the idle sandboxes of the program first, which hold memory of its instances.
    pub evicts_idle: bool,
    /// Set once the request has its sandbox.
    pub started: Arc<OnceLock<()>>,
}

/// Set when a guest has the request. An extension of the request.
#[derive(Debug, Clone)]
pub struct Started(pub Arc<OnceLock<()>>);

impl Started {
    pub(crate) fn report<B>(request: &http::Request<B>) {
        if let Some(Self(started)) = request.extensions().get() {
            started.get_or_init(|| ());
        }
    }
}

/// A W3C trace context. Outgoing requests of the guest propagate it.
#[derive(Debug, Clone)]
pub struct Trace {
    /// `traceparent`.
    pub parent: HeaderValue,
    /// `tracestate`. Boxed because it is rare.
    pub state: Option<Box<HeaderValue>>,
    /// The request id, which calls to other components propagate.
    pub request_id: Option<HeaderValue>,
    /// Number of nested component calls for the request.
    pub depth: u8,
    /// Cancelled when nobody waits for the response any more. A guest can wait for that.
    pub client_left: Option<CancellationToken>,
    /// When the request times out. The runtime sets it.
    pub deadline: Option<Instant>,
    /// Set if the trace is recorded.
    pub calls: Option<Arc<dyn CallTracer>>,
    /// Set by the runtime if a middleware handles the request.
    pub passage: Option<Arc<Passage>>,
}

/// Records the outgoing HTTP requests of one request as spans.
pub trait CallTracer: std::fmt::Debug + Send + Sync {
    /// Returns the `traceparent` of the call, and its span.
    fn begin(&self, method: &Method, host: &str) -> (HeaderValue, Box<dyn CallSpan>);
}

/// The span of an outgoing request, which ends when this is dropped.
pub trait CallSpan: Send {
    /// The head of the response has arrived.
    fn answered(&mut self, status: StatusCode);
}

/// The 32 hexadecimal digits of a trace id.
pub type TraceId = [u8; 32];

impl Trace {
    /// For a request of the node itself. The gateway starts a new trace for each of its calls.
    pub(crate) fn empty() -> Self {
        let parent = HeaderValue::from_static("");
        Self { parent, state: None, request_id: None, depth: 0, client_left: None, deadline: None, calls: None, passage: None }
    }

    /// Whether `headers` carry its trace id or its request id.
    pub(crate) fn is_named_in(&self, headers: &HeaderMap) -> bool {
        let has_trace = headers.get("traceparent").is_some_and(|parent| parent.as_bytes().get(3..35) == self.parent.as_bytes().get(3..35));
        has_trace || self.request_id.as_ref().is_some_and(|id| headers.get("x-request-id") == Some(id))
    }

    pub(crate) fn id(&self) -> Option<TraceId> {
        self.parent.as_bytes().get(3..35)?.try_into().ok()
    }
}

/// The scheme of the client's request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scheme {
    /// Without TLS.
    Http,
    /// With TLS.
    Https,
}

/// Finds the request that a guest task works for, when a sandbox handles several at once.
pub(crate) trait TraceLookup: Send + Sync {
    /// The trace of the request whose task is running.
    fn trace_of_running_task(&self) -> Option<Trace>;

    /// For a listening program, which has no task per request: the trace that the `headers` of its call belong to.
    fn trace_of_call(&self, headers: &HeaderMap) -> Option<Trace>;

    /// For a middleware: the trace of the request whose ticket is in `headers`.
    fn trace_of_ticket(&self, headers: &HeaderMap) -> Option<Trace>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_names_the_setting_to_raise() {
        use TimeoutSetting::{HealthCheck, Resources, ResourcesAndRoute, Route};
        let (start, seconds) = (Instant::now(), Duration::from_secs);
        let own = Deadline { at: start + seconds(30), limit: seconds(30), setting: Resources };
        for (limit, setting, expected) in
            [(2, Route, Route), (30, Route, ResourcesAndRoute), (60, Route, Resources), (30, HealthCheck, HealthCheck)]
        {
            let given = Deadline { at: start + seconds(limit - 1), limit: seconds(limit), setting };
            let deadline = own.shortened_by(Some(given));
            assert_eq!((deadline.at, deadline.setting), (given.at.min(own.at), expected), "{limit} {setting:?}");
        }
    }
}
