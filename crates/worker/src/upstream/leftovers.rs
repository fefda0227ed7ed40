//! Finds out what an HTTP/1.1 server does with the part of a request body that a handler has not read.
//!
//! A simple server reads that part as the next request, which has passed no guard, so it must be asked to close the connection. Other
//! servers must not be asked: they would cut an upload or its response if the response comes early. An answer counts for one upload,
//! because another program may take the address of the server.

use std::sync::Arc;

use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode,
    header::{EXPECT, SERVER},
};
use http_body_util::{BodyExt as _, Limited};
use hyper::ext::ReasonPhrase;
use model::upstream::Protocol;
use tokio::time::timeout;

use super::{
    connection::Connection,
    headers,
    limits::{BUFFER_BYTES_MAX, RECOGNITION_WAIT},
    servers::Server,
};

/// The limit of Python's `http.server`.
const PYTHON_HEADERS_MAX: usize = 100;

/// Whether `server` discards leftovers, and `connection` if it can take another request.
pub async fn are_discarded(server: &Server, mut connection: Connection) -> (bool, Option<Connection>) {
    let expectation = HeaderMap::from_iter([(EXPECT, HeaderValue::from_static("shoal-upload"))]);
    let asked = async {
        let is_read = ask(server, &mut connection, expectation).await.filter(is_known_server)?.into_body();
        Some(is_read && connection.wait_until_ready().await)
    };
    let is_reusable = timeout(RECOGNITION_WAIT, asked).await.ok().flatten();
    (is_reusable.is_some(), (is_reusable == Some(true)).then_some(connection))
}

/// Whether `server` may be Python's `http.server`, in which a handler overrides `Connection: close` by answering `keep-alive`. That server
/// refuses too many headers in its own words, before it calls any code of the program.
pub async fn may_survive_close(server: Arc<Server>) -> bool {
    let padding = (0..=PYTHON_HEADERS_MAX).map(|_| (HeaderName::from_static("shoal-upload"), HeaderValue::from_static("1"))).collect();
    let asked = async { ask(&server, &mut server.connect(Protocol::Http1, true).await.ok()?, padding).await };
    // A client can keep a simple server from answering.
    let Ok(Some(answer)) = timeout(RECOGNITION_WAIT, asked).await else { return true };
    answer.extensions().get::<ReasonPhrase>().is_some_and(|reason| reason.as_bytes() == b"Too many headers")
}

/// Sends `OPTIONS /`. The body of the result says whether the whole response has been read.
async fn ask(server: &Server, connection: &mut Connection, added: HeaderMap) -> Option<Response<bool>> {
    let mut request = headers::check(&server.target, Method::OPTIONS, "/", connection.socket.own_address().ok()?).ok()?;
    request.headers_mut().extend(added);
    let (head, body) = connection.send(request, None).await.ok()?.into_parts();
    // A server logs an error when its response is not read.
    Some(Response::from_parts(head, Limited::new(body, BUFFER_BYTES_MAX).collect().await.is_ok()))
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
