//! One request and its response, from the head to the last byte. Owns the state that layers and bodies of a request
//! share; must never decide anything.

use std::{
    borrow::Cow,
    net::IpAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering},
    },
    task::Context,
    time::{Duration, SystemTime},
};

use antidote::Mutex;
use futures_util::task::AtomicWaker;
use http::{HeaderValue, Method, Uri, Version};
use tokio::time::Instant;

use crate::{
    balance::{endpoint::EndpointState, queue::ComponentState},
    connection::{Connection, spelling::Spelling},
    host,
    idle_timeout::Activity,
    limits::SOCKET_RECHECK_AFTER,
    policy::{ResponsePolicy, form::FormScanner, hidden_request::BodyStart},
    protocol::grpc,
    readmission::{self, Running},
    refusal::{BadRequest, Refusal, Unauthorized},
    release::mark::ReleaseMark,
    table::Route,
    telemetry::{
        request_id::RequestId,
        trace::{self, RequestTrace},
    },
};

/// The state that layers and bodies of one request share.
#[derive(Debug)]
pub(crate) struct Exchange {
    pub(crate) id: RequestId,
    /// When the head was complete, as a monotonic time.
    pub(crate) started: Instant,
    /// When the head was complete, as wall-clock time for the access log.
    pub(crate) time: SystemTime,
    pub(crate) connection: Arc<Connection>,
    /// The client address, which trusted proxies may report.
    pub(crate) client: IpAddr,
    pub(crate) method: Method,
    /// As sent, for the access log.
    pub(crate) uri: Uri,
    /// As sent, for the access log. The host of an absolute target has precedence.
    pub(crate) host: Option<HeaderValue>,
    pub(crate) version: Version,
    pub(crate) spelling: Spelling,
    /// The `Accept` header.
    pub(crate) accept: Option<HeaderValue>,
    pub(crate) trace: RequestTrace,
    /// Bytes of the request body that the component read.
    pub(crate) bytes_in: AtomicU64,
    /// The client waits for `100 Continue`, which was not sent yet.
    pub(crate) awaits_continue: AtomicBool,
    /// The last read of the request body has found no data.
    pub(crate) awaits_body: AtomicBool,
    pub(crate) activity: Activity,
    pub(crate) is_grpc: bool,
    /// The component it was routed to.
    pub(crate) component: OnceLock<Arc<ComponentState>>,
    /// Set where its route has policies for the response.
    pub(crate) response_policy: OnceLock<Box<ResponsePolicy>>,
    /// Set where its app has a release.
    pub(crate) release: OnceLock<Box<ReleaseMark>>,
    /// The request headers on which the choice of its route depends.
    pub(crate) vary: OnceLock<HeaderValue>,
    /// It had to pass `auth`.
    pub(crate) is_guarded: AtomicBool,
    /// The number of the last table that let it go on.
    admitted_by: AtomicU64,
    /// The key with which it has.
    pub(crate) key: OnceLock<[u8; 32]>,
    /// Set for a form that must not name a guarded method.
    pub(crate) form: OnceLock<Box<Mutex<Option<FormScanner>>>>,
    /// Set for a body that an upstream must not be able to read as a request.
    pub(crate) body_start: OnceLock<Box<Mutex<BodyStart>>>,
    /// The route of a request of a client.
    pub(crate) route: OnceLock<Arc<Route>>,
    /// The endpoint of the first attempt, which is read without a lock.
    first_endpoint: OnceLock<Arc<EndpointState>>,
    /// The endpoint of the last retry.
    retry_endpoint: OnceLock<Mutex<Arc<EndpointState>>>,
    /// The target of the last attempt of an upstream's proxy on this node.
    pub(crate) upstream_target: Mutex<Option<Arc<str>>>,
    /// Set when the request continues without its client, to the declared length of its body.
    pub(crate) unattended: OnceLock<Option<u64>>,
    body_fault: AtomicU8,
    body_fault_waker: AtomicWaker,
}

/// Why a request body failed while it streamed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum BodyFault {
    /// Larger than the route allows.
    TooLarge = 1,
    /// No data for too long.
    Idle = 2,
    /// Malformed framing.
    Malformed = 3,
    /// The client has left, or reset its stream.
    Broken = 4,
    /// The key with which it has passed `auth` is gone.
    KeyWithdrawn = 5,
    /// It is a form that may name a method whose `auth` the request has not passed.
    MethodOverride = 6,
    /// An upstream could take a part of it for a request.
    HiddenRequest = 7,
}

impl Exchange {
    pub(crate) fn new(id: RequestId, time: SystemTime, connection: Arc<Connection>, request: &http::request::Parts) -> Self {
        let trace = trace::from_headers(&request.headers, &id, connection.gateway.own_spans);
        let client = connection.client(&request.headers);
        let started = Instant::now();
        Self {
            id,
            client,
            version: request.version,
            spelling: Spelling::default(),
            accept: request.headers.get(http::header::ACCEPT).cloned(),
            trace,
            started,
            activity: Activity::new(started),
            time,
            connection,
            method: request.method.clone(),
            uri: request.uri.clone(),
            host: request.headers.get(http::header::HOST).cloned(),
            bytes_in: AtomicU64::new(0),
            awaits_continue: AtomicBool::new(false),
            awaits_body: AtomicBool::new(false),
            is_grpc: grpc::is_call(request),
            component: OnceLock::new(),
            response_policy: OnceLock::new(),
            release: OnceLock::new(),
            vary: OnceLock::new(),
            is_guarded: AtomicBool::new(false),
            admitted_by: AtomicU64::new(0),
            key: OnceLock::new(),
            route: OnceLock::new(),
            form: OnceLock::new(),
            body_start: OnceLock::new(),
            first_endpoint: OnceLock::new(),
            retry_endpoint: OnceLock::new(),
            upstream_target: Mutex::default(),
            unattended: OnceLock::new(),
            body_fault: AtomicU8::new(0),
            body_fault_waker: AtomicWaker::new(),
        }
    }

    /// Records the endpoint of the next attempt.
    pub(crate) fn set_endpoint(&self, endpoint: Arc<EndpointState>) {
        if let Err(endpoint) = self.first_endpoint.set(endpoint) {
            let last = self.retry_endpoint.get_or_init(|| Mutex::new(endpoint.clone()));
            *last.lock() = endpoint;
        }
    }

    /// The endpoint of the last attempt.
    pub(crate) fn endpoint(&self) -> Option<Cow<'_, Arc<EndpointState>>> {
        match self.retry_endpoint.get() {
            Some(last) => Some(Cow::Owned(last.lock().clone())),
            None => self.first_endpoint.get().map(Cow::Borrowed),
        }
    }

    /// Whether its instance was stopped and has aborted it.
    pub(crate) fn is_aborted(&self) -> bool {
        self.endpoint().is_some_and(|endpoint| self.is_aborted_by(&endpoint))
    }

    /// Whether `endpoint` has aborted all of its requests, or the transfers to the target of this request.
    pub(crate) fn is_aborted_by(&self, endpoint: &EndpointState) -> bool {
        endpoint.is_aborted()
            || endpoint.removed_targets().is_some_and(|removed| {
                let own = self.upstream_target.lock();
                removed.iter().any(|target| own.as_deref() == Some(target.as_str()))
            })
    }

    pub(crate) fn host_text(&self) -> &str {
        self.uri.host().or_else(|| self.host.as_ref()?.to_str().ok()).unwrap_or_default()
    }

    pub(crate) fn protocol(&self) -> &'static str {
        match self.version {
            Version::HTTP_10 => "HTTP/1.0",
            Version::HTTP_2 => "HTTP/2",
            _ => "HTTP/1.1",
        }
    }

    /// Records the first fault and wakes the task of the response: the gateway then answers with an error, and drops
    /// the component's response.
    pub(crate) fn fail_body(&self, fault: BodyFault) {
        if self.body_fault.compare_exchange(0, fault as u8, Ordering::AcqRel, Ordering::Acquire).is_ok() {
            self.body_fault_waker.wake();
        }
    }

    /// Both bodies ask before each frame that they pass on. A short request ends as it has begun.
    pub(crate) fn has_lost_access(&self) -> bool {
        let Some(route) = self.route.get().filter(|_| self.started.elapsed() >= SOCKET_RECHECK_AFTER) else { return false };
        let live = self.connection.gateway.publisher.live();
        if self.admitted_by.load(Ordering::Relaxed) == live.number {
            return false;
        }
        let host = host::normalize(self.host_text()).unwrap_or_default();
        let path = model::routing::path::normal(self.uri.path()).unwrap_or_default();
        let running = Running { host: &host, path: &path, sent_path: self.uri.path(), method: &self.method, route, key: self.key.get() };
        let goes_on = readmission::goes_on(&live.table, running);
        // The keys of an issuer change without a new table.
        if goes_on && self.key.get().is_none() {
            self.admitted_by.store(live.number, Ordering::Relaxed);
        }
        !goes_on
    }

    /// Whether the next `chunk` of the request body may be forwarded.
    pub(crate) fn admits_chunk(&self, chunk: &[u8]) -> bool {
        self.form.get().is_none_or(|form| form.lock().as_mut().is_none_or(|form| form.admits(chunk)))
    }

    /// Whether a failure may be that of a client whose body is slow, broken or too large.
    pub(crate) fn is_client_at_fault(&self) -> bool {
        self.has_body_fault() || self.awaits_body.load(Ordering::Relaxed)
    }

    pub(crate) fn has_body_fault(&self) -> bool {
        self.body_fault.load(Ordering::Acquire) != 0
    }

    /// The refusal for the fault so far.
    pub(crate) fn body_refusal(&self, max_bytes: u64, idle: Duration) -> Option<Refusal> {
        match self.body_fault.load(Ordering::Acquire) {
            1 => Some(Refusal::BodyTooLarge { max_bytes }),
            2 => Some(Refusal::BodyIdle { after: idle }),
            3 => Some(BadRequest::Chunk.into()),
            5 => Some(Unauthorized::Withdrawn.into()),
            6 => Some(Unauthorized::MethodOverride.into()),
            7 => Some(BadRequest::HiddenRequest.into()),
            _ => None,
        }
    }

    /// Wakes the task at the first fault.
    pub(crate) fn watch_body_fault(&self, cx: &Context<'_>) {
        self.body_fault_waker.register(cx.waker());
    }
}
