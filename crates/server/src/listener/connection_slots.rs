//! Limits the connections of a listener. A new connection is always accepted and evicts another: otherwise idle, endless or slow
//! connections could lock out all other clients.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
    time::Instant,
};

use tokio::task::AbortHandle;

use crate::listener::limits::EVICTION_WARNING_EVERY;

/// The client that a connection belongs to, once known. Each request carries it.
#[derive(Debug, Clone, Default)]
pub struct ConnectionOwner(Arc<OwnerState>);

#[derive(Debug, Default)]
struct OwnerState {
    client: OnceLock<String>,
    /// Requests without response headers.
    pending_requests: AtomicUsize,
}

/// A request without response headers. Counted until it is dropped.
pub(crate) struct PendingRequest(ConnectionOwner);

/// The open connections of a listener, the oldest first.
#[derive(Debug)]
pub(crate) struct ConnectionSlots {
    open: VecDeque<(AbortHandle, ConnectionOwner)>,
    /// All connections.
    max: usize,
    /// Unauthenticated connections.
    anonymous_max: usize,
    /// When an eviction was logged last.
    warned_at: Option<Instant>,
}

impl ConnectionOwner {
    /// Assigns the connection to `who`, whose connections are counted together. Later calls have no effect.
    pub fn set(&self, who: &str) {
        self.0.client.get_or_init(|| who.to_owned());
    }

    pub fn is_known(&self) -> bool {
        self.0.client.get().is_some()
    }

    /// Counts a request until the returned guard is dropped.
    pub(crate) fn begin_request(&self) -> PendingRequest {
        self.0.pending_requests.fetch_add(1, Ordering::Relaxed);
        PendingRequest(self.clone())
    }

    /// The number of requests without response headers.
    pub(crate) fn pending_requests(&self) -> usize {
        self.0.pending_requests.load(Ordering::Relaxed)
    }
}

impl Drop for PendingRequest {
    fn drop(&mut self) {
        self.0.0.pending_requests.fetch_sub(1, Ordering::Relaxed);
    }
}

impl ConnectionSlots {
    pub(crate) fn new(max: usize, anonymous_max: usize) -> Self {
        Self { open: VecDeque::new(), max, anonymous_max, warned_at: None }
    }

    /// Adds a connection; evicts another if the limit is reached.
    pub(crate) fn add(&mut self, task: AbortHandle, owner: ConnectionOwner) {
        self.open.retain(|(task, _)| !task.is_finished());
        if let Some((oldest, evicted)) = self.eviction_candidate(&owner).and_then(|place| self.open.remove(place)) {
            oldest.abort();
            let is_news = self.warned_at.is_none_or(|at| at.elapsed() >= EVICTION_WARNING_EVERY);
            if let (true, Some(who)) = (is_news, evicted.0.client.get()) {
                self.warned_at = Some(Instant::now());
                tracing::warn!(
                    by = who.as_str(),
                    connections.max = self.max,
                    "connection limit reached; evicting from the client with the most connections"
                );
            }
        }
        self.open.push_back((task, owner));
    }

    /// The connection to evict for `newcomer`: the oldest unauthenticated one if there are too many; else one of the client with the most,
    /// preferably without a pending request, the oldest first.
    fn eviction_candidate(&self, newcomer: &ConnectionOwner) -> Option<usize> {
        let is_anonymous = |(_, owner): &(AbortHandle, ConnectionOwner)| !owner.is_known();
        if !newcomer.is_known() && self.open.iter().filter(|open| is_anonymous(open)).count() >= self.anonymous_max {
            return self.open.iter().position(is_anonymous);
        }
        if self.open.len() < self.max {
            return None;
        }
        let mut held = BTreeMap::<_, usize>::new();
        self.open.iter().for_each(|(_, owner)| *held.entry(owner.0.client.get()).or_default() += 1);
        let weight = |(place, (_, owner)): &(usize, &(AbortHandle, ConnectionOwner))| {
            (held.get(&owner.0.client.get()).copied(), owner.pending_requests() == 0, Reverse(*place))
        };
        self.open.iter().enumerate().max_by_key(weight).map(|(place, _)| place)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lists the clients, the oldest connection first: `-` is unauthenticated, and `!` marks a pending request.
    fn check(there: &str, newcomer: &str, expected: Option<usize>) {
        let owner = |text: &str| {
            let owner = ConnectionOwner::default();
            let name = text.trim_end_matches('!');
            if name != "-" {
                owner.set(name);
            }
            if text.ends_with('!') {
                std::mem::forget(owner.begin_request());
            }
            owner
        };
        let mut room = ConnectionSlots::new(5, 2);
        for one in there.split(' ') {
            room.open.push_back((tokio::spawn(std::future::pending::<()>()).abort_handle(), owner(one)));
        }
        assert_eq!(room.eviction_candidate(&owner(newcomer)), expected, "{newcomer} connects, open: {there}");
    }

    #[tokio::test]
    async fn evicts_from_client_with_most_connections() {
        check("a a a a", "-", None);
        check("b a a a a", "-", Some(1));
        check("b a! a a! a", "-", Some(2));
        check("b a! a! a! a!", "-", Some(1));
        check("a b c d! e", "f", Some(0));
        check("a - a -", "-", Some(1));
        check("a - a -", "b", None);
        check("- b b b -", "b", Some(1));
    }
}
