//! Recognizes the HTTP/1.1 servers that discard the part of a request body that a handler has not read.
//!
//! A simple server reads that part as the next request, which has passed no `auth`, so it must be asked to close the connection. Other
//! servers must not be asked: they would cut an upload whose response ends early. Only the server itself can tell, not a handler, and
//! its answer counts only for its connection, because another program may take its address.

use http::{
    HeaderValue, Method, Response, StatusCode,
    header::{EXPECT, SERVER},
};
use http_body_util::{BodyExt as _, Limited};
use tokio::time::Instant;

use super::{
    connection::Connection,
    headers,
    limits::{BUFFER_BYTES_MAX, UNRECOGNIZED_FOR},
    servers::Server,
};

/// False while the last answer of `server` is recent, and has not been recognized.
pub fn is_worth_asking(server: &Server) -> bool {
    server.unrecognized_at.lock().is_none_or(|at| at.elapsed() >= UNRECOGNIZED_FOR)
}

/// Returns `connection`, ready for the next request, if its server discards leftovers.
pub async fn recognize(server: &Server, mut connection: Connection) -> Option<Connection> {
    let mut request = headers::check(&server.target, Method::OPTIONS, "/", connection.socket.own_address().ok()?).ok()?;
    request.headers_mut().insert(EXPECT, HeaderValue::from_static("shoal-upload"));
    let response = connection.send(request, None).await.ok()?;
    let is_known = is_known_server(&response);
    // A server logs an error when its response is not read.
    let is_read = Limited::new(response.into_body(), BUFFER_BYTES_MAX).collect().await.is_ok();
    let is_usable = is_known && is_read && connection.wait_until_ready().await;
    *server.unrecognized_at.lock() = (!is_usable).then(Instant::now);
    is_usable.then_some(connection)
}

/// A server that refuses an unknown expectation, as Node.js does, frames requests before it calls a handler. So does gunicorn.
fn is_known_server<B>(response: &Response<B>) -> bool {
    let is_gunicorn = response.headers().get(SERVER).is_some_and(|name| name.as_bytes().starts_with(b"gunicorn"));
    response.status() == StatusCode::EXPECTATION_FAILED || is_gunicorn
}
