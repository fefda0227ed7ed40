//! The load of a node, in the unit in which nodes are compared: the requests of all gateways, per usable core. Owns what a
//! gateway knows about the load of another node; must never read a clock.

use std::{
    io::Write as _,
    sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use http::{HeaderMap, HeaderName, HeaderValue};

use crate::limits::{FAILING_MARGIN_PERMILLE, FAILURE_RATE_WINDOW, FORWARD_ABOVE_PERCENT, LOAD_REFRESH_AFTER, LOCAL_FIRST_PER_PROCESSOR};

/// Response header of a hop: `REQUESTS CORES`. Later versions may append fields.
const LOAD_HEADER: HeaderName = HeaderName::from_static("x-shoal-load");

/// The load of one revision of a component on one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct NodeLoad {
    /// Requests in flight at its instances, from all gateways.
    pub(crate) requests: u32,
    /// The cores that these instances can use.
    pub(crate) cores: u32,
}

impl NodeLoad {
    /// Whether the next request would share a core with clearly more requests here than on `other`.
    pub(crate) fn is_clearly_above(self, other: Self) -> bool {
        let here = (u64::from(self.requests) + 1) * u64::from(other.cores);
        let there = (u64::from(other.requests) + 1) * u64::from(self.cores);
        here.saturating_mul(100) > there.saturating_mul(FORWARD_ABOVE_PERCENT)
    }

    /// Whether each core has several more requests here than on `other`. Unlike a ratio, this ignores idle streams that both nodes have.
    pub(crate) fn has_backlog_over(self, other: Self) -> bool {
        let per_core = |load: Self| load.requests / load.cores.max(1);
        per_core(self).saturating_sub(per_core(other)) > LOCAL_FIRST_PER_PROCESSOR
    }

    pub(crate) fn write(self, headers: &mut HeaderMap) {
        let mut text = std::io::Cursor::new([0; 21]);
        write!(text, "{} {}", self.requests, self.cores).expect("each number has at most ten digits");
        let mut value = HeaderValue::from_bytes(&text.get_ref()[..text.position() as usize]).expect("digits are visible ASCII");
        // HPACK would store each value in place of a reusable one.
        value.set_sensitive(true);
        headers.insert(LOAD_HEADER, value);
    }

    pub(crate) fn take(headers: &mut HeaderMap) -> Option<Self> {
        let value = headers.remove(LOAD_HEADER)?;
        let mut numbers = value.to_str().ok()?.split(' ').map(|word| word.parse().ok());
        Some(Self { requests: numbers.next()??, cores: numbers.next()?.filter(|cores| *cores > 0)? })
    }
}

/// What the responses of another node have shown. Concurrent updates may overwrite each other, which the next response
/// corrects. Times are in microseconds of [`crate::clock`].
#[derive(Debug, Default)]
pub(crate) struct RemoteLoad {
    /// The requests of other gateways. This gateway knows its own requests without delay.
    foreign_requests: AtomicU32,
    /// Zero if the node has not reported its load.
    cores: AtomicU32,
    /// Also kept for a local instance, for comparison.
    failure_permille: AtomicU32,
    answered_at: AtomicU64,
    refreshed_at: AtomicU64,
}

impl RemoteLoad {
    /// Records the load in a response, which arrived while this gateway had `own_requests` at the node.
    pub(crate) fn record_load(&self, load: NodeLoad, own_requests: u32, now: u64) {
        let reported = load.requests.saturating_sub(own_requests);
        let before = if self.is_older_than(LOAD_REFRESH_AFTER, now) { 0 } else { self.foreign_requests.load(Relaxed) };
        // Rises at once and falls gradually: requests often end in batches, whose last response reports an empty node.
        self.foreign_requests.store(reported.max(before - before.saturating_sub(reported).div_ceil(8)), Relaxed);
        self.cores.store(load.cores, Relaxed);
    }

    /// Records that an instance has answered or failed a request.
    pub(crate) fn record_result(&self, has_failed: bool, now: u64) {
        // An avoided node gets few requests, so each success must count for more.
        if !has_failed && self.is_older_than(LOAD_REFRESH_AFTER / 2, now) {
            self.failure_permille.store(self.failure_permille() / 2, Relaxed);
        }
        self.count_result(has_failed);
        self.answered_at.store(now, Relaxed);
    }

    /// Updates the failure rate. Writes nothing while no request fails.
    pub(crate) fn count_result(&self, has_failed: bool) {
        let before = self.failure_permille();
        if has_failed || before > 0 {
            let sum = before * (FAILURE_RATE_WINDOW - 1) + if has_failed { 1_000 } else { 0 };
            self.failure_permille.store(sum / FAILURE_RATE_WINDOW, Relaxed);
        }
    }

    pub(crate) fn failure_permille(&self) -> u32 {
        self.failure_permille.load(Relaxed)
    }

    /// The load of the node now, if it has reported its load within `age_max`.
    pub(crate) fn estimate(&self, own_requests: u32, age_max: Duration, now: u64) -> Option<NodeLoad> {
        let load = NodeLoad { requests: self.foreign_requests.load(Relaxed).saturating_add(own_requests), cores: self.cores.load(Relaxed) };
        (load.cores > 0 && !self.is_older_than(age_max, now)).then_some(load)
    }

    /// Whether clearly more requests have failed within `age_max` than at an endpoint with `other_permille`. A node that fails quickly has
    /// few requests in flight, and would attract more.
    pub(crate) fn fails_more_than(&self, other_permille: u32, age_max: Duration, now: u64) -> bool {
        self.failure_permille() >= 2 * other_permille + FAILING_MARGIN_PERMILLE && !self.is_older_than(age_max, now)
    }

    /// Whether the caller should send a request to refresh the figures. True at most once in [`LOAD_REFRESH_AFTER`].
    pub(crate) fn claim_refresh(&self, now: u64) -> bool {
        let claim = |last: u64| (Duration::from_micros(now.saturating_sub(last)) > LOAD_REFRESH_AFTER).then_some(now);
        self.is_older_than(LOAD_REFRESH_AFTER, now) && self.refreshed_at.try_update(Relaxed, Relaxed, claim).is_ok()
    }

    fn is_older_than(&self, age: Duration, now: u64) -> bool {
        Duration::from_micros(now.saturating_sub(self.answered_at.load(Relaxed))) > age
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_streams_on_both_nodes_do_not_hide_a_backlog() {
        for (here, there, expected) in [((66, 2), (50, 2), true), ((58, 2), (50, 2), false), ((66, 16), (8, 2), false)] {
            let [here, there] = [here, there].map(|(requests, cores)| NodeLoad { requests, cores });
            assert_eq!((here.is_clearly_above(there), here.has_backlog_over(there)), (false, expected), "{here:?} {there:?}");
        }
    }

    #[test]
    fn reads_valid_headers_and_removes_all() {
        let load = Some(NodeLoad { requests: 7, cores: 2 });
        for (text, expected) in [("7 2", load), ("7 2 later", load), ("7", None), ("7 0", None), ("-1 2", None), ("", None)] {
            let mut headers = HeaderMap::from_iter([(LOAD_HEADER, HeaderValue::from_static(text))]);
            assert_eq!((NodeLoad::take(&mut headers), headers.len()), (expected, 0), "{text}");
        }
        let (largest, mut headers) = (NodeLoad { requests: u32::MAX, cores: u32::MAX }, HeaderMap::new());
        largest.write(&mut headers);
        assert_eq!(NodeLoad::take(&mut headers), Some(largest));
        assert!(!largest.is_clearly_above(largest));
    }
}
