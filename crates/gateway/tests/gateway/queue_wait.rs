//! A request waits `queue.wait` once, wherever it waits. In virtual time.

use std::{sync::Arc, time::Duration};

use gateway::{Endpoint, Instances, RemoteEndpoints, RoutingTable, TableBuilder};
use tokio::{
    io::DuplexStream,
    sync::Semaphore,
    time::{Instant, sleep},
};

use crate::{
    forwarding::connect,
    memory::{HOUR, MemoryBench, after, at, patient},
    retries::{FakeNode, ready_on},
    support::{BenchOptions, RawClient, one_endpoint, rule, wait_until},
};

pub const WAIT: Duration = Duration::from_secs(5);

pub fn table(endpoints: Vec<Endpoint>) -> Arc<RoutingTable> {
    let mut rule = rule("hello/web", 1);
    rule.timeout = HOUR;
    let mut builder = TableBuilder::new();
    builder.instances(Instances {
        component: rule.component.clone(),
        revision: rule.revision,
        queue_length: 2,
        queue_wait: WAIT,
        endpoints,
    });
    builder.route(rule).expect("a valid route");
    builder.build()
}

pub fn without_instance() -> MemoryBench {
    MemoryBench::with(BenchOptions { table: table(Vec::new()), ..patient(|_| {}) })
}

/// A gateway with one instance, and the client that keeps it busy.
async fn busy() -> (MemoryBench, RawClient<DuplexStream>) {
    let bench = MemoryBench::with(BenchOptions { table: table(one_endpoint(1)), ..patient(|_| {}) });
    let client = bench.begin("/wait").await;
    wait_until("a request in flight", || bench.calls() == 1).await;
    (bench, client)
}

pub fn announce(bench: &MemoryBench, nodes: &[(u64, bool)]) {
    bench.handle.set_remote_endpoints(ready_on(nodes).into_iter().map(|remote| RemoteEndpoints { queue_wait: WAIT, ..remote }).collect());
}

#[tokio::test(start_paused = true)]
async fn queue_timeout_reports_its_reason() {
    let refused = after(WAIT, without_instance().get("/")).await;
    assert_eq!(refused.status_and_code(), "503 E0503");
    assert!(refused.body.starts_with("E0503: no instance of the component is ready; waited 500"), "{refused:?}");
    let (bench, _client) = busy().await;
    let overloaded = after(WAIT, bench.get("/")).await;
    assert_eq!((overloaded.status_and_code().as_str(), overloaded.header("retry-after")), ("503 E0504 queue-wait", Some("1")));
    assert!(overloaded.body.starts_with("E0504: the component is overloaded: no free endpoint within"), "{overloaded:?}");
}

#[tokio::test(start_paused = true)]
async fn waits_once_over_retries_at_a_lost_node() {
    let edge = without_instance();
    edge.stub.nodes.set(1, FakeNode::Unreachable);
    announce(&edge, &[(1, false)]);
    let start = Instant::now();
    let mut client = edge.begin("/").await;
    sleep(WAIT / 2).await;
    announce(&edge, &[]);
    assert_eq!(at(start, WAIT, client.reply()).await.status_and_code(), "503 E0503");
}

#[tokio::test(start_paused = true)]
async fn waits_once_before_and_after_a_hop() {
    let edge = without_instance();
    let (there, _client) = busy().await;
    edge.stub.nodes.set(1, FakeNode::Gateway(connect(&there).await));
    let start = Instant::now();
    let mut client = edge.begin("/").await;
    sleep(WAIT / 2).await;
    announce(&edge, &[(1, false)]);
    assert_eq!(at(start, WAIT, client.reply()).await.status, 503);
    assert_eq!(edge.stub.nodes.seen(), ["node-1 GET"]);
}

#[tokio::test(start_paused = true)]
async fn waits_once_when_the_node_with_its_queue_drains() {
    let edge = without_instance();
    let (there, _client) = busy().await;
    edge.stub.nodes.set(1, FakeNode::Gateway(connect(&there).await));
    announce(&edge, &[(1, false)]);
    let start = Instant::now();
    let mut client = edge.begin("/").await;
    sleep(WAIT / 2).await;
    announce(&edge, &[]);
    there.handle.drain();
    there.handle.publish(table(Vec::new()));
    assert_eq!(at(start, WAIT, client.reply()).await.status_and_code(), "503 E0503");
}

#[tokio::test(start_paused = true)]
async fn a_draining_gateway_waits_once_too() {
    let (edge, _client) = busy().await;
    let gate = Arc::new(Semaphore::new(0));
    edge.stub.nodes.set(1, FakeNode::FullLater(gate.clone()));
    announce(&edge, &[(1, false)]);
    let start = Instant::now();
    let mut client = edge.begin("/").await;
    sleep(WAIT / 2).await;
    edge.handle.drain();
    announce(&edge, &[]);
    gate.add_permits(1);
    assert_eq!(at(start, WAIT, client.reply()).await.status_and_code(), "503 E0504 queue-wait");
}

/// Goal: a request whose node is lost after a long time of work may still wait for the replacement.
#[tokio::test(start_paused = true)]
async fn the_work_of_an_instance_is_no_waiting() {
    let edge = without_instance();
    edge.stub.nodes.set(1, FakeNode::BreaksOffAfter(2 * WAIT));
    announce(&edge, &[(1, false)]);
    let start = Instant::now();
    let mut client = edge.begin("/").await;
    sleep(WAIT).await;
    announce(&edge, &[]);
    assert_eq!(at(start, 3 * WAIT, client.reply()).await.status_and_code(), "503 E0503");
}
