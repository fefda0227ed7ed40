//! The wake request. The language runtime answers it once the program has started, and the application never sees it.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use http_body_util::{BodyExt, Empty};

use crate::{
    body::SandboxBody,
    error::SandboxError,
    program::Program,
    request::{Purpose, RequestContext, Scheme},
};

const METHOD: &str = "SHOAL-WAKE";

/// Milliseconds until the next timer of a guest that cannot wait for it between requests.
const WAKE_AFTER: &str = "shoal-wake-after";

/// The id of a wake request that starts a sandbox.
pub(crate) const START_REQUEST_ID: &str = "start";

/// The id of the other wake requests.
const BACKGROUND_REQUEST_ID: &str = "background";

pub(crate) fn request() -> http::Request<Empty<Bytes>> {
    let request = http::Request::builder().method(METHOD).header(http::header::HOST, "localhost").body(Empty::new());
    request.expect("its parts are valid constants")
}

pub(crate) fn context(ordinal: u32, purpose: Purpose) -> RequestContext {
    RequestContext {
        request_id: if purpose == Purpose::Start { START_REQUEST_ID } else { BACKGROUND_REQUEST_ID }.into(),
        scheme: Scheme::Http,
        deadline: None,
        waited: Duration::ZERO,
        ordinal,
        trace: None,
        usage: None,
        purpose,
    }
}

/// Returns when the guest wants to be woken again.
pub(super) async fn wake(program: &Arc<Program>, ordinal: u32, purpose: Purpose) -> Result<Option<Duration>, SandboxError> {
    Ok(read_response(program.dispatch(request(), context(ordinal, purpose)).await?, program.timeout).await)
}

/// Returns when the guest wants to be woken again.
pub(crate) async fn read_response(response: http::Response<SandboxBody>, timeout: Duration) -> Option<Duration> {
    let (head, mut body) = response.into_parts();
    // A sandbox is reused only if its response was read to the end.
    let _ = tokio::time::timeout(timeout, async { while let Some(Ok(_)) = body.frame().await {} }).await;
    head.headers.get(WAKE_AFTER).and_then(|value| value.to_str().ok()?.parse().ok()).map(Duration::from_millis)
}
