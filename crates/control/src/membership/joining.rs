//! Checks of join requests before they are written: a dry run, the liveness of the node that is replaced, and
//! rate-limited logging of rejections.

use std::time::Duration;

use antidote::Mutex;
use api::v1::NodeState;
use consensus::Leadership;
use state::{Applied, Command, NodeRecord, Refused, State};
use tokio::time::Instant;

use crate::membership::limits::{REJECTION_LOG_INTERVAL, REPLACE_SILENCE_MIN};

/// Applies `command` to a copy of `state`.
///
/// # Errors
/// The state would refuse the command.
pub fn dry_run(state: &State, command: &Command) -> Result<Applied, Refused> {
    let mut after = state.dry_run();
    after.apply(after.index().next(), command)
}

/// The last contact with a node that another one wants to replace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastSeen {
    /// Since its last answer as a server. `None` if it has not answered since this server leads.
    pub server: Option<Duration>,
    pub leading_for: Duration,
    pub worker: NodeState,
}

impl LastSeen {
    /// Whether `node` is silent. The worker's reports decide, or the contact as a server if the node has no worker.
    pub fn is_silent(self, node: &NodeRecord) -> bool {
        if node.is_worker() { self.worker == NodeState::Silent } else { self.server.unwrap_or(self.leading_for) >= REPLACE_SILENCE_MIN }
    }
}

/// Why `lost` may still be alive. A new leader treats a node as alive until it had time to answer.
pub fn liveness(lost: &NodeRecord, heard: LastSeen) -> Option<String> {
    if lost.is_server() {
        match heard.server {
            Some(ago) if ago < REPLACE_SILENCE_MIN => return Some(format!("it answered {} ms ago", ago.as_millis())),
            None if heard.leading_for < REPLACE_SILENCE_MIN => {
                return Some(format!("the leader was elected {} ms ago, and it may still answer", heard.leading_for.as_millis()));
            }
            Some(_) | None => {}
        }
    }
    match heard.worker {
        NodeState::Silent => None,
        _ if !lost.is_worker() => None,
        NodeState::Ready => Some("its worker reported recently".to_owned()),
        _ => Some("its worker may still report".to_owned()),
    }
}

/// Since when this server leads.
#[derive(Debug, Default)]
pub struct LeaderTenure(Mutex<Terms>);

#[derive(Debug, Default)]
struct Terms {
    /// The term in which this server leads, and its start.
    own: Option<(u64, Instant)>,
    /// The last term with a leader.
    last: u64,
}

impl LeaderTenure {
    /// Records the leadership at `now`. Returns whether the term has changed.
    pub fn observe(&self, leadership: &Leadership, now: Instant) -> bool {
        let mut terms = self.0.lock();
        terms.own = match (leadership, terms.own) {
            (Leadership::Leading { term, .. }, Some((known, at))) if known == *term => Some((known, at)),
            (Leadership::Leading { term, .. }, _) => Some((*term, now)),
            _ => None,
        };
        let (Leadership::Leading { term, .. } | Leadership::Following { term, .. }) = leadership else { return false };
        std::mem::replace(&mut terms.last, *term) != *term
    }

    /// How long this server has led at `now`. Zero for a follower and for a term that was not observed yet.
    pub fn duration(&self, leadership: &Leadership, now: Instant) -> Duration {
        let since = self.0.lock().own;
        match (leadership, since) {
            (Leadership::Leading { term, .. }, Some((known, at))) if known == *term => now.saturating_duration_since(at),
            _ => Duration::ZERO,
        }
    }
}

/// Counts events and reports them at most once per interval.
#[derive(Debug, Default)]
pub struct RateLimitedCounter(Mutex<CounterState>);

#[derive(Debug, Default)]
struct CounterState {
    last_reported: Option<Instant>,
    unreported: u64,
}

impl RateLimitedCounter {
    /// Counts one event. Returns the count since the last report if a report is due.
    pub fn count(&self, now: Instant) -> Option<u64> {
        let mut counter = self.0.lock();
        counter.unreported += 1;
        if counter.last_reported.is_some_and(|last| now.saturating_duration_since(last) < REJECTION_LOG_INTERVAL) {
            return None;
        }
        counter.last_reported = Some(now);
        Some(std::mem::take(&mut counter.unreported))
    }
}

#[cfg(test)]
mod tests {
    use state::command::{Locality, NodeAddresses, NodeKeys};

    use super::*;

    fn node(server: bool, worker: bool) -> NodeRecord {
        NodeRecord {
            availability: Default::default(),
            id: model::id::NodeId(7),
            name: "b".into(),
            keys: NodeKeys { server: server.then_some([1; 32]), worker: worker.then_some([2; 32]) },
            addresses: NodeAddresses::default(),
            locality: Locality::default(),
            labels: Default::default(),
            memory_bytes: 1,
            cpu_millis: 1,
            release: String::new(),
            schema: state::command::SCHEMA,
            ordinal: 1,
            joined_at: model::id::Timestamp(1),
            replaces: None,
            version: model::id::Index(1),
        }
    }

    #[test]
    fn replaces_only_nodes_silent_in_all_roles() {
        let check = |roles: (bool, bool), server: Option<u64>, led: u64, worker: NodeState, expected: Option<&str>| {
            let heard = LastSeen { server: server.map(Duration::from_millis), leading_for: Duration::from_millis(led), worker };
            assert_eq!(liveness(&node(roles.0, roles.1), heard).as_deref(), expected, "{heard:?}");
        };
        let server = (true, false);
        let worker = (false, true);
        let both = (true, true);
        check(server, Some(2_999), 60_000, NodeState::Silent, Some("it answered 2999 ms ago"));
        check(server, Some(3_000), 60_000, NodeState::Silent, None);
        check(server, None, 2_999, NodeState::Silent, Some("the leader was elected 2999 ms ago, and it may still answer"));
        check(server, None, 3_000, NodeState::Silent, None);
        check(server, None, 3_000, NodeState::Unknown, None);
        check(both, None, 3_000, NodeState::Unknown, Some("its worker may still report"));
        check(both, None, 3_000, NodeState::Ready, Some("its worker reported recently"));
        check(both, Some(10), 3_000, NodeState::Silent, Some("it answered 10 ms ago"));
        check(both, None, 3_000, NodeState::Silent, None);
        check(worker, None, 0, NodeState::Ready, Some("its worker reported recently"));
        check(worker, None, 0, NodeState::Silent, None);
    }

    #[test]
    fn worker_reports_decide_silence() {
        let check = |roles: (bool, bool), server: Option<u64>, led: u64, worker: NodeState, expected: bool| {
            let heard = LastSeen { server: server.map(Duration::from_millis), leading_for: Duration::from_millis(led), worker };
            assert_eq!(heard.is_silent(&node(roles.0, roles.1)), expected, "{heard:?}");
        };
        let server = (true, false);
        let worker = (false, true);
        let both = (true, true);
        check(both, Some(60_000), 60_000, NodeState::Ready, false);
        check(both, Some(10), 60_000, NodeState::Silent, true);
        check(both, None, 60_000, NodeState::Unknown, false);
        check(worker, None, 60_000, NodeState::Silent, true);
        check(server, Some(2_999), 60_000, NodeState::Silent, false);
        check(server, Some(3_000), 60_000, NodeState::Silent, true);
        check(server, None, 2_999, NodeState::Silent, false);
        check(server, None, 3_000, NodeState::Silent, true);
    }

    #[test]
    fn tenure_lasts_one_term() {
        let tenure = LeaderTenure::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let leading = |term| Leadership::Leading { term, since: 1 };
        assert_eq!(tenure.duration(&leading(3), at(9)), Duration::ZERO);
        assert!(tenure.observe(&leading(3), at(1)));
        assert!(!tenure.observe(&leading(3), at(4)), "the term has not changed");
        assert_eq!(tenure.duration(&leading(3), at(5)), Duration::from_secs(4));
        assert_eq!(tenure.duration(&leading(5), at(5)), Duration::ZERO, "the term was not observed yet");
        assert!(tenure.observe(&leading(5), at(6)));
        assert_eq!(tenure.duration(&leading(5), at(8)), Duration::from_secs(2));
        assert_eq!(tenure.duration(&Leadership::Unknown, at(8)), Duration::ZERO);
        assert!(!tenure.observe(&Leadership::Unknown, at(8)));
        assert_eq!(tenure.duration(&leading(5), at(9)), Duration::ZERO);
        let following = |term| Leadership::Following { leader: consensus::Peer { id: 2, address: String::new() }, term };
        assert!(!tenure.observe(&following(5), at(9)), "that term had its election");
        assert!(tenure.observe(&following(6), at(9)));
    }

    #[test]
    fn reports_count_once_per_interval() {
        let rejections = RateLimitedCounter::default();
        let start = Instant::now();
        assert_eq!(rejections.count(start), Some(1));
        assert_eq!((1..1_000).filter_map(|_| rejections.count(start)).next(), None);
        assert_eq!(rejections.count(start + REJECTION_LOG_INTERVAL), Some(1_000));
    }
}
