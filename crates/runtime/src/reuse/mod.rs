//! Reuses sandboxes for several requests, serially or concurrently. Requests never wait for a guest that computes.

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

use std::{error::Error, sync::Arc, time::Duration};

use bytes::Bytes;
use http_body::Body;
use http_body_util::BodyExt;
use wasmtime_wasi_http::WasiBody;

use self::{policy::SandboxMode, request_params::RequestParams};
use crate::{error::SandboxError, pending_response::StartedRequest, program::Program, request::RequestContext};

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

fn box_body<B>(request: http::Request<B>) -> http::Request<WasiBody>
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    request.map(|body| body.map_err(|error| wasmtime_wasi_http::Error::InternalError(Some(error.into().to_string()))).boxed_unsync())
}
