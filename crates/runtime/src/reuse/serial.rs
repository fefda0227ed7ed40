//! Reuses sandboxes serially: a request takes an idle sandbox, runs it like a fresh one, and returns it to the pool.
//!
//! A sandbox is kept only if its guest returns after a finished response. Any other may hold half a request, such as an
//! open transaction. With `reuse.keepRunning` it is enough that the guest returns, as the program would otherwise lose its state.

use std::{error::Error, future::poll_fn, pin::Pin, sync::Arc};

use bytes::Bytes;
use http_body::Body;
use tokio::{
    sync::oneshot::{self, error::TryRecvError},
    time::Instant,
};

use super::{
    FirstTurn,
    abandoned::{Continuation, Upload},
    enqueue, execute, free,
    machine::Refusal,
    pool::{Queued, Request, Reusable},
    report,
    start_gate::CpuClaim,
};
use crate::{
    body::ResponseContext,
    error::SandboxError,
    guest_task::{GuestExit, GuestFuture, GuestTask},
    handler::{GuestResponse, IncomingRequest},
    lifecycle::wake,
    logs::SandboxLog,
    meter::CpuMeter,
    pending_response::{PendingResponse, StartedRequest},
    program::Program,
    request::{Deadline, Purpose, RequestContext},
};

/// Returns a sandbox to its pool if the client leaves between the grant and the next poll.
struct Grant<'a> {
    program: &'a Arc<Program>,
    queued: Queued<'a, Result<Box<Reusable>, SandboxError>>,
}

impl Drop for Grant<'_> {
    fn drop(&mut self) {
        let granted = &mut self.queued.answer;
        granted.close();
        // Reading an empty channel would terminate it, and the request would then stay in the queue.
        if !granted.is_empty()
            && let Ok(Ok(sandbox)) = granted.try_recv()
        {
            return_unused(self.program, sandbox);
        }
    }
}

pub(super) fn handle<B>(
    program: &Arc<Program>,
    request: http::Request<B>,
    context: RequestContext,
    deadline: Deadline,
) -> Result<StartedRequest, SandboxError>
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let pool = &*program.reuse;
    let (idle, expired) = pool.apply(|machine| (machine.take_idle(pool, context.ordinal), machine.take_actions()));
    execute(program, expired, FirstTurn::InRequest);
    if let Some(mut sandbox) = idle {
        claim_cpu(program, &mut sandbox);
        return insert_request(program, sandbox, request, context, deadline).map(StartedRequest::InSandbox);
    }
    let program = Arc::clone(program);
    Ok(StartedRequest::Pending(Box::pin(async move {
        let arrived = Instant::now();
        let (sender, answer) = oneshot::channel();
        let log = SandboxLog::for_request(program.log(), &context.request_id, context.trace.as_ref());
        let ticket = enqueue(&program, Request::Serial(sender, log), &context, deadline, arrived);
        let mut grant = Grant { program: &program, queued: Queued { pool: &program.reuse, ticket, answer } };
        let sandbox = (&mut grant.queued.answer).await.expect("the machine answers every request whose client waits")?;
        // A health check may have waited for a start, which can take longer than its timeout.
        let starts_over = context.purpose != Purpose::Client && program.starts_slowly();
        let deadline = if starts_over { Deadline::after(deadline.limit, deadline.setting) } else { deadline };
        insert_request(&program, sandbox, request, context, deadline)?.drive_to_response().await
    })))
}

/// A request delays starts only if any waiting request can take its sandbox next. A new sandbox has the claim of its start.
pub(super) fn claim_cpu(program: &Program, sandbox: &mut Reusable) {
    if sandbox.instance.is_some() && program.reuse.policy.lends_sandboxes() {
        sandbox.claim = program.reuse.gate.claim_for_request();
    }
}

/// Runs the top level of a spare with the wake request. The sandbox then becomes free like any other.
pub(super) async fn run_spare(program: Arc<Program>, sandbox: Box<Reusable>) {
    let (id, timeout) = (sandbox.id, program.timeout);
    let start = async {
        let pending = insert_request(&program, sandbox, wake::request(), wake::context(id.home, Purpose::Start), program.own_deadline())?;
        Ok(wake::read_response(pending.drive_to_response().await?, timeout).await)
    };
    match program.shared.ending.run_until_cancelled(start).await {
        // The requests that caused this start have timed out before it.
        None | Some(Ok(_) | Err(SandboxError::Timeout { .. })) => {}
        Some(Err(error)) => report(&program, |machine, now| machine.failed(id, Refusal::Start(error), now)),
    }
}

fn return_unused(program: &Arc<Program>, mut sandbox: Box<Reusable>) {
    sandbox.claim = None;
    free(program, sandbox);
}

/// Inserts a request. The guest has not run for it yet.
fn insert_request<B>(
    program: &Arc<Program>,
    mut sandbox: Box<Reusable>,
    request: http::Request<B>,
    context: RequestContext,
    deadline: Deadline,
) -> Result<PendingResponse, SandboxError>
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let RequestContext { request_id, scheme, ordinal, purpose, trace, .. } = context;
    let is_new = sandbox.instance.is_none();
    // The timeout of a health check would end every start.
    let deadline = if purpose == Purpose::HealthCheck && is_new && program.starts_slowly() { program.own_deadline() } else { deadline };
    let mut response_context =
        ResponseContext::new(request.method(), Arc::clone(program), Arc::clone(&request_id), sandbox.id.home, trace.as_ref());
    let request = Upload::wrap(request);
    // A failed health check must end its sandbox, and a request that may not wait could not displace this request.
    if purpose == Purpose::Client && !program.reuse.policy.queue_timeout.is_zero() {
        let has_left = request.body().has_left.clone();
        let started = is_new.then_some(sandbox.born);
        response_context.continuation = Some(Box::new(Continuation { ordinal: sandbox.id.home, deadline: deadline.at, has_left, started }));
    }
    // The start of a sandbox does not count towards `reuse.maxRequests`.
    let is_counted = purpose != Purpose::Start;
    let meter = Arc::clone(&sandbox.meter);
    meter.log().set_request(Some(request_id), trace.as_ref());
    let (sender, answer) = oneshot::channel();
    let host = sandbox.sandbox.store.data_mut();
    host.memory.clear_denial();
    host.begin_request(trace);
    host.response.is_bodiless = request.method() == http::Method::HEAD;
    let incoming = match program.handler.insert_request(host, request, scheme, sender, &meter) {
        Ok(incoming) => incoming,
        Err(error) => {
            sandbox.recycle_if_expired(&program.reuse).into_iter().for_each(|sandbox| return_unused(program, sandbox));
            return Err(error);
        }
    };
    if !is_new {
        meter.begin_request();
    }
    sandbox.requests = sandbox.requests.saturating_add(is_counted.into());
    let claim = sandbox.claim.take();
    let work = run(Arc::clone(program), sandbox, incoming);
    let (guest, answer) = match claim {
        None => (GuestTask::new(work, meter, program.share(), ordinal), answer),
        Some(claim) => {
            let (client, forwarded) = oneshot::channel();
            let work = run_with_claim(Box::pin(work), claim, Arc::clone(&meter), answer, client);
            (GuestTask::new(work, meter, program.share(), ordinal), forwarded)
        }
    };
    Ok(PendingResponse { guest, answer, deadline, response_context })
}

async fn run(program: Arc<Program>, mut reusable: Box<Reusable>, incoming: IncomingRequest) -> GuestExit {
    let result = async {
        reusable.instantiate(&program.handler).await?;
        let Reusable { sandbox, instance, .. } = &mut *reusable;
        let instance = instance.as_ref().expect("it was just instantiated");
        instance.handle_request(&mut sandbox.store, incoming).await.map_err(|error| sandbox.failure(&error))
    };
    let result = result.await;
    let host = reusable.sandbox.store.data_mut();
    if result.is_err() || (!host.response.is_finished() && !program.keeps_running()) {
        return GuestExit { result, sandbox: Some(reusable.sandbox), on_exit: None };
    }
    host.memory.set_starting(false);
    let reusable = reusable.recycle_if_expired(&program.reuse);
    let on_exit = move || reusable.into_iter().for_each(|reusable| free(&program, reusable));
    GuestExit { result, sandbox: None, on_exit: Some(Box::new(on_exit)) }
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
    if let Some(free) = exit.on_exit.take() {
        // Released after the sandbox is free, or a waiter would start another sandbox.
        exit.on_exit = Some(Box::new(move || {
            free();
            drop(claim);
        }));
    }
    exit
}
