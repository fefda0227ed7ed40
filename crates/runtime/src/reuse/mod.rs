//! Reuses sandboxes for several requests, serially or concurrently. [`machine`] decides, and this file carries out its actions.

pub(crate) mod abandoned;
mod call_connections;
mod concurrent;
pub(crate) mod event_streams;
pub(crate) mod eviction;
mod exchange;
mod idle_cpu;
mod machine;
pub(crate) mod policy;
pub(crate) mod pool;
mod process;
mod serial;
mod shared_driver;
pub(crate) mod shared_sandbox;
pub(crate) mod standby;
mod start_gate;
pub(crate) mod unattended;
mod websocket_call;

use std::{
    collections::VecDeque,
    error::Error,
    future::poll_fn,
    pin::pin,
    sync::{Arc, Weak},
    task::{Context, Poll, Waker},
};

use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use http_body::Body;
use tokio::{runtime::Handle, time::Instant};
use tokio_util::sync::CancellationToken;

use self::{
    machine::{Action, Deadlines, Host, Machine, Phase, Refusal, SandboxId, Ticket},
    policy::SandboxMode,
    pool::{Request, Reusable, SandboxPool, Start},
    shared_sandbox::SharedSandbox,
    start_gate::CpuClaim,
};
use crate::{
    error::SandboxError,
    handler::HandlerInstance,
    listen::websocket::WebSocketHandshake,
    logs::SandboxLog,
    memory_limit::Reserved,
    meter::CpuMeter,
    pending_response::StartedRequest,
    program::Program,
    request::{Deadline, Purpose, RequestContext},
    sandbox::Sandbox,
};

type Actions = Vec<Action<SandboxPool>>;

/// Where a shared sandbox has its first turn.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FirstTurn {
    /// Most requests are answered in the first turn, which saves a task switch and a timer.
    InRequest,
    InOwnTask,
}

/// Handles a request in a sandbox that may have handled others.
pub(crate) fn handle<B>(
    program: &Arc<Program>,
    request: http::Request<B>,
    context: RequestContext,
    deadline: Deadline,
) -> Result<StartedRequest, SandboxError>
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    if program.reuse.policy.mode == SandboxMode::Concurrent {
        let (request, program) = (shared_driver::box_body(request), Arc::clone(program));
        if program.reuse.policy.takes_streams && request.extensions().get::<WebSocketHandshake>().is_some() {
            return Ok(StartedRequest::Pending(Box::pin(websocket_call::handle(program, request, context, deadline))));
        }
        return Ok(StartedRequest::Pending(Box::pin(concurrent::handle(program, request, context, deadline))));
    }
    serial::handle(program, request, context, deadline)
}

/// Keeps a started sandbox that holds memory of the instance `ordinal` for the next request, if there is room for it.
pub(crate) fn adopt(program: &Arc<Program>, ordinal: u32, sandbox: Sandbox, instance: HandlerInstance, meter: Arc<CpuMeter>) {
    let pool = &program.reuse;
    if pool.policy.mode == SandboxMode::Fresh {
        return;
    }
    let id = pool.apply(|machine| machine.next_id(ordinal));
    let mut sandbox = pool.register(id, sandbox, meter);
    sandbox.instance = Some(instance);
    let shared = pool.share(&sandbox, Instant::now());
    if pool.apply(|machine| machine.adopt(id, shared.clone().map_or(Phase::Spare(None), Phase::Shared))) {
        match shared {
            // Its tasks may be in the middle of a login, for example.
            Some(shared) => drop(program.shared.tasks.spawn(drive(program, shared, sandbox, false))),
            None => free(program, sandbox),
        }
    }
}

/// Runs a shared sandbox until it is idle or ends.
fn drive(program: &Arc<Program>, shared: Arc<SharedSandbox>, sandbox: Box<Reusable>, is_spare: bool) -> BoxFuture<'static, ()> {
    let drive = if shared.port.is_some() { process::drive } else { shared_driver::drive };
    drive(program, shared, sandbox, is_spare)
}

fn enqueue(program: &Arc<Program>, request: Request, context: &RequestContext, deadline: Deadline, now: Instant) -> Ticket {
    let pool = &*program.reuse;
    let mut deadlines = Deadlines::new(now, deadline.at.saturating_duration_since(now), pool.policy.queue_timeout, context.waited);
    // The timeout of a health check does not apply to a start.
    if context.purpose != Purpose::Client {
        deadlines.spare_timeout = now + program.timeout;
    }
    let (ticket, actions) =
        pool.apply(|machine| (machine.enqueue(request, context.ordinal, deadlines), machine.settle(pool, Instant::now())));
    execute(program, actions, FirstTurn::InRequest);
    ticket
}

/// Returns a sandbox that has finished its work.
fn free(program: &Arc<Program>, sandbox: Box<Reusable>) {
    execute(program, decide_free(program, sandbox), FirstTurn::InOwnTask);
}

fn decide_free(program: &Program, sandbox: Box<Reusable>) -> Actions {
    let pool = &*program.reuse;
    let mut sandbox = Some(sandbox).filter(|sandbox| sandbox.instance.is_some());
    decide(pool, |machine, now| {
        // A program that ends evicts its idle sandboxes, so this check must be under the lock.
        // With a Volume it first serves its queue, because a new sandbox would have to take the Volume from its successor.
        let is_needed = !program.shared.ending.is_cancelled() || (program.volume.is_some() && machine.queued() > 0);
        if let Some(sandbox) = sandbox.take_if(|_| is_needed) {
            machine.free(pool, sandbox.id, sandbox, now);
        }
    })
}

/// Reports an event, and carries out what follows from it.
fn report(program: &Arc<Program>, event: impl FnOnce(&mut Machine<SandboxPool>, Instant)) {
    execute(program, decide(&program.reuse, event), FirstTurn::InOwnTask);
}

fn decide(pool: &SandboxPool, event: impl FnOnce(&mut Machine<SandboxPool>, Instant)) -> Actions {
    pool.apply(|machine| {
        let now = Instant::now();
        event(machine, now);
        machine.settle(pool, now)
    })
}

fn execute(program: &Arc<Program>, actions: Actions, first_turn: FirstTurn) {
    let mut actions = VecDeque::from(actions);
    while let Some(action) = actions.pop_front() {
        match action {
            Action::Grant(Request::Serial(sender, _), mut sandbox) => {
                serial::claim_cpu(program, &mut sandbox);
                if let Err(Ok(mut sandbox)) = sender.send(Ok(sandbox)) {
                    sandbox.claim = None;
                    actions.extend(decide_free(program, sandbox));
                }
            }
            Action::Grant(Request::Shared(_), _) => unreachable!("a program has one mode"),
            Action::Resume(shared, sandbox) => {
                let mut driver = drive(program, shared, sandbox, false);
                // The new task polls first, so no wakeup is lost.
                if first_turn == FirstTurn::InOwnTask || driver.poll_unpin(&mut Context::from_waker(Waker::noop())).is_pending() {
                    program.shared.tasks.spawn(driver);
                }
            }
            Action::Summon(shared) => shared.summon(),
            Action::Start { id, start, until, has_alternative } => match program.memory_budget.try_reserve(id.home, &program.metrics) {
                Some(memory) => actions.extend(create(program, id, memory, start.claim, has_alternative)),
                None => drop(program.shared.tasks.spawn(create_with_delay(Arc::clone(program), id, start, until, has_alternative))),
            },
            Action::End { sandbox, is_recycled } => sandbox.end(is_recycled),
            Action::Refuse(request, refusal) => refuse(program, request, refusal),
            Action::Displace { ordinal, age_min } => program.lingering.displace_first(ordinal, age_min),
            Action::CountStartWait => program.metrics.count(&program.metrics.start_waits),
            Action::SetTimer { is_for_queue: true } if !program.reuse.has_queued_requests() => {}
            Action::SetTimer { .. } => {
                // Without a tokio runtime the process is shutting down.
                if Handle::try_current().is_ok() && program.reuse.set_timer() {
                    program.shared.tasks.spawn(run_timer(Arc::downgrade(program), program.shared.ending.clone()));
                }
            }
        }
    }
}

/// Waits for memory, and then creates the sandbox `id`.
async fn create_with_delay(program: Arc<Program>, id: SandboxId, start: Start, until: Instant, has_alternative: bool) {
    // The wait needs no CPU.
    drop(start.claim);
    let memory = tokio::select! {
        biased;
        _ = start.cancelled => return,
        memory = program.memory_budget.wait(id.home, until, &program.metrics) => memory,
    };
    let actions = match memory {
        Ok(memory) => create(&program, id, memory, program.reuse.gate.claim_for_start(), has_alternative),
        Err(shortage) => decide(&program.reuse, |machine, now| machine.failed(id, Refusal::Memory(shortage), now)),
    };
    execute(&program, actions, FirstTurn::InOwnTask);
}

/// Creates the sandbox `id`. It becomes a spare if its top level is slow and another sandbox may be free sooner.
fn create(program: &Arc<Program>, id: SandboxId, memory: Reserved, claim: Option<CpuClaim>, has_alternative: bool) -> Actions {
    let pool = &program.reuse;
    let log = SandboxLog::new(program.log(), None);
    let mut sandbox = match program.create_sandbox(memory, log.clone()) {
        Ok(sandbox) => pool.register(id, sandbox, program.meter(&log)),
        Err(error) => return decide(pool, |machine, now| machine.failed(id, Refusal::Start(error), now)),
    };
    sandbox.claim = claim;
    if !has_alternative || !program.may_start_spare() {
        return decide(pool, |machine, now| machine.created(pool, id, sandbox, now));
    }
    let shared = pool.share(&sandbox, Instant::now());
    if pool.apply(|machine| machine.adopt(id, Phase::Spare(shared.clone()))) {
        match shared {
            Some(shared) => program.shared.tasks.spawn(drive(program, shared, sandbox, true)),
            None => program.shared.tasks.spawn(serial::run_spare(Arc::clone(program), sandbox)),
        };
    }
    decide(pool, |_, _| ())
}

fn refuse(program: &Program, request: Request, refusal: Refusal) {
    let log = || match &request {
        Request::Serial(_, log) => log.clone(),
        Request::Shared(shared) => SandboxLog::for_request(program.log(), &shared.pending.request_id, shared.pending.trace.as_ref()),
    };
    let error = match refusal {
        Refusal::Busy => SandboxError::Busy { sandboxes: program.reuse.policy.sandboxes_max },
        Refusal::Timeout { after } => program.queue_timeout_error(after, &log()),
        Refusal::Memory(shortage) => program.memory_error(shortage, &log()),
        Refusal::AwaitsMemory { ordinal, after } => program.memory_error(program.memory_budget.shortage(ordinal, after), &log()),
        Refusal::Start(error) => error,
    };
    match request {
        Request::Serial(sender, _) => drop(sender.send(Err(error))),
        Request::Shared(shared) => shared.pending.fail(error),
    }
}

/// Settles the pool at its deadlines, and after a sandbox or a CPU claim was dropped. Runs while requests wait or sandboxes are idle.
async fn run_timer(program: Weak<Program>, ending: CancellationToken) {
    let mut ended = pin!(ending.cancelled().fuse());
    poll_fn(|context| {
        let Some(program) = program.upgrade() else { return Poll::Ready(()) };
        program.reuse.gate.timer_task.register(context.waker());
        if ended.poll_unpin(context).is_ready() {
            while program.reuse.evict_oldest() {}
        }
        report(&program, Machine::expire);
        program.reuse.poll_timer(context)
    })
    .await;
}
