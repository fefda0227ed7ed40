//! Outlier detection: a node that fails several times in a row is ejected for a while, longer each time. Must never
//! know why a request failed.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use crate::limits::{EJECTION, EJECTION_FAILURES, EJECTION_MAX};

/// The health of one other node, shared by the endpoints of all components there. Times in microseconds of
/// [`crate::clock`].
#[derive(Debug, Default)]
pub(crate) struct NodeHealth {
    /// It has not reported to the control plane for too long.
    silent: AtomicBool,
    /// It does not answer the probes of this node, which need no control plane.
    unreached: AtomicBool,
    /// Consecutive failures.
    failures: AtomicU32,
    ejected_until: AtomicU64,
    /// Consecutive ejections: less than [`EJECTION_MAX`] apart.
    ejections: AtomicU32,
}

impl NodeHealth {
    pub(crate) fn set_silent(&self, silent: bool) {
        self.silent.store(silent, Ordering::Relaxed);
    }

    pub(crate) fn is_silent(&self) -> bool {
        self.silent.load(Ordering::Relaxed)
    }

    pub(crate) fn set_unreached(&self, unreached: bool) {
        self.unreached.store(unreached, Ordering::Relaxed);
    }

    pub(crate) fn is_gone(&self) -> bool {
        self.is_silent() || self.unreached.load(Ordering::Relaxed)
    }

    pub(crate) fn is_ejected(&self, now: u64) -> bool {
        self.ejected_until.load(Ordering::Relaxed) > now
    }

    /// The node responded, with any status.
    pub(crate) fn record_success(&self) {
        if self.failures.load(Ordering::Relaxed) > 0 {
            self.failures.store(0, Ordering::Relaxed);
        }
    }

    /// Counts a failure; returns whether the limit is reached. Failures during an ejection belong to earlier requests
    /// and do not count.
    pub(crate) fn record_failure(&self, now: u64) -> bool {
        if self.is_ejected(now) || self.failures.fetch_add(1, Ordering::Relaxed) + 1 != EJECTION_FAILURES {
            return false;
        }
        self.failures.store(0, Ordering::Relaxed);
        true
    }

    pub(crate) fn eject(&self, now: u64) {
        let last_end = self.ejected_until.load(Ordering::Relaxed);
        let is_relapse = last_end > 0 && now < last_end + micros(EJECTION_MAX);
        let times = if is_relapse { self.ejections.load(Ordering::Relaxed) + 1 } else { 1 };
        self.ejections.store(times, Ordering::Relaxed);
        self.ejected_until.store(now + micros(EJECTION.saturating_mul(times).min(EJECTION_MAX)), Ordering::Relaxed);
    }
}

fn micros(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// Whether one more of `nodes` may be ejected: at most half, so that the others are not overloaded, and never the last.
pub(crate) fn may_eject(ejected: usize, nodes: usize) -> bool {
    2 * (ejected + 1) <= nodes
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    /// Seconds for which `node` is ejected from `now` on.
    fn ejected_for(node: &NodeHealth, now: u64) -> u64 {
        (0..).find(|second| !node.is_ejected(now + second * SECOND)).expect("ejections end")
    }

    #[test]
    fn counts_consecutive_failures_only() {
        let node = NodeHealth::default();
        for _ in 0..3 {
            assert!((1..EJECTION_FAILURES).all(|_| !node.record_failure(SECOND)));
            node.record_success();
        }
        assert!((1..EJECTION_FAILURES).all(|_| !node.record_failure(SECOND)));
        assert!(node.record_failure(SECOND), "one too many");
        node.eject(SECOND);
        assert!((0..10).all(|_| !node.record_failure(SECOND)), "requests that were under way");
    }

    #[test]
    fn lengthens_repeated_ejections() {
        let node = NodeHealth::default();
        let mut now = SECOND;
        let mut lengths = Vec::new();
        for _ in 0..32 {
            node.eject(now);
            lengths.push(ejected_for(&node, now));
            now += (lengths[lengths.len() - 1] + 1) * SECOND;
        }
        assert_eq!(lengths[..3], [10, 20, 30]);
        assert_eq!(lengths[28..], [290, 300, 300, 300]);
        node.eject(now + 301 * SECOND);
        assert_eq!(ejected_for(&node, now + 301 * SECOND), 10);
    }

    #[test]
    fn ejects_at_most_half_and_never_the_last_node() {
        let most = |nodes: usize| (0..).find(|ejected| !may_eject(*ejected, nodes)).expect("there is an end");
        assert_eq!([0, 1, 2, 3, 4, 5, 10].map(most), [0, 0, 1, 1, 2, 2, 5]);
    }
}
