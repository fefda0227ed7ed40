//! The log index that every member should have reached by now.

use std::time::Duration;

use antidote::Mutex;
use tokio::time::Instant;

/// Under load all members lag by a few entries. A member that lacks an older entry is not replicating.
#[derive(Debug, Default)]
pub struct ReplicationDeadline(Mutex<Marks>);

#[derive(Debug, Default)]
struct Marks {
    /// The last index at the time of the sample.
    newer: Option<(u64, Instant)>,
    /// The previous sample, at least one timeout older.
    older: u64,
}

impl ReplicationDeadline {
    /// Samples the `last` index at `now` (`None` on a follower). Returns the index that members had `patience` to
    /// replicate.
    pub fn expected_index(&self, last: Option<u64>, now: Instant, patience: Duration) -> u64 {
        let mut marks = self.0.lock();
        let Some(last) = last else {
            *marks = Marks::default();
            return 0;
        };
        let (entry, at) = *marks.newer.get_or_insert((last, now));
        if now.saturating_duration_since(at) > patience {
            *marks = Marks { newer: Some((last, now)), older: entry };
        }
        // Another leader may have truncated entries of this one.
        marks.older.min(last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expects_entry_after_timeout() {
        let written = ReplicationDeadline::default();
        let start = Instant::now();
        let due = |last, at_ms| written.expected_index(last, start + Duration::from_millis(at_ms), Duration::from_millis(800));
        assert_eq!(due(Some(5), 0), 0);
        assert_eq!(due(Some(9), 800), 0);
        assert_eq!(due(Some(9), 801), 5);
        assert_eq!(due(Some(12), 1_601), 5);
        assert_eq!(due(Some(12), 1_602), 9);
        assert_eq!(due(Some(7), 1_603), 7, "truncated entries are not expected");
        assert_eq!(due(None, 1_604), 0);
        assert_eq!(due(Some(12), 9_000), 0, "it has just begun to lead");
    }
}
