//! Steady traffic during a test. Owns counting responses by kind; must never retry: every lost request counts.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::task::JoinSet;

use crate::{eventually, raw};

/// Counts of responses by kind.
#[derive(Debug, Default)]
pub struct ResponseCounts {
    /// Status 200.
    pub good: AtomicU64,
    /// Another status.
    pub bad_status: AtomicU64,
    /// The first response with another status.
    pub first_bad: OnceLock<raw::Answer>,
    /// Connection refused: no process listened.
    pub refused: AtomicU64,
    /// The connection broke before the end of the response.
    pub broken: AtomicU64,
}

/// Running clients. Each sends one request after another, each on a new connection.
pub struct Load {
    counts: Arc<ResponseCounts>,
    stop: Arc<AtomicBool>,
    clients: JoinSet<()>,
}

impl ResponseCounts {
    /// Requests without a response 200.
    pub fn failed(&self) -> u64 {
        [&self.bad_status, &self.refused, &self.broken].into_iter().map(|count| count.load(Relaxed)).sum()
    }
}

impl Load {
    /// Starts `clients` clients that send `GET /` to `address` with the host `host`.
    pub fn start(address: &str, host: &str, clients: usize) -> Self {
        Self::paced(address, host, clients, Duration::ZERO)
    }

    /// The same with a pause after each response, for load that must not distort a measurement.
    pub fn paced(address: &str, host: &str, clients: usize, pause: Duration) -> Self {
        Self::spawn(address, host, "/", clients, pause)
    }

    /// As [`Self::start`], with another path.
    pub fn of_path(address: &str, host: &str, path: &'static str, clients: usize) -> Self {
        Self::spawn(address, host, path, clients, Duration::ZERO)
    }

    fn spawn(address: &str, host: &str, path: &'static str, clients: usize, pause: Duration) -> Self {
        let counts = Arc::new(ResponseCounts::default());
        let stop = Arc::new(AtomicBool::new(false));
        let mut set = JoinSet::new();
        for _ in 0..clients {
            let address = address.to_owned();
            let host = host.to_owned();
            let counts = counts.clone();
            let stop = stop.clone();
            set.spawn(async move {
                while !stop.load(Relaxed) {
                    let count = match raw::get(&address, &host, path).await {
                        Ok(answer) if answer.status == 200 => &counts.good,
                        Ok(answer) => {
                            counts.first_bad.get_or_init(|| answer);
                            &counts.bad_status
                        }
                        Err(error) if is_refusal(&error) => &counts.refused,
                        Err(_) => &counts.broken,
                    };
                    count.fetch_add(1, Relaxed);
                    if !pause.is_zero() {
                        tokio::time::sleep(pause).await;
                    }
                }
            });
        }
        Self { counts, stop, clients: set }
    }

    /// Waits for `more` further responses 200.
    pub async fn answered(&self, more: u64) {
        let goal = self.counts.good.load(Relaxed) + more;
        eventually("more responses 200 under load", || async { (self.counts.good.load(Relaxed) >= goal).then_some(()) }).await;
    }

    /// Stops the clients and returns the counts.
    pub async fn finish(mut self) -> Arc<ResponseCounts> {
        self.stop.store(true, Relaxed);
        while let Some(ended) = self.clients.join_next().await {
            ended.expect("a client never panics");
        }
        self.counts.clone()
    }
}

fn is_refusal(error: &anyhow::Error) -> bool {
    error.downcast_ref::<std::io::Error>().is_some_and(|error| error.kind() == std::io::ErrorKind::ConnectionRefused)
}
