//! HTTP/1.1 to the control plane of this node, over a pool of connections to its Unix socket.

use std::{
    error::Error,
    io,
    path::{Path, PathBuf},
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{
    Request, Response, Uri,
    uri::{Authority, Scheme},
};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper_util::{
    client::legacy::Client,
    rt::{TokioExecutor, TokioIo},
};
use tokio::net::UnixStream;

use crate::limits::{CONTROL_SOCKET_IDLE_CONNECTIONS_MAX, CONTROL_SOCKET_IDLE_MAX};

/// Cheap to clone.
#[derive(Debug, Clone)]
pub struct ControlSocket {
    path: Arc<Path>,
    client: Arc<Client<Connector, Full<Bytes>>>,
}

#[derive(Debug, Clone)]
struct Connector(Arc<Path>);

impl ControlSocket {
    pub fn new(path: PathBuf) -> Self {
        let path = Arc::<Path>::from(path);
        let client = Client::builder(TokioExecutor::new())
            .pool_idle_timeout(CONTROL_SOCKET_IDLE_MAX)
            .pool_max_idle_per_host(CONTROL_SOCKET_IDLE_CONNECTIONS_MAX)
            .build(Connector(path.clone()));
        Self { path, client: Arc::new(client) }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Dropping the future or an unfinished response body closes the connection, which cancels the request.
    pub async fn send(&self, mut request: Request<Full<Bytes>>) -> io::Result<Response<Incoming>> {
        // The pool finds connections by these.
        let mut parts = std::mem::take(request.uri_mut()).into_parts();
        parts.scheme = Some(Scheme::HTTP);
        parts.authority = Some(Authority::from_static("localhost"));
        *request.uri_mut() = Uri::from_parts(parts).map_err(io::Error::other)?;
        // The pool's own message only names the step that failed.
        self.client.request(request).await.map_err(|error| io::Error::other(error.source().unwrap_or(&error).to_string()))
    }
}

impl tower::Service<Uri> for Connector {
    type Response = TokioIo<UnixStream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let path = self.0.clone();
        Box::pin(async move { UnixStream::connect(path).await.map(TokioIo::new) })
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;
    use tokio::{
        io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
        net::UnixListener,
    };

    use super::*;

    async fn read_head(connection: &mut BufReader<UnixStream>) -> String {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert_ne!(connection.read_line(&mut head).await.unwrap(), 0, "closed after `{head}`");
        }
        head
    }

    #[tokio::test]
    async fn reuses_a_connection_until_a_body_is_dropped_unfinished() {
        let directory = tempfile::tempdir().unwrap();
        let socket = ControlSocket::new(directory.path().join("control.sock"));
        let get = || socket.send(Request::get("/a?b").body(Full::default()).unwrap());
        assert!(get().await.unwrap_err().to_string().contains("No such file"));

        let listener = UnixListener::bind(socket.path()).unwrap();
        let server = async {
            let mut connection = BufReader::new(listener.accept().await.unwrap().0);
            for length in [2, 3] {
                assert!(read_head(&mut connection).await.starts_with("GET /a?b HTTP/1.1\r\n"));
                connection.write_all(format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\nok").as_bytes()).await.unwrap();
            }
            assert_eq!(connection.read_line(&mut String::new()).await.unwrap(), 0);
        };
        let client = async {
            assert_eq!(get().await.unwrap().collect().await.unwrap().to_bytes(), "ok");
            // The connection returns to the pool in a task of its own.
            tokio::task::yield_now().await;
            drop(get().await.unwrap());
        };
        tokio::join!(server, client);
    }
}
