//! Finds out what an HTTP/1.1 server does with the part of a request body that a handler has not read.
//!
//! A simple server reads that part as the next request, which has passed no guard, so it must be asked to close the connection. Other
//! servers must not be asked: they would cut an upload or its response if the response comes early. An answer counts for one upload,
//! because another program may take the address of the server.

use http::{
    HeaderValue, Method, Response, StatusCode,
    header::{DATE, EXPECT, SERVER},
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

/// These servers start a response as `http.server` does, and obey `Connection: close`.
const LOOK_ALIKES: [&str; 5] = ["nginx", "openresty", "gunicorn", "Werkzeug", "Jetty"];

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

/// Node.js, Go and gunicorn refuse an unknown expectation before they call a handler. A program may rename `http.server`, which is
/// therefore known by its first two headers, or by its answer to a method without a handler.
fn of_answer<B>(response: &Response<B>) -> Leftovers {
    let names: Vec<&str> = response.headers().get_all(SERVER).iter().map(|name| name.to_str().unwrap_or_default()).collect();
    let starts_alike = response.headers().keys().take(2).eq([&SERVER, &DATE]);
    let is_look_alike = names.first().is_some_and(|name| LOOK_ALIKES.iter().any(|known| name.starts_with(known)));
    let reason = response.extensions().get::<ReasonPhrase>().map(ReasonPhrase::as_bytes).unwrap_or_default();
    match names[..] {
        [] if response.status() == StatusCode::EXPECTATION_FAILED => Leftovers::Discarded,
        ["uvicorn"] => Leftovers::Discarded,
        _ if starts_alike && !is_look_alike || reason.starts_with(b"Unsupported method (") => Leftovers::MayRun,
        _ => Leftovers::EndWithConnection,
    }
}

#[cfg(test)]
mod tests {
    use super::{Leftovers::*, *};

    #[test]
    fn a_server_is_known_only_by_its_own_answer() {
        for (status, headers, expected) in [
            (417, "date:1", Discarded),
            (405, "date:1 server:uvicorn", Discarded),
            (200, "date:1", EndWithConnection),
            (417, "date:1 server:Apache/2.4", EndWithConnection),
            (405, "server:nginx/1.28 date:1", EndWithConnection),
            (417, "server:BaseHTTP/0.6 date:1", MayRun),
            (200, "server: date:1 connection:keep-alive", MayRun),
            (405, "server:Own date:1 server:uvicorn", MayRun),
        ] {
            let pairs = headers.split(' ').filter_map(|header| header.split_once(':'));
            let response = pairs.fold(Response::builder().status(status), |response, (name, value)| response.header(name, value));
            assert_eq!(of_answer(&response.body(()).unwrap()), expected, "{status} {headers}");
        }
    }
}
