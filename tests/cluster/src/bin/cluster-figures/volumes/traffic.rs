//! POST requests at a fixed rate, each on a new connection. Gateways do not repeat a POST, so every failure is visible.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::{Duration, Instant},
};

use cluster_tests::{DEADLINE, raw};
use http::Request;
use http_body_util::Full;
use tokio::{
    sync::{oneshot, watch},
    task::{JoinHandle, JoinSet},
    time::{MissedTickBehavior, timeout},
};

pub const REQUESTS_PER_SECOND: u32 = 20;

/// Numbers the requests of all instances of [`Traffic`].
static REQUESTS: AtomicU64 = AtomicU64::new(0);

pub struct Traffic {
    /// The start of the newest acknowledged request.
    newest: watch::Receiver<Instant>,
    stop: oneshot::Sender<()>,
    sender: JoinHandle<Vec<Exchange>>,
}

pub struct Exchange {
    /// The last segment of the path.
    pub number: u64,
    pub sent: Instant,
    pub ended: Instant,
    /// The body of a response 200, or else a description of the failure.
    pub outcome: Result<String, String>,
}

impl Traffic {
    /// Sends requests for `PATH/NUMBER` to `gateway`. A request fails if it takes longer than `patience`.
    pub fn start(gateway: &str, host: &'static str, path: &'static str, patience: Duration) -> Self {
        let (acknowledged, newest) = watch::channel(Instant::now());
        let (stop, mut stopped) = oneshot::channel();
        let gateway = gateway.to_owned();
        let sender = tokio::spawn(async move {
            let mut ticks = tokio::time::interval(Duration::from_secs(1) / REQUESTS_PER_SECOND);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            let mut requests = JoinSet::new();
            loop {
                tokio::select! {
                    _ = &mut stopped => return requests.join_all().await,
                    _ = ticks.tick() => {}
                }
                let (gateway, acknowledged) = (gateway.clone(), acknowledged.clone());
                requests.spawn(async move {
                    let exchange = send(&gateway, host, path, patience).await;
                    if exchange.outcome.is_ok() {
                        acknowledged.send_modify(|newest| *newest = exchange.sent.max(*newest));
                    }
                    exchange
                });
            }
        });
        Self { newest, stop, sender }
    }

    /// Waits for the acknowledgment of a request that starts after `moment`.
    pub async fn acknowledged_after(&mut self, moment: Instant) {
        let acknowledged = timeout(DEADLINE, self.newest.wait_for(|newest| *newest > moment)).await;
        acknowledged.expect("a request succeeds in time").expect("the sender runs");
    }

    /// Waits for the open requests, and returns all requests in the order of their ends.
    pub async fn finish(self) -> Vec<Exchange> {
        drop(self.stop);
        let mut exchanges = self.sender.await.expect("the sender never panics");
        exchanges.sort_by_key(|exchange| exchange.ended);
        if let Some(failure) = exchanges.iter().find_map(|exchange| exchange.outcome.as_ref().err()) {
            eprintln!("the first failed request: {failure}");
        }
        exchanges
    }
}

async fn send(gateway: &str, host: &str, path: &str, patience: Duration) -> Exchange {
    let number = REQUESTS.fetch_add(1, Relaxed);
    let request = Request::post(format!("{path}/{number}")).header("host", host).body(Full::default()).expect("the request is valid");
    let sent = Instant::now();
    let outcome = match timeout(patience, raw::send(gateway, request)).await {
        Ok(Ok(answer)) if answer.status == 200 => Ok(answer.body),
        Ok(Ok(answer)) => Err(format!("{}: {}", answer.status, answer.body)),
        Ok(Err(error)) => Err(format!("{error:#}")),
        Err(_) => Err(format!("no response within {patience:?}")),
    };
    Exchange { number, sent, ended: Instant::now(), outcome }
}
