//! Started requests whose client leaves.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use gateway::{
    Attendance, CallError, Instances, Link, LocalRequest,
    mesh::{CALL_HEADER, CallId, SIGNAL_HEADER, UploadSignal},
};
use http::Response;
use http_body_util::{BodyExt as _, Full, StreamBody, channel::Channel};
use tokio::sync::Semaphore;

use crate::{
    forwarding::{connect, pair},
    memory::{MemoryBench, after, patient},
    support::{Bench, DEADLINE, Stub, StubBody, bench_target, one_endpoint, table, wait_until, with_deadline},
};

/// A guest that has started, reads its request after the gate, and works on while its response is read.
pub async fn commit(stub: Arc<Stub>, local: LocalRequest) -> Result<Response<StubBody>, CallError> {
    if let Some(Attendance { started, .. }) = local.request.extensions().get() {
        started.get_or_init(|| ());
    }
    stub.gate.as_ref().expect("the test gave a gate").acquire().await.expect("gates are not closed").forget();
    if local.request.uri().query() == Some("events") {
        let endless = StreamBody::new(futures_util::stream::pending());
        return Ok(Response::builder().header("content-type", "text/event-stream").body(endless.boxed_unsync()).expect("a response"));
    }
    let record = move |step| stub.commits.lock().expect("the lock is not poisoned").push(step);
    let read = local.request.into_body().collect().await;
    record(read.map_or_else(|_| "read error".to_owned(), |whole| format!("read {}", whole.to_bytes().len())));
    let rest = Full::from("done").map_err(|never| match never {}).inspect_frame(move |_| record("sent".to_owned()));
    Ok(Response::new(rest.boxed_unsync()))
}

fn request(method: &str, path: &str, declared: usize) -> String {
    format!("{method} {path} HTTP/1.1\r\nHost: hello.localhost\r\nContent-Length: {declared}\r\n\r\nfour")
}

fn outcomes(bench: &Bench) -> Vec<String> {
    bench.stub.commits.lock().expect("the lock is not poisoned").clone()
}

async fn leave(bench: &MemoryBench, request: &str) {
    let mut client = bench.connect();
    client.send(request).await;
    wait_until("a guest that works", || bench.calls() == 1).await;
    drop(client);
    wait_until("the end of the connection", || bench.metric("gateway_connections_open{listener=\"http\"}") == Some(0.0)).await;
}

#[tokio::test(start_paused = true)]
async fn only_a_started_request_with_an_unsafe_method_continues_and_keeps_its_slot() {
    for (method, path, continues) in [
        ("POST", "/commit", true),
        ("DELETE", "/commit", true),
        ("MKCOL", "/commit", true),
        ("GET", "/commit", false),
        ("OPTIONS", "/commit", false),
        ("POST", "/wait", false),
    ] {
        let bench = MemoryBench::with(patient(|_| {}));
        leave(&bench, &request(method, path, 4)).await;
        assert_eq!(bench.handle.in_flight(&bench_target()), u32::from(continues), "{method} {path}");
        bench.open_gate(1);
        wait_until("a free slot", || bench.handle.in_flight(&bench_target()) == 0).await;
        assert_eq!(outcomes(&bench), if continues { vec!["read 4", "sent"] } else { vec![] }, "{method} {path}");
    }
}

#[tokio::test(start_paused = true)]
async fn it_ends_at_its_timeout_and_with_its_instance() {
    let timeout = Duration::from_secs(10);
    for (is_stopped, expected) in [(false, timeout), (true, Duration::ZERO)] {
        let bench = MemoryBench::with(patient(|rule| rule.timeout = timeout));
        leave(&bench, &request("POST", "/commit", 4)).await;
        if is_stopped {
            bench.handle.publish(table(&[], |_| {}));
            assert_eq!(bench.handle.abort_requests(&bench_target()), 1);
        }
        after(expected, wait_until("a free slot", || bench.handle.in_flight(&bench_target()) == 0)).await;
        assert!(outcomes(&bench).is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn the_timeout_of_a_grpc_call_to_a_listening_program_starts_when_its_client_leaves() {
    let timeout = Duration::from_secs(10);
    let bench = MemoryBench::with(patient(|rule| (rule.timeout, rule.listens) = (timeout, true)));
    let mut client = bench.connect();
    client.send(request("POST", "/commit", 4).replace("Host:", "Content-Type: application/grpc\r\nHost:")).await;
    assert!(tokio::time::timeout(timeout * 2, client.reply()).await.is_err());
    drop(client);
    after(timeout, wait_until("a free slot", || bench.handle.in_flight(&bench_target()) == 0)).await;
}

#[tokio::test(start_paused = true)]
async fn it_ends_at_the_head_of_an_event_stream() {
    let bench = MemoryBench::with(patient(|_| {}));
    leave(&bench, &request("POST", "/commit?events", 4)).await;
    assert_eq!(bench.handle.in_flight(&bench_target()), 1);
    bench.open_gate(1);
    wait_until("a free slot long before the timeout", || bench.handle.in_flight(&bench_target()) == 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_drain_waits_for_it() {
    let bench = MemoryBench::with(patient(|_| {}));
    leave(&bench, &request("POST", "/commit", 4)).await;
    let stub = bench.stub.clone();
    let work = async {
        tokio::time::sleep(Duration::from_secs(3)).await;
        stub.gate.as_ref().expect("a gate").add_permits(1);
    };
    let (drained, ()) = tokio::join!(bench.stop(), work);
    assert_eq!((drained.aborted, stub.commits.lock().expect("the lock is not poisoned").len()), (0, 2));
}

#[tokio::test]
async fn it_continues_on_another_node_where_half_an_upload_is_an_error() {
    for (declared, read) in [(4, "read 4"), (5, "read error")] {
        let (edge, there) = pair(Stub { gate: Some(Semaphore::new(0)), ..Stub::default() }, 100).await;
        let mut client = edge.connect().await;
        client.send(request("POST", "/commit", declared)).await;
        wait_until("a guest that works", || there.calls() == 1).await;
        drop(client);
        wait_until("the end of the connection", || edge.metric("gateway_connections_open{listener=\"http\"}") == Some(0.0)).await;
        assert_eq!(there.handle.in_flight(&bench_target()), 1);
        there.stub.gate.as_ref().expect("a gate").add_permits(1);
        wait_until("a free slot", || there.handle.in_flight(&bench_target()) == 0).await;
        assert_eq!((outcomes(&there)[0].as_str(), there.stub.dropped.load(Ordering::SeqCst)), (read, 0));
    }
}

#[tokio::test]
async fn after_the_signal_of_its_sender_a_forwarded_request_is_answered_and_continues_if_it_has_started() {
    for (path, continues) in [("/commit", true), ("/wait", false)] {
        let (_, there) = pair(Stub { gate: Some(Semaphore::new(0)), ..Stub::default() }, 100).await;
        let (mut connection, id) = (connect(&there).await, CallId::random());
        let mut send = |name, value: String, body| {
            let request = http::Request::post(format!("https://node.internal{path}")).header(name, value);
            connection.send_request(request.body(body).expect("a request"))
        };
        let (mut upload, body) = Channel::new(1);
        let answer = send(CALL_HEADER, format!("hello/web r1 30000 0 0 - {id}"), body.boxed_unsync());
        wait_until("a guest that works", || there.calls() == 1).await;
        let signal = send(SIGNAL_HEADER, UploadSignal::ClientLeft(id).to_string(), StubBody::default());
        let (answer, signal) = with_deadline("both responses", async { tokio::join!(answer, signal) }).await;
        assert!(signal.expect("a response").status().is_success());
        assert_eq!(there.handle.in_flight(&bench_target()), u32::from(continues), "{path}");
        if continues {
            upload.send_data("four".into()).await.expect("the upload is still open");
            drop(upload);
            there.stub.gate.as_ref().expect("a gate").add_permits(1);
            wait_until("a free slot", || there.handle.in_flight(&bench_target()) == 0).await;
            assert_eq!(outcomes(&there), ["read 4", "sent"]);
        }
        assert!(answer.expect("a response").status().is_success());
    }
}

/// Goal: the body of a caller that was ended stops without an error, and is complete only at its declared length.
#[tokio::test(start_paused = true)]
async fn a_call_outlives_its_caller() {
    for (declared, read) in [(Some(4), "read 4"), (Some(5), "read error"), (None, "read error")] {
        let bench = MemoryBench::with(patient(|_| {}));
        let (mut sender, body) = Channel::new(1);
        sender.send_data("four".into()).await.expect("it has room");
        let mut request = http::Request::post("http://web.internal/commit").body(body.boxed()).expect("a request");
        request.headers_mut().extend(declared.map(|bytes: u32| (http::header::CONTENT_LENGTH, bytes.into())));
        let mut linked = gateway::TableBuilder::new();
        let target = bench_target();
        linked.link(&target.component, target.revision);
        linked.instances(Instances {
            component: target.component.clone(),
            revision: target.revision,
            queue_length: 2,
            queue_wait: DEADLINE,
            endpoints: one_endpoint(100),
        });
        bench.handle.publish(linked.build());
        tokio::select! {
            _ = bench.links.call(Link { to: target.component.clone(), depth: 0, from: None }, request) => panic!("the gate is closed"),
            () = wait_until("a guest that works", || bench.calls() == 1) => drop(sender),
        }
        bench.open_gate(1);
        wait_until("a free slot", || bench.handle.in_flight(&target) == 0).await;
        assert_eq!(outcomes(&bench), [read, "sent"]);
    }
}
