//! Requests to a linked bucket at `http://NAME.internal/KEY`. They are answered in the process, without a connection.

use std::sync::Arc;

use bytes::BytesMut;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use storage::{
    KeyValue, StoreError,
    http::{BucketRequest, error_response, serve},
    limits::VALUE_BYTES_MAX,
};
use tokio::sync::Semaphore;
use wasmtime_wasi_http::{Error, WasiBody};

use crate::capabilities::retained_memory::QueuedBytes;

/// `in_flight` limits the requests of the sandbox, and with them the values that the host holds for it.
pub(super) async fn call(
    bucket: Arc<dyn KeyValue>,
    request: Request<WasiBody>,
    in_flight: Arc<Semaphore>,
    queued: [QueuedBytes; 2],
) -> Result<(Response<WasiBody>, Box<dyn Future<Output = Result<(), Error>> + Send>), Error> {
    let permit = in_flight.acquire_owned().await.map_err(|_| Error::ConnectionLimitReached)?;
    drop(queued);
    let (head, mut body) = request.into_parts();
    let mut value = BytesMut::new();
    let mut bytes = 0;
    // Reads a body that is too large to its end, so that the guest gets the response instead of a broken pipe.
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame?.into_data() else { continue };
        bytes += data.len();
        if bytes <= VALUE_BYTES_MAX {
            value.extend_from_slice(&data);
        }
    }
    let response = if bytes > VALUE_BYTES_MAX {
        error_response(&StoreError::TooLarge(format!("a value has at most {VALUE_BYTES_MAX} bytes, and this one has {bytes}")))
    } else {
        let key = head.uri.path().strip_prefix('/').unwrap_or_default();
        let query = head.uri.query().unwrap_or_default();
        serve(&*bucket, BucketRequest { method: &head.method, key, query, headers: &head.headers, body: value.freeze() }).await
    };
    let hold_permit = move |never| {
        let _ = &permit;
        match never {}
    };
    Ok((response.map(|body| Full::new(body).map_err(hold_permit).boxed_unsync()), Box::new(async { Ok(()) })))
}
