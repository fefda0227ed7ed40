//! The load of a node, in the unit in which nodes are compared: the requests of all gateways, per usable core. Owns what a
//! gateway knows about the load of another node; must never read a clock.

use std::{
    io::Write as _,
    sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use http::{HeaderMap, HeaderName, HeaderValue};

use crate::limits::{FAILING_SCORE, FAILURE_WEIGHT, FORWARD_ABOVE_PERCENT, LOAD_REFRESH_AFTER};

/// Response header of a hop: `REQUESTS CORES`. Later versions may append fields; 0.4 and earlier do not send it.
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
    failure_score: AtomicU32,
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
        let score = self.failure_score.load(Relaxed);
        let score = if has_failed { score.min(FAILING_SCORE) + FAILURE_WEIGHT } else { score.saturating_sub(1) };
        self.failure_score.store(score, Relaxed);
        self.answered_at.store(now, Relaxed);
    }

    /// The load of the node now, if it has reported its load within `age_max`.
    pub(crate) fn estimate(&self, own_requests: u32, age_max: Duration, now: u64) -> Option<NodeLoad> {
        let load = NodeLoad { requests: self.foreign_requests.load(Relaxed).saturating_add(own_requests), cores: self.cores.load(Relaxed) };
        (load.cores > 0 && !self.is_older_than(age_max, now)).then_some(load)
    }

    /// Whether many requests have failed within `age_max`. A node that fails quickly has few requests in flight, and would attract more.
    pub(crate) fn is_failing(&self, age_max: Duration, now: u64) -> bool {
        self.failure_score.load(Relaxed) >= FAILING_SCORE && !self.is_older_than(age_max, now)
    }

    /// Whether the caller should send a request to refresh the figures. True at most once in [`LOAD_REFRESH_AFTER`].
    pub(crate) fn claim_refresh(&self, now: u64) -> bool {
        let claim = |last: u64| (Duration::from_micros(now.saturating_sub(last)) > LOAD_REFRESH_AFTER).then_some(now);
        self.is_older_than(LOAD_REFRESH_AFTER, now) && self.refreshed_at.fetch_update(Relaxed, Relaxed, claim).is_ok()
    }

    fn is_older_than(&self, age: Duration, now: u64) -> bool {
        Duration::from_micros(now.saturating_sub(self.answered_at.load(Relaxed))) > age
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
