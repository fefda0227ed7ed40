//! What events say about the failed messages of a topic, before any of them is deleted.

use model::{data_parts::counted, id::Timestamp, quantity::Bytes, queue::TopicId};
use storage::queue::FailedStats;

/// How long before the expiry of a failed message the last event is written: a weekend.
const EXPIRY_NOTICE_MS: u64 = 3 * 86_400_000;

/// The share of their limit from which failed messages are reported as about to be displaced.
const FULL_PERCENT_MIN: u64 = 80;

/// What there is to say. An event is written when it changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Notice {
    Kept,
    Expiring,
    NearlyFull,
}

impl Notice {
    /// None without failed messages.
    pub fn of(failed: FailedStats, max_bytes: u64, now: Timestamp) -> Option<Self> {
        let left_ms = failed.next_expiry()?.0.saturating_sub(now.0);
        // Large messages displace each other long before they reach the share.
        let lacks_room = failed.bytes + failed.bytes / failed.messages.max(1) > max_bytes;
        Some(if lacks_room || failed.bytes.saturating_mul(100) >= max_bytes.saturating_mul(FULL_PERCENT_MIN) {
            Self::NearlyFull
        } else if left_ms <= EXPIRY_NOTICE_MS {
            Self::Expiring
        } else {
            Self::Kept
        })
    }

    pub fn message(self, topic: &TopicId, failed: FailedStats, max_bytes: u64) -> String {
        let outlook = match self {
            Self::Kept => "each for 14 days".to_owned(),
            Self::Expiring => "and deletes the oldest within 3 days".to_owned(),
            Self::NearlyFull => format!("and deletes the oldest to stay below {}, which is near", Bytes(max_bytes)),
        };
        let (count, within) = (counted(Some(failed.messages), "failed message"), topic.queue.namespace.within());
        format!("the topic `{topic}` keeps {count}, {outlook}:   shoal queue retry {topic}{within}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gives_notice_before_either_limit() {
        let notice = |bytes, days: u64| {
            let failed = FailedStats { messages: 10, bytes, oldest_at: Some(Timestamp(0)) };
            Notice::of(failed, 1_000, Timestamp(days * 86_400_000))
        };
        assert_eq!(Notice::of(FailedStats::default(), 1_000, Timestamp(0)), None);
        assert_eq!(notice(799, 10), Some(Notice::Kept));
        assert_eq!(notice(799, 11), Some(Notice::Expiring));
        assert_eq!(notice(800, 0), Some(Notice::NearlyFull));
        let large = FailedStats { messages: 2, bytes: 700, oldest_at: Some(Timestamp(0)) };
        assert_eq!(Notice::of(large, 1_000, Timestamp(0)), Some(Notice::NearlyFull));
    }
}
