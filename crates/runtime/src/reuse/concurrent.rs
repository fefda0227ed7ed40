//! Sends a request to a sandbox that handles several at once, and waits for its response.

use std::sync::Arc;

use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};
use wasmtime_wasi_http::WasiBody;

use super::{
    call_connections, enqueue,
    exchange::timeout_cause,
    pool::{Queued, Request, SharedRequest},
    shared_sandbox::{PendingRequest, ResponseWaiter, SharedSandbox},
    unattended::Unattended,
};
use crate::{
    body::{ResponseContext, SandboxBody},
    error::SandboxError,
    listen::head_timer::HeadTimer,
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
    let timer = HeadTimer::new(&request, program.reuse.policy.listen.as_ref(), &context, deadline);
    let is_carried = call_connections::carries(&program.reuse.policy, &request, context.purpose);
    let (answer, answered) = oneshot::channel();
    let pending = PendingRequest::new(Arc::clone(&context.request_id), context.purpose, context.trace.take());
    let waiter = ResponseWaiter::new(&pending);
    let request = Box::new(SharedRequest { request, scheme: context.scheme, answer, pending });
    let ticket = enqueue(&program, Request::Shared(request), &context, deadline, arrived);
    let mut queued = Queued { pool: &program.reuse, ticket, answer: answered };
    // Most requests are answered in the first turn of their sandbox, and need no timer.
    let mut waited = match client_left {
        _ if !queued.answer.is_empty() => Ok((&mut queued.answer).await),
        None => timer.wait(&mut queued.answer).await,
        Some(client_left) => tokio::select! {
            biased;
            waited = timer.wait(&mut queued.answer) => waited,
            () = Box::pin(client_left.cancelled()) => {
                response_context.unattended = waiter.sandbox().map(|sandbox| Box::new(Unattended::new(&program, context.ordinal, sandbox)));
                timer.wait(&mut queued.answer).await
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
            // A guest that accepts its connections only sees a stream end.
            let sandbox = waiter.sandbox().filter(|sandbox| !is_carried || sandbox.is_starting());
            Err(time_out(&program, sandbox, context.purpose, deadline, &response_context))
        }
    }
}

fn time_out(
    program: &Program,
    sandbox: Option<Arc<SharedSandbox>>,
    purpose: Purpose,
    deadline: Deadline,
    response: &ResponseContext,
) -> SandboxError {
    let log = &response.log();
    match sandbox.as_ref().map(|sandbox| (sandbox, &sandbox.port)) {
        // A listening program only sees its connection close, as in a container.
        Some((_, Some(port))) => timeout_cause(port, purpose, deadline.limit).unwrap_or_else(|| program.timeout_error(deadline, log)),
        Some((sandbox, None)) => {
            let error = program.timeout_error(deadline, log);
            sandbox.request_timed_out(purpose, response.unattended.is_none());
            error
        }
        None => program.timeout_error(deadline, log),
    }
}
