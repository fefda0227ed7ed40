//! The shared state of a sandbox that handles several requests, and of each of them: capacity, waiting clients and
//! failure.

use std::sync::{
    Arc, Mutex, MutexGuard, OnceLock, PoisonError,
    atomic::{AtomicBool, AtomicU32, Ordering::SeqCst},
};

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use http_body::Frame;
use tokio::{sync::SetOnce, time::Instant};
use wasmtime::component::GuestTaskId;

use super::policy::ReusePolicy;
use crate::{
    component_metrics::{ComponentMetrics, Waiting},
    error::SandboxError,
    meter::CpuMeter,
    request::{Trace, TraceLookup},
};

/// A starting or running sandbox.
pub(super) struct SharedSandbox {
    pub(super) meter: Arc<CpuMeter>,
    /// Why it failed.
    pub(super) failure: SetOnce<SandboxFailure>,
    pub(super) waker: AtomicWaker,
    /// Requests that the guest handles, with or without a client.
    in_flight: AtomicU32,
    /// Requests whose client still waits for or reads the response.
    waiters: AtomicU32,
    /// How many abandoned requests leave their place to another request. A sandbox with `reuse.keepRunning` cannot be replaced instead.
    uncounted_max: u32,
    /// Takes no more requests.
    closed: AtomicBool,
    /// When it was first seen closed. Only for `reuse.keepRunning`.
    pub(super) closed_since: OnceLock<Instant>,
    /// A request timed out: the sandbox ends when no client waits any more.
    draining: AtomicBool,
    /// It drains without waiting for its clients.
    aborted: AtomicBool,
    /// The guest did not let the driver poll the queue for a whole turn.
    computing: AtomicBool,
    /// Takes no requests at the moment: it waits for memory, or the guest applies back pressure.
    blocked: AtomicBool,
    /// Its start waits for a CPU, and is cancelled if other sandboxes empty the queue.
    awaits_cpu: AtomicBool,
    /// It was started and its driver has polled the queue.
    started: AtomicBool,
    /// It is new, and has not responded to any request yet.
    is_starting: AtomicBool,
    /// It runs its top level for the wake request, and leaves the queue to other sandboxes until then.
    is_spare: AtomicBool,
    /// Guest tasks and their requests.
    tasks: Mutex<Vec<(GuestTaskId, Arc<PendingRequest>)>>,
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
            _ => SandboxError::Ended { reason: self.reason },
        }
    }
}

impl SharedSandbox {
    pub(super) fn new(meter: Arc<CpuMeter>, policy: &ReusePolicy) -> Arc<Self> {
        Arc::new(Self {
            meter,
            failure: SetOnce::new(),
            waker: AtomicWaker::new(),
            in_flight: AtomicU32::new(0),
            waiters: AtomicU32::new(0),
            uncounted_max: if policy.keeps_running { policy.concurrent_max - 1 } else { 0 },
            closed: AtomicBool::new(false),
            closed_since: OnceLock::new(),
            draining: AtomicBool::new(false),
            aborted: AtomicBool::new(false),
            computing: AtomicBool::new(false),
            blocked: AtomicBool::new(false),
            awaits_cpu: AtomicBool::new(false),
            started: AtomicBool::new(false),
            is_starting: AtomicBool::new(false),
            is_spare: AtomicBool::new(false),
            tasks: Mutex::default(),
        })
    }

    /// Whether it can take another request soon.
    pub(super) fn can_accept(&self, policy: &ReusePolicy) -> bool {
        !self.is_closed() && !self.awaits_cpu() && !self.is_spare() && !self.computing.load(SeqCst) && self.free_capacity(policy) > 0
    }

    pub(super) fn free_capacity(&self, policy: &ReusePolicy) -> usize {
        policy.concurrent_max.saturating_add(self.abandoned().min(self.uncounted_max)).saturating_sub(self.in_flight()) as usize
    }

    pub(super) fn in_flight(&self) -> u32 {
        self.in_flight.load(SeqCst)
    }

    /// Requests that the guest still handles although their client is gone.
    pub(super) fn abandoned(&self) -> u32 {
        self.in_flight().saturating_sub(self.waiters.load(SeqCst))
    }

    pub(super) fn wake(&self) {
        self.waker.wake();
    }

    /// The guest starts a request.
    pub(super) fn begin(&self, task: GuestTaskId, request: &Arc<PendingRequest>) {
        self.in_flight.fetch_add(1, SeqCst);
        self.tasks().push((task, Arc::clone(request)));
    }

    /// The guest has finished a request, and its response was read or dropped.
    pub(super) fn end(&self, task: GuestTaskId) {
        self.in_flight.fetch_sub(1, SeqCst);
        self.tasks().retain(|(other, _)| *other != task);
    }

    /// The request that one of `tasks` belongs to; otherwise the only active one.
    pub(super) fn find_failed_request(&self, tasks: impl Iterator<Item = GuestTaskId>) -> Option<Arc<PendingRequest>> {
        let known = self.tasks();
        let found = tasks.into_iter().find_map(|task| known.iter().find(|(other, _)| *other == task));
        found.or_else(|| if known.len() == 1 { known.first() } else { None }).map(|(_, request)| Arc::clone(request))
    }

    pub(super) fn add_waiter(&self) {
        self.waiters.fetch_add(1, SeqCst);
    }

    pub(super) fn remove_waiter(&self) {
        if self.waiters.fetch_sub(1, SeqCst) == 1 || self.uncounted_max > 0 {
            self.wake();
        }
    }

    pub(super) fn has_waiters(&self) -> bool {
        self.waiters.load(SeqCst) > 0 && !self.aborted.load(SeqCst)
    }

    pub(super) fn drain(&self) {
        self.close();
        self.draining.store(true, SeqCst);
        self.wake();
    }

    pub(super) fn abort(&self) {
        self.aborted.store(true, SeqCst);
        self.drain();
    }

    pub(super) fn is_draining(&self) -> bool {
        self.draining.load(SeqCst)
    }

    pub(super) fn close(&self) {
        self.closed.store(true, SeqCst);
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

    pub(super) fn set_spare(&self, is_spare: bool) {
        self.is_spare.store(is_spare, SeqCst);
    }

    pub(super) fn is_spare(&self) -> bool {
        self.is_spare.load(SeqCst)
    }

    pub(super) fn set_computing(&self, computing: bool) {
        self.computing.store(computing, SeqCst);
    }

    pub(super) fn set_blocked(&self, blocked: bool) {
        self.blocked.store(blocked, SeqCst);
    }

    pub(super) fn is_blocked(&self) -> bool {
        self.blocked.load(SeqCst)
    }

    pub(super) fn set_awaits_cpu(&self, awaits: bool) {
        self.awaits_cpu.store(awaits, SeqCst);
    }

    pub(super) fn awaits_cpu(&self) -> bool {
        self.awaits_cpu.load(SeqCst)
    }

    fn tasks(&self) -> MutexGuard<'_, Vec<(GuestTaskId, Arc<PendingRequest>)>> {
        // Each change is atomic under the lock, so the list is consistent after a panic.
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl TraceLookup for SharedSandbox {
    fn trace_of_task(&self, task: GuestTaskId) -> Option<Trace> {
        self.tasks().iter().find(|(other, _)| *other == task).and_then(|(_, request)| request.trace.clone())
    }
}

/// A request, shared by its client and its sandbox.
pub(super) struct PendingRequest {
    state: Mutex<RequestState>,
    pub(super) request_id: Arc<str>,
    /// The trace of the request.
    pub(super) trace: Option<Trace>,
}

enum RequestState {
    /// Counted once its pool is full.
    Waiting(Option<Waiting>),
    Assigned(Arc<SharedSandbox>),
    /// No sandbox could start.
    Failed(SandboxError),
    /// The client is gone.
    Abandoned,
}

/// The client side. Dropping it abandons the request.
pub(crate) struct ResponseWaiter(Arc<PendingRequest>);

impl PendingRequest {
    pub(super) fn new(request_id: Arc<str>, trace: Option<Trace>) -> Arc<Self> {
        Arc::new(Self { state: Mutex::new(RequestState::Waiting(None)), request_id, trace })
    }

    /// Assigns the request to a sandbox. False when the client is gone.
    pub(super) fn assign_to(&self, sandbox: &Arc<SharedSandbox>) -> bool {
        let mut state = self.state();
        let is_waiting = matches!(*state, RequestState::Waiting(_));
        if is_waiting {
            sandbox.add_waiter();
            *state = RequestState::Assigned(Arc::clone(sandbox));
        }
        is_waiting
    }

    /// Whether the request is still queued.
    pub(super) fn is_waiting(&self) -> bool {
        matches!(*self.state(), RequestState::Waiting(_))
    }

    /// Fails a request that no sandbox took, or that is invalid.
    pub(super) fn fail(&self, error: SandboxError) {
        let mut state = self.state();
        if let RequestState::Assigned(sandbox) = std::mem::replace(&mut *state, RequestState::Failed(error)) {
            sandbox.remove_waiter();
        }
    }

    fn state(&self) -> MutexGuard<'_, RequestState> {
        // Each change is atomic under the lock, so the state is consistent after a panic.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ResponseWaiter {
    pub(super) fn new(request: &Arc<PendingRequest>) -> Self {
        Self(Arc::clone(request))
    }

    /// Whether the request is still queued.
    pub(super) fn is_waiting(&self) -> bool {
        self.0.is_waiting()
    }

    /// Whether the request is in a sandbox that has not responded to any request yet.
    pub(super) fn is_in_starting_sandbox(&self) -> bool {
        matches!(&*self.0.state(), RequestState::Assigned(sandbox) if sandbox.is_starting())
    }

    /// Counts the request as waiting for as long as it is queued.
    pub(super) fn count_as_waiting(&self, metrics: &Arc<ComponentMetrics>) {
        if let RequestState::Waiting(counted) = &mut *self.0.state() {
            counted.get_or_insert_with(|| metrics.begin_wait());
        }
    }

    /// Drains the sandbox, because this request timed out.
    pub(super) fn drain_sandbox(&self) {
        if let RequestState::Assigned(sandbox) = &*self.0.state() {
            sandbox.drain();
        }
    }

    /// Resets the processor time limit: the guest has sent a part of its response.
    pub(crate) fn credit_response_frame(&self, piece: &Frame<Bytes>) {
        if let RequestState::Assigned(sandbox) = &*self.0.state() {
            sandbox.meter.credit_response_frame(piece);
        }
    }

    /// Why the sandbox failed, if it did.
    pub(crate) fn failure(&self) -> Option<SandboxError> {
        match &*self.0.state() {
            RequestState::Assigned(sandbox) => sandbox.failure.get().map(|failure| failure.error_for(&self.0)),
            RequestState::Failed(error) => Some(error.clone()),
            RequestState::Waiting(_) | RequestState::Abandoned => None,
        }
    }

    /// Waits for the reason why the response channel was closed.
    pub(super) async fn wait_for_failure(&self) -> SandboxError {
        let sandbox = match &*self.0.state() {
            RequestState::Assigned(sandbox) => Arc::clone(sandbox),
            RequestState::Failed(error) => return error.clone(),
            RequestState::Waiting(_) | RequestState::Abandoned => return SandboxError::Ended { reason: "the node stopped it" },
        };
        sandbox.failure.wait().await.error_for(&self.0)
    }
}

impl Drop for ResponseWaiter {
    fn drop(&mut self) {
        if let RequestState::Assigned(sandbox) = std::mem::replace(&mut *self.0.state(), RequestState::Abandoned) {
            sandbox.remove_waiter();
        }
    }
}
