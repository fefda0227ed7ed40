//! Instances with room for fewer requests than their capacity. In virtual time.

use std::{
    sync::{Arc, Mutex},
    task::Waker,
    time::Duration,
};

use gateway::{Endpoint, OpenRequests, Room, limits::RETURN_AFTER_MIN};
use model::id::RevisionNumber;
use tokio::{io::DuplexStream, time::sleep};

use crate::{
    forwarding::connect,
    memory::{MemoryBench, after},
    queue_wait::{WAIT, announce, table, without_instance},
    retries::FakeNode,
    support::{RawClient, wait_until},
};

/// The same room for every instance.
#[derive(Debug, Clone)]
struct FakeRoom(Arc<Mutex<(u32, Option<Waker>)>>);

impl FakeRoom {
    fn grow_to(&self, requests: u32) {
        let (_, waker) = std::mem::replace(&mut *self.0.lock().expect("not poisoned"), (requests, None));
        waker.into_iter().for_each(Waker::wake);
    }

    fn publish(&self, bench: &MemoryBench, instances: u32) {
        let endpoints = (1..=instances).map(|ordinal| Endpoint { ordinal, capacity: 100 }).collect();
        bench.handle.publish_with_rooms(table(endpoints), |_| Some(Box::new(self.clone())));
    }
}

impl Room for FakeRoom {
    fn requests_max(&self) -> u32 {
        self.0.lock().expect("not poisoned").0
    }

    fn wake_on_growth(&self, waker: &Waker) {
        self.0.lock().expect("not poisoned").1 = Some(waker.clone());
    }
}

/// A gateway with one instance that has room for one request, and the client of that request.
async fn full() -> (MemoryBench, FakeRoom, RawClient<DuplexStream>) {
    let bench = without_instance();
    let room = FakeRoom(Arc::new(Mutex::new((1, None))));
    room.publish(&bench, 1);
    let client = bench.begin("/wait").await;
    wait_until("a request in flight", || bench.calls() == 1).await;
    (bench, room, client)
}

async fn until_waiting(bench: &MemoryBench, count: u32) {
    wait_until("requests in the queue", || bench.handle.load_stats()[0].waiting == count).await;
}

#[tokio::test(start_paused = true)]
async fn a_request_without_room_is_reported_as_waiting_and_goes_to_a_new_instance() {
    let (bench, room, _held) = full().await;
    let queues = bench.handle.watch_queues();
    let mut client = bench.begin("/who").await;
    until_waiting(&bench, 1).await;
    assert!(queues.has_changed().expect("the gateway is running"));
    assert_eq!(bench.handle.load_stats()[0].instances, [OpenRequests { revision: RevisionNumber(1), ordinal: 1, count: 1 }]);
    room.publish(&bench, 2);
    assert_eq!(after(Duration::ZERO, client.reply()).await.body, "hello/web.2 r1");
}

#[tokio::test(start_paused = true)]
async fn more_room_admits_a_waiting_request() {
    let (bench, room, _held) = full().await;
    let mut client = bench.begin("/who").await;
    until_waiting(&bench, 1).await;
    room.grow_to(2);
    assert_eq!(after(Duration::ZERO, client.reply()).await.body, "hello/web.1 r1");
}

#[tokio::test(start_paused = true)]
async fn the_instance_answers_a_request_that_cannot_wait_any_longer() {
    let (bench, _room, _held) = full().await;
    assert_eq!(after(WAIT, bench.get("/full")).await.status_and_code(), "503 E0311");
    let _queued = (bench.begin("/").await, bench.begin("/").await);
    until_waiting(&bench, 2).await;
    assert_eq!(after(Duration::ZERO, bench.get("/busy")).await.status_and_code(), "503 E0308");
}

#[tokio::test(start_paused = true)]
async fn a_new_request_finds_the_one_node_with_room() {
    let (edge, _room, _held) = full().await;
    (1..=6).for_each(|node| edge.stub.nodes.set(node, FakeNode::Full { taken: 0 }));
    edge.stub.nodes.set(7, FakeNode::Echo);
    announce(&edge, &(1..=7).map(|node| (node, node == 7)).collect::<Vec<_>>());
    assert_eq!(edge.get("/").await.body, "node-7 GET 0 7");
}

#[tokio::test(start_paused = true)]
async fn a_request_that_waits_on_another_node_goes_to_a_new_instance_on_a_third() {
    let (there, _room, _held) = full().await;
    let edge = without_instance();
    edge.stub.nodes.set(1, FakeNode::Gateway(connect(&there).await));
    edge.stub.nodes.set(2, FakeNode::Echo);
    announce(&edge, &[(1, false)]);
    let mut client = edge.connect();
    client.send("POST / HTTP/1.1\r\nHost: hello.localhost\r\nContent-Length: 4\r\n\r\ndata").await;
    sleep(WAIT / 2).await;
    until_waiting(&there, 1).await;
    announce(&there, &[(2, false)]);
    announce(&edge, &[(1, false), (2, false)]);
    assert!(after(RETURN_AFTER_MIN, client.reply()).await.body.starts_with("node-2 POST 4 "));
    assert_eq!(there.calls(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_request_that_waits_on_another_node_takes_room_at_home() {
    let (there, _room, _held) = full().await;
    let (edge, room, _held_too) = full().await;
    edge.stub.nodes.set(1, FakeNode::Gateway(connect(&there).await));
    announce(&edge, &[(1, false)]);
    announce(&there, &[(2, false)]);
    let mut client = edge.begin("/who").await;
    sleep(WAIT / 2).await;
    room.grow_to(2);
    assert_eq!(client.reply().await.body, "hello/web.1 r1");
    assert_eq!((there.calls(), edge.handle.load_stats()[0].finished), (1, 1));
}
