//! Error responses of the gateway. Owns their headers and their body: one line of text, or JSON as the API has it; must
//! never contain text of the guest.

use bytes::Bytes;
use http::{HeaderValue, Response, header};
use http_body_util::Full;
use model::Code;

use crate::{
    exchange::Exchange,
    headers::PROXY_STATUS,
    protocol::grpc,
    refusal::{Refusal, SocketRefusal, Unauthorized},
};

/// Marks a response as the gateway's own, with the code that the access log has. An extension of the response, which no guest can set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ErrorCode(pub Code);

/// The response for `refusal`. `X-Request-Id` is added to every response later.
pub(crate) fn build(refusal: &Refusal, exchange: &Exchange) -> Response<Full<Bytes>> {
    let as_json = exchange.accept.as_ref().and_then(|accept| accept.to_str().ok()).is_some_and(prefers_json);
    let (body, kind) =
        if as_json { (json(refusal, exchange), "application/json") } else { (text(refusal, exchange), "text/plain; charset=utf-8") };
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = refusal.status();
    response.extensions_mut().insert(ErrorCode(refusal.logged_code()));
    let headers = response.headers_mut();
    let error = refusal.proxy_error().map(|error| format!(" error={error};")).unwrap_or_default();
    let status = format!("shoal;{error} details=\"{}\"", refusal.details());
    headers.insert(PROXY_STATUS, HeaderValue::from_str(&status).expect("codes and error types are ASCII"));
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    headers.insert(header::VARY, HeaderValue::from_static("accept"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.extend(match refusal {
        Refusal::HttpsOnly { location } => Some((header::LOCATION, location.clone())),
        // RFC 6750, section 3.
        Refusal::Unauthorized(Unauthorized::NoKey | Unauthorized::NoToken) => {
            Some((header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer")))
        }
        Refusal::Unauthorized(_) => Some((header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer error=\"invalid_token\""))),
        Refusal::Socket(SocketRefusal::Version) => Some((header::SEC_WEBSOCKET_VERSION, HeaderValue::from_static("13"))),
        _ => None,
    });
    if let Some(seconds) = refusal.retry_after() {
        headers.insert(header::RETRY_AFTER, seconds);
    }
    if let Some(methods) = allowed(refusal) {
        headers.insert(header::ALLOW, methods);
    }
    if exchange.is_grpc {
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        headers.extend(grpc::fields(refusal.status(), text(refusal, exchange).trim_end()));
        // Clients read the status from the head only if that ends the stream.
        *response.body_mut() = Full::default();
    }
    if refusal.closes_connection() && exchange.connection.is_h1() {
        close_connection(&mut response, exchange);
    }
    response
}

/// Adds `Connection: close`.
pub(crate) fn close_connection<B>(response: &mut Response<B>, exchange: &Exchange) {
    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    // For an HTTP/1.0 client that asks for keep-alive, hyper adds `keep-alive` unless the response has the same
    // version.
    *response.version_mut() = exchange.version;
}

fn text(refusal: &Refusal, exchange: &Exchange) -> String {
    format!("{}: {} (request {})\n", refusal.code(), refusal.message(), exchange.id)
}

fn json(refusal: &Refusal, exchange: &Exchange) -> String {
    let details = serde_json::json!({ "requestId": &**exchange.id.text() });
    let error = serde_json::json!({ "code": refusal.code().as_str(), "message": refusal.message(), "help": "", "details": details });
    serde_json::json!({ "error": error }).to_string()
}

/// Whether `Accept` (RFC 9110, section 12.5.1) prefers JSON to text. `*/*` alone selects text.
fn prefers_json(accept: &str) -> bool {
    let mut json = 0.0_f32;
    let mut text = 0.0_f32;
    for range in accept.split(',') {
        let mut parts = range.split(';').map(str::trim);
        let kind = parts.next().unwrap_or_default().to_ascii_lowercase();
        let weight = parts.find_map(|part| part.strip_prefix("q=").or_else(|| part.strip_prefix("Q=")));
        let weight = weight.map_or(1.0, |weight| weight.parse().unwrap_or(0.0));
        if kind == "application/json" || (kind.starts_with("application/") && kind.ends_with("+json")) {
            json = json.max(weight);
        } else if matches!(kind.as_str(), "text/plain" | "text/html" | "text/*") {
            text = text.max(weight);
        }
    }
    json > 0.0 && json >= text
}

/// `Allow`, which a 405 must have (RFC 9110, section 15.5.6).
fn allowed(refusal: &Refusal) -> Option<HeaderValue> {
    match refusal {
        Refusal::MethodNotAllowed(methods) => {
            let names: Vec<_> = methods.iter().map(http::Method::as_str).collect();
            Some(HeaderValue::from_str(&names.join(", ")).expect("methods are tokens"))
        }
        Refusal::Connect => Some(HeaderValue::from_static("GET, HEAD, POST, PUT, DELETE, OPTIONS, PATCH")),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefers_json_by_accept_weight() {
        let check = |accept: &str, expected: bool| assert_eq!(prefers_json(accept), expected, "{accept}");
        check("application/json", true);
        check("application/json, text/plain, */*", true);
        check("application/problem+json", true);
        check("APPLICATION/JSON;q=0.5", true);
        check("text/plain;q=0.5, application/json;q=0.9", true);
        check("text/plain, application/json;q=0.9", false);
        check("text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8", false);
        check("*/*", false);
        check("application/*", false);
        check("application/json;q=0", false);
        check("application/json;q=x", false);
        check("", false);
    }
}
