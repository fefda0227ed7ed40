//! Reuses sandboxes serially: a request takes an idle sandbox, runs it like a fresh one, and returns it to the pool.
//!
//! A sandbox is kept only if its guest returns after a finished response, and somebody still waits for it. Any other may hold half a
//! request, such as an open transaction.

use std::{error::Error, sync::Arc, time::Duration};

use bytes::Bytes;
use http_body::Body;
use tokio::{
    sync::{OwnedSemaphorePermit, oneshot},
    time::Instant,
};

use super::{
    expiry,
    pool::{KeptSandboxGauge, SandboxPool, WarmSandbox},
    request_params::RequestParams,
};
use crate::{
    body::ResponseContext,
    error::SandboxError,
    guest_task::{GuestExit, GuestTask},
    handler::{HandlerInstance, IncomingRequest},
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
    let permit = match permit.map(|permit| (permit, pool.pop())) {
        Some((permit, Some(warm))) => {
            let left = params.limit;
            return ActiveSandbox::from(warm).insert_request(program, request, params, (pool, permit), left).map(StartedRequest::InSandbox);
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
        let (active, left) = match pool.pop() {
            Some(warm) => (ActiveSandbox::from(warm), left),
            None => ActiveSandbox::new(&program, &params, left).await?,
        };
        active.insert_request(&program, request, params, (pool, permit), left)?.drive_to_response().await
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

    /// Keeps an idle sandbox for the next request.
    fn park(&self, program: &Arc<Program>, mut warm: WarmSandbox) {
        // Released after the sandbox is parked, so that the next holder finds it.
        let _permit = warm.sandbox.permit.take();
        let mut state = self.state();
        // Shutdown sets `ending` before it ends the idle sandboxes.
        if program.shared.ending.is_cancelled() {
            // Drops the sandbox after the lock is released.
            drop(state);
            return drop(warm);
        }
        state.push_idle(warm);
        drop(state);
        expiry::start(program);
    }
}

/// A sandbox that handles a request.
struct ActiveSandbox {
    sandbox: Sandbox,
    /// None until the component is instantiated.
    instance: Option<HandlerInstance>,
    meter: Arc<CpuMeter>,
    log: SandboxLog,
    born: Instant,
    requests: u32,
    counted: KeptSandboxGauge,
}

impl From<WarmSandbox> for ActiveSandbox {
    fn from(warm: WarmSandbox) -> Self {
        let WarmSandbox { sandbox, instance, meter, log, born, requests, counted } = warm;
        Self { sandbox, instance: Some(instance), meter, log, born, requests, counted }
    }
}

impl ActiveSandbox {
    async fn new(program: &Arc<Program>, params: &RequestParams, left: Duration) -> Result<(Self, Duration), SandboxError> {
        let request_log = SandboxLog::new(program.log(), Some(Arc::clone(&params.request_id)));
        let waited = params.waited + params.limit.saturating_sub(left);
        let (reservation, left) = program.metrics.count_wait(program.reserve_memory(params.ordinal, left, waited, &request_log)).await?;
        let log = SandboxLog::new(program.log(), None);
        let sandbox = program.create_sandbox(reservation, log.clone())?;
        let meter = program.meter(&log);
        let counted = KeptSandboxGauge::increment(&program.shared.counters);
        Ok((Self { sandbox, instance: None, meter, log, born: Instant::now(), requests: 0, counted }, left))
    }

    /// Inserts a request, with `left` of its time limit. The guest has not run for it yet.
    fn insert_request<B>(
        mut self,
        program: &Arc<Program>,
        request: http::Request<B>,
        params: RequestParams,
        (pool, permit): (Arc<SandboxPool>, OwnedSemaphorePermit),
        left: Duration,
    ) -> Result<PendingResponse, SandboxError>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        self.sandbox.permit = Some(permit);
        let RequestParams { request_id, scheme, ordinal, limit, is_check, trace, .. } = params;
        let response_context = ResponseContext::new(request.method(), Arc::clone(program), Arc::clone(&request_id));
        self.log.set_request_id(Some(request_id));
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
        if self.requests > 0 {
            self.meter.begin_request();
        }
        let meter = Arc::clone(&self.meter);
        let guest = GuestTask::new(self.run(Arc::clone(program), pool, incoming), meter, program.share(), ordinal);
        Ok(PendingResponse { guest, answer, limit, left, is_check, response_context })
    }

    /// Prepares the sandbox for the next request. None when it was never started or has expired.
    fn into_warm(self, pool: &SandboxPool) -> Option<WarmSandbox> {
        let Self { sandbox, instance, meter, log, born, requests, counted } = self;
        log.set_request_id(None);
        pool.recycle_if_expired(WarmSandbox { sandbox, instance: instance?, meter, log, born, requests, counted })
    }

    async fn run(mut self, program: Arc<Program>, pool: Arc<SandboxPool>, incoming: IncomingRequest) -> GuestExit {
        if self.instance.is_none() {
            match self.sandbox.instantiate(&program.handler).await {
                Ok(instance) => self.instance = Some(instance),
                Err(error) => return GuestExit { result: Err(error), sandbox: Some(self.sandbox), on_exit: None },
            }
        }
        let instance = self.instance.as_ref().expect("it was instantiated above or earlier");
        self.requests = self.requests.saturating_add(1);
        if let Err(error) = instance.handle_request(&mut self.sandbox.store, incoming).await {
            let result = Err(self.sandbox.failure(&error));
            return GuestExit { result, sandbox: Some(self.sandbox), on_exit: None };
        }
        if !self.sandbox.store.data().response.is_finished() {
            return GuestExit { result: Ok(()), sandbox: Some(self.sandbox), on_exit: None };
        }
        let rest = self.into_warm(&pool);
        let on_exit = move || {
            if let Some(warm) = rest {
                pool.park(&program, warm);
            }
        };
        GuestExit { result: Ok(()), sandbox: None, on_exit: Some(Box::new(on_exit)) }
    }
}
