//! Clients that each send one request at a time on a keep-alive connection. They never retry, so every failure counts.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    thread::JoinHandle,
    time::Duration,
};

use crate::http::Connection;

/// State shared by all clients.
#[derive(Default)]
struct Shared {
    is_stopping: AtomicBool,
    answered: AtomicU64,
    failed: AtomicU64,
}

/// What every client sends.
#[derive(Clone)]
pub struct Request {
    pub method: &'static str,
    pub host: String,
    pub path: String,
    pub body: String,
}

/// Running clients. They stop when this is dropped.
pub struct Clients {
    request: Request,
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Clients {
    /// Creates a pool without clients, for requests to `path` of `host`.
    pub fn new(host: &str, path: &str) -> Self {
        Self::sending(Request { method: "GET", host: host.to_owned(), path: path.to_owned(), body: String::new() })
    }

    /// The same for any request.
    pub fn sending(request: Request) -> Self {
        Self { request, shared: Arc::default(), threads: Vec::new() }
    }

    /// Adds clients until there are `count`, over all `gateways` in turn.
    pub fn grow(&mut self, count: usize, gateways: &[&str]) {
        while self.threads.len() < count {
            let gateway = gateways[self.threads.len() % gateways.len()].to_owned();
            let (request, shared) = (self.request.clone(), Arc::clone(&self.shared));
            self.threads.push(std::thread::spawn(move || work(&gateway, &request, &shared)));
        }
    }

    /// Number of responses 200, and of failures.
    pub fn counts(&self) -> (u64, u64) {
        (self.shared.answered.load(Relaxed), self.shared.failed.load(Relaxed))
    }

    /// Stops all clients after their current request.
    pub fn stop(&mut self) {
        self.shared.is_stopping.store(true, Relaxed);
        for thread in self.threads.drain(..) {
            // A client that panicked has counted its earlier requests.
            let _ = thread.join();
        }
        self.shared.is_stopping.store(false, Relaxed);
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.stop();
    }
}

fn work(gateway: &str, Request { method, host, path, body }: &Request, shared: &Shared) {
    let mut connection = None;
    while !shared.is_stopping.load(Relaxed) {
        let answered = connection.take().map_or_else(|| Connection::open(gateway), Ok).and_then(|mut open| {
            let answer = if *method == "GET" { open.get(host, path) } else { open.request(method, host, path, &[], body) }?;
            connection = answer.keeps_open.then_some(open);
            Ok(answer.status == 200)
        });
        match answered {
            Ok(true) => shared.answered.fetch_add(1, Relaxed),
            Ok(false) | Err(_) => {
                // Backoff: a rejecting gateway would get a hundred thousand requests per second.
                std::thread::sleep(Duration::from_millis(50));
                shared.failed.fetch_add(1, Relaxed)
            }
        };
    }
}
