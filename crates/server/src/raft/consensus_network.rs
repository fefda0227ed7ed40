//! Sends consensus messages to other servers, and logs when a server becomes unreachable.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use antidote::Mutex;
use api::{
    peer::{CONSENSUS_PATH, STORAGE_CONSENSUS_PATH},
    v1::ErrorBody,
};
use bootstrap::founding::membership_check::Group;
use bytes::Bytes;
use consensus::Network;
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt, Limited};
use hyper::{Request, StatusCode};
use model::{id::NodeId, problem::chain};
use tokio::time::timeout;
use transport::Channel;

use crate::{
    limits::{CONSENSUS_BYTES_MAX, UNREACHABLE_WARNING_EVERY},
    peers::{Lane, Peers},
};

/// The process ID of the sender.
pub(crate) const PROCESS_HEADER: &str = "x-shoal-process";

/// The status of the response to a clone.
pub(crate) const CLONE_STATUS: StatusCode = StatusCode::CONFLICT;

#[derive(Debug)]
pub(crate) struct PeerNetwork {
    group: Group,
    peers: Arc<Peers>,
    outages: Mutex<BTreeMap<(u64, Lane), Outage>>,
}

impl PeerNetwork {
    pub(crate) fn new(group: Group, peers: Arc<Peers>) -> Self {
        Self { group, peers, outages: Mutex::default() }
    }

    /// Logs when messages to a server begin to fail, periodically while they do, and when they arrive again: consensus retries many times a
    /// second.
    fn log_outcome(&self, to: u64, lane: Lane, outcome: Result<(), &io::Error>) {
        let mut outages = self.outages.lock();
        let now = Instant::now();
        match outcome {
            Ok(()) => {
                let over = outages.get_mut(&(to, lane)).and_then(|outage| outage.record_success(now));
                drop(outages);
                if let Some(after) = over {
                    tracing::info!(
                        server = self.peers.name(to),
                        ?lane,
                        after.ms = after.as_millis(),
                        "consensus messages to a server arrive again"
                    );
                }
            }
            Err(error) => {
                // Drops removed servers; a current outage is logged more often than this.
                outages.retain(|_, outage| outage.logged_at.is_none_or(|at| now.duration_since(at) < UNREACHABLE_WARNING_EVERY * 10));
                let is_due = outages.entry((to, lane)).or_default().record_failure(now);
                drop(outages);
                if is_due {
                    tracing::warn!(server = self.peers.name(to), ?lane, error = %chain(error), "consensus messages to a server fail");
                }
            }
        }
    }
}

/// An unreachable server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Outage {
    since: Option<Instant>,
    logged_at: Option<Instant>,
}

impl Outage {
    /// Returns whether the failure should be logged.
    fn record_failure(&mut self, now: Instant) -> bool {
        self.since.get_or_insert(now);
        let due = self.logged_at.is_none_or(|at| now.duration_since(at) >= UNREACHABLE_WARNING_EVERY);
        if due {
            self.logged_at = Some(now);
        }
        due
    }

    /// Returns the duration of the outage if it was logged.
    fn record_success(&mut self, now: Instant) -> Option<Duration> {
        let since = self.since.take()?;
        self.logged_at.filter(|at| *at >= since).map(|_| now.duration_since(since))
    }
}

impl Network for PeerNetwork {
    fn call(
        &self,
        to: &consensus::Peer,
        lane: consensus::TrafficClass,
        message: Bytes,
        within: Duration,
    ) -> BoxFuture<'_, io::Result<Bytes>> {
        let (lane, path) = match (self.group, lane) {
            (Group::Control, consensus::TrafficClass::Urgent) => (Lane::Urgent, CONSENSUS_PATH),
            (Group::Control, consensus::TrafficClass::Entries) => (Lane::Entries, CONSENSUS_PATH),
            (Group::Control, consensus::TrafficClass::Snapshots) => (Lane::Snapshots, CONSENSUS_PATH),
            (Group::Storage, class) => (Lane::Storage(class), STORAGE_CONSENSUS_PATH),
        };
        let id = to.id;
        let channel = self.peers.channel(NodeId(to.id), lane, Some(&to.address));
        Box::pin(async move {
            let answered = timeout(within, exchange(&self.peers, &channel, path, message, within)).await;
            let answered = answered.map_err(|_| io::Error::from(io::ErrorKind::TimedOut)).flatten();
            self.log_outcome(id, lane, answered.as_ref().map(|_| ()));
            answered
        })
    }
}

async fn exchange(peers: &Peers, channel: &Channel, path: &str, message: Bytes, within: Duration) -> io::Result<Bytes> {
    let request = Request::post(path).header(PROCESS_HEADER, peers.process_id).body(transport::body(message)).map_err(io::Error::other)?;
    let answer = channel.request(request, within).await.map_err(io::Error::other)?;
    let (head, body) = answer.into_parts();
    let bytes = Limited::new(body, CONSENSUS_BYTES_MAX).collect().await.map_err(io::Error::other)?.to_bytes();
    if head.status.is_success() {
        return Ok(bytes);
    }
    peers.is_refused_as_clone.fetch_or(head.status == CLONE_STATUS, Ordering::Relaxed);
    let why = serde_json::from_slice::<ErrorBody>(&bytes).map_or_else(|_| String::new(), |body| format!(": {}", body.error.message));
    let kind = if head.status == StatusCode::BAD_REQUEST { io::ErrorKind::InvalidData } else { io::ErrorKind::Other };
    Err(io::Error::new(kind, format!("status {}{why}", head.status)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_outage_at_start_periodically_and_at_end() {
        let begin = Instant::now();
        let at = |part: u32| begin + UNREACHABLE_WARNING_EVERY * part / 10;
        let mut outage = Outage::default();
        assert_eq!(outage.record_success(at(0)), None, "no outage yet");
        assert!(outage.record_failure(at(1)));
        assert!(!outage.record_failure(at(2)));
        assert!(outage.record_failure(at(11)), "the outage continues");
        assert_eq!(outage.record_success(at(12)), Some(at(12) - at(1)));
        assert!(!outage.record_failure(at(13)), "a short outage is not logged again");
        assert_eq!(outage.record_success(at(14)), None, "nor is its end");
        assert!(outage.record_failure(at(21)));
    }
}
