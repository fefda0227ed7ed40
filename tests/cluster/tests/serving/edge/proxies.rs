//! Requests from browsers, reverse proxies in front of a node, and gRPC clients, with real processes.

use std::{convert::Infallible, sync::Arc};

use bytes::Bytes;
use cluster_tests::{DEADLINE, cluster::Cluster, eventually, guest, node::Node, raw};
use http::{HeaderValue, Request, Response, Version};
use http_body_util::{Full, channel::Channel};
use hyper::{
    body::{Body, Incoming},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Notify,
    time::timeout,
};

fn app(name: &str, extra: &str) -> String {
    format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {name}}}\nspec:\n  components:\n    web:\n      source: {}\n      \
         routes: [{{host: {name}.localhost}}]\n{extra}",
        guest(name).display()
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn keeps_path_and_client_address_behind_trusted_proxies() {
    let node = Node::start_in(tempfile::tempdir().unwrap(), &["--trusted-proxies", "127.0.0.0/8", "--public-localhost"]).await;
    node.apply(&app("hello", "")).expect(0);
    for path in ["/fit/300/https://img.example/a.png", "/bucket/reports//2026", "//signed/%7Ea%2fb"] {
        let request = Request::get(path).header("host", "hello.localhost").header("x-forwarded-for", "203.0.113.9, 127.0.0.2");
        let answer = raw::send(&node.http, request.body(Full::default()).unwrap()).await.unwrap();
        assert_eq!(answer.body, format!("Hello from Shoal! You asked for {path}\n"));
    }
    eventually("the visitor in the access log", || {
        let log = node.shoal(&["logs", "hello", "--access", "-o", "json"]).out;
        async move { (log.matches("\"client\":\"203.0.113.9\"").count() == 3).then_some(()) }
    })
    .await;
}

/// A server that answers gRPC calls with an error status in the head, and other requests at once.
struct Unimplemented {
    address: String,
    /// Notified when a head with a status was sent.
    started: Arc<Notify>,
    /// Ends the response, which has no message.
    end: Arc<Notify>,
}

impl Unimplemented {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let started = Arc::new(Notify::new());
        let end = Arc::new(Notify::new());
        let this = Self { address, started: started.clone(), end: end.clone() };
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let started = started.clone();
                let end = end.clone();
                let answer = service_fn(move |request: Request<Incoming>| {
                    let started = started.clone();
                    let end = end.clone();
                    async move {
                        let (sender, body) = Channel::<Bytes, Infallible>::new(1);
                        let mut response = Response::new(body);
                        if request.headers().get("content-type").is_some_and(|kind| kind == "application/grpc-web") {
                            response.headers_mut().insert("grpc-status", HeaderValue::from_static("12"));
                            started.notify_one();
                            tokio::spawn(async move {
                                end.notified().await;
                                drop(sender);
                            });
                        }
                        Ok::<_, Infallible>(response)
                    }
                });
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), answer));
            }
        });
        this
    }
}

/// gRPC clients read the status of such a call only from a Trailers-Only response: a head that ends the stream. One instance gets requests through
/// both gateways. Its response ends only after a later request on the same path was answered; by then the gateway has received the head.
#[tokio::test(flavor = "multi_thread")]
async fn forwards_a_grpc_error_as_a_trailers_only_response() {
    let server = Unimplemented::start().await;
    let cluster = Cluster::start(1, 1).await;
    let extra = format!("      scale: {{replicas: 1}}\n      egress: {{allow: [\"http://{}\"]}}\n", server.address);
    cluster.nodes[0].apply_with_permissions(&app("keeper", &extra)).expect(0);
    for node in &cluster.nodes {
        eventually("an answer of this gateway", || async {
            raw::get(&node.http, "keeper.localhost", "/").await.is_ok_and(|answer| answer.status == 200).then_some(())
        })
        .await;
        let stream = TcpStream::connect(&node.http).await.unwrap();
        let (mut sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        let mut ask = |kind: &str| {
            let request = Request::get(format!("http://keeper.localhost/forward?to={}", server.address)).version(Version::HTTP_2);
            tokio::spawn(sender.send_request(request.header("content-type", kind).body(Full::<Bytes>::default()).unwrap()))
        };
        let call = ask("application/grpc-web");
        timeout(DEADLINE, server.started.notified()).await.expect("the call arrives");
        assert_eq!(ask("text/plain").await.unwrap().unwrap().status(), 200);
        assert!(!call.is_finished(), "the gateway sent the head before the end of the stream");
        server.end.notify_one();
        let response = call.await.unwrap().unwrap();
        assert_eq!(response.headers().get("grpc-status").map(|status| status.as_bytes()), Some(b"12".as_slice()), "{response:?}");
        assert!(response.body().is_end_stream());
    }
}
