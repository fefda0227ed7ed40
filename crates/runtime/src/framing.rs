//! Checks the frames that a server has written: an upstream, or a program with `listen`.

use std::error::Error as _;

use http::{
    HeaderValue, Response, StatusCode,
    header::{CONTENT_LENGTH, TRANSFER_ENCODING},
};

/// Why a client could frame `response` differently than the node.
pub fn fault<B>(response: &Response<B>, is_tunnel: bool) -> Option<&'static str> {
    let mut lengths = response.headers().get_all(CONTENT_LENGTH).iter();
    let mut encodings = response.headers().get_all(TRANSFER_ENCODING).iter();
    let is_number = |value: &HeaderValue| (1..20).contains(&value.len()) && value.as_bytes().iter().all(u8::is_ascii_digit);
    Some(match (lengths.next(), encodings.next()) {
        _ if response.status() == StatusCode::SWITCHING_PROTOCOLS && !is_tunnel => "status 101 without a request to upgrade",
        (Some(_), Some(_)) => "both Content-Length and Transfer-Encoding",
        (Some(length), None) if !is_number(length) || lengths.next().is_some() => "Content-Length is not one number",
        (None, Some(encoding)) if !encoding.as_bytes().eq_ignore_ascii_case(b"chunked") || encodings.next().is_some() => {
            "Transfer-Encoding is not `chunked`"
        }
        _ => return None,
    })
}

/// Whether an HTTP/2 request has failed before its server could process it, so that it may be sent again (RFC 9113, section 8.7).
/// h2 reports a server's GOAWAY only to the streams that the server has excluded.
pub fn is_unprocessed(error: &hyper::Error) -> bool {
    let is_refusal = |cause: &h2::Error| cause.is_remote() && (cause.is_go_away() || cause.reason() == Some(h2::Reason::REFUSED_STREAM));
    error.is_canceled() || error.source().and_then(|cause| cause.downcast_ref()).is_some_and(is_refusal)
}

/// Whether `response` must have no body, but suggests that a careless server may send a body anyway. The next client on the
/// connection would receive that body as its response.
pub fn may_precede_stray_body<B>(response: &Response<B>) -> bool {
    let headers = response.headers();
    let declares_body = || headers.contains_key(TRANSFER_ENCODING) || headers.get(CONTENT_LENGTH).is_some_and(|length| length != "0");
    matches!(response.status(), StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED) && declares_body()
}
