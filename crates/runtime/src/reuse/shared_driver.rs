//! Drives a sandbox that handles several requests at once, in its own task. The sandbox takes requests from the queue only while its guest
//! waits, so no request is bound to a guest that computes.

use std::{
    error::Error,
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    },
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_util::{
    FutureExt as _,
    future::{Either, try_join},
    stream::{FuturesUnordered, Stream},
};
use http_body::Body;
use http_body_util::BodyExt;
use tokio::{
    sync::oneshot,
    time::{Instant, Sleep},
};
use wasmtime::component::{Accessor, Func};
use wasmtime_wasi_http::{WasiBody, p3::bindings::Service};

use super::{
    call_connections::{self, CallConnections, NewConnection},
    free,
    idle_cpu::IdleCpuBudget,
    machine::{Phase, Refusal, SandboxId},
    pool::{Reusable, SharedRequest},
    report,
    shared_sandbox::{PendingRequest, SandboxFailure, SharedSandbox, TaskSwitches},
    start_gate::CpuClaim,
};
use crate::{
    capabilities::host_state::HostState,
    error::SandboxError,
    guest_task::{GuestExit, GuestTask},
    handler::{ConcurrentCall, GuestResponse, HandlerInstance, bad_request, insert_request_03, metered},
    lifecycle::wake,
    limits,
    lingering::Displaced,
    listen::call::StreamCall,
    program::Program,
    request::{Purpose, Scheme},
    volumes::turn::unless_interrupted,
};

/// Drives `sandbox` until it is idle or ends. A spare first runs its top level.
pub(super) fn drive(
    program: &Arc<Program>,
    shared_sandbox: Arc<SharedSandbox>,
    mut sandbox: Box<Reusable>,
    is_spare: bool,
) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    let meter = Arc::clone(&sandbox.meter);
    if sandbox.instance.is_some() {
        // CPU time of earlier requests does not count for the next request.
        meter.begin_request();
    }
    shared_sandbox.set_starting(sandbox.instance.is_none());
    let id = sandbox.id;
    let driver_run = Arc::new(DriverRun {
        program: Arc::clone(program),
        id,
        shared_sandbox,
        claim: sandbox.claim.take(),
        is_spare: AtomicBool::new(is_spare),
        metered: AtomicBool::new(false),
        polled_queue: AtomicBool::new(false),
        guest_waited: AtomicBool::new(true),
        received_request: AtomicBool::new(false),
    });
    let work = Box::pin(Arc::clone(&driver_run).execute(sandbox));
    let work = GuestDriver {
        work,
        driver_run,
        idle_cpu: IdleCpuBudget::default(),
        abandon_timer: None,
        handover_timer: None,
        displaced: None,
        finished: false,
    };
    let guest = GuestTask::new(work, meter, program.share(), id.home);
    // A failure was logged and reported to all requests.
    Box::pin(async move { drop(guest.await) })
}

pub(super) fn box_body<B>(request: http::Request<B>) -> http::Request<WasiBody>
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    request.map(|body| body.map_err(|error| wasmtime_wasi_http::Error::InternalError(Some(error.into().to_string()))).boxed_unsync())
}

/// One run of a sandbox, from its first request until it is idle.
struct DriverRun {
    program: Arc<Program>,
    id: SandboxId,
    shared_sandbox: Arc<SharedSandbox>,
    /// Set in the first run of a sandbox.
    claim: Option<CpuClaim>,
    /// It runs its top level for the wake request.
    is_spare: AtomicBool,
    /// The meter starts with the run, so the first request does not reset it.
    metered: AtomicBool,
    /// The driver polled the queue in this turn.
    polled_queue: AtomicBool,
    /// The guest has waited since it got its last request.
    guest_waited: AtomicBool,
    /// It got a request in this turn.
    received_request: AtomicBool,
}

impl DriverRun {
    async fn execute(self: Arc<Self>, mut warm: Box<Reusable>) -> GuestExit {
        let shared_sandbox = &self.shared_sandbox;
        if let Err(error) = warm.instantiate(&self.program.handler).await {
            self.report_failed_start(&error);
            return GuestExit { result: Err(error), sandbox: Some(warm.sandbox), on_exit: None };
        }
        let Some(HandlerInstance::Wasi03(service)) = &warm.instance else { unreachable!("handlers of WASI 0.2 never share a sandbox") };
        warm.sandbox.store.task_group_hook(TaskSwitches(Arc::clone(shared_sandbox)));
        let host = warm.sandbox.store.data_mut();
        host.memory.clear_denial();
        let (holding, interruption) = (host.memory.holding(), host.interruption());
        host.set_trace_lookup(Arc::clone(shared_sandbox) as _);
        let requests = AtomicU32::new(warm.requests);
        let born = warm.born;
        // They outlive the run, so that their requests find the failure of the sandbox, and none is logged as a bad response.
        let mut connections = self.program.reuse.policy.shares_calls().then(CallConnections::new);
        let lent = connections.as_deref_mut();
        let run = async |accessor: &Accessor<HostState>| self.drive(service, accessor, lent, &requests, born).await;
        let ran = {
            let run = std::pin::pin!(warm.sandbox.store.run_concurrent(run));
            holding.unless_revoked(std::pin::pin!(unless_interrupted(interruption, run))).await
        };
        let ran = ran.map_err(wasmtime::Error::from).flatten().flatten().flatten();
        warm.requests = requests.into_inner();
        let Err(error) = ran else {
            let reusable = warm.recycle_if_expired(&self.program.reuse);
            let on_exit = move || {
                reusable.filter(|_| !self.shared_sandbox.is_draining()).into_iter().for_each(|reusable| free(&self.program, reusable));
            };
            return GuestExit { result: Ok(()), sandbox: None, on_exit: Some(Box::new(on_exit)) };
        };
        let failed_request = shared_sandbox.running_request();
        if let Some(failed_request) = &failed_request {
            warm.meter.log().set_request(Some(Arc::clone(&failed_request.request_id)), failed_request.trace.as_ref());
        }
        let error = warm.sandbox.failure(&error);
        let _ = shared_sandbox.failure.set(SandboxFailure { failed_request, error: error.clone(), reason: "another request in it failed" });
        if self.is_spare.load(Relaxed) {
            self.report_failed_start(&error);
        }
        GuestExit { result: Err(error), sandbox: Some(warm.sandbox), on_exit: None }
    }

    fn report_failed_start(&self, error: &SandboxError) {
        self.shared_sandbox.close();
        report(&self.program, |machine, now| machine.failed(self.id, Refusal::Start(error.clone()), now));
    }

    /// Polls the guest and gives it requests until it has nothing to do. Closes the sandbox after its last request.
    async fn drive(
        &self,
        service: &Service,
        accessor: &Accessor<HostState>,
        mut connections: Option<&mut CallConnections>,
        requests: &AtomicU32,
        born: Instant,
    ) -> wasmtime::Result<()> {
        let handle: Func = *service.wasi_http_handler().func_handle().func();
        let pool = &self.program.reuse;
        let shared_sandbox = &self.shared_sandbox;
        if self.is_spare.load(Relaxed) {
            Box::pin(self.run_top_level(service, accessor)).await?;
            self.is_spare.store(false, Relaxed);
            report(&self.program, |machine, _| machine.enters(self.id, Phase::Shared(Arc::clone(shared_sandbox))));
        }
        let mut running = FuturesUnordered::new();
        poll_fn(|context| {
            self.polled_queue.store(true, Relaxed);
            shared_sandbox.mark_polled();
            loop {
                match Pin::new(&mut running).poll_next(context) {
                    Poll::Ready(Some(Ok(()))) => continue,
                    Poll::Ready(Some(Err(error))) => return Poll::Ready(Err(error)),
                    Poll::Ready(None) | Poll::Pending => {}
                }
                connections.iter_mut().for_each(|connections| connections.poll(shared_sandbox, context));
                let is_ready = accessor.poll_ready_for_concurrent_call(handle, context).is_ready();
                if is_ready {
                    shared_sandbox.answer_summons();
                }
                let may_take = is_ready
                    && !shared_sandbox.is_closed()
                    && shared_sandbox.free_capacity() > 0
                    && (running.is_empty() || self.guest_waited.load(Relaxed));
                if may_take && let Some(job) = pool.take_request(self.id.home, shared_sandbox) {
                    // A guest may still work for an answered request; its log lines must not get the id of this one.
                    let is_alone = running.is_empty() && accessor.poll_no_interesting_tasks(context).is_ready();
                    shared_sandbox
                        .meter
                        .log()
                        .set_request(is_alone.then(|| Arc::clone(&job.pending.request_id)), job.pending.trace.as_ref());
                    let is_carried = call_connections::carries(&pool.policy, &job.request, job.pending.purpose);
                    let call = match connections.as_deref_mut().filter(|_| is_carried) {
                        Some(connections) => self.send_request(service, accessor, job, connections)?.map(Either::Left),
                        None => self.begin_request(service, accessor, job)?.map(Either::Right),
                    };
                    if (is_carried || call.is_some()) && pool.policy.is_expired(requests.fetch_add(1, Relaxed).saturating_add(1), born) {
                        shared_sandbox.close();
                    }
                    running.extend(call);
                    continue;
                }
                let has_calls = !running.is_empty() || connections.as_ref().is_some_and(|connections| !connections.is_finished());
                let is_idle = !has_calls && accessor.poll_no_interesting_tasks(context).is_ready();
                if !is_idle || !(may_take || shared_sandbox.is_closed()) {
                    return Poll::Pending;
                }
                // A request that arrives from now on resumes the sandbox once it is free.
                shared_sandbox.close();
                return Poll::Ready(Ok(()));
            }
        })
        .await
    }

    /// Starts the program of a spare sandbox with the wake request, so that no client is bound to this start.
    async fn run_top_level(&self, service: &Service, accessor: &Accessor<HostState>) -> wasmtime::Result<()> {
        let (answer, answered) = oneshot::channel();
        let pending = PendingRequest::new(wake::START_REQUEST_ID.into(), Purpose::Start, None);
        let log = self.shared_sandbox.meter.log();
        log.set_request(Some(Arc::clone(&pending.request_id)), None);
        let job = SharedRequest { request: box_body(wake::request()), scheme: Scheme::Http, answer, pending };
        let Some(request) = self.begin_request(service, accessor, job)? else { return Ok(()) };
        let answered = try_join(request, async { Ok(answered.await.is_ok()) });
        let deadline = self.program.own_deadline();
        // `drain` wakes the driver.
        let drained = poll_fn(|_| if self.shared_sandbox.is_draining() { Poll::Ready(()) } else { Poll::Pending });
        tokio::select! {
            biased;
            answered = answered => return answered.map(drop),
            () = drained => {}
            () = self.program.shared.ending.cancelled() => {}
            () = tokio::time::sleep_until(deadline.at) => drop(self.program.timeout_error(deadline, log)),
        }
        self.shared_sandbox.drain();
        Ok(())
    }

    /// Inserts a request into the sandbox. None when the request is invalid; its client gets the error.
    fn begin_request<'a>(
        &'a self,
        service: &'a Service,
        accessor: &'a Accessor<HostState>,
        job: SharedRequest,
    ) -> wasmtime::Result<Option<impl Future<Output = wasmtime::Result<()>> + use<'a>>> {
        let SharedRequest { request, scheme, answer, pending } = job;
        // A WebSocket that only receives is progress too.
        let credited = request.extensions().get::<StreamCall>().map(|_| Arc::clone(&self.shared_sandbox.meter));
        let credit = move |_: &_| credited.iter().for_each(|meter| meter.credit_bytes(0));
        let request = request.map(|body| metered(body, &self.shared_sandbox.meter).inspect_frame(credit));
        let call = match self.start_call(service, accessor, request, scheme, answer)? {
            Ok(call) => call,
            Err(error) => {
                pending.fail(error);
                return Ok(None);
            }
        };
        self.count_request();
        self.shared_sandbox.begin(Some(call.task()), &pending);
        Ok(Some(async move {
            self.finish_call(service, accessor, call).await?;
            self.shared_sandbox.end(&pending);
            Ok(())
        }))
    }

    /// Sends a request on one of `connections`. Returns the call of that connection if it is new.
    fn send_request<'a>(
        &'a self,
        service: &'a Service,
        accessor: &'a Accessor<HostState>,
        job: SharedRequest,
        connections: &mut CallConnections,
    ) -> wasmtime::Result<Option<impl Future<Output = wasmtime::Result<()>> + use<'a>>> {
        self.count_request();
        if accessor.with(|mut access| access.data_mut().is_nearly_full()) {
            self.shared_sandbox.close();
        }
        // The only sandbox of an instance gets all queued requests anyway, and reads several of them faster at once.
        self.guest_waited.fetch_and(self.program.reuse.policy.sandboxes_max == 1, Relaxed);
        let scheme = job.scheme;
        let Some(NewConnection { call, output }) = connections.send(job, &self.shared_sandbox) else { return Ok(None) };
        let (answer, answered) = oneshot::channel();
        let Ok(call) = self.start_call(service, accessor, call, scheme, answer)? else { return Ok(None) };
        Ok(Some(async move {
            let relayed = call_connections::relay(answered, output).map(Ok);
            try_join(self.finish_call(service, accessor, call), relayed).await.map(drop)
        }))
    }

    /// Call it before the sandbox counts the request.
    fn count_request(&self) {
        if self.metered.swap(true, Relaxed) {
            self.shared_sandbox.meter.begin_concurrent_request(self.shared_sandbox.in_flight());
        }
        self.received_request.store(true, Relaxed);
    }

    /// The inner error means that the request is invalid.
    fn start_call(
        &self,
        service: &Service,
        accessor: &Accessor<HostState>,
        request: http::Request<impl Body<Data = Bytes, Error = wasmtime_wasi_http::Error> + Send + 'static>,
        scheme: Scheme,
        answer: oneshot::Sender<GuestResponse>,
    ) -> wasmtime::Result<Result<ConcurrentCall, SandboxError>> {
        let (taken, is_nearly_full, is_cleared) = accessor.with(|mut access| {
            let host = access.data_mut();
            (insert_request_03(host, request, scheme), host.is_nearly_full(), host.is_table_cleared())
        });
        if is_nearly_full {
            self.shared_sandbox.close();
        }
        let request = match taken {
            Ok(request) => request,
            // The resource table was cleared; the guest fails at its next call.
            Err(error) if is_cleared => return Err(error),
            Err(error) => return Ok(Err(bad_request(&error))),
        };
        // Until the guest waits, it may be about to compute.
        self.guest_waited.store(false, Relaxed);
        ConcurrentCall::start(service, accessor, request, answer).map(Ok)
    }

    /// Returns when the response was read or dropped.
    async fn finish_call(&self, service: &Service, accessor: &Accessor<HostState>, call: ConcurrentCall) -> wasmtime::Result<()> {
        let read = call.finish(service, accessor).await?;
        if self.shared_sandbox.is_starting() {
            self.shared_sandbox.set_starting(false);
            accessor.with(|mut access| access.data_mut().memory.set_starting(false));
        }
        if let Some(claim) = &self.claim {
            claim.record_response(self.shared_sandbox.meter.total_nanos());
        }
        read.await;
        Ok(())
    }
}

/// The future of a sandbox: polls the driver, then detects a busy guest and a sandbox without clients.
struct GuestDriver {
    work: Pin<Box<dyn Future<Output = GuestExit> + Send>>,
    driver_run: Arc<DriverRun>,
    /// CPU time between requests.
    idle_cpu: IdleCpuBudget,
    /// Time limit for work without clients.
    abandon_timer: Option<Pin<Box<Sleep>>>,
    /// Time limit for the requests of a closed sandbox that holds a Volume.
    handover_timer: Option<Pin<Box<Sleep>>>,
    /// Set while it has no client, and is closed or full of abandoned requests.
    displaced: Option<Displaced>,
    /// The run returned by itself and has reported any failure.
    finished: bool,
}

impl Future for GuestDriver {
    type Output = GuestExit;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<GuestExit> {
        let this = &mut *self;
        let DriverRun { program, shared_sandbox, polled_queue, guest_waited, received_request, .. } = &*this.driver_run;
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
            if !shared_sandbox.has_started() {
                return Poll::Pending;
            }
            let computes = !polled_queue.load(Relaxed);
            shared_sandbox.set_computing(computes);
            if computes || shared_sandbox.is_closed() || shared_sandbox.free_capacity() == 0 {
                // This sandbox cannot take the queued requests.
                if program.reuse.has_queued_requests() {
                    report(program, |_, _| ());
                }
                break;
            }
            if guest_waited.swap(true, Relaxed) || !program.reuse.has_queued_requests() {
                break;
            }
            if turn == limits::REUSE_TURNS_MAX {
                context.waker().wake_by_ref();
                break;
            }
        }
        this.idle_cpu.end_turn(shared_sandbox.in_flight() == 0, received_request.load(Relaxed));
        if this.blocks_volume(context) {
            this.driver_run.shared_sandbox.meter.log().log_failure(BLOCKS_VOLUME, "");
            return Poll::Ready(Err(SandboxError::Ended { reason: BLOCKS_VOLUME }).into());
        }
        this.poll_abandoned(context)
    }
}

impl GuestDriver {
    /// Whether a closed sandbox must end for queued requests, because a Volume allows no second sandbox.
    fn blocks_volume(&mut self, context: &mut Context<'_>) -> bool {
        let DriverRun { program, shared_sandbox, .. } = &*self.driver_run;
        if program.volume.is_none() || !shared_sandbox.is_closed() {
            return false;
        }
        let grace = program.reuse.policy.volume_grace();
        while self.handover_timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(grace))).as_mut().poll(context).is_ready() {
            if program.reuse.has_queued_requests() {
                return true;
            }
            self.handover_timer = None;
        }
        false
    }

    /// Ends a sandbox that still works when all clients are gone.
    fn poll_abandoned(&mut self, context: &mut Context<'_>) -> Poll<GuestExit> {
        let DriverRun { program, id, shared_sandbox, .. } = &*self.driver_run;
        if shared_sandbox.has_waiters() {
            (self.abandon_timer, self.displaced) = (None, None);
            return Poll::Pending;
        }
        let is_full = shared_sandbox.free_capacity() == 0 && !program.keeps_running();
        if !is_full && !shared_sandbox.is_closed() {
            self.displaced = None;
        }
        if (is_full || shared_sandbox.is_closed())
            && Pin::new(self.displaced.get_or_insert_with(|| program.lingering.add(id.home))).poll(context).is_ready()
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

const BLOCKS_VOLUME: &str = "it takes no more requests, and the next sandbox needs the Volume";
const NO_CLIENT: &str = "all its clients disconnected";

impl Drop for GuestDriver {
    /// Reports the failure before the sandbox drops the response bodies.
    fn drop(&mut self) {
        let DriverRun { shared_sandbox, is_spare, .. } = &*self.driver_run;
        if !self.finished {
            let failed_request = shared_sandbox.running_request();
            let (error, reason) = shared_sandbox.cause_of_drop();
            if is_spare.load(Relaxed) {
                self.driver_run.report_failed_start(&error);
            }
            let _ = shared_sandbox.failure.set(SandboxFailure { failed_request, error, reason });
        }
        shared_sandbox.close();
    }
}
