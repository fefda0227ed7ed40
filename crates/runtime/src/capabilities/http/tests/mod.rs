//! Tests outgoing requests against local servers.

mod client;
mod destination;
mod tls;

use std::{
    convert::Infallible,
    io,
    net::{IpAddr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use model::egress::Egress;
use tokio::{net::TcpListener, sync::Semaphore, sync::watch};
use tokio_util::task::TaskTracker;
use wasmtime_wasi_http::{Error, RequestOptions, WasiBody};

use super::{
    bodies::RequestBody,
    client::{EgressClient, EgressFailure},
    cluster::ClusterSockets,
    destination::EgressDenial,
    http_context::HttpContext,
};
use crate::limits;

/// A server on its own port. Ends with the tokio runtime of the test.
struct Server {
    address: SocketAddr,
    /// Accepted connections.
    connections: Arc<AtomicUsize>,
    /// Open connections.
    open: watch::Receiver<usize>,
}

impl Server {
    /// Responds to every request with the result of `answer`.
    async fn start<F, A>(answer: F) -> Self
    where
        F: Fn(Request<Incoming>) -> A + Clone + Send + Sync + 'static,
        A: Future<Output = Response<WasiBody>> + Send + 'static,
    {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (opened, open) = watch::channel(0);
        let opened = Arc::new(opened);
        let connections = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&connections);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                opened.send_modify(|open| *open += 1);
                count.fetch_add(1, SeqCst);
                let answer = answer.clone();
                let opened = Arc::clone(&opened);
                tokio::spawn(async move {
                    let service = service_fn(move |request| {
                        let response = answer(request);
                        async move { Ok::<_, Infallible>(response.await) }
                    });
                    let _ = auto::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await;
                    opened.send_modify(|open| *open -= 1);
                });
            }
        });
        Self { address, connections, open }
    }

    /// Responds with the request line and the headers.
    async fn hello() -> Self {
        Self::start(|request| async move {
            let headers: Vec<_> = request.headers().iter().map(|(name, value)| format!("{name}: {}", value.to_str().unwrap())).collect();
            text(&format!("{} {}\n{}\n", request.method(), request.uri(), headers.join("\n")))
        })
        .await
    }

    fn url(&self, host: &str) -> String {
        format!("http://{host}:{}/path?query", self.address.port())
    }

    fn rule(&self, host: &str) -> String {
        format!("http://{host}:{}", self.address.port())
    }
}

fn text(text: &str) -> Response<WasiBody> {
    Response::new(body(text))
}

fn body(text: &str) -> WasiBody {
    Full::new(Bytes::copy_from_slice(text.as_bytes())).map_err(|never| match never {}).boxed_unsync()
}

fn http_context() -> Arc<HttpContext> {
    Arc::new(HttpContext::new(Arc::default(), TaskTracker::new(), 1))
}

/// A context in which `resolve` replaces the system resolver.
fn http_context_with_resolver<R>(cluster: &Arc<ClusterSockets>, resolve: R) -> Arc<HttpContext>
where
    R: Fn(&str) -> io::Result<Vec<IpAddr>> + Send + Sync + 'static,
{
    let mut context = HttpContext::new(Arc::clone(cluster), TaskTracker::new(), 1);
    context.resolver = Box::new(resolve);
    Arc::new(context)
}

fn client_with_rules(rules: &[String]) -> EgressClient {
    client_with_context(http_context(), rules)
}

fn client_with_context(context: Arc<HttpContext>, rules: &[String]) -> EgressClient {
    let allow = rules.iter().map(|rule| rule.parse().unwrap()).collect();
    EgressClient::new(Arc::new(Egress::allowing(allow)), None, context)
}

async fn permit_of(permits: Arc<Semaphore>) -> tokio::sync::OwnedSemaphorePermit {
    permits.acquire_owned().await.unwrap()
}

async fn request_permits() -> tokio::sync::OwnedSemaphorePermit {
    permit_of(Arc::new(Semaphore::new(1))).await
}

async fn send(
    client: &EgressClient,
    request: Request<WasiBody>,
    options: Option<RequestOptions>,
) -> Result<Response<WasiBody>, EgressFailure> {
    client.send((request, None), options, request_permits(), [(), ()], || {}).await
}

/// The response text or the error.
async fn get(client: &EgressClient, url: &str) -> Result<String, String> {
    let request = Request::get(url).body(body("")).unwrap();
    match send(client, request, None).await {
        Ok(response) => Ok(String::from_utf8(response.into_body().collect().await.unwrap().to_bytes().to_vec()).unwrap()),
        Err(failure) => Err(failure_text(failure)),
    }
}

fn failure_text(failure: EgressFailure) -> String {
    match failure {
        EgressFailure::Denied(EgressDenial::NoRule) => "denied".to_owned(),
        EgressFailure::Denied(EgressDenial::Address { address, why, .. }) => format!("denied: {address} is {why}"),
        EgressFailure::Denied(EgressDenial::Blocked { address }) => format!("closed: {address}"),
        EgressFailure::Denied(EgressDenial::PossiblyBlocked { address }) => format!("doubtful: {address}"),
        EgressFailure::Failed(error, _) => format!("{error:?}"),
    }
}

fn failed(result: Result<Response<WasiBody>, EgressFailure>) -> Error {
    match result {
        Err(EgressFailure::Failed(error, _)) => error,
        Err(EgressFailure::Denied(denied)) => panic!("{denied:?}"),
        Ok(response) => panic!("{}", response.status()),
    }
}

#[test]
fn a_large_node_allows_more_connections_within_the_bound_of_the_plan() {
    let context = Arc::new(HttpContext::new(Arc::default(), TaskTracker::new(), 4));
    assert_eq!(context.connections.available_permits(), 8_192);
    let (http, tcp) = ("https://api.example", "tcp://db.example:5432");
    for (rule, sandboxes, expected) in [(http, None, 1_024), (tcp, Some(8), 1_024), (tcp, Some(9), 256), (tcp, None, 256)] {
        let reuse = model::app::Reuse { mode: Some(model::app::ReuseMode::Serial), sandboxes, ..Default::default() };
        let client = EgressClient::new(Arc::new(Egress::allowing(vec![rule.parse().unwrap()])), Some(&reuse), Arc::clone(&context));
        assert_eq!(client.connections_max, expected, "{rule}, {sandboxes:?}");
    }
}

#[tokio::test]
async fn only_grpc_uses_http_2_without_tls() {
    let server = Server::start(|request| async move { text(&format!("{:?}", request.version())) }).await;
    let client = client_with_rules(&[server.rule("127.0.0.1")]);
    for (kind, expected) in [
        ("application/grpc", "HTTP/2.0"),
        ("application/grpc+proto", "HTTP/2.0"),
        ("application/grpc-web", "HTTP/1.1"),
        ("text/plain", "HTTP/1.1"),
    ] {
        let request = Request::post(server.url("127.0.0.1")).header("content-type", kind).body(body("")).unwrap();
        let response = send(&client, request, None).await.map_err(failure_text).unwrap();
        assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), expected, "{kind}");
    }
}
