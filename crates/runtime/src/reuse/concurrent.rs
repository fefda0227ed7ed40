//! Sends a request to a sandbox that handles several at once, and waits for its response.

use std::{
    sync::Arc,
    task::{Context, Waker},
    time::Duration,
};

use tokio::sync::oneshot::{self, error::RecvError};
use wasmtime_wasi_http::WasiBody;

use super::{
    pool::{BACKGROUND_REQUEST_ID, QueuedRequest, SandboxPool},
    request_params::RequestParams,
    shared_driver::DriverFuture,
    shared_sandbox::{PendingRequest, ResponseWaiter},
};
use crate::{
    body::{ResponseContext, SandboxBody},
    error::SandboxError,
    handler::GuestResponse,
    limits,
    program::Program,
};

pub(super) async fn handle(
    program: Arc<Program>,
    request: http::Request<WasiBody>,
    params: RequestParams,
) -> Result<http::Response<SandboxBody>, SandboxError> {
    let pool = program.reuse.pool(params.ordinal);
    let response_context = ResponseContext::new(request.method(), Arc::clone(&program), Arc::clone(&params.request_id));
    let is_wake = params.is_check && &*params.request_id == BACKGROUND_REQUEST_ID;
    let (sender, mut answered) = oneshot::channel();
    let pending = PendingRequest::new(params.request_id, params.trace);
    let waiter = ResponseWaiter::new(&pending);
    let job = QueuedRequest { request, scheme: params.scheme, answer: sender, pending };
    if let Some(driver) = pool.enqueue(&program, job) {
        poll_first_turn(&program, driver);
    }
    let wanted = program.place_wanted(params.ordinal, params.limit, params.waited);
    let wait = wait_for_sandbox(&program, &pool, &waiter, params.limit, params.waited, &mut answered);
    let mut waited = match program.lingering.displace_during(wanted, || waiter.is_waiting(), wait).await? {
        WaitOutcome::Answered(answer) => Ok(answer),
        WaitOutcome::Taken { left } => tokio::time::timeout(left, &mut answered).await,
    };
    // The timeout of a health check would end every start.
    let awaits_start = || waiter.is_in_starting_sandbox() || (waiter.is_waiting() && pool.has_spare());
    if waited.is_err() && params.is_check && program.starts_slowly() && awaits_start() {
        waited = tokio::time::timeout(program.timeout.saturating_sub(params.limit), &mut answered).await;
    }
    match waited {
        Ok(Ok(Ok(response))) => SandboxBody::from_shared_response(response, waiter, response_context),
        Ok(Ok(answer)) => Err(program.invalid_response_error(Some(answer), &response_context.log())),
        Ok(Err(_)) => Err(waiter.wait_for_failure().await),
        Err(_) => {
            if is_wake || !pool.tolerates_timeout() {
                waiter.drain_sandbox();
            }
            Err(program.timeout_error(params.limit, params.is_check, &response_context.log()))
        }
    }
}

/// The result of waiting in the queue.
enum WaitOutcome {
    Answered(Result<GuestResponse, RecvError>),
    /// A sandbox took the request; `left` remains for the response.
    Taken {
        left: Duration,
    },
}

/// Waits until a sandbox takes the request. Starts another sandbox when the existing ones do not poll the queue: a
/// guest that computes in the background pool may get no processor time to report itself busy. Only time with a full
/// pool counts as queue time, not the start of a sandbox; it adds to what the request has `waited`.
async fn wait_for_sandbox(
    program: &Arc<Program>,
    pool: &Arc<SandboxPool>,
    waiter: &ResponseWaiter,
    limit: Duration,
    mut waited: Duration,
    answered: &mut oneshot::Receiver<GuestResponse>,
) -> Result<WaitOutcome, SandboxError> {
    let mut left = limit;
    let mut was_full = false;
    let mut pause = limits::REUSE_STALL_TIMEOUT;
    loop {
        let polls = pool.queue_polls();
        // A free sandbox needs a moment to take the request, even when it may not wait.
        let queue_time_left = pool.policy.queue_timeout.saturating_sub(waited).max(limits::REUSE_STALL_TIMEOUT);
        pause = pause.min(queue_time_left).min(left);
        if let Ok(answer) = tokio::time::timeout(pause, &mut *answered).await {
            return Ok(WaitOutcome::Answered(answer));
        }
        left -= pause;
        let is_full = pool.is_full();
        if !waiter.is_waiting() || (left.is_zero() && !is_full) {
            return Ok(WaitOutcome::Taken { left });
        }
        // Only a pool that was full twice in a row counts: in between, another sandbox may have started.
        let stays_full = std::mem::replace(&mut was_full, is_full) && is_full;
        if stays_full {
            waited += pause;
            waiter.count_as_waiting(&program.metrics);
        }
        if left.is_zero() || (stays_full && waited >= pool.policy.queue_timeout) {
            if program.memory_budget.is_starved(pool.ordinal) {
                return Err(SandboxError::NodeMemory { has_begun: false });
            }
            return Err(SandboxError::Busy { sandboxes: pool.policy.sandboxes_max });
        }
        if pool.queue_polls() == polls {
            pool.dispatch_past_busy(program);
        }
        pause *= 2;
    }
}

/// Polls a sandbox once in the task of the request that started it, then moves it to its own task. Most requests are
/// answered in the first poll, which saves a task switch and a timer; timers of a few milliseconds cost a system call.
fn poll_first_turn(program: &Program, mut driver: DriverFuture) {
    // The new task polls first, so no wakeup is lost.
    if driver.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
        program.shared.tasks.spawn(driver);
    }
}
