//! The statuses of gRPC, which travel in a header or a trailer beside the status 200. Pure.

use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header, request::Parts};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

pub(crate) const STATUS: HeaderName = HeaderName::from_static("grpc-status");
const MESSAGE: HeaderName = HeaderName::from_static("grpc-message");

const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

pub(crate) fn is_call(request: &Parts) -> bool {
    request.method == Method::POST && has_type(&request.headers)
}

/// Not gRPC-Web, which has its trailers in the body.
pub(crate) fn has_type(headers: &HeaderMap) -> bool {
    let suffix = headers.get(header::CONTENT_TYPE).and_then(|kind| kind.as_bytes().strip_prefix(b"application/grpc"));
    suffix.is_some_and(|suffix| !suffix.starts_with(b"-"))
}

/// The status and the message for an error of the gateway.
pub(crate) fn fields(status: StatusCode, message: &str) -> HeaderMap {
    let message = HeaderValue::try_from(utf8_percent_encode(message, ESCAPED).to_string()).expect("it is escaped");
    HeaderMap::from_iter([(STATUS, status_for(status).into()), (MESSAGE, message)])
}

pub(crate) fn status(fields: &HeaderMap) -> Option<u8> {
    fields.get(STATUS)?.to_str().ok()?.parse().ok()
}

/// The name of the status in `fields`, if the server is at fault. Any client can bring about `DEADLINE_EXCEEDED` and `UNIMPLEMENTED`.
pub(crate) fn server_error(fields: &HeaderMap) -> Option<&'static str> {
    match status(fields)? {
        2 => Some("gRPC UNKNOWN"),
        13 => Some("gRPC INTERNAL"),
        14 => Some("gRPC UNAVAILABLE"),
        15 => Some("gRPC DATA_LOSS"),
        _ => None,
    }
}

/// Whether `fields` have a status that stands for 401, 403, 404 or 429.
pub(crate) fn is_refusal(fields: &HeaderMap) -> bool {
    fields.get(STATUS).is_some_and(|status| matches!(status.as_bytes(), b"5" | b"7" | b"8" | b"12" | b"16"))
}

/// Without it clients take a limit and a timeout for `UNAVAILABLE`, and repeat the call.
fn status_for(status: StatusCode) -> u16 {
    match status.as_u16() {
        401 => 16,
        403 => 7,
        404 | 405 | 501 => 12,
        408 | 504 => 4,
        413 | 429 | 431 => 8,
        502 | 503 => 14,
        _ => 13,
    }
}
