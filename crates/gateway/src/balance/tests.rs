//! Requests for a component without an instance, sent through a whole gateway.

use http_body_util::Full;
use model::{
    app::Https,
    id::{ComponentId, RevisionNumber},
};
use prometheus_client::registry::Registry;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    task::JoinHandle,
};

use super::*;
use crate::{
    balance::remote::RemoteEndpoints,
    config::{Config, Handle},
    limits::Limits,
    request::LocalRequest,
    table::{Endpoint, Instances, RouteRule, RoutingTable, builder::TableBuilder},
    telemetry::{access::NoAccessLog, metrics::Metrics},
};

/// Timeout of every event that a test waits for.
const DEADLINE: Duration = Duration::from_secs(20);

/// Longer than any test runs, so that no queue wait expires.
const QUEUE_WAIT: Duration = Duration::from_secs(3600);

fn component() -> ComponentId {
    "hello/web".parse().expect("a valid id")
}

async fn hello(_: LocalRequest) -> Result<Response<Full<Bytes>>, CallError> {
    Ok(Response::new(Full::new(Bytes::from_static(b"hello"))))
}

fn start() -> Handle {
    let config = Config {
        listener: Some(std::net::TcpListener::bind("127.0.0.1:0").expect("a free port")),
        tls: None,
        backend: tower::service_fn(hello),
        trusted_proxies: Vec::new(),
        limits: Limits::standard(),
        own_spans: None,
        access_log: Arc::new(NoAccessLog),
        metrics: Metrics::register(&mut Registry::default()),
    };
    let (gateway, handle) = config.bind().expect("a fresh socket");
    tokio::spawn(gateway.run(std::future::pending()));
    handle
}

/// A table that routes all requests to `revision`, with `ready` local instances if the node has an assignment.
fn table(revision: u64, ready: Option<u32>) -> Arc<RoutingTable> {
    let component = component();
    let revision = RevisionNumber(revision);
    let mut builder = TableBuilder::new();
    if let Some(count) = ready {
        let endpoints = (1..=count).map(|ordinal| Endpoint { ordinal, capacity: 1 }).collect();
        builder.instances(Instances { component: component.clone(), revision, queue_length: 9, queue_wait: QUEUE_WAIT, endpoints });
    }
    let rule = RouteRule {
        component,
        revision,
        host: "*".to_owned(),
        path: "/".to_owned(),
        exact: false,
        parameters: false,
        methods: Vec::new(),
        headers: Vec::new(),
        rewrite: None,
        timeout: QUEUE_WAIT,
        idle_timeout: QUEUE_WAIT,
        max_body_bytes: 0,
        https: Https::Both,
        privacy: Default::default(),
        policy: None,
        site: None,
        is_upstream: false,
        listens: false,
        behind: None,
        targets: Vec::new(),
    };
    builder.route(rule).expect("a valid route");
    builder.build()
}

/// `revision` as the control plane lists it: no instance on another node, and a queue of this length.
fn listed(revision: u64, queue_length: u32) -> Vec<RemoteEndpoints> {
    let component = component();
    let revision = RevisionNumber(revision);
    vec![RemoteEndpoints { component, revision, max_in_flight: 1, queue_length, queue_wait: QUEUE_WAIT, nodes: Vec::new() }]
}

/// `revision` after the control plane removed it from the list.
fn unlisted(revision: u64) -> Vec<RemoteEndpoints> {
    listed(revision, 0).into_iter().map(|listed| RemoteEndpoints { max_in_flight: 0, queue_wait: Duration::ZERO, ..listed }).collect()
}

/// Sends a request; the task returns the whole response.
fn send_request(handle: &Handle) -> JoinHandle<String> {
    let address = handle.address().unwrap();
    tokio::spawn(async move {
        let mut stream = TcpStream::connect(address).await.expect("the gateway listens");
        stream.write_all(b"GET / HTTP/1.1\r\nHost: hello.localhost\r\nConnection: close\r\n\r\n").await.expect("it reads");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.expect("it answers");
        answer
    })
}

async fn answer(call: JoinHandle<String>) -> String {
    tokio::time::timeout(DEADLINE, call).await.expect("an answer in time").expect("no panic")
}

async fn wait_for_queued(handle: &Handle, count: u32) {
    let waiting = async {
        while handle.load_stats().iter().map(|load| load.waiting).sum::<u32>() != count {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(DEADLINE, waiting).await.expect("requests that wait");
}

fn check_scaled_to_0(answer: &str) {
    assert!(answer.starts_with("HTTP/1.1 503 ") && answer.contains("details=\"E0503\""), "{answer}");
    assert!(answer.contains("\r\n\r\nE0503: no instance of the component is ready: it is scaled to 0 or deleted (request "), "{answer}");
}

/// Goal: no request waits for a component that is scaled to 0. Method: the last instance is stopping, so its queue
/// settings are still in the table.
#[tokio::test]
async fn refuses_requests_at_once_when_scaled_to_0() {
    let handle = start();
    handle.set_remote_endpoints(listed(1, 9));
    handle.publish(table(1, Some(1)));
    assert!(answer(send_request(&handle)).await.ends_with("hello"));
    handle.publish(table(1, Some(0)));
    let early = send_request(&handle);
    wait_for_queued(&handle, 1).await;
    handle.set_remote_endpoints(listed(1, 0));
    check_scaled_to_0(&answer(early).await);
    check_scaled_to_0(&answer(send_request(&handle)).await);
    let why = handle.why(&http::Method::GET, "hello.localhost/");
    let last = why.steps.last().map(|step| step.message.as_str());
    assert_eq!(last, Some("`hello/web` is scaled to 0: its requests are refused at once"));
    handle.publish(table(1, None));
    check_scaled_to_0(&answer(send_request(&handle)).await);

    // After scaling up, requests wait for the first instance.
    handle.set_remote_endpoints(listed(1, 9));
    let early = send_request(&handle);
    wait_for_queued(&handle, 1).await;
    handle.publish(table(1, Some(1)));
    assert!(answer(early).await.ends_with("hello"));
}

/// Goal: a component without a queue is not reported as scaled to 0 while its first instance starts.
#[tokio::test]
async fn reports_no_instance_when_it_never_had_a_queue() {
    let handle = start();
    handle.set_remote_endpoints(listed(1, 0));
    handle.publish(table(1, None));
    let refused = answer(send_request(&handle)).await;
    assert!(refused.contains("E0503: no instance of the component is ready; waited "), "{refused}");
}

/// Goal: no request fails in a rollout when the control plane removes the old revision before the routes change.
#[tokio::test]
async fn queues_requests_of_an_unlisted_revision_until_the_next_table() {
    for queue_length in [9, 0] {
        let handle = start();
        handle.set_remote_endpoints(listed(1, queue_length));
        handle.publish(table(1, None));
        handle.set_remote_endpoints(unlisted(1));
        let early = send_request(&handle);
        wait_for_queued(&handle, 1).await;
        handle.publish(table(2, Some(1)));
        assert!(answer(early).await.ends_with("hello"));
    }
}

/// Goal: no request fails in a rollout when the routes change before the control plane lists the new revision.
#[tokio::test]
async fn queues_requests_of_a_revision_that_is_not_listed_yet() {
    let handle = start();
    handle.set_remote_endpoints(listed(1, 9));
    handle.publish(table(2, None));
    let early = send_request(&handle);
    wait_for_queued(&handle, 1).await;
    handle.set_remote_endpoints(listed(2, 9));
    handle.publish(table(2, Some(1)));
    assert!(answer(early).await.ends_with("hello"));
}
