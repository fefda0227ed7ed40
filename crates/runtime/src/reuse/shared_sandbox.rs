//! The shared state of a sandbox that handles several requests, and of each of them: capacity, waiting clients and
//! failure.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::SeqCst},
};

use antidote::{Mutex, MutexGuard};
use bytes::Bytes;
use futures_util::task::AtomicWaker;
use http::HeaderMap;
use http_body::Frame;
use tokio::{sync::SetOnce, time::Instant};
use tokio_util::sync::CancellationToken;
use wasmtime::component::{TaskGroupHook, TaskGroupId};

use super::{machine::Room, policy::ReusePolicy};
use crate::{
    error::SandboxError,
    limits,
    listen::port::Port,
    meter::CpuMeter,
    request::{Purpose, Trace, TraceLookup},
};

const NOT_SUMMONED: u64 = u64::MAX;

const ENDED_BY_NODE: &str = "the node stopped it";

/// A running sandbox.
pub(super) struct SharedSandbox {
    pub(super) meter: Arc<CpuMeter>,
    /// Set for a command with `listen`.
    pub(super) port: Option<Arc<Port>>,
    /// Its requests arrive on connections of the host, so no guest task belongs to one of them.
    pub(super) has_connections: bool,
    /// Set with `listen`. Tells WebSockets that it is closed.
    pub(super) closing: Option<CancellationToken>,
    /// Why it failed.
    pub(super) failure: SetOnce<SandboxFailure>,
    pub(super) waker: AtomicWaker,
    /// Requests that the guest handles, with or without a client.
    in_flight: AtomicU32,
    /// Requests whose client still waits for or reads the response.
    waiters: AtomicU32,
    /// Those among them that only the gateway waits for. Counted with `reuse.keepRunning`.
    pub(super) unattended: AtomicU32,
    /// `reuse.maxConcurrent`.
    capacity: u32,
    /// Set with `reuse.keepRunning`.
    last_use: Option<Mutex<LastUse>>,
    /// Takes no more requests.
    closed: AtomicBool,
    /// A request timed out: the sandbox ends when no client waits any more.
    draining: AtomicBool,
    /// It drains without waiting for its clients.
    aborted: AtomicBool,
    has_output: AtomicBool,
    /// The guest did not let the driver poll the queue for a whole turn.
    computing: AtomicBool,
    created: Instant,
    /// Microseconds from `created` to the oldest summons that the driver has not answered.
    summoned_micros: AtomicU64,
    /// It was started and its driver has polled the queue.
    started: AtomicBool,
    /// It is new, and has not responded to any request yet.
    is_starting: AtomicBool,
    /// The requests, each with its guest task unless the program listens.
    tasks: Mutex<Vec<(Option<TaskGroupId>, Arc<PendingRequest>)>>,
    /// After a trap, the task that has trapped.
    running_task: Mutex<Option<TaskGroupId>>,
}

/// Tells a sandbox which of its guest tasks runs.
pub(super) struct TaskSwitches(pub(super) Arc<SharedSandbox>);

/// When a sandbox with `reuse.keepRunning` was last seen in each state.
#[derive(Default)]
pub(super) struct LastUse {
    pub(super) client: Option<Instant>,
    /// Its instance served, or it took a request.
    pub(super) needed: Option<Instant>,
    /// Set once it is closed.
    pub(super) open: Option<Instant>,
}

/// Why a sandbox failed, and which request caused it.
pub(super) struct SandboxFailure {
    pub(super) failed_request: Option<Arc<PendingRequest>>,
    /// For the request that caused it.
    pub(super) error: SandboxError,
    /// For all other requests.
    pub(super) reason: &'static str,
}

impl SandboxFailure {
    pub(super) fn error_for(&self, request: &Arc<PendingRequest>) -> SandboxError {
        match &self.failed_request {
            Some(failed_request) if Arc::ptr_eq(failed_request, request) => self.error.clone(),
            _ if matches!(self.error, SandboxError::NodeMemory { .. }) => self.error.clone(),
            _ if let SandboxError::VolumeLost { reason, .. } = &self.error => {
                SandboxError::VolumeLost { reason: reason.clone(), has_begun: true }
            }
            _ => SandboxError::Ended { reason: self.reason },
        }
    }
}

impl SharedSandbox {
    pub(super) fn new(meter: Arc<CpuMeter>, policy: &ReusePolicy, now: Instant) -> Arc<Self> {
        Arc::new(Self {
            meter,
            port: policy.listen.as_ref().filter(|_| !policy.takes_streams).map(|listen| Port::new(listen.port)),
            has_connections: policy.listen.is_some() && (!policy.takes_streams || policy.shares_calls()),
            closing: policy.listen.as_ref().map(|_| CancellationToken::new()),
            failure: SetOnce::new(),
            waker: AtomicWaker::new(),
            in_flight: AtomicU32::new(0),
            waiters: AtomicU32::new(0),
            unattended: AtomicU32::new(0),
            capacity: policy.concurrent_max,
            last_use: policy.keeps_running.then(Mutex::default),
            closed: AtomicBool::new(false),
            draining: AtomicBool::new(false),
            aborted: AtomicBool::new(false),
            has_output: AtomicBool::new(false),
            computing: AtomicBool::new(false),
            created: now,
            summoned_micros: AtomicU64::new(NOT_SUMMONED),
            started: AtomicBool::new(false),
            is_starting: AtomicBool::new(false),
            tasks: Mutex::default(),
            running_task: Mutex::default(),
        })
    }

    /// A guest in the background pool may get no CPU time to report that it computes, so an ignored summons also means that it has no room.
    pub(super) fn room(&self, now: Instant) -> Room {
        let ignored_micros = self.micros_at(now).saturating_sub(self.summoned_micros.load(SeqCst));
        let is_stalled = u128::from(ignored_micros) >= limits::REUSE_STALL_TIMEOUT.as_micros();
        let free = if self.is_closed() || is_stalled || self.computing.load(SeqCst) { 0 } else { self.free_capacity() };
        let is_recycling = (self.is_closed() || self.is_starting()) && free < self.free_capacity();
        Room { free, is_closed: self.is_closed(), is_recycling }
    }

    /// Asks the driver to take requests from the queue.
    pub(super) fn summon(&self) {
        if self.has_started() && self.summoned_micros.load(SeqCst) == NOT_SUMMONED {
            self.summoned_micros.fetch_min(self.micros_at(Instant::now()), SeqCst);
        }
        self.waker.wake();
    }

    fn micros_at(&self, now: Instant) -> u64 {
        (now - self.created).as_micros() as u64
    }

    pub(super) fn free_capacity(&self) -> usize {
        let without_client = self.abandoned() + self.unattended.load(SeqCst);
        let allowance = if self.last_use.is_some() { limits::without_client_max(self.capacity) } else { 0 };
        self.capacity.saturating_add(without_client.min(allowance)).saturating_sub(self.in_flight()) as usize
    }

    /// Ends the sandbox once its other clients are served, unless it keeps running and can still take requests. The timeout of a request
    /// without a client has failed nobody, and a program may end many such requests only after their timeout.
    pub(super) fn request_timed_out(&self, purpose: Purpose, has_client: bool) {
        if self.last_use.is_none() {
            return self.drain();
        }
        let abandoned_max = if has_client { self.capacity - 1 } else { limits::without_client_max(self.capacity) };
        // The caller of this request still waits.
        let cause = match self.abandoned() + 1 {
            _ if self.is_draining() => return,
            _ if purpose == Purpose::Wake => "the program does not respond".to_owned(),
            abandoned if abandoned > abandoned_max => format!("{abandoned} abandoned requests have not finished"),
            _ => return,
        };
        self.meter.log().write_host_line(format!("{cause}; the sandbox is restarted, and loses its memory"));
        self.drain();
    }

    pub(super) fn last_use(&self) -> MutexGuard<'_, LastUse> {
        self.last_use.as_ref().expect("the program keeps running").lock()
    }

    pub(super) fn in_flight(&self) -> u32 {
        self.in_flight.load(SeqCst)
    }

    /// Requests that the guest still handles although their client is gone.
    fn abandoned(&self) -> u32 {
        self.in_flight().saturating_sub(self.waiters.load(SeqCst))
    }

    /// The guest starts a request.
    pub(super) fn begin(&self, task: Option<TaskGroupId>, request: &Arc<PendingRequest>) {
        self.in_flight.fetch_add(1, SeqCst);
        self.tasks.lock().push((task, Arc::clone(request)));
        if self.last_use.is_some() && request.purpose != Purpose::Wake {
            let mut last = self.last_use();
            last.client = Some(Instant::now());
            last.needed = last.client;
        }
    }

    /// The guest has finished a request, and its response was read or dropped.
    pub(super) fn end(&self, request: &Arc<PendingRequest>) {
        self.in_flight.fetch_sub(1, SeqCst);
        self.tasks.lock().retain(|(_, other)| !Arc::ptr_eq(other, request));
    }

    /// [`Self::end`] from outside its driver, which may have left requests in the queue.
    pub(super) fn end_request(&self, request: &Arc<PendingRequest>) {
        let was_full = self.free_capacity() == 0;
        self.end(request);
        if was_full {
            self.waker.wake();
        }
    }

    /// Gives the next log lines the id of the only request. The lines of a listening program belong to no known task.
    pub(super) fn name_only_request(&self) {
        let only = self.running_request();
        let id = only.as_ref().map(|request| Arc::clone(&request.request_id));
        self.meter.log().set_request(id, only.as_ref().and_then(|request| request.trace.as_ref()));
    }

    /// The error of a sandbox whose driver is dropped, and the reason that its other requests get.
    pub(super) fn cause_of_drop(&self) -> (SandboxError, &'static str) {
        if self.meter.is_exhausted() {
            (SandboxError::CpuTime { limit: self.meter.limit() }, "another request in it used up its CPU time")
        } else {
            (SandboxError::Ended { reason: ENDED_BY_NODE }, ENDED_BY_NODE)
        }
    }

    /// The request of the running task; otherwise the only active one.
    pub(super) fn running_request(&self) -> Option<Arc<PendingRequest>> {
        self.request_of_running_task().or_else(|| if let [(_, only)] = &self.tasks.lock()[..] { Some(Arc::clone(only)) } else { None })
    }

    fn request_of_running_task(&self) -> Option<Arc<PendingRequest>> {
        let running = (*self.running_task.lock())?;
        self.tasks.lock().iter().find(|(task, _)| *task == Some(running)).map(|(_, request)| Arc::clone(request))
    }

    pub(super) fn add_waiter(&self) {
        self.waiters.fetch_add(1, SeqCst);
    }

    pub(super) fn remove_waiter(&self) {
        if self.waiters.fetch_sub(1, SeqCst) == 1 || self.last_use.is_some() {
            self.waker.wake();
        }
    }

    pub(super) fn has_waiters(&self) -> bool {
        self.waiters.load(SeqCst) > 0 && !self.is_aborted()
    }

    pub(super) fn drain(&self) {
        self.close();
        self.draining.store(true, SeqCst);
        self.waker.wake();
    }

    pub(super) fn abort(&self) {
        self.aborted.store(true, SeqCst);
        self.drain();
    }

    pub(super) fn is_aborted(&self) -> bool {
        self.aborted.load(SeqCst)
    }

    /// A client has got a part of a response from a listening program.
    pub(super) fn mark_output(&self) {
        self.has_output.store(true, SeqCst);
    }

    pub(super) fn take_output_mark(&self) -> bool {
        self.has_output.swap(false, SeqCst)
    }

    pub(super) fn is_draining(&self) -> bool {
        self.draining.load(SeqCst)
    }

    pub(super) fn close(&self) {
        self.closed.store(true, SeqCst);
        self.closing.iter().for_each(CancellationToken::cancel);
    }

    pub(super) fn is_closed(&self) -> bool {
        self.closed.load(SeqCst)
    }

    /// The driver polled the queue.
    pub(super) fn mark_polled(&self) {
        self.started.store(true, SeqCst);
        self.set_computing(false);
    }

    pub(super) fn has_started(&self) -> bool {
        self.started.load(SeqCst)
    }

    pub(super) fn set_starting(&self, is_starting: bool) {
        self.is_starting.store(is_starting, SeqCst);
    }

    pub(super) fn is_starting(&self) -> bool {
        self.is_starting.load(SeqCst)
    }

    pub(super) fn set_computing(&self, computing: bool) {
        self.computing.store(computing, SeqCst);
    }

    /// The guest is ready for a request. A guest that applies back pressure is not.
    pub(super) fn answer_summons(&self) {
        self.summoned_micros.store(NOT_SUMMONED, SeqCst);
    }
}

impl TaskGroupHook for TaskSwitches {
    fn handle_start(&mut self, _: TaskGroupId) -> wasmtime::Result<()> {
        Ok(())
    }

    fn handle_enter(&mut self, task: TaskGroupId) -> wasmtime::Result<()> {
        *self.0.running_task.lock() = Some(task);
        Ok(())
    }

    fn handle_exit(&mut self, _: TaskGroupId) -> wasmtime::Result<()> {
        *self.0.running_task.lock() = None;
        Ok(())
    }

    /// wasmtime reuses the id, and the request lasts until its response is read.
    fn handle_finish(&mut self, task: TaskGroupId) -> wasmtime::Result<()> {
        self.0.tasks.lock().iter_mut().filter(|(other, _)| *other == Some(task)).for_each(|(other, _)| *other = None);
        Ok(())
    }
}

impl TraceLookup for SharedSandbox {
    fn trace_of_running_task(&self) -> Option<Trace> {
        self.request_of_running_task()?.trace.clone()
    }

    fn trace_of_ticket(&self, headers: &HeaderMap) -> Option<Trace> {
        let is_named = |trace: &&Trace| trace.passage.as_ref().is_some_and(|passage| passage.is_named_in(headers));
        self.tasks.lock().iter().find_map(|(_, request)| request.trace.as_ref().filter(is_named).cloned())
    }

    fn trace_of_call(&self, headers: &HeaderMap) -> Option<Trace> {
        self.has_connections.then_some(())?;
        let requests = self.tasks.lock();
        let mut traces = requests.iter().filter_map(|(_, request)| request.trace.as_ref());
        // The deepest call of a loop has the same ids as all others.
        let named = traces.clone().filter(|trace| trace.is_named_in(headers)).max_by_key(|trace| trace.depth);
        named.or_else(|| traces.next().filter(|_| requests.len() == 1)).cloned()
    }
}

/// A request, shared by its client and its sandbox.
pub(super) struct PendingRequest {
    state: Mutex<RequestState>,
    pub(super) request_id: Arc<str>,
    pub(super) purpose: Purpose,
    /// The trace of the request.
    pub(super) trace: Option<Trace>,
}

enum RequestState {
    Waiting,
    Assigned(Arc<SharedSandbox>),
    /// No sandbox could start.
    Failed(SandboxError),
    /// The client is gone.
    Abandoned,
}

/// The client side. Dropping it abandons the request.
pub(crate) struct ResponseWaiter(Arc<PendingRequest>);

impl PendingRequest {
    pub(super) fn new(request_id: Arc<str>, purpose: Purpose, trace: Option<Trace>) -> Arc<Self> {
        Arc::new(Self { state: Mutex::new(RequestState::Waiting), request_id, purpose, trace })
    }

    /// Assigns the request to a sandbox. False when the client is gone.
    pub(super) fn assign_to(&self, sandbox: &Arc<SharedSandbox>) -> bool {
        let mut state = self.state.lock();
        let is_waiting = matches!(*state, RequestState::Waiting);
        if is_waiting {
            sandbox.add_waiter();
            *state = RequestState::Assigned(Arc::clone(sandbox));
        }
        is_waiting
    }

    /// Fails a request that no sandbox took, or that is invalid.
    pub(super) fn fail(&self, error: SandboxError) {
        let mut state = self.state.lock();
        if let RequestState::Assigned(sandbox) = std::mem::replace(&mut *state, RequestState::Failed(error)) {
            sandbox.remove_waiter();
        }
    }
}

impl ResponseWaiter {
    pub(super) fn new(request: &Arc<PendingRequest>) -> Self {
        Self(Arc::clone(request))
    }

    /// The sandbox that has taken the request.
    pub(super) fn sandbox(&self) -> Option<Arc<SharedSandbox>> {
        if let RequestState::Assigned(sandbox) = &*self.0.state.lock() { Some(Arc::clone(sandbox)) } else { None }
    }

    /// See [`SharedSandbox::closing`].
    pub(crate) fn sandbox_closed(&self) -> Option<CancellationToken> {
        self.sandbox()?.closing.clone()
    }

    /// Resets the CPU time limit: the guest has sent a part of its response.
    pub(crate) fn credit_response_frame(&self, piece: &Frame<Bytes>) {
        if let RequestState::Assigned(sandbox) = &*self.0.state.lock() {
            sandbox.meter.credit_response_frame(piece);
        }
    }

    /// Why the sandbox failed, if it did.
    pub(crate) fn failure(&self) -> Option<SandboxError> {
        match &*self.0.state.lock() {
            RequestState::Assigned(sandbox) => sandbox.failure.get().map(|failure| failure.error_for(&self.0)),
            RequestState::Failed(error) => Some(error.clone()),
            RequestState::Waiting | RequestState::Abandoned => None,
        }
    }

    /// Waits for the reason why the response channel was closed.
    pub(super) async fn wait_for_failure(&self) -> SandboxError {
        let sandbox = match &*self.0.state.lock() {
            RequestState::Assigned(sandbox) => Arc::clone(sandbox),
            RequestState::Failed(error) => return error.clone(),
            RequestState::Waiting | RequestState::Abandoned => return SandboxError::Ended { reason: ENDED_BY_NODE },
        };
        sandbox.failure.wait().await.error_for(&self.0)
    }
}

impl Drop for ResponseWaiter {
    fn drop(&mut self) {
        if let RequestState::Assigned(sandbox) = std::mem::replace(&mut *self.0.state.lock(), RequestState::Abandoned) {
            sandbox.remove_waiter();
        }
    }
}
