//! Finds out what an HTTP/1.1 server does with the part of a request body that a handler has not read.
//!
//! A simple server reads that part as the next request, which has passed no guard, so it must be asked to close the connection. Other
//! servers must not be asked: they would cut an upload or its response if the response comes early. An answer counts for one upload,
//! because another program may take the address of the server.

use http::{
    HeaderValue, Method, Response, StatusCode,
    header::{EXPECT, SERVER},
};
use http_body_util::{BodyExt as _, Limited};
use hyper::ext::ReasonPhrase;
use tokio::time::timeout;

use super::{
    connection::Connection,
    headers,
    limits::{BUFFER_BYTES_MAX, RECOGNITION_WAIT},
    servers::Server,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leftovers {
    Discarded,
    /// The server reads no further request after `Connection: close`.
    EndWithConnection,
    /// In Python's `http.server`, a handler that answers `Connection: keep-alive` overrides that header.
    MayRun,
}

/// Also returns `connection` if it can take another request.
pub async fn recognize(server: &Server, mut connection: Connection) -> (Leftovers, Option<Connection>) {
    // A client can keep a simple server from answering.
    let answer = timeout(RECOGNITION_WAIT, ask(server, &mut connection)).await.ok().flatten();
    let (leftovers, is_open) = answer.unwrap_or((Leftovers::MayRun, false));
    (leftovers, is_open.then_some(connection))
}

/// Also returns whether the connection stays open.
async fn ask(server: &Server, connection: &mut Connection) -> Option<(Leftovers, bool)> {
    let mut request = headers::check(&server.target, Method::OPTIONS, "/", connection.socket.own_address().ok()?).ok()?;
    request.headers_mut().insert(EXPECT, HeaderValue::from_static("shoal-upload"));
    let response = connection.send(request, None).await.ok()?;
    let leftovers = of_answer(&response);
    // A server logs an error when its response is not read.
    let is_read = Limited::new(response.into_body(), BUFFER_BYTES_MAX).collect().await.is_ok();
    Some((leftovers, leftovers == Leftovers::Discarded && is_read && connection.wait_until_ready().await))
}

/// Node.js, Go and gunicorn refuse an unknown expectation before they call a handler. A simple server that passes on the answer of
/// another server adds its own name.
fn of_answer<B>(response: &Response<B>) -> Leftovers {
    let is_simple = |name: &str| match name.split('/').next() {
        Some("BaseHTTP" | "SimpleHTTP") => true,
        // It is built on `http.server`, but reads the rest of a body and closes the connection.
        Some("Werkzeug") => false,
        _ => name.rsplit(' ').next().is_some_and(|last| last.starts_with("Python/")),
    };
    if response.extensions().get::<ReasonPhrase>().is_some_and(|reason| reason.as_bytes().starts_with(b"Unsupported method (")) {
        return Leftovers::MayRun;
    }
    match response.headers().get_all(SERVER).iter().map(|name| name.to_str().unwrap_or_default()).collect::<Vec<_>>()[..] {
        [] if response.status() == StatusCode::EXPECTATION_FAILED => Leftovers::Discarded,
        ["uvicorn"] => Leftovers::Discarded,
        [first, ..] if is_simple(first) => Leftovers::MayRun,
        _ => Leftovers::EndWithConnection,
    }
}

#[cfg(test)]
mod tests {
    use super::{Leftovers::*, *};

    #[test]
    fn a_server_is_known_only_by_its_own_answer() {
        for (status, names, expected) in [
            (417, &[][..], Discarded),
            (405, &["uvicorn"], Discarded),
            (200, &[], EndWithConnection),
            (417, &["Apache/2.4"], EndWithConnection),
            (417, &["Python/3.14 aiohttp/3.13"], EndWithConnection),
            (200, &["Werkzeug/3.1 Python/3.14"], EndWithConnection),
            (417, &["BaseHTTP/0.6"], MayRun),
            (405, &["Own Python/3.14", "uvicorn"], MayRun),
        ] {
            let response = names.iter().fold(Response::builder().status(status), |response, name| response.header(SERVER, *name));
            assert_eq!(of_answer(&response.body(()).unwrap()), expected, "{status} {names:?}");
        }
    }
}
