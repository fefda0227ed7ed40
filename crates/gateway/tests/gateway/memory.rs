//! A gateway on streams in memory, for tests with `start_paused`. Virtual time advances only when no task can run, so
//! the standard limits expire at once, and exactly on time on any machine. Sockets would not do: time would advance
//! while their bytes are in the kernel.

use std::{future::Future, io, net::SocketAddr, ops::Deref, time::Duration};

use gateway::{Accept, Drained, RouteRule};
use tokio::{
    io::DuplexStream,
    sync::{Mutex, Semaphore, mpsc},
    time::Instant,
};

use crate::support::{Bench, BenchOptions, RawClient, Reply, Stub, get, one_endpoint, table};

/// Longer than every limit of the gateway.
pub const HOUR: Duration = Duration::from_secs(3_600);

/// What polling and the rounding of timers add to a time.
const SLACK: Duration = Duration::from_millis(10);

/// Waits for `event`, which must come `expected` after `since`.
pub async fn at<T>(since: Instant, expected: Duration, event: impl Future<Output = T>) -> T {
    let outcome = tokio::time::timeout(2 * HOUR, event).await.expect("the event never came");
    assert!(since.elapsed().abs_diff(expected) <= SLACK, "after {:?}, expected after {expected:?}", since.elapsed());
    outcome
}

/// Waits for `event`, which must come `expected` from now.
pub async fn after<T>(expected: Duration, event: impl Future<Output = T>) -> T {
    at(Instant::now(), expected, event).await
}

/// Options with a closed gate for `/wait`, and a route whose own timeouts do not expire unless `change` sets them.
pub fn patient(change: impl FnOnce(&mut RouteRule)) -> BenchOptions {
    let table = table(&one_endpoint(100), |rule| {
        rule.timeout = HOUR;
        rule.idle_timeout = HOUR;
        change(rule);
    });
    BenchOptions { table, stub: Stub { gate: Some(Semaphore::new(0)), ..Stub::default() }, ..BenchOptions::default() }
}

struct MemoryListener(Mutex<mpsc::UnboundedReceiver<DuplexStream>>);

impl Accept for MemoryListener {
    type Stream = DuplexStream;

    async fn accept(&self) -> io::Result<(DuplexStream, SocketAddr)> {
        match self.0.lock().await.recv().await {
            Some(stream) => Ok((stream, SocketAddr::from(([127, 0, 0, 1], 50_000)))),
            None => std::future::pending().await,
        }
    }
}

/// A running gateway without sockets.
pub struct MemoryBench {
    bench: Bench,
    /// The accept queues of the plain listener, and of that for TLS if there is one.
    listeners: Vec<mpsc::UnboundedSender<DuplexStream>>,
}

impl Deref for MemoryBench {
    type Target = Bench;

    fn deref(&self) -> &Bench {
        &self.bench
    }
}

impl MemoryBench {
    pub fn with(options: BenchOptions) -> Self {
        let mut listeners = Vec::new();
        let bench = Bench::with_listeners(options, |_| {
            let (sender, receiver) = mpsc::unbounded_channel();
            listeners.push(sender);
            MemoryListener(Mutex::new(receiver))
        });
        Self { bench, listeners }
    }

    pub fn connect(&self) -> RawClient<DuplexStream> {
        self.connect_to(0)
    }

    pub fn connect_https(&self) -> RawClient<DuplexStream> {
        self.connect_to(1)
    }

    fn connect_to(&self, listener: usize) -> RawClient<DuplexStream> {
        let (client, server) = tokio::io::duplex(64 * 1024);
        self.listeners[listener].send(server).expect("the gateway listens");
        RawClient::new(client, HOUR)
    }

    /// A new connection on which `GET path` was sent.
    pub async fn begin(&self, path: &str) -> RawClient<DuplexStream> {
        let mut client = self.connect();
        client.send(get(path)).await;
        client
    }

    /// Sends `GET path` on a new connection.
    pub async fn get(&self, path: &str) -> Reply {
        self.begin(path).await.reply().await
    }

    /// Lets `count` requests for `/wait` respond.
    pub fn open_gate(&self, count: usize) {
        self.stub.gate.as_ref().expect("a gate").add_permits(count);
    }

    pub async fn listener_closed(&self) {
        self.listeners[0].closed().await;
    }

    pub async fn stop(mut self) -> Drained {
        self.handle.drain();
        tokio::time::timeout(HOUR, &mut self.bench.running).await.expect("the drain ends").expect("the gateway does not panic")
    }
}
