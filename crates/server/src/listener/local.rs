//! Serves plain HTTP for clients on this machine. Uses hyper directly, because `axum::serve` has no header timeout.

use axum::{Router, http::Request, serve::Listener};
use hyper::{body::Incoming, server::conn::http1};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    server::graceful::GracefulShutdown,
};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use crate::listener::{
    connection_slots::{ConnectionOwner, ConnectionSlots},
    limits::{CONNECTIONS_MAX, HEADER_READ_MAX},
    local_client::LocalClient,
};

/// Serves until `stop`, then drains open requests. `client` reads the client of each connection.
pub async fn serve<L: Listener>(from: (L, impl Fn(&L::Io) -> LocalClient), router: Router, stop: CancellationToken) {
    serve_with_slots(ConnectionSlots::new(CONNECTIONS_MAX, CONNECTIONS_MAX), from, router, stop).await;
}

async fn serve_with_slots<L: Listener>(
    mut slots: ConnectionSlots,
    (mut listener, client): (L, impl Fn(&L::Io) -> LocalClient),
    router: Router,
    stop: CancellationToken,
) {
    let graceful = GracefulShutdown::new();
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => break,
            Some(_) = connections.join_next() => {}
            (stream, _) = listener.accept() => {
                let owner = ConnectionOwner::default();
                let known = owner.clone();
                let router = router.clone();
                let client = client(&stream);
                let watcher = graceful.watcher();
                let task = connections.spawn(async move {
                    let source = client.identify().await;
                    // The limit per client applies to local users too, so that none of them can lock out the owner.
                    if let Some(source) = source {
                        known.set(&source.to_string());
                    }
                    let service = hyper::service::service_fn(move |mut request: Request<Incoming>| {
                        // Not as a layer, which would copy the routes for every connection and request.
                        if let Some(source) = source {
                            let source = source.of_request(request.headers());
                            request.extensions_mut().insert(source);
                        }
                        let waiting = known.begin_request();
                        let answer = router.clone().oneshot(request);
                        async move {
                            let _waiting = waiting;
                            answer.await
                        }
                    });
                    let connection = http1::Builder::new()
                        .timer(TokioTimer::new())
                        .header_read_timeout(HEADER_READ_MAX)
                        .serve_connection(TokioIo::new(stream), service);
                    if let Err(error) = watcher.watch(connection).await {
                        tracing::debug!(error = %error, "a connection ended with an error");
                    }
                });
                slots.add(task, owner);
            }
        }
    }
    drop(listener);
    graceful.shutdown().await;
    while connections.join_next().await.is_some() {}
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use axum::routing::get;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::{TcpListener, TcpStream},
        time::timeout,
    };
    use tokio_util::task::AbortOnDropHandle;

    use super::*;

    #[tokio::test]
    async fn evicts_idle_connections_when_full() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound");
        let router = Router::new().route("/", get(|| async { "in" }));
        let served =
            serve_with_slots(ConnectionSlots::new(2, 2), (listener, |_: &_| LocalClient::Unchecked), router, CancellationToken::new());
        let _served = AbortOnDropHandle::new(tokio::spawn(served));
        let connect = async || TcpStream::connect(address).await.expect("it listens");
        let mut first = connect().await;
        let _second = connect().await;
        let mut third = connect().await;
        let read_all = async |stream: &mut TcpStream| {
            let mut answer = Vec::new();
            // The connection may be closed or reset.
            let _ = timeout(Duration::from_secs(20), stream.read_to_end(&mut answer)).await.expect("it ends");
            String::from_utf8_lossy(&answer).into_owned()
        };
        assert_eq!(read_all(&mut first).await, "");
        third.write_all(b"GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").await.expect("it reads");
        assert!(read_all(&mut third).await.starts_with("HTTP/1.1 200"));
    }
}
