//! Recognizes the HTTP/1.1 servers that discard the part of a request body that a handler has not read.
//!
//! A simple server reads that part as the next request, which has passed no `auth`, so it must be asked to close the connection. Other
//! servers must not be asked: they would cut an upload or its response if the response comes early. A recognition counts for one
//! upload, because another program may take the address of the server.

use http::{
    HeaderValue, Method, Response, StatusCode,
    header::{EXPECT, SERVER},
};
use http_body_util::{BodyExt as _, Limited};
use tokio::time::{Instant, timeout};

use super::{
    connection::Connection,
    headers,
    limits::{BUFFER_BYTES_MAX, RECOGNITION_WAIT, UNRECOGNIZED_FOR},
    servers::Server,
};

/// False for a while after `server` was not recognized.
pub fn is_worth_asking(server: &Server) -> bool {
    server.unrecognized_at.lock().is_none_or(|at| at.elapsed() >= UNRECOGNIZED_FOR)
}

/// Whether `server` discards leftovers, and `connection` if it can take another request.
pub async fn recognize(server: &Server, mut connection: Connection) -> (bool, Option<Connection>) {
    let answer = timeout(RECOGNITION_WAIT, ask(server, &mut connection)).await;
    // A server that does not answer in time may only be busy.
    if let Ok(answer) = answer {
        *server.unrecognized_at.lock() = answer.is_none().then(Instant::now);
    }
    let is_reusable = answer.ok().flatten();
    (is_reusable.is_some(), (is_reusable == Some(true)).then_some(connection))
}

/// `None` unless the server is known. Otherwise, whether the connection stays open.
async fn ask(server: &Server, connection: &mut Connection) -> Option<bool> {
    let mut request = headers::check(&server.target, Method::OPTIONS, "/", connection.socket.own_address().ok()?).ok()?;
    request.headers_mut().insert(EXPECT, HeaderValue::from_static("shoal-upload"));
    let response = connection.send(request, None).await.ok()?;
    let is_known = is_known_server(&response);
    // A server logs an error when its response is not read.
    let is_read = Limited::new(response.into_body(), BUFFER_BYTES_MAX).collect().await.is_ok();
    is_known.then_some(is_read && connection.wait_until_ready().await)
}

/// Node.js, Go and gunicorn refuse an unknown expectation before they call a handler. A simple server that passes on the answer of
/// another server adds its own name.
fn is_known_server<B>(response: &Response<B>) -> bool {
    match response.headers().get_all(SERVER).iter().collect::<Vec<_>>()[..] {
        [] => response.status() == StatusCode::EXPECTATION_FAILED,
        [name] => name == "uvicorn",
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_known_only_by_its_own_answer() {
        for (status, names, expected) in [
            (417, &[][..], true),
            (405, &["uvicorn"], true),
            (200, &[], false),
            (417, &["BaseHTTP/0.6 Python/3.14"], false),
            (405, &["BaseHTTP/0.6 Python/3.14", "uvicorn"], false),
        ] {
            let response = names.iter().fold(Response::builder().status(status), |response, name| response.header(SERVER, *name));
            assert_eq!(is_known_server(&response.body(()).unwrap()), expected, "{status} {names:?}");
        }
    }
}
