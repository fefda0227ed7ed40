//! Reuses sandboxes serially: a request takes an idle sandbox, runs it like a fresh one, and returns it to the pool.
//!
//! A sandbox is kept only if its guest returns after a finished response. Any other may hold half a request, such as an
//! open transaction. With `reuse.keepRunning` it is enough that the guest returns, as the program would otherwise lose its state.

use std::{
    error::Error,
    future::poll_fn,
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use http_body::Body;
use tokio::{
    sync::{
        OwnedSemaphorePermit,
        oneshot::{self, error::TryRecvError},
    },
    time::Instant,
};

use super::{
    abandoned::{Continuation, Upload},
    expiry,
    pool::{KeptSandboxGauge, PoolMember, SandboxPool, WarmSandbox},
    request_params::RequestParams,
    spare,
    start_gate::CpuClaim,
};
use crate::{
    body::ResponseContext,
    error::SandboxError,
    guest_task::{GuestExit, GuestFuture, GuestTask},
    handler::{GuestResponse, HandlerInstance, IncomingRequest},
    lifecycle::wake,
    logs::SandboxLog,
    meter::CpuMeter,
    pending_response::{PendingResponse, StartedRequest},
    program::Program,
    sandbox::Sandbox,
};

pub(super) fn handle<B>(program: &Arc<Program>, request: http::Request<B>, params: RequestParams) -> Result<StartedRequest, SandboxError>
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let pool = program.reuse.pool(params.ordinal);
    let permit = Arc::clone(&pool.permits).try_acquire_owned().ok();
    let permit = match permit.map(|permit| (permit, ActiveSandbox::try_warm(program, &pool))) {
        Some((permit, Some(active))) => {
            let left = params.limit;
            return active.insert_request(program, request, params, (pool, Some(permit)), left).map(StartedRequest::InSandbox);
        }
        without => without.map(|(permit, _)| permit),
    };
    let program = Arc::clone(program);
    Ok(StartedRequest::Pending(Box::pin(async move {
        let (permit, left) = match permit {
            Some(permit) => (permit, params.limit),
            None => {
                let wanted = program.place_wanted(params.ordinal, params.limit, params.waited);
                let permit = program.metrics.count_wait(pool.acquire_permit(params.limit, params.waited));
                program.lingering.displace_during(wanted, || true, permit).await?
            }
        };
        let begin = Instant::now();
        let active = ActiveSandbox::acquire(&program, &pool, &params, left).await?;
        let left = left.saturating_sub(begin.elapsed());
        active.insert_request(&program, request, params, (pool, Some(permit)), left)?.drive_to_response().await
    })))
}

impl SandboxPool {
    /// Waits for a sandbox permit. Returns it with the remaining part of `limit`.
    async fn acquire_permit(&self, limit: Duration, waited: Duration) -> Result<(OwnedSemaphorePermit, Duration), SandboxError> {
        let begin = Instant::now();
        let permit = Arc::clone(&self.permits).acquire_owned();
        match tokio::time::timeout(self.policy.queue_timeout.saturating_sub(waited).min(limit), permit).await {
            Ok(Ok(permit)) => Ok((permit, limit.saturating_sub(begin.elapsed()))),
            _ => Err(SandboxError::Busy { sandboxes: self.policy.sandboxes_max }),
        }
    }

    /// Keeps an idle sandbox for the next request, in the pool that it belongs to.
    pub(super) fn park(&self, program: &Arc<Program>, mut warm: WarmSandbox) {
        if warm.member.ordinal != self.ordinal {
            return program.reuse.pool(warm.member.ordinal).park(program, warm);
        }
        // Released after the sandbox is parked, so that the next holder finds it.
        let _permit = warm.sandbox.permit.take();
        let mut state = self.state();
        // Shutdown sets `ending` before it ends the idle sandboxes.
        if program.shared.ending.is_cancelled() {
            // Drops the sandbox after the lock is released.
            drop(state);
            return drop(warm);
        }
        // Under the lock, so that a new recipient finds the sandbox in either place.
        let Some(warm) = program.reuse.recipients.offer(warm) else { return };
        state.push_idle(warm);
        drop(state);
        program.reuse.gate.notify();
        expiry::start(program);
    }
}

/// A sandbox that handles a request.
struct ActiveSandbox {
    /// Dropped before the permit in the sandbox, so that the next holder may start a successor.
    member: PoolMember,
    sandbox: Sandbox,
    /// None until the component is instantiated.
    instance: Option<HandlerInstance>,
    meter: Arc<CpuMeter>,
    log: SandboxLog,
    born: Instant,
    requests: u32,
    counted: KeptSandboxGauge,
    claim: Option<CpuClaim>,
}

/// What a request with a permit gets first.
enum Vacancy {
    Warm(Box<ActiveSandbox>),
    Start(PoolMember, Option<CpuClaim>),
}

impl Vacancy {
    fn find(program: &Program, pool: &Arc<SandboxPool>) -> Option<Self> {
        let gate = &program.reuse.gate;
        gate.set_has_image(program.has_image());
        // Checked twice, or a sandbox that is parked or taken in between would be neither idle nor counted.
        let was_open = gate.is_open();
        if let Some(warm) = program.reuse.pop_for(pool) {
            return Some(Self::Warm(Box::new(ActiveSandbox::from_warm(warm, claim_for_request(program)))));
        }
        let member = if was_open && gate.is_open() { program.reuse.join_for(pool) } else { None };
        Some(Self::Start(member?, gate.claim_for_start()))
    }
}

/// A request delays starts only if any waiter can take its sandbox next.
fn claim_for_request(program: &Program) -> Option<CpuClaim> {
    if program.reuse.policy.lends_sandboxes() { program.reuse.gate.claim_for_request() } else { None }
}

/// The longest wait for a sandbox. A request that timed out just after it got a sandbox would end that sandbox.
fn patience(left: Duration) -> Duration {
    left - left / 10
}

impl ActiveSandbox {
    fn from_warm(warm: WarmSandbox, claim: Option<CpuClaim>) -> Self {
        let WarmSandbox { sandbox, instance, meter, log, born, requests, counted, member } = warm;
        Self { member, sandbox, instance: Some(instance), meter, log, born, requests, counted, claim }
    }

    /// Takes an idle sandbox, unless an earlier request waits for it.
    fn try_warm(program: &Program, pool: &SandboxPool) -> Option<Self> {
        if pool.policy.lends_sandboxes() && program.reuse.gate.has_waiters() {
            return None;
        }
        let claim = claim_for_request(program);
        program.reuse.pop_for(pool).map(|warm| Self::from_warm(warm, claim))
    }

    /// Takes whichever comes first, a free sandbox or a new sandbox. This wait counts against the timeout of the request,
    /// and not against `queue.wait`.
    async fn acquire(
        program: &Arc<Program>,
        pool: &Arc<SandboxPool>,
        params: &RequestParams,
        left: Duration,
    ) -> Result<Self, SandboxError> {
        let begin = Instant::now();
        let active = Self::take_or_create(program, pool, params, left).await?;
        if active.instance.is_some() || params.is_check || !program.may_start_spare() || !program.reuse.has_other_serial_sandbox() {
            return Ok(active);
        }
        let start = RequestParams { request_id: wake::START_REQUEST_ID.into(), is_check: true, trace: None, ..*params };
        let start = active.insert_request(program, wake::request(), start, (Arc::clone(pool), None), program.timeout)?;
        match spare::start_and_take_first(program, pool, start, patience(left).saturating_sub(begin.elapsed())).await? {
            Some(warm) => Ok(Self::from_warm(warm, claim_for_request(program))),
            None => Self::take_or_create(program, pool, params, left.saturating_sub(begin.elapsed())).await,
        }
    }

    /// Takes whichever comes first, a free sandbox or a CPU to start a sandbox.
    async fn take_or_create(
        program: &Arc<Program>,
        pool: &Arc<SandboxPool>,
        params: &RequestParams,
        left: Duration,
    ) -> Result<Self, SandboxError> {
        if let Some(active) = Self::try_warm(program, pool) {
            return Ok(active);
        }
        let begin = Instant::now();
        let gate = &program.reuse.gate;
        let find = || Vacancy::find(program, pool);
        let vacancy = match gate.try_pass(find) {
            Some(vacancy) => vacancy,
            None => {
                program.metrics.count(&program.metrics.start_waits);
                let wait = tokio::time::timeout(patience(left), gate.pass(find));
                program.metrics.count_wait(wait).await.map_err(|_| SandboxError::Busy { sandboxes: pool.policy.sandboxes_max })?
            }
        };
        let (member, claim) = match vacancy {
            Vacancy::Warm(active) => return Ok(*active),
            Vacancy::Start(member, claim) => (member, claim),
        };
        let waited = params.waited + params.limit.saturating_sub(left);
        let request_log = SandboxLog::for_request(program.log(), &params.request_id, params.trace.as_ref());
        let reserve = program.reserve_memory(member.ordinal, left.saturating_sub(begin.elapsed()), waited, &request_log);
        let reserve = pin!(program.metrics.count_wait(reserve));
        let (reservation, _) = tokio::select! {
            biased;
            reserved = CpuClaim::release_during(claim.as_ref(), reserve) => reserved?,
            warm = gate.retry(|| program.reuse.pop_for(pool)) => return Ok(Self::from_warm(warm, claim_for_request(program))),
        };
        let log = SandboxLog::new(program.log(), None);
        let sandbox = program.create_sandbox(reservation, log.clone())?;
        let meter = program.meter(&log);
        let counted = KeptSandboxGauge::increment(&program.shared.counters);
        Ok(Self { member, sandbox, instance: None, meter, log, born: Instant::now(), requests: 0, counted, claim })
    }

    /// Inserts a request, with `left` of its time limit. The guest has not run for it yet. The wake request of a spare sandbox
    /// has no permit, and does not count towards `reuse.maxRequests`.
    fn insert_request<B>(
        mut self,
        program: &Arc<Program>,
        request: http::Request<B>,
        params: RequestParams,
        (pool, permit): (Arc<SandboxPool>, Option<OwnedSemaphorePermit>),
        left: Duration,
    ) -> Result<PendingResponse, SandboxError>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        self.sandbox.permit = permit;
        let RequestParams { request_id, scheme, ordinal, limit, is_check, trace, .. } = params;
        // The timeout of a health check would end every start.
        let is_starting_check = is_check && self.instance.is_none() && program.starts_slowly();
        let (limit, left) = if is_starting_check { (program.timeout, program.timeout) } else { (limit, left) };
        let mut response_context = ResponseContext::new(request.method(), Arc::clone(program), Arc::clone(&request_id));
        let request = Upload::wrap(request);
        // A failed health check must end its sandbox, and a request that may not wait could not displace this request.
        if !is_check && !pool.policy.queue_timeout.is_zero() {
            let has_left = request.body().has_left.clone();
            response_context.continuation = Some(Box::new(Continuation {
                pool: Arc::clone(&pool),
                deadline: Instant::now() + left,
                has_left,
                started: self.instance.is_none().then_some(self.born),
            }));
        }
        self.log.set_request(Some(request_id), trace.as_ref());
        let (sender, answer) = oneshot::channel();
        let host = self.sandbox.store.data_mut();
        host.memory.clear_denial();
        host.begin_request(trace);
        host.response.is_bodiless = request.method() == http::Method::HEAD;
        let incoming = match program.handler.insert_request(host, request, scheme, sender, &self.meter) {
            Ok(incoming) => incoming,
            Err(error) => {
                // The sandbox is unchanged.
                if let Some(warm) = self.into_warm(&pool) {
                    pool.park(program, warm);
                }
                return Err(error);
            }
        };
        if self.instance.is_some() {
            self.meter.begin_request();
        }
        self.requests = self.requests.saturating_add(self.sandbox.permit.is_some().into());
        let meter = Arc::clone(&self.meter);
        let claim = self.claim.take();
        let work = self.run(Arc::clone(program), pool, incoming);
        let (guest, answer) = match claim {
            None => (GuestTask::new(work, meter, program.share(), ordinal), answer),
            Some(claim) => {
                let (client, forwarded) = oneshot::channel();
                let work = run_with_claim(Box::pin(work), claim, Arc::clone(&meter), answer, client);
                (GuestTask::new(work, meter, program.share(), ordinal), forwarded)
            }
        };
        Ok(PendingResponse { guest, answer, limit, left, is_check, response_context })
    }

    /// Prepares the sandbox for the next request. None when it was never started or has expired.
    fn into_warm(self, pool: &SandboxPool) -> Option<WarmSandbox> {
        let Self { sandbox, instance, meter, log, born, requests, counted, member, .. } = self;
        log.set_request(None, None);
        pool.recycle_if_expired(WarmSandbox { sandbox, instance: instance?, meter, log, born, requests, counted, member })
    }

    async fn run(mut self, program: Arc<Program>, pool: Arc<SandboxPool>, incoming: IncomingRequest) -> GuestExit {
        if self.instance.is_none() {
            self.sandbox.store.data_mut().memory.set_starting(true);
            match self.sandbox.instantiate(&program.handler).await {
                Ok(instance) => self.instance = Some(instance),
                Err(error) => return GuestExit { result: Err(error), sandbox: Some(self.sandbox), on_exit: None },
            }
        }
        let instance = self.instance.as_ref().expect("it was instantiated above or earlier");
        if let Err(error) = instance.handle_request(&mut self.sandbox.store, incoming).await {
            let result = Err(self.sandbox.failure(&error));
            return GuestExit { result, sandbox: Some(self.sandbox), on_exit: None };
        }
        if !self.sandbox.store.data().response.is_finished() && !program.keeps_running() {
            return GuestExit { result: Ok(()), sandbox: Some(self.sandbox), on_exit: None };
        }
        self.sandbox.store.data_mut().memory.set_starting(false);
        let rest = self.into_warm(&pool);
        let on_exit = move || {
            if let Some(warm) = rest {
                pool.park(&program, warm);
            }
        };
        GuestExit { result: Ok(()), sandbox: None, on_exit: Some(Box::new(on_exit)) }
    }
}

/// Runs `work` under `claim`. The response passes through here, so that the claim learns of it in the same turn.
async fn run_with_claim(
    mut work: GuestFuture,
    claim: CpuClaim,
    meter: Arc<CpuMeter>,
    mut answer: oneshot::Receiver<GuestResponse>,
    client: oneshot::Sender<GuestResponse>,
) -> GuestExit {
    let mut client = Some(client);
    let mut turns = poll_fn(|context| {
        let polled = work.as_mut().poll(context);
        if let Some(sender) = client.take() {
            match answer.try_recv() {
                Ok(response) => {
                    claim.record_response(meter.request_nanos());
                    // The request may have been cancelled.
                    let _ = sender.send(response);
                }
                Err(TryRecvError::Empty) => client = Some(sender),
                Err(TryRecvError::Closed) => {}
            }
        }
        polled
    });
    let mut exit = poll_fn(|context| claim.poll(Pin::new(&mut turns), meter.request_nanos(), context)).await;
    if let Some(park) = exit.on_exit.take() {
        // Released after the sandbox is parked, or a waiter would start another sandbox.
        exit.on_exit = Some(Box::new(move || {
            park();
            drop(claim);
        }));
    }
    exit
}
