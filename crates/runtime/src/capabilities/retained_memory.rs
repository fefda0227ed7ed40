//! Estimates the memory that the host retains for a guest between calls: headers, unsent requests and responses, and
//! their bodies.

use std::{
    any::Any,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use http::{HeaderMap, HeaderName, HeaderValue, Request};
use http_body::Body;
use wasmtime_wasi_http::{
    FieldMap, FieldMapError, WasiBody, WasiHttpCtxView, WasiHttpHooks,
    p2::{
        bindings::http::types::Method,
        body::HostFutureTrailers,
        types::{HostIncomingResponse, HostOutgoingRequest, HostOutgoingResponse},
    },
    p3,
};

use crate::limits;

/// The last measurement of one sandbox.
#[derive(Default)]
pub(super) struct RetainedMemory {
    /// Guest calls since then.
    calls: usize,
    /// Number of resources at that time.
    resources: usize,
}

/// Bytes of outgoing requests that wait for a permit and have left the resource table. Allocated by the first one.
#[derive(Default)]
pub(super) struct QueuedRequests(Option<Arc<AtomicUsize>>);

/// Head or body of a queued request. Dropping it subtracts its bytes.
pub(super) struct QueuedBytes {
    all: Arc<AtomicUsize>,
    bytes: usize,
}

impl RetainedMemory {
    /// Counts a guest call. True when the next measurement is due; large tables are measured less often.
    pub(super) fn is_due(&mut self) -> bool {
        self.calls += 1;
        self.calls >= limits::RETAINED_MEASURE_CALLS && self.calls >= self.resources.isqrt()
    }

    /// Number of resources at the last measurement.
    pub(super) fn resources(&self) -> usize {
        self.resources
    }

    /// Measures the bytes in the resource table.
    pub(super) fn measure(&mut self, view: WasiHttpCtxView<'_>) -> usize {
        let WasiHttpCtxView { hooks, table, .. } = view;
        let mut resources = 0;
        let mut maps = 0;
        let mut bytes = 0;
        for (_, resource) in table.iter_mut() {
            resources += 1;
            bytes += retained_bytes(resource.into_entry_mut(), |fields| {
                maps += 1;
                if maps > limits::HEADER_MAPS_PLANNED {
                    shrink_to_fit(fields, hooks);
                }
            });
        }
        *self = Self { calls: 0, resources };
        bytes
    }
}

impl QueuedRequests {
    /// Bytes in the queue.
    pub(super) fn bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |all| all.load(Relaxed))
    }

    /// Adds the head of `request`, and its possible body, until they are dropped.
    pub(super) fn add(&mut self, request: &mut Request<WasiBody>) -> [QueuedBytes; 2] {
        // A clone has no spare capacity, see `shrink_to_fit`. `capacity` does not show the room for repeated fields.
        *request.headers_mut() = request.headers().clone();
        let body_bytes = if request.body().is_end_stream() { 0 } else { limits::BODY_RETAINED_BYTES_MAX };
        let uri = request.uri();
        let uri_bytes = uri.authority().map_or(0, |name| name.as_str().len()) + uri.path_and_query().map_or(0, |path| path.as_str().len());
        let head_bytes = bytes_of_headers(request.headers()) + request.method().as_str().len() + uri_bytes;
        let all = self.0.get_or_insert_default();
        [head_bytes, body_bytes].map(|bytes| {
            all.fetch_add(bytes, Relaxed);
            QueuedBytes { all: Arc::clone(all), bytes }
        })
    }
}

impl Drop for QueuedBytes {
    fn drop(&mut self) {
        self.all.fetch_sub(self.bytes, Relaxed);
    }
}

/// Retained bytes of one resource; `look` gets its headers first. Other resources are small or limited elsewhere.
fn retained_bytes(resource: &mut dyn Any, mut look: impl FnMut(&mut FieldMap)) -> usize {
    let mut headers = |fields: &mut FieldMap| {
        look(fields);
        bytes_of_headers(fields)
    };
    let body = |is_there| if is_there { limits::BODY_RETAINED_BYTES_MAX } else { 0 };
    if let Some(fields) = resource.downcast_mut::<FieldMap>() {
        headers(fields)
    } else if let Some(response) = resource.downcast_mut::<HostOutgoingResponse>() {
        headers(&mut response.headers) + body(response.body.is_some())
    } else if let Some(request) = resource.downcast_mut::<HostOutgoingRequest>() {
        let method = if let Method::Other(method) = &request.method { method.len() } else { 0 };
        let texts = [&request.authority, &request.path_with_query].into_iter().flatten().map(String::len).sum::<usize>();
        headers(&mut request.headers) + method + texts + body(request.body.is_some())
    } else if let Some(response) = resource.downcast_mut::<HostIncomingResponse>() {
        headers(&mut response.headers)
    } else if let Some(HostFutureTrailers::Done(Ok(Some(trailers)))) = resource.downcast_ref() {
        bytes_of_headers(trailers)
    } else if let Some(request) = resource.downcast_mut::<p3::Request>() {
        let authority = request.authority.as_ref().map_or(0, |name| name.as_str().len());
        let path = request.path_with_query.as_ref().map_or(0, |path| path.as_str().len());
        headers(&mut request.headers) + request.method.as_str().len() + authority + path
    } else if let Some(response) = resource.downcast_mut::<p3::Response>() {
        headers(&mut response.headers)
    } else {
        0
    }
}

/// Overhead of each field in a header map.
const FIELD_BYTES: usize = size_of::<HeaderName>() + size_of::<HeaderValue>() + 4 * size_of::<usize>();

fn bytes_of_headers(headers: &HeaderMap) -> usize {
    let texts: usize = headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
    texts + headers.capacity().max(headers.len()) * FIELD_BYTES
}

/// A header name that no map contains.
const ABSENT_FIELD: &str = "x-shoal-no-field";

/// Releases the spare capacity of a map, up to 150 KiB after fields were removed. wasmtime does not expose the map, but
/// a copy has no spare capacity.
fn shrink_to_fit(fields: &mut FieldMap, hooks: &mut dyn WasiHttpHooks) {
    if fields.capacity() == 0 {
        return;
    }
    // With two references, any change copies the map. This change removes nothing.
    let before = fields.clone();
    if let Err(FieldMapError::Immutable) = fields.remove_all(hooks, ABSENT_FIELD.to_owned()) {
        *fields = FieldMap::new_immutable(hooks, HeaderMap::clone(&before));
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http::StatusCode;
    use http_body_util::{BodyExt, Channel, Empty};
    use wasmtime::component::ResourceTable;
    use wasmtime_wasi_http::{Error, RequestOptions, WasiHttpCtx};

    use super::*;
    use crate::capabilities::http::{OutboundResponse, SendCompletion};

    /// A map with one field of `bytes` bytes; an empty map for 0.
    fn fields(bytes: usize) -> FieldMap {
        let mut fields = FieldMap::new_mutable(limits::HEADER_BYTES_MAX);
        if bytes > 0 {
            fields.append_raw(HeaderName::from_static("x-own"), HeaderValue::from_bytes(&vec![b'x'; bytes]).unwrap()).unwrap();
        }
        fields
    }

    fn body() -> WasiBody {
        Empty::new().map_err(|never| match never {}).boxed_unsync()
    }

    /// Each resource with its minimum size; header map overhead comes on top.
    #[test]
    fn measures_every_kind_of_resource() {
        let check = |resource: &mut dyn Any, least_bytes: usize| {
            let bytes = retained_bytes(resource, |_| {});
            assert!((least_bytes..=least_bytes + 1_000).contains(&bytes), "{bytes} instead of {least_bytes}");
        };
        let response = |body| HostOutgoingResponse { status: StatusCode::OK, headers: fields(3_000), body };
        let request = |body| HostOutgoingRequest {
            method: Method::Other("M".repeat(2_000)),
            scheme: None,
            authority: Some("a".repeat(3_000)),
            path_with_query: Some("p".repeat(4_000)),
            headers: fields(5_000),
            body,
        };
        let path = Some(format!("/{}", "p".repeat(2_000)).parse().unwrap());
        check(&mut 0_u64, 0);
        check(&mut fields(0), 0);
        check(&mut fields(60_000), 60_000);
        check(&mut response(None), 3_000);
        check(&mut response(Some(body())), 3_000 + limits::BODY_RETAINED_BYTES_MAX);
        check(&mut request(None), 14_000);
        check(&mut request(Some(body())), 14_000 + limits::BODY_RETAINED_BYTES_MAX);
        check(&mut HostIncomingResponse { status: 200, headers: fields(7_000), body: None }, 7_000);
        check(&mut HostFutureTrailers::Done(Ok(Some(fields(8_000).into()))), 8_000);
        check(&mut p3::Request::new(http::Method::GET, None, None, path, fields(3_000), None, body()).0, 5_000);
    }

    struct Hooks;

    impl WasiHttpHooks for Hooks {
        fn send_request(&mut self, _: Request<WasiBody>, _: Option<RequestOptions>, _: SendCompletion) -> OutboundResponse {
            unreachable!("nothing is sent")
        }
    }

    /// More maps than may have spare capacity, every second one immutable.
    #[test]
    fn measuring_preserves_header_fields() {
        let mut table = ResourceTable::new();
        let maps: Vec<_> = (0..2 * limits::HEADER_MAPS_PLANNED)
            .map(|number| {
                let mut fields = fields(1 + number);
                if number % 2 == 0 {
                    fields.set_immutable();
                }
                table.push(fields).unwrap()
            })
            .collect();
        let mut sums = RetainedMemory::default();
        assert_eq!((1..100).find(|_| sums.is_due()), Some(limits::RETAINED_MEASURE_CALLS));
        let view = WasiHttpCtxView { hooks: &mut Hooks, table: &mut table, ctx: &mut WasiHttpCtx::new() };
        assert!(sums.measure(view) > maps.len() * (maps.len() + 1) / 2);
        assert!(!sums.is_due());
        for (number, map) in maps.iter().enumerate() {
            let fields = table.get_mut(map).unwrap();
            assert_eq!((fields.len(), fields["x-own"].len()), (1, 1 + number));
            let added = fields.append_raw(HeaderName::from_static("x-more"), HeaderValue::from_static(""));
            assert_eq!(added.is_ok(), number % 2 == 1);
        }
    }

    #[test]
    fn queued_requests_count_until_sent() {
        let mut queue = QueuedRequests::default();
        assert_eq!(queue.bytes(), 0);
        let mut request = Request::get("http://one.example/path").header("x-own", "x".repeat(5_000)).body(body()).unwrap();
        let one = queue.add(&mut request);
        let other = queue.add(&mut request);
        assert!((10_000..12_000).contains(&queue.bytes()), "{}", queue.bytes());
        drop((one, other));
        assert_eq!(queue.bytes(), 0);
        // A body without a known length may be empty.
        *request.body_mut() = Channel::<Bytes, Error>::new(1).1.boxed_unsync();
        let [head, body] = queue.add(&mut request);
        assert!((5_000 + limits::BODY_RETAINED_BYTES_MAX..6_000 + limits::BODY_RETAINED_BYTES_MAX).contains(&queue.bytes()));
        drop(body);
        assert!((5_000..6_000).contains(&queue.bytes()), "{}", queue.bytes());
        drop(head);
        assert_eq!(queue.bytes(), 0);
    }
}
