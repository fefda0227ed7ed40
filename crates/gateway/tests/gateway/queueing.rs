//! Queueing over HTTP/2, and slots that become free when clients disconnect.

use bytes::Bytes;
use gateway::{Instances, TableBuilder};
use http::{Request, Response, StatusCode, Version};
use http_body_util::{BodyExt as _, Empty};
use hyper::{
    body::Incoming,
    client::conn::http2::{self, SendRequest},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::{sync::Semaphore, task::JoinHandle};

use crate::support::{Bench, BenchOptions, Stub, get, one_endpoint, rule, table, wait_until, with_deadline};

fn gated() -> Bench {
    let stub = Stub { gate: Some(Semaphore::new(0)), ..Stub::default() };
    Bench::with(BenchOptions { stub, table: table(&one_endpoint(1), |_| {}), ..BenchOptions::default() })
}

fn open(bench: &Bench, count: usize) {
    bench.stub.gate.as_ref().expect("a gate").add_permits(count);
}

fn waiting(bench: &Bench) -> Option<f64> {
    bench.metric("gateway_queue_depth{namespace=\"default\",app=\"hello\",component=\"web\"}")
}

fn refused(bench: &Bench, reason: &str) -> Option<f64> {
    bench.metric(&format!("gateway_requests_refused_total{{namespace=\"default\",app=\"hello\",component=\"web\",reason=\"{reason}\"}}"))
}

type Call = JoinHandle<Result<Response<Incoming>, hyper::Error>>;

async fn h2(bench: &Bench) -> SendRequest<Empty<Bytes>> {
    let stream = bench.connect().await.stream;
    let (sender, connection) =
        with_deadline("a handshake", http2::handshake(TokioExecutor::new(), TokioIo::new(stream))).await.expect("HTTP/2");
    tokio::spawn(connection);
    sender
}

async fn call(sender: &mut SendRequest<Empty<Bytes>>) -> Call {
    with_deadline("a stream", sender.ready()).await.expect("the connection is open");
    let request = Request::get("http://hello.localhost/wait").version(Version::HTTP_2).body(Empty::new()).expect("a request");
    tokio::spawn(sender.send_request(request))
}

async fn answer(call: Call) -> (StatusCode, String) {
    let response = with_deadline("an answer", call).await.expect("no panic").expect("a response");
    let status = response.status();
    let body = with_deadline("a body", response.into_body().collect()).await.expect("a whole body").to_bytes();
    (status, String::from_utf8(body.to_vec()).expect("text"))
}

#[tokio::test]
async fn queues_http_2_streams_separately() {
    let bench = gated();
    let mut sender = h2(&bench).await;
    let first = call(&mut sender).await;
    wait_until("a request in flight", || bench.calls() == 1).await;
    let leaving = call(&mut sender).await;
    wait_until("one waits", || waiting(&bench) == Some(1.0)).await;
    let second = call(&mut sender).await;
    wait_until("two wait", || waiting(&bench) == Some(2.0)).await;
    let (status, body) = answer(call(&mut sender).await).await;
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
    assert!(body.starts_with("E0504: the request queue of the component is full"), "{body}");
    assert_eq!((refused(&bench, "queue-full"), refused(&bench, "queue-wait")), (Some(1.0), None));
    // A reset stream leaves the queue; the connection and its other streams stay.
    leaving.abort();
    wait_until("one waits", || waiting(&bench) == Some(1.0)).await;
    let third = call(&mut sender).await;
    wait_until("two wait again", || waiting(&bench) == Some(2.0)).await;
    for (answered, call) in [first, second, third].into_iter().enumerate() {
        assert_eq!(bench.calls(), answered + 1, "one at a time, in order");
        open(&bench, 1);
        assert_eq!(answer(call).await, (StatusCode::OK, "waited".to_owned()));
        wait_until("the next", || bench.calls() == (answered + 2).min(3)).await;
    }
    assert!(
        bench.metric("gateway_requests_held_seconds_total{namespace=\"default\",app=\"hello\",component=\"web\"}").expect("a sum") > 0.0
    );
}

#[tokio::test]
async fn a_closed_connection_frees_its_slots() {
    let bench = gated();
    let mut sender = h2(&bench).await;
    let calls = [call(&mut sender).await, call(&mut sender).await, call(&mut sender).await];
    wait_until("one in flight, two waiting", || bench.calls() == 1 && waiting(&bench) == Some(2.0)).await;
    drop(sender);
    calls.iter().for_each(JoinHandle::abort);
    wait_until("an empty queue", || waiting(&bench) == Some(0.0)).await;
    // A free slot goes to the next in the queue, which may be disconnecting as well.
    wait_until("every call is dropped", || bench.stub.dropped.load(std::sync::atomic::Ordering::SeqCst) == bench.calls()).await;
    open(&bench, 1);
    assert_eq!(bench.get("/wait").await.body, "waited");
    assert_eq!(bench.metric("gateway_requests_in_flight{namespace=\"default\",app=\"hello\",component=\"web\"}"), Some(0.0));
}

#[tokio::test]
async fn drain_serves_queued_http_2_streams() {
    let bench = gated();
    let mut sender = h2(&bench).await;
    let first = call(&mut sender).await;
    let second = call(&mut sender).await;
    wait_until("one in flight, one waiting", || bench.calls() == 1 && waiting(&bench) == Some(1.0)).await;
    bench.handle.drain();
    open(&bench, 2);
    assert_eq!(answer(first).await.0, StatusCode::OK);
    assert_eq!(answer(second).await.0, StatusCode::OK);
    assert_eq!(bench.stop().await.aborted, 0);
}

#[tokio::test]
async fn why_reports_the_queue() {
    let bench = gated();
    let queue = || {
        let answer = bench.handle.why(&http::Method::GET, "hello.localhost/");
        let last = answer.steps.last().expect("a step");
        format!("{} {}: {}", answer.code.clone().unwrap_or_default(), last.step, last.message)
    };
    assert_eq!(queue(), " queue: 0 of 2 queued, for 20s at most");
    let mut clients = Vec::new();
    for number in 0..3 {
        let mut client = bench.connect().await;
        client.send(get("/wait")).await;
        wait_until("the request in its position", || bench.calls() == 1 && waiting(&bench) == Some(f64::from(number))).await;
        clients.push(client);
    }
    assert_eq!(queue(), "E0504 queue: full: 2 of 2 queued, for 20s at most");
    assert_eq!(bench.get("/wait").await.status_and_code(), "503 E0504 queue-full");
    assert_eq!(queue(), "E0504 queue: full: 2 of 2 queued, for 20s at most; since the worker's start 1 found the queue full");
}

#[tokio::test]
async fn refuses_at_once_without_queue_length_or_wait() {
    let with = |queue_length, queue_wait, endpoints| {
        let rule = rule("hello/web", 1);
        let component = rule.component.clone();
        let revision = rule.revision;
        let mut builder = TableBuilder::new();
        builder.instances(Instances { component, revision, queue_length, queue_wait, endpoints });
        builder.route(rule).expect("a valid route");
        builder.build()
    };
    let bench = gated();
    let mut first = bench.connect().await;
    first.send(get("/wait")).await;
    wait_until("a request in flight", || bench.calls() == 1).await;
    bench.handle.publish(with(0, crate::support::DEADLINE, one_endpoint(1)));
    assert_eq!(bench.get("/").await.status_and_code(), "503 E0504 queue-full");
    bench.handle.publish(with(10, std::time::Duration::ZERO, one_endpoint(1)));
    assert_eq!(bench.get("/").await.status_and_code(), "503 E0504 queue-wait");
    let why = || bench.handle.why(&http::Method::GET, "hello.localhost/").steps.pop().expect("a step").message;
    let since = "since the worker's start 1 found the queue full, 1 timed out in the queue";
    let none = format!("there is no queue, and requests without a free endpoint are refused; {since}");
    assert_eq!(why(), format!("full: {none}"));
    open(&bench, 1);
    assert_eq!(first.reply().await.body, "waited");
    wait_until("room", || why() == none).await;
    // An endpoint with room serves requests at once, with any queue settings.
    assert_eq!(bench.get("/").await.body, "hello\n");
    for (length, wait) in [(0, crate::support::DEADLINE), (10, std::time::Duration::ZERO)] {
        bench.handle.publish(with(length, wait, Vec::new()));
        assert_eq!(why(), "no instance of `hello/web` is ready; requests are not queued");
    }
}
