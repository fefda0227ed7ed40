//! Requests that are answered in the process, without a connection: those to linked buckets and Queues, and `http://shoal.internal`.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full};
use model::id::ComponentId;
use storage::{
    KeyValue, StoreError,
    http::{DataRequest, bucket, error_response, topic},
    limits::{BODY_BYTES_MAX, VALUE_BYTES_MAX},
    queue::Topics,
};
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;
use wasmtime_wasi_http::{Error, WasiBody};

use super::{SendCompletion, completed};
use crate::{
    capabilities::retained_memory::QueuedBytes,
    links::{BroadcastError, LinkClient},
};

/// The link name under which a guest asks about its own app.
pub(super) const OWN_APP_LINK: &str = "shoal";

#[derive(Clone)]
pub(super) enum DataLink {
    Bucket(Arc<dyn KeyValue>),
    Queue(Arc<dyn Topics>),
    /// Its instances, channels and spans, once the gateway runs.
    OwnApp(ComponentId, Option<Arc<dyn LinkClient>>),
}

const SPANS_PATH: &str = "v1/traces";

impl DataLink {
    /// Such a request gets no span: there would be one for each span of the guest.
    pub(super) fn is_span_export(&self, request: &Request<WasiBody>) -> bool {
        matches!(self, Self::OwnApp(..)) && request.uri().path().strip_prefix('/') == Some(SPANS_PATH)
    }
}

/// WASI cannot tell a guest that its client has left before the response, so the JavaScript runtime asks with this request.
pub(super) fn is_client_watch(request: &Request<WasiBody>) -> bool {
    request.method() == "SHOAL-WATCH" && request.uri().host() == Some("shoal.internal")
}

/// Answers 410 with the milliseconds until the deadline when the client has left, or 404 at once if the caller has no client.
pub(super) async fn watch_client(
    watched: Option<(CancellationToken, Option<tokio::time::Instant>)>,
) -> Result<(Response<WasiBody>, SendCompletion), Error> {
    let mut response = Response::new(WasiBody::default());
    *response.status_mut() = StatusCode::NOT_FOUND;
    if let Some((client_left, deadline)) = watched {
        client_left.cancelled().await;
        *response.status_mut() = StatusCode::GONE;
        let left = deadline.map(|deadline| deadline.saturating_duration_since(tokio::time::Instant::now()).as_millis() as u64);
        response.headers_mut().extend(left.map(|millis| (http::HeaderName::from_static("millis-left"), http::HeaderValue::from(millis))));
    }
    Ok((response, completed()))
}

/// `permit` limits the requests of the sandbox, and with them the values that the host holds for it.
pub(super) async fn call(
    link: DataLink,
    request: Request<WasiBody>,
    permit: impl Future<Output = [OwnedSemaphorePermit; 2]>,
    queued: [QueuedBytes; 2],
) -> Result<(Response<WasiBody>, SendCompletion), Error> {
    let permit = permit.await;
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
    let path = head.uri.path().strip_prefix('/').unwrap_or_default();
    let request = DataRequest {
        method: &head.method,
        path,
        query: head.uri.query().unwrap_or_default(),
        headers: &head.headers,
        body: value.freeze(),
    };
    let too_large =
        |what, most| error_response(&StoreError::TooLarge(format!("a {what} can have at most {most} bytes, and this one has {bytes}")));
    let response = match link {
        DataLink::Bucket(_) if bytes > VALUE_BYTES_MAX => too_large("value", VALUE_BYTES_MAX),
        DataLink::Queue(_) if bytes > BODY_BYTES_MAX => too_large("message", BODY_BYTES_MAX),
        DataLink::Bucket(linked) => bucket::serve(&*linked, request).await,
        DataLink::Queue(linked) => topic::serve(&*linked, request).await,
        DataLink::OwnApp(..) if bytes > VALUE_BYTES_MAX => too_large("message", VALUE_BYTES_MAX),
        DataLink::OwnApp(component, links) => own_app(&component, links.as_deref(), request),
    };
    let hold_permit = move |never| {
        let _ = &permit;
        match never {}
    };
    Ok((response.map(|body| Full::new(body).map_err(hold_permit).boxed_unsync()), completed()))
}

fn own_app(component: &ComponentId, links: Option<&dyn LinkClient>, request: DataRequest<'_>) -> Response<Bytes> {
    if let (&Method::POST, SPANS_PATH, Some(links)) = (request.method, request.path, links) {
        return links.export_spans(component, request.headers, &request.body);
    }
    let app = &component.app;
    let (status, kind, body) = if (request.method, request.path) == (&Method::GET, "app") {
        let instances = links.map(|links| links.instances_of(app)).unwrap_or_default();
        // Names need no escaping in JSON.
        let components: Vec<String> = instances.iter().map(|(name, count)| format!(r#""{name}":{{"instances":{count}}}"#)).collect();
        (StatusCode::OK, "application/json", format!(r#"{{"components":{{{}}}}}"#, components.join(",")))
    } else if let (&Method::POST, Some(channel), Some(links)) = (request.method, request.path.strip_prefix("channels/"), links) {
        match links.broadcast(app, channel, request.headers.get(header::CONTENT_TYPE), request.body) {
            Ok(()) => (StatusCode::ACCEPTED, "text/plain", String::new()),
            Err(BroadcastError::Backpressure) => (
                StatusCode::TOO_MANY_REQUESTS,
                "text/plain",
                "too many broadcasts are queued for another node; this broadcast was not delivered, send it again\n".to_owned(),
            ),
            Err(BroadcastError::InvalidChannel) => (
                StatusCode::BAD_REQUEST,
                "text/plain",
                "a channel name can have up to 128 letters, digits and - _ . : @ / % ~\n".to_owned(),
            ),
        }
    } else {
        (
            StatusCode::NOT_FOUND,
            "text/plain",
            "only GET /app, POST /channels/NAME and POST /v1/traces are answered at http://shoal.internal\n".to_owned(),
        )
    };
    Response::builder().status(status).header(header::CONTENT_TYPE, kind).body(body.into()).expect("its parts are constants")
}
