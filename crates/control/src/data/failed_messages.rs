//! What events say about the failed messages of a topic, before any of them is deleted.

use model::{data_parts::counted, id::Timestamp, quantity::Bytes, queue::TopicId};
use storage::queue::FailedStats;

/// What there is to say. An event is written when it changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Notice {
    Kept,
    Expiring,
    NearlyFull,
    Dropping,
}

impl Notice {
    /// None without failed messages. `dropped` counts the messages that the topic has dropped since the last other notice.
    pub fn of(failed: FailedStats, dropped: u64, now: Timestamp) -> Option<Self> {
        failed.oldest_at?;
        Some(if failed.is_nearly_full() {
            if dropped > 0 { Self::Dropping } else { Self::NearlyFull }
        } else if failed.is_expiring(now) {
            Self::Expiring
        } else {
            Self::Kept
        })
    }

    pub fn message(self, topic: &TopicId, failed: FailedStats, dropped: u64) -> String {
        let limit = Bytes(failed.max_bytes);
        let outlook = match self {
            Self::Kept => format!("each for 14 days, up to {limit} in all"),
            Self::Expiring => "and deletes the oldest within 3 days".to_owned(),
            Self::NearlyFull => format!("and will soon delete the oldest to stay below {limit}"),
            Self::Dropping => format!("and has dropped {} at the limit of {limit}", counted(Some(dropped), "message")),
        };
        let (count, within) = (counted(Some(failed.messages), "failed message"), topic.queue.namespace.within());
        format!("the topic `{topic}` keeps {count}, {outlook}:   shoal queue retry {topic}{within}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gives_notice_before_either_limit_and_after_a_loss() {
        assert_eq!(Notice::of(FailedStats::default(), 0, Timestamp(0)), None);
        for (messages, bytes, dropped, days, expected) in [
            (10, 799, 0, 10, Notice::Kept),
            (10, 799, 0, 11, Notice::Expiring),
            (10, 800, 0, 0, Notice::NearlyFull),
            (2, 700, 0, 0, Notice::NearlyFull),
            (10, 1_900, 0, 0, Notice::NearlyFull),
            (10, 1_900, 3, 0, Notice::Dropping),
            // Another consumer of the topic has `deadLetter: none`.
            (10, 100, 3, 0, Notice::Kept),
        ] {
            let failed = FailedStats { messages, bytes, max_bytes: 1_000, oldest_at: Some(Timestamp(0)), warned_at: None };
            assert_eq!(Notice::of(failed, dropped, Timestamp(days * 86_400_000)), Some(expected), "{failed:?}");
        }
    }
}
