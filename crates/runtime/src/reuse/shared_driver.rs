//! Drives sandboxes that handle several requests at once, with one task per sandbox. Decides which sandbox takes a
//! request and when another one starts: a busy guest gets no further requests.

use std::{
    collections::VecDeque,
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc, MutexGuard,
        atomic::{
            AtomicBool, AtomicU32,
            Ordering::{Relaxed, SeqCst},
        },
    },
    task::{Context, Poll},
};

use futures_util::stream::{FuturesUnordered, Stream};
use tokio::{
    sync::oneshot,
    time::{Instant, Sleep},
};
use wasmtime::{
    AsContextMut,
    component::{Accessor, Func},
};
use wasmtime_wasi_http::p3::bindings::Service;

use super::{
    box_body, expiry,
    idle_cpu::IdleCpuBudget,
    policy::ReusePolicy,
    pool::{KeptSandboxGauge, PoolState, QueuedRequest, SandboxPool, WarmSandbox},
    shared_sandbox::{PendingRequest, SandboxFailure, SharedSandbox},
    start_gate::CpuClaim,
};
use crate::{
    capabilities::host_state::HostState,
    error::SandboxError,
    guest_task::{GuestExit, GuestTask},
    handler::{ConcurrentCall, HandlerInstance, bad_request, insert_request_03, metered},
    lifecycle::wake,
    limits,
    lingering::Displaced,
    logs::SandboxLog,
    program::Program,
    request::Scheme,
};

impl SandboxPool {
    /// Queues a request. Returns the driver of a new sandbox if one was started for it.
    pub(super) fn enqueue(self: &Arc<Self>, program: &Arc<Program>, job: QueuedRequest) -> Option<DriverFuture> {
        let mut state = self.state();
        if state.queue.len() >= self.policy.queue_max {
            // Cancelled requests stay in the queue until a sandbox takes them, but do not count towards its limit.
            state.queue.retain(|job| job.pending.is_waiting());
        }
        if state.queue.len() >= self.policy.queue_max {
            drop(state);
            job.pending.fail(SandboxError::Busy { sandboxes: self.policy.sandboxes_max });
            return None;
        }
        state.queue.push_back(job);
        self.queued.store(state.queue.len(), SeqCst);
        self.wake_or_start(state, program)
    }

    /// Marks running sandboxes as busy, because none has polled the queue, and dispatches the queued requests.
    pub(super) fn dispatch_past_busy(self: &Arc<Self>, program: &Arc<Program>) {
        let state = self.state();
        state.sandboxes.iter().filter(|sandbox| sandbox.has_started()).for_each(|sandbox| sandbox.set_computing(true));
        self.dispatch(state, program);
    }

    /// Dispatches queued requests, if there are any.
    fn dispatch_queued(self: &Arc<Self>, program: &Arc<Program>) {
        if self.queued.load(SeqCst) > 0 {
            self.dispatch(self.state(), program);
        }
    }

    /// Dispatches queued requests. A new sandbox gets its own task.
    fn dispatch(self: &Arc<Self>, state: MutexGuard<'_, PoolState>, program: &Arc<Program>) {
        if let Some(driver) = self.wake_or_start(state, program) {
            program.shared.tasks.spawn(driver);
        }
    }

    /// Wakes the fullest sandbox with free capacity. Starts another one when none has capacity, or when the queue grows
    /// too long.
    fn wake_or_start(self: &Arc<Self>, mut state: MutexGuard<'_, PoolState>, program: &Arc<Program>) -> Option<DriverFuture> {
        let waiting = state.queue.len();
        if waiting == 0 {
            return None;
        }
        let open = || state.sandboxes.iter().filter(|sandbox| sandbox.can_accept(&self.policy));
        let (count, capacity) =
            open().fold((0, 0), |(count, capacity), sandbox| (count + 1, capacity + sandbox.free_capacity(&self.policy)));
        let fullest = open().max_by_key(|sandbox| sandbox.in_flight()).cloned();
        let is_behind = |waiting: usize| waiting > capacity || waiting > limits::REUSE_BACKLOG_MAX * count;
        let may_grow =
            || state.sandbox_count() < self.policy.sandboxes_max as usize && !state.sandboxes.iter().any(|sandbox| sandbox.awaits_cpu());
        if is_behind(waiting) && (!state.idle.is_empty() || (may_grow() && is_behind(state.requests_without_spare()))) {
            let (warm, expired) = state.pop_idle(&self.policy);
            let meter = warm.as_ref().map(|warm| Arc::clone(&warm.meter));
            let meter = meter.unwrap_or_else(|| program.meter(&SandboxLog::new(program.log(), None)));
            let sandbox = SharedSandbox::new(meter, &self.policy);
            state.sandboxes.push(Arc::clone(&sandbox));
            drop(state);
            // Releases their memory before the next sandbox needs it.
            expired.into_iter().for_each(|warm| warm.sandbox.count_recycled());
            let (program, pool) = (Arc::clone(program), Arc::clone(self));
            return Some(if warm.is_some() {
                start_driver(program, pool, sandbox, warm, None)
            } else {
                start_when_cpu_is_free(program, pool, sandbox)
            });
        }
        drop(state);
        if let Some(sandbox) = fullest {
            sandbox.wake();
        }
        None
    }

    /// Drives a sandbox that was started elsewhere until it is idle. Its tasks may be in the middle of a login, for example.
    pub(super) fn resume(self: &Arc<Self>, program: &Arc<Program>, warm: WarmSandbox) {
        let sandbox = SharedSandbox::new(Arc::clone(&warm.meter), &self.policy);
        self.state().sandboxes.push(Arc::clone(&sandbox));
        program.shared.tasks.spawn(start_driver(Arc::clone(program), Arc::clone(self), sandbox, Some(warm), None));
    }

    /// Keeps a shared sandbox that became idle, unless it has expired.
    fn park_shared(self: &Arc<Self>, program: &Arc<Program>, sandbox: &Arc<SharedSandbox>, mut rest: Option<WarmSandbox>) {
        let mut state = self.state();
        state.sandboxes.retain(|other| !Arc::ptr_eq(other, sandbox));
        let ends = sandbox.is_draining() || program.shared.ending.is_cancelled();
        // Drops the sandbox after the lock is released.
        let idle = if ends { None } else { rest.take() };
        let is_idle = idle.is_some();
        idle.into_iter().for_each(|warm| state.push_idle(warm));
        self.dispatch(state, program);
        if is_idle {
            expiry::start(program);
        }
    }
}

/// Drives one sandbox until it is idle or ends.
pub(super) type DriverFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Drives a new sandbox once the start gate allows it, unless no request waits any more.
fn start_when_cpu_is_free(program: Arc<Program>, pool: Arc<SandboxPool>, sandbox: Arc<SharedSandbox>) -> DriverFuture {
    let gate = Arc::clone(&program.reuse.gate);
    gate.set_has_image(program.has_image());
    if let Some(claim) = gate.try_pass(|| gate.is_open().then(|| gate.claim_for_start())) {
        return start_driver(program, pool, sandbox, None, claim);
    }
    sandbox.set_awaits_cpu(true);
    program.metrics.count(&program.metrics.start_waits);
    Box::pin(async move {
        pool.dispatch_queued(&program);
        let attempt = || {
            gate.set_has_image(program.has_image());
            let mut state = pool.state();
            let (waiting, cancelled): (VecDeque<_>, VecDeque<_>) = state.queue.drain(..).partition(|job| job.pending.is_waiting());
            state.queue = waiting;
            pool.queued.store(state.queue.len(), SeqCst);
            // Drops the requests after the lock is released.
            drop((state, cancelled));
            if pool.has_queued_requests() { gate.is_open().then(|| Some(gate.claim_for_start())) } else { Some(None) }
        };
        let Some(claim) = gate.pass(attempt).await else {
            pool.remove(&sandbox);
            return pool.dispatch_queued(&program);
        };
        sandbox.set_awaits_cpu(false);
        pool.dispatch_queued(&program);
        start_driver(program, pool, sandbox, None, claim).await;
    })
}

/// Drives `warm` or a new sandbox.
fn start_driver(
    program: Arc<Program>,
    pool: Arc<SandboxPool>,
    shared_sandbox: Arc<SharedSandbox>,
    warm: Option<WarmSandbox>,
    claim: Option<CpuClaim>,
) -> DriverFuture {
    if warm.is_some() {
        // Processor time of earlier requests does not count for the next one.
        shared_sandbox.meter.begin_request();
    }
    let driver_run = Arc::new(DriverRun::new(program, pool, shared_sandbox, claim));
    let work = Box::pin(Arc::clone(&driver_run).execute(warm));
    let work = GuestDriver {
        work,
        driver_run: Arc::clone(&driver_run),
        idle_cpu: IdleCpuBudget::default(),
        abandon_timer: None,
        displaced: None,
        finished: false,
    };
    let guest = GuestTask::new(work, Arc::clone(&driver_run.shared_sandbox.meter), driver_run.program.share(), driver_run.pool.ordinal);
    Box::pin(async move {
        // The failure was logged and reported to all requests.
        let _ = guest.await;
        if !driver_run.deferred.load(Relaxed) {
            driver_run.pool.dispatch_queued(&driver_run.program);
        }
    })
}

/// One run of a sandbox, from its first request until it is idle.
struct DriverRun {
    program: Arc<Program>,
    pool: Arc<SandboxPool>,
    shared_sandbox: Arc<SharedSandbox>,
    /// Set in the first run of a sandbox.
    claim: Option<CpuClaim>,
    /// The sandbox could not start for lack of resources; other sandboxes take the queued requests.
    deferred: AtomicBool,
    /// The meter starts with the run, so the first request does not reset it.
    metered: AtomicBool,
    /// The sandbox was started and polled.
    is_started: AtomicBool,
    /// The driver polled the queue in this turn.
    polled_queue: AtomicBool,
    /// The guest has waited since it got its last request.
    guest_waited: AtomicBool,
    /// It got a request in this turn.
    received_request: AtomicBool,
}

impl DriverRun {
    fn new(program: Arc<Program>, pool: Arc<SandboxPool>, shared_sandbox: Arc<SharedSandbox>, claim: Option<CpuClaim>) -> Self {
        let flag = AtomicBool::new;
        Self {
            program,
            pool,
            shared_sandbox,
            claim,
            deferred: flag(false),
            metered: flag(false),
            is_started: flag(false),
            polled_queue: flag(false),
            guest_waited: flag(true),
            received_request: flag(false),
        }
    }

    async fn execute(self: Arc<Self>, warm: Option<WarmSandbox>) -> GuestExit {
        let pool = &self.pool;
        let shared_sandbox = &self.shared_sandbox;
        let mut warm = match warm {
            Some(warm) => warm,
            None => match self.start_sandbox().await {
                Ok(warm) => warm,
                Err(error) => {
                    self.deferred.store(pool.start_failed(shared_sandbox, &error), Relaxed);
                    return GuestExit::from(Err(error));
                }
            },
        };
        let HandlerInstance::Wasi03(service) = &warm.instance else { unreachable!("handlers of WASI 0.2 never share a sandbox") };
        let host = warm.sandbox.store.data_mut();
        host.memory.clear_denial();
        let holding = host.memory.holding();
        host.set_trace_lookup(Arc::clone(shared_sandbox) as _);
        let requests = AtomicU32::new(warm.requests);
        let driven = DrivenSandbox { requests: &requests, born: warm.born, log: &warm.log };
        let run = async |accessor: &Accessor<HostState>| self.drive(service, accessor, driven).await;
        let ran = holding.unless_revoked(std::pin::pin!(warm.sandbox.store.run_concurrent(run))).await;
        let ran = ran.map_err(wasmtime::Error::from).flatten().flatten();
        warm.requests = requests.into_inner();
        let Err(error) = ran else {
            warm.log.set_request(None, None);
            let rest = pool.recycle_if_expired(warm);
            let driver_run = Arc::clone(&self);
            let on_exit = move || driver_run.pool.park_shared(&driver_run.program, &driver_run.shared_sandbox, rest);
            return GuestExit { result: Ok(()), sandbox: None, on_exit: Some(Box::new(on_exit)) };
        };
        let failed_request = match warm.sandbox.store.as_context_mut().async_call_stack() {
            Ok(tasks) => shared_sandbox.find_failed_request(tasks),
            Err(_) => shared_sandbox.find_failed_request(std::iter::empty()),
        };
        if let Some(failed_request) = &failed_request {
            warm.log.set_request(Some(Arc::clone(&failed_request.request_id)), failed_request.trace.as_ref());
        }
        let error = warm.sandbox.failure(&error);
        let _ = shared_sandbox.failure.set(SandboxFailure { failed_request, error: error.clone(), reason: "another request in it failed" });
        self.report_failed_spare(&error);
        pool.remove(shared_sandbox);
        GuestExit { result: Err(error), sandbox: Some(warm.sandbox), on_exit: None }
    }

    /// A start that fails costs a queued request, like any other start. Otherwise it would be repeated without end.
    fn report_failed_spare(&self, error: &SandboxError) {
        if self.shared_sandbox.is_spare() {
            self.pool.fail_oldest(error);
        }
    }

    /// Creates a sandbox with memory of its instance.
    async fn start_sandbox(&self) -> Result<WarmSandbox, SandboxError> {
        let program = &self.program;
        let log = self.shared_sandbox.meter.log().clone();
        self.shared_sandbox.set_starting(true);
        // Queued requests wait while the sandbox waits for memory.
        self.shared_sandbox.set_blocked(true);
        let (reservation, _) =
            program.reserve_memory(self.pool.ordinal, self.pool.policy.queue_timeout, std::time::Duration::ZERO, &log).await?;
        self.shared_sandbox.set_blocked(false);
        let mut sandbox = program.create_sandbox(reservation, log.clone())?;
        sandbox.store.data_mut().memory.set_starting(true);
        let instance = sandbox.instantiate(&program.handler).await?;
        let counted = KeptSandboxGauge::increment(&program.shared.counters);
        self.shared_sandbox.set_spare(program.may_start_spare() && self.pool.has_alternative_to(&self.shared_sandbox));
        Ok(WarmSandbox {
            sandbox,
            instance,
            meter: Arc::clone(&self.shared_sandbox.meter),
            log,
            born: Instant::now(),
            requests: 0,
            counted,
            member: self.pool.join(),
        })
    }

    /// Polls the guest and gives it requests until it has nothing to do.
    async fn drive(&self, service: &Service, accessor: &Accessor<HostState>, warm: DrivenSandbox<'_>) -> wasmtime::Result<()> {
        let handle: Func = *service.wasi_http_handler().func_handle().func();
        let pool = &self.pool;
        let shared_sandbox = &self.shared_sandbox;
        if shared_sandbox.is_spare() {
            Box::pin(self.run_top_level(service, accessor, &warm)).await?;
            shared_sandbox.set_spare(false);
        }
        let mut running = FuturesUnordered::new();
        self.is_started.store(true, Relaxed);
        poll_fn(|context| {
            self.polled_queue.store(true, Relaxed);
            shared_sandbox.mark_polled();
            pool.count_queue_poll();
            loop {
                match Pin::new(&mut running).poll_next(context) {
                    Poll::Ready(Some(Ok(()))) => continue,
                    Poll::Ready(Some(Err(error))) => return Poll::Ready(Err(error)),
                    Poll::Ready(None) | Poll::Pending => {}
                }
                let is_ready = accessor.poll_ready_for_concurrent_call(handle, context).is_ready();
                shared_sandbox.set_blocked(!is_ready);
                let may_take = is_ready
                    && !shared_sandbox.is_closed()
                    && shared_sandbox.free_capacity(&pool.policy) > 0
                    && (running.is_empty() || self.guest_waited.load(Relaxed));
                if may_take && let Some(job) = pool.dequeue(shared_sandbox) {
                    // A guest may still work for an answered request; its log lines must not get the id of this one.
                    let is_alone = running.is_empty() && accessor.poll_no_interesting_tasks(context).is_ready();
                    warm.log.set_request(is_alone.then(|| Arc::clone(&job.pending.request_id)), job.pending.trace.as_ref());
                    if let Some(request) = self.begin_request(service, accessor, job)? {
                        warm.count(&pool.policy, shared_sandbox);
                        running.push(request);
                    }
                    continue;
                }
                if !running.is_empty() || accessor.poll_no_interesting_tasks(context).is_pending() {
                    return Poll::Pending;
                }
                if shared_sandbox.is_closed() || (may_take && pool.close_if_queue_is_empty(shared_sandbox)) {
                    return Poll::Ready(Ok(()));
                }
                if !may_take {
                    return Poll::Pending;
                }
            }
        })
        .await
    }

    /// Starts the program of a spare sandbox with the wake request, so that no client is bound to this start.
    async fn run_top_level(&self, service: &Service, accessor: &Accessor<HostState>, warm: &DrivenSandbox<'_>) -> wasmtime::Result<()> {
        self.pool.dispatch_queued(&self.program);
        let (answer, answered) = oneshot::channel();
        let pending = PendingRequest::new(wake::START_REQUEST_ID.into(), None);
        warm.log.set_request(Some(Arc::clone(&pending.request_id)), None);
        let job = QueuedRequest { request: box_body(wake::request()), scheme: Scheme::Http, answer, pending };
        let Some(request) = self.begin_request(service, accessor, job)? else { return Ok(()) };
        let answered = futures_util::future::try_join(request, async { Ok(answered.await.is_ok()) });
        // `drain` wakes the driver.
        let drained = poll_fn(|_| if self.shared_sandbox.is_draining() { Poll::Ready(()) } else { Poll::Pending });
        tokio::select! {
            biased;
            answered = answered => return answered.map(drop),
            () = drained => {}
            () = self.program.shared.ending.cancelled() => {}
            () = tokio::time::sleep(self.program.timeout) => drop(self.program.timeout_error(self.program.timeout, true, warm.log)),
        }
        self.shared_sandbox.drain();
        Ok(())
    }

    /// Inserts a request into the sandbox. None when the request is invalid; its client gets the error.
    fn begin_request<'a>(
        &'a self,
        service: &'a Service,
        accessor: &'a Accessor<HostState>,
        job: QueuedRequest,
    ) -> wasmtime::Result<Option<impl Future<Output = wasmtime::Result<()>> + use<'a>>> {
        let QueuedRequest { request, scheme, answer, pending } = job;
        let shared_sandbox = &self.shared_sandbox;
        let request = request.map(|body| metered(body, &shared_sandbox.meter));
        let (taken, is_nearly_full, is_cleared) = accessor.with(|mut access| {
            let host = access.data_mut();
            (insert_request_03(host, request, scheme), host.is_nearly_full(), host.is_table_cleared())
        });
        if is_nearly_full {
            shared_sandbox.close();
        }
        let request = match taken {
            Ok(request) => request,
            // The resource table was cleared; the guest fails at its next call.
            Err(error) if is_cleared => return Err(error),
            Err(error) => {
                pending.fail(bad_request(&error));
                return Ok(None);
            }
        };
        if self.metered.swap(true, Relaxed) {
            shared_sandbox.meter.begin_concurrent_request(shared_sandbox.in_flight());
        }
        let call = ConcurrentCall::start(service, accessor, request, answer)?;
        let task = call.task();
        shared_sandbox.begin(task, &pending);
        // Until the guest waits, it may be about to compute.
        self.guest_waited.store(false, Relaxed);
        self.received_request.store(true, Relaxed);
        Ok(Some(async move {
            let read = call.finish(service, accessor).await?;
            if self.shared_sandbox.is_starting() {
                self.shared_sandbox.set_starting(false);
                accessor.with(|mut access| access.data_mut().memory.set_starting(false));
            }
            if let Some(claim) = &self.claim {
                claim.record_response(self.shared_sandbox.meter.total_nanos());
            }
            read.await;
            self.shared_sandbox.end(task);
            Ok(())
        }))
    }
}

/// The driver's view of its sandbox.
struct DrivenSandbox<'a> {
    requests: &'a AtomicU32,
    born: Instant,
    log: &'a SandboxLog,
}

impl DrivenSandbox<'_> {
    /// Counts a request and closes the sandbox after its last one.
    fn count(&self, policy: &ReusePolicy, shared_sandbox: &SharedSandbox) {
        let requests = self.requests.fetch_add(1, Relaxed).saturating_add(1);
        if policy.is_expired(requests, self.born) {
            shared_sandbox.close();
        }
    }
}

/// The future of a sandbox: polls the driver, then detects a busy guest and a sandbox without clients.
struct GuestDriver {
    work: Pin<Box<dyn Future<Output = GuestExit> + Send>>,
    driver_run: Arc<DriverRun>,
    /// Processor time between requests.
    idle_cpu: IdleCpuBudget,
    /// Time limit for work without clients.
    abandon_timer: Option<Pin<Box<Sleep>>>,
    /// Set while it has no client, and is closed or full of abandoned requests.
    displaced: Option<Displaced>,
    /// The run returned by itself and has reported any failure.
    finished: bool,
}

impl Future for GuestDriver {
    type Output = GuestExit;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<GuestExit> {
        let this = &mut *self;
        let DriverRun { program, pool, shared_sandbox, is_started, polled_queue, guest_waited, received_request, .. } = &*this.driver_run;
        shared_sandbox.waker.register(context.waker());
        let limit = shared_sandbox.meter.limit();
        if this.idle_cpu.is_exceeded(shared_sandbox.meter.total_nanos(), limit) {
            program.report_idle_cpu_exhausted(limit, shared_sandbox.meter.log());
            return Poll::Ready(Err(SandboxError::CpuTime { limit }).into());
        }
        received_request.store(false, Relaxed);
        for turn in 1.. {
            polled_queue.store(false, Relaxed);
            let polled = match &this.driver_run.claim {
                Some(claim) => claim.poll(this.work.as_mut(), shared_sandbox.meter.total_nanos(), context),
                None => this.work.as_mut().poll(context),
            };
            if let Poll::Ready(ended) = polled {
                this.finished = true;
                return Poll::Ready(ended);
            }
            if !is_started.load(Relaxed) {
                return Poll::Pending;
            }
            let computes = !polled_queue.load(Relaxed);
            shared_sandbox.set_computing(computes);
            if computes || shared_sandbox.is_closed() || shared_sandbox.free_capacity(&pool.policy) == 0 {
                // This sandbox cannot take the queued requests.
                pool.dispatch_queued(program);
                break;
            }
            if guest_waited.swap(true, Relaxed) || !pool.has_queued_requests() {
                break;
            }
            if turn == limits::REUSE_TURNS_MAX {
                context.waker().wake_by_ref();
                break;
            }
        }
        this.idle_cpu.end_turn(shared_sandbox.in_flight() == 0, received_request.load(Relaxed));
        this.poll_abandoned(context)
    }
}

impl GuestDriver {
    /// Ends a sandbox that still works when all clients are gone.
    fn poll_abandoned(&mut self, context: &mut Context<'_>) -> Poll<GuestExit> {
        let DriverRun { program, pool, shared_sandbox, .. } = &*self.driver_run;
        if shared_sandbox.has_waiters() {
            (self.abandon_timer, self.displaced) = (None, None);
            return Poll::Pending;
        }
        let is_full = shared_sandbox.free_capacity(&pool.policy) == 0 && !program.keeps_running();
        if !is_full && !shared_sandbox.is_closed() {
            self.displaced = None;
        }
        if (is_full || shared_sandbox.is_closed())
            && Pin::new(self.displaced.get_or_insert_with(|| program.lingering.add(pool.ordinal))).poll(context).is_ready()
        {
            program.report_displaced(shared_sandbox.meter.log());
        } else if !shared_sandbox.is_draining() {
            let limit = program.shared.after_response;
            let timer = self.abandon_timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(limit)));
            if timer.as_mut().poll(context).is_pending() {
                return Poll::Pending;
            }
            program.report_overrun(limit, shared_sandbox.meter.log());
        }
        Poll::Ready(Err(SandboxError::Ended { reason: NO_CLIENT }).into())
    }
}

const NO_CLIENT: &str = "all its clients disconnected";

impl Drop for GuestDriver {
    /// Reports the failure before the sandbox drops the response bodies.
    fn drop(&mut self) {
        let DriverRun { pool, shared_sandbox, .. } = &*self.driver_run;
        if !self.finished {
            let failed_request = shared_sandbox.find_failed_request(std::iter::empty());
            let (error, reason) = if shared_sandbox.meter.is_exhausted() {
                (SandboxError::CpuTime { limit: shared_sandbox.meter.limit() }, "another request in it used up its CPU time")
            } else {
                (SandboxError::Ended { reason: ENDED_BY_NODE }, ENDED_BY_NODE)
            };
            self.driver_run.report_failed_spare(&error);
            let _ = shared_sandbox.failure.set(SandboxFailure { failed_request, error, reason });
        }
        shared_sandbox.close();
        pool.remove(shared_sandbox);
    }
}

const ENDED_BY_NODE: &str = "the node stopped it";
