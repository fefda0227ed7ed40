//! Sends a request to a sandbox that handles several at once, and waits for its response.

use std::sync::Arc;

use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};
use wasmtime_wasi_http::WasiBody;

use super::{
    enqueue,
    pool::{Queued, Request, SharedRequest},
    shared_sandbox::{PendingRequest, ResponseWaiter},
    unattended::Unattended,
};
use crate::{
    body::{ResponseContext, SandboxBody},
    error::SandboxError,
    program::Program,
    request::{Deadline, Purpose, RequestContext},
};

pub(super) async fn handle(
    program: Arc<Program>,
    request: http::Request<WasiBody>,
    mut context: RequestContext,
    mut deadline: Deadline,
) -> Result<http::Response<SandboxBody>, SandboxError> {
    let arrived = Instant::now();
    let mut response_context = ResponseContext::new(
        request.method(),
        Arc::clone(&program),
        Arc::clone(&context.request_id),
        context.ordinal,
        context.trace.as_ref(),
    );
    let client_left = context.trace.as_ref().filter(|_| program.reuse.policy.keeps_running).and_then(|trace| trace.client_left.clone());
    let (answer, answered) = oneshot::channel();
    let pending = PendingRequest::new(Arc::clone(&context.request_id), context.purpose, context.trace.take());
    let waiter = ResponseWaiter::new(&pending);
    let request = Box::new(SharedRequest { request, scheme: context.scheme, answer, pending });
    let ticket = enqueue(&program, Request::Shared(request), &context, deadline, arrived);
    let mut queued = Queued { pool: &program.reuse, ticket, answer: answered };
    // Most requests are answered in the first turn of their sandbox, and need no timer.
    let mut waited = match client_left {
        _ if !queued.answer.is_empty() => Ok((&mut queued.answer).await),
        None => timeout_at(deadline.at, &mut queued.answer).await,
        Some(client_left) => tokio::select! {
            biased;
            waited = timeout_at(deadline.at, &mut queued.answer) => waited,
            () = Box::pin(client_left.cancelled()) => {
                response_context.unattended = waiter.sandbox().map(|sandbox| Box::new(Unattended::new(&program, context.ordinal, sandbox)));
                timeout_at(deadline.at, &mut queued.answer).await
            }
        },
    };
    // The timeout of a health check would end every start.
    let is_starting = || program.starts_slowly() && waiter.sandbox().is_none_or(|sandbox| sandbox.is_starting());
    if waited.is_err() && context.purpose == Purpose::HealthCheck && is_starting() {
        deadline = Deadline { at: arrived + program.timeout, ..program.own_deadline() };
        waited = timeout_at(deadline.at, &mut queued.answer).await;
    }
    match waited {
        Ok(Ok(Ok(response))) => SandboxBody::from_shared_response(response, waiter, response_context),
        Ok(Ok(answer)) => Err(response_context.invalid_response_error(Some(answer))),
        Ok(Err(_)) => Err(waiter.wait_for_failure().await),
        Err(_) => {
            let error = program.timeout_error(deadline, &response_context.log());
            if let Some(sandbox) = waiter.sandbox() {
                sandbox.request_timed_out(context.purpose);
            }
            Err(error)
        }
    }
}
