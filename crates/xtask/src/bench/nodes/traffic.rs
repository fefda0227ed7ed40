//! GETs at a steady rate to random apps through random gateways. Must never retry, nor let a waiting request delay another.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher, RandomState},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use harness::http;

pub const REQUESTS_PER_SECOND: u32 = 100;

/// Requests in flight, each with a thread and a socket: below the usual limit of 1,024 open files.
const IN_FLIGHT_MAX: usize = 800;

/// The running client. Stops when dropped.
pub struct Traffic {
    shared: Arc<Shared>,
    sender: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    is_over: AtomicBool,
    /// The addresses of the living gateways.
    gateways: Mutex<Vec<String>>,
    outcomes: Mutex<Outcomes>,
}

#[derive(Debug, Default, Clone)]
pub struct Outcomes {
    pub all: usize,
    /// By status, or by what happened in its place.
    pub failures: BTreeMap<String, usize>,
}

impl Outcomes {
    pub fn failed(&self) -> usize {
        self.failures.values().sum()
    }
}

impl Traffic {
    pub fn start(hosts: Vec<String>, gateways: Vec<String>) -> Self {
        let shared = Arc::new(Shared { gateways: Mutex::new(gateways), ..Shared::default() });
        let sending = shared.clone();
        Self { shared, sender: Some(thread::spawn(move || sending.send(&hosts))) }
    }

    pub fn add_gateway(&self, address: &str) {
        lock(&self.shared.gateways).push(address.to_owned());
    }

    /// The requests in flight at this gateway do not count.
    pub fn remove_gateway(&self, address: &str) {
        lock(&self.shared.gateways).retain(|gateway| gateway != address);
    }

    pub fn outcomes(&self) -> Outcomes {
        lock(&self.shared.outcomes).clone()
    }

    /// Waits for the requests in flight.
    pub fn stop(&mut self) {
        self.shared.is_over.store(true, Ordering::Relaxed);
        if let Some(sender) = self.sender.take() {
            // A sender that panicked has said so, and has counted its earlier requests.
            let _ = sender.join();
        }
    }
}

impl Drop for Traffic {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Shared {
    fn send(&self, hosts: &[String]) {
        let random = RandomState::new();
        let mut due = Instant::now();
        thread::scope(|scope| {
            let mut in_flight: Vec<thread::ScopedJoinHandle<'_, ()>> = Vec::new();
            while !self.is_over.load(Ordering::Relaxed) {
                // No burst after a stall.
                due = (due + Duration::from_secs(1) / REQUESTS_PER_SECOND).max(Instant::now());
                thread::sleep(due.saturating_duration_since(Instant::now()));
                let pick = |from: &[String]| from[random.hash_one((due, from.len())) as usize % from.len()].clone();
                let (host, gateway) = (pick(hosts), pick(&lock(&self.gateways)));
                in_flight.retain(|request| !request.is_finished());
                if in_flight.len() < IN_FLIGHT_MAX {
                    in_flight.push(scope.spawn(move || self.get(&gateway, &host)));
                } else {
                    self.count(Some("not sent".to_owned()));
                }
            }
        });
    }

    fn get(&self, gateway: &str, host: &str) {
        let failure = match http::complete_status(gateway, host, "") {
            Ok(200) => None,
            Ok(0) | Err(_) => Some("no response".to_owned()),
            Ok(status) => Some(status.to_string()),
        };
        if lock(&self.gateways).iter().any(|living| living == gateway) {
            self.count(failure);
        }
    }

    fn count(&self, failure: Option<String>) {
        let mut outcomes = lock(&self.outcomes);
        outcomes.all += 1;
        if let Some(failure) = failure {
            *outcomes.failures.entry(failure).or_default() += 1;
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
