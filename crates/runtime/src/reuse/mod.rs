//! Reuses sandboxes for several requests, serially or concurrently.

pub(crate) mod abandoned;
mod concurrent;
pub(crate) mod eviction;
mod expiry;
mod idle_cpu;
pub(crate) mod policy;
pub(crate) mod pool;
mod request_params;
mod serial;
mod shared_driver;
pub(crate) mod shared_sandbox;
mod spare;
mod start_gate;

use std::{error::Error, sync::Arc, time::Duration};

use bytes::Bytes;
use http_body::Body;
use http_body_util::BodyExt;
use tokio::time::Instant;
use wasmtime_wasi_http::WasiBody;

use self::{
    policy::SandboxMode,
    pool::{KeptSandboxGauge, WarmSandbox},
    request_params::RequestParams,
};
use crate::{
    error::SandboxError, handler::HandlerInstance, logs::SandboxLog, meter::CpuMeter, pending_response::StartedRequest, program::Program,
    request::RequestContext, sandbox::Sandbox,
};

/// Handles a request in a sandbox that may have handled others.
pub(crate) fn handle<B>(
    program: &Arc<Program>,
    request: http::Request<B>,
    call: RequestContext,
    limit: Duration,
) -> Result<StartedRequest, SandboxError>
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let RequestContext { request_id, scheme, ordinal, trace, waited, is_check, .. } = call;
    let params = RequestParams { request_id, scheme, ordinal, limit, waited, is_check, trace };
    match program.reuse.policy.mode {
        SandboxMode::Concurrent => {
            Ok(StartedRequest::Pending(Box::pin(concurrent::handle(Arc::clone(program), box_body(request), params))))
        }
        SandboxMode::Fresh | SandboxMode::Serial => serial::handle(program, request, params),
    }
}

/// Keeps a started sandbox that holds memory of the instance `ordinal` for the next request, if there is room for it.
pub(crate) fn adopt(
    program: &Arc<Program>,
    ordinal: u32,
    sandbox: Sandbox,
    instance: HandlerInstance,
    meter: Arc<CpuMeter>,
    log: SandboxLog,
) {
    let pool = program.reuse.pool(ordinal);
    if pool.policy.mode == SandboxMode::Fresh || pool.members() >= pool.policy.sandboxes_max as usize {
        return;
    }
    let counted = KeptSandboxGauge::increment(&program.shared.counters);
    let warm = WarmSandbox { sandbox, instance, meter, log, born: Instant::now(), requests: 0, counted, member: pool.join() };
    if pool.policy.mode == SandboxMode::Concurrent {
        pool.resume(program, warm);
    } else {
        pool.park(program, warm);
    }
}

fn box_body<B>(request: http::Request<B>) -> http::Request<WasiBody>
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    request.map(|body| body.map_err(|error| wasmtime_wasi_http::Error::InternalError(Some(error.into().to_string()))).boxed_unsync())
}
