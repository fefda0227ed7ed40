//! The owner of a program's reusable sandboxes: the machine under its lock, what it observes, and its timer.

use std::{
    pin::Pin,
    sync::{Arc, Weak, atomic::Ordering::SeqCst},
    task::{Context, Poll},
    time::Duration,
};

use antidote::{Mutex, MutexGuard};
use tokio::{
    sync::oneshot,
    time::{Instant, Sleep},
};
use wasmtime_wasi_http::WasiBody;

use super::{
    machine::{Action, Host, Machine, Phase, Room, SandboxId, Ticket},
    policy::{ReusePolicy, SandboxMode},
    shared_sandbox::{PendingRequest, SharedSandbox},
    start_gate::{CpuClaim, StartGate},
};
use crate::{
    background_pool::BackgroundPool,
    component_metrics::{ComponentMetrics, Waiting},
    error::SandboxError,
    handler::{GuestResponse, Handler, HandlerInstance},
    logs::SandboxLog,
    meter::CpuMeter,
    metrics::Counters,
    preload::state::Preload,
    request::Scheme,
    sandbox::Sandbox,
    volumes::turn,
};

pub(crate) struct SandboxPool {
    pub(crate) policy: ReusePolicy,
    pub(super) gate: Arc<StartGate>,
    preload: Option<Arc<Preload>>,
    metrics: Arc<ComponentMetrics>,
    state: Mutex<State>,
}

struct State {
    machine: Machine<SandboxPool>,
    /// Exists while the timer task runs. Moving it to another time does not wake that task.
    timer: Option<Pin<Box<Sleep>>>,
    /// Counts the unserved requests in the metrics.
    waiting: Vec<Waiting>,
}

/// A sandbox with the state that lasts from one request to the next.
pub(super) struct Reusable {
    pub(super) id: SandboxId,
    pub(super) sandbox: Sandbox,
    /// None until the component is instantiated.
    pub(super) instance: Option<HandlerInstance>,
    pub(super) meter: Arc<CpuMeter>,
    pub(super) born: Instant,
    pub(super) requests: u32,
    /// Counts the next run of the guest against the CPUs.
    pub(super) claim: Option<CpuClaim>,
}

/// A queued request.
pub(super) enum Request {
    /// It gets a sandbox, and runs the guest itself.
    Serial(oneshot::Sender<Result<Box<Reusable>, SandboxError>>, SandboxLog),
    Shared(Box<SharedRequest>),
}

/// A request that a shared sandbox takes from the queue.
pub(super) struct SharedRequest {
    pub(super) request: http::Request<WasiBody>,
    pub(super) scheme: Scheme,
    pub(super) answer: oneshot::Sender<GuestResponse>,
    pub(super) pending: Arc<PendingRequest>,
}

/// Removes a request from the queue if its client leaves before the answer.
pub(super) struct Queued<'a, Answer> {
    pub(super) pool: &'a SandboxPool,
    pub(super) ticket: Ticket,
    pub(super) answer: oneshot::Receiver<Answer>,
}

/// The permission to start a sandbox.
pub(super) struct Start {
    pub(super) claim: Option<CpuClaim>,
    /// Resolves when no request needs the sandbox any more.
    pub(super) cancelled: oneshot::Receiver<()>,
}

/// Is dropped with its sandbox, however that sandbox ends.
struct Place {
    pool: Weak<SandboxPool>,
    id: SandboxId,
    counters: Arc<Counters>,
}

impl SandboxPool {
    pub(crate) fn new(policy: ReusePolicy, idle_timeout: Duration, preload: Option<Arc<Preload>>, metrics: Arc<ComponentMetrics>) -> Self {
        let state = State { machine: Machine::new(policy.limits(idle_timeout)), timer: None, waiting: Vec::new() };
        let gate = StartGate::new(BackgroundPool::threads(), policy.sandboxes_fitting);
        Self { policy, gate, preload, metrics, state: Mutex::new(state) }
    }

    /// Applies `event` to the machine. The lock is released before anything is dropped or run, because both can cause further events.
    pub(super) fn apply<T>(&self, event: impl FnOnce(&mut Machine<Self>) -> T) -> T {
        let mut state = self.state();
        let State { machine, waiting, .. } = &mut *state;
        let result = event(machine);
        self.gate.set_queued(machine.queued());
        waiting.resize_with(machine.unserved(), || self.metrics.begin_wait());
        result
    }

    /// Makes `sandbox` the sandbox `id` of this pool.
    pub(super) fn register(self: &Arc<Self>, id: SandboxId, mut sandbox: Sandbox, meter: Arc<CpuMeter>) -> Box<Reusable> {
        let counters = Arc::clone(sandbox.counters());
        counters.kept.fetch_add(1, SeqCst);
        sandbox.place = Some(Box::new(Place { pool: Arc::downgrade(self), id, counters }));
        Box::new(Reusable { id, sandbox, instance: None, meter, born: Instant::now(), requests: 0, claim: None })
    }

    /// Takes the next request whose client still waits.
    pub(super) fn take_request(&self, ordinal: u32, sandbox: &Arc<SharedSandbox>) -> Option<SharedRequest> {
        while self.has_queued_requests() {
            match self.apply(|machine| machine.take_request(ordinal))? {
                Request::Shared(request) if request.pending.assign_to(sandbox) => return Some(*request),
                _ => {}
            }
        }
        None
    }

    pub(crate) fn has_queued_requests(&self) -> bool {
        self.gate.has_queued_requests()
    }

    /// Sets whether one sandbox outlasts the idle timeout. It is still evicted when the node needs room.
    pub(crate) fn keep_one_warm(&self, keeps_one: bool) {
        self.state().machine.keeps_one = keeps_one;
    }

    /// Whether the instance has a serial request for each sandbox that it may have.
    pub(crate) fn is_occupied(&self, ordinal: u32) -> bool {
        self.state().machine.is_occupied(ordinal)
    }

    /// The running shared sandboxes, each with its instance.
    pub(super) fn shared_sandboxes(&self) -> Vec<(u32, Arc<SharedSandbox>)> {
        self.state().machine.shared().map(|(ordinal, sandbox)| (ordinal, Arc::clone(sandbox))).collect()
    }

    /// When the sandbox that has been idle for the longest time became idle.
    pub(super) fn idle_since(&self) -> Option<Instant> {
        self.state().machine.idle_since()
    }

    /// Ends the sandbox that has been idle for the longest time. Returns whether there was an idle sandbox.
    pub(crate) fn evict_oldest(&self) -> bool {
        self.end_idle(Machine::evict_oldest)
    }

    /// Ends the sandboxes without a request. A listening program first runs its shutdown code.
    pub(crate) fn end_unused_now(&self) {
        let listening = self.shared_sandboxes().into_iter().filter(|(_, sandbox)| sandbox.has_connections && !sandbox.is_starting());
        listening.filter(|(_, sandbox)| !sandbox.has_waiters()).for_each(|(_, sandbox)| sandbox.drain());
        while self.evict_oldest() {}
    }

    /// Ends idle sandboxes now, and shared sandboxes as soon as they have no clients.
    pub(crate) fn end_all(&self) {
        self.shared_sandboxes().iter().for_each(|(_, sandbox)| sandbox.drain());
        while self.evict_oldest() {}
    }

    /// Applies an event that only ends idle sandboxes. This needs neither the program nor an executor.
    pub(super) fn end_idle<T>(&self, event: impl FnOnce(&mut Machine<Self>) -> T) -> T {
        let (result, actions) = self.apply(|machine| (event(machine), machine.take_actions()));
        for action in actions {
            let Action::End { sandbox, is_recycled } = action else { unreachable!("all other actions come from `settle`") };
            sandbox.end(is_recycled);
        }
        result
    }

    /// Moves the timer forward if the machine needs that. Returns whether the caller must start the timer task.
    pub(super) fn set_timer(&self) -> bool {
        let mut state = self.state();
        let Some(at) = state.machine.advance_timer() else { return false };
        let is_new = state.timer.is_none();
        state.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(at))).as_mut().reset(at);
        is_new
    }

    /// Schedules the next turn of the timer task. Ready when that task must end.
    pub(super) fn poll_timer(&self, context: &mut Context<'_>) -> Poll<()> {
        let mut state = self.state();
        let Some(at) = state.machine.restart_timer() else {
            state.timer = None;
            return Poll::Ready(());
        };
        let timer = state.timer.as_mut().expect("the timer exists while its task runs");
        timer.as_mut().reset(at);
        if timer.as_mut().poll(context).is_ready() {
            context.waker().wake_by_ref();
        }
        Poll::Pending
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl Host for SandboxPool {
    type Request = Request;
    type Sandbox = Box<Reusable>;
    type Shared = Arc<SharedSandbox>;
    type Start = Start;
    type StartGuard = oneshot::Sender<()>;

    fn is_expired(&self, sandbox: &Box<Reusable>) -> bool {
        sandbox.instance.is_some() && self.policy.is_expired(sandbox.requests, sandbox.born)
    }

    fn share(&self, sandbox: &Box<Reusable>, now: Instant) -> Option<Arc<SharedSandbox>> {
        (self.policy.mode == SandboxMode::Concurrent).then(|| SharedSandbox::new(Arc::clone(&sandbox.meter), &self.policy, now))
    }

    fn room(&self, shared: &Arc<SharedSandbox>, now: Instant) -> Room {
        shared.room(now)
    }

    fn begin_start(&self) -> Option<(Start, oneshot::Sender<()>)> {
        self.gate.set_has_image(self.preload.as_ref().is_some_and(|preload| preload.has_image()));
        self.gate.is_open().then(|| {
            let (guard, cancelled) = oneshot::channel();
            (Start { claim: self.gate.claim_for_start(), cancelled }, guard)
        })
    }

    fn thread(&self) -> usize {
        thread_local!(static HERE: u8 = const { 0 });
        HERE.with(|here| std::ptr::from_ref(here).addr())
    }
}

impl turn::Pool for SandboxPool {
    fn end_unless_queued(&self) -> bool {
        let is_unused = !self.has_queued_requests();
        if is_unused {
            self.end_all();
        }
        is_unused
    }
}

impl Drop for SandboxPool {
    fn drop(&mut self) {
        self.gate.timer_task.wake();
    }
}

impl Reusable {
    /// Instantiates the component, unless that was done before.
    pub(super) async fn instantiate(&mut self, handler: &Handler) -> Result<(), SandboxError> {
        if self.instance.is_none() {
            self.sandbox.store.data_mut().memory.set_starting(true);
            self.instance = Some(self.sandbox.instantiate(handler).await?);
        }
        Ok(())
    }

    pub(super) fn end(self, is_recycled: bool) {
        if is_recycled {
            self.sandbox.count_recycled();
        }
    }

    /// Returns the sandbox for another request, or ends it if it must be replaced.
    pub(super) fn recycle_if_expired(self: Box<Self>, pool: &SandboxPool) -> Option<Box<Self>> {
        self.meter.log().set_request(None, None);
        if pool.policy.is_expired(self.requests, self.born) || self.sandbox.store.data().is_nearly_full() {
            pool.apply(|machine| machine.enters(self.id, Phase::Ending));
            self.end(true);
            return None;
        }
        Some(self)
    }
}

impl<Answer> Drop for Queued<'_, Answer> {
    fn drop(&mut self) {
        if !self.answer.is_terminated() && self.pool.apply(|machine| machine.cancel(self.ticket)).is_some() {
            self.pool.gate.timer_task.wake();
        }
    }
}

impl Drop for Place {
    /// A sandbox can be dropped on any thread, so the timer task starts its successor.
    fn drop(&mut self) {
        self.counters.kept.fetch_sub(1, SeqCst);
        if let Some(pool) = self.pool.upgrade() {
            pool.state().machine.ended(self.id);
            pool.gate.timer_task.wake();
        }
    }
}
