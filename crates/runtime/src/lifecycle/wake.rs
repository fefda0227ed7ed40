//! The wake request. The language runtime answers it once the program has started, and the application never sees it.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use http_body_util::{BodyExt, Empty};

use crate::{
    body::SandboxBody,
    error::SandboxError,
    program::Program,
    request::{RequestContext, Scheme},
};

const METHOD: &str = "SHOAL-WAKE";

/// Milliseconds until the next timer of a guest that cannot wait for it between requests.
const WAKE_AFTER: &str = "shoal-wake-after";

/// The id of a wake request that starts a sandbox.
pub(crate) const START_REQUEST_ID: &str = "start";

pub(crate) fn request() -> http::Request<Empty<Bytes>> {
    let request = http::Request::builder().method(METHOD).header(http::header::HOST, "localhost").body(Empty::new());
    request.expect("its parts are valid constants")
}

pub(crate) fn context(ordinal: u32, request_id: &str) -> RequestContext {
    RequestContext {
        request_id: request_id.into(),
        scheme: Scheme::Http,
        timeout: None,
        waited: Duration::ZERO,
        ordinal,
        trace: None,
        usage: None,
        is_check: true,
    }
}

/// Returns when the guest wants to be woken again.
pub(super) async fn wake(program: &Arc<Program>, ordinal: u32, request_id: &str) -> Result<Option<Duration>, SandboxError> {
    Ok(read_response(program.dispatch(request(), context(ordinal, request_id)).await?, program.timeout).await)
}

/// Returns when the guest wants to be woken again.
pub(crate) async fn read_response(response: http::Response<SandboxBody>, timeout: Duration) -> Option<Duration> {
    let (head, mut body) = response.into_parts();
    // A sandbox is reused only if its response was read to the end.
    let _ = tokio::time::timeout(timeout, async { while let Some(Ok(_)) = body.frame().await {} }).await;
    head.headers.get(WAKE_AFTER).and_then(|value| value.to_str().ok()?.parse().ok()).map(Duration::from_millis)
}
