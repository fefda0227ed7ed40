//! The failed messages that a topic keeps. They are apart from its other messages, so they take no room from a publisher.

use model::id::Timestamp;
use rpds::RedBlackTreeMapSync;

use super::message::Message;
use crate::{
    command::TopicSettings,
    limits::{FAILED_NOTICE_MS, FAILED_RETENTION_MS},
};

/// What a consumer wants done with a message that has failed for good.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FailurePolicy {
    pub dead_letter: Option<TopicSettings>,
    /// Whether its own topic keeps a message that goes to no other.
    pub keeps: bool,
}

/// Where a message goes that has failed for good.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Destination {
    DeadLetter(TopicSettings),
    /// The failed messages of its topic.
    Kept,
    Dropped,
}

/// What a topic keeps of failed messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FailedStats {
    pub messages: u64,
    pub bytes: u64,
    /// Their size limit, which is the `maxBytes` of the topic.
    pub max_bytes: u64,
    /// When the oldest one failed.
    pub oldest_at: Option<Timestamp>,
}

/// Dead letters whose origin is the topic itself. Their ids are of the same sequence as those of its other messages.
#[derive(Clone, Default)]
pub(crate) struct FailedMessages {
    pub(crate) messages: RedBlackTreeMapSync<u64, Message>,
    bytes: u64,
    /// Sum of the checksums of all messages.
    checksum: u64,
}

impl FailurePolicy {
    /// For `message` of `topic`. It takes no step of a ring of dead-letter topics twice. Part of the format.
    pub fn destination(self, topic: u64, message: &Message) -> Destination {
        match self.dead_letter {
            Some(target) if !message.has_gone(topic, target.id) => Destination::DeadLetter(target),
            _ if self.keeps => Destination::Kept,
            _ => Destination::Dropped,
        }
    }
}

impl FailedStats {
    /// When the oldest one is deleted. Part of the format.
    pub fn next_expiry(&self) -> Option<Timestamp> {
        let kept_ms = if self.exceeds_limit() { FAILED_NOTICE_MS } else { FAILED_RETENTION_MS };
        self.oldest_at.map(|at| Timestamp(at.0.saturating_add(kept_ms)))
    }

    /// Whether the oldest one has to make room. The newest always stays. Part of the format.
    pub fn exceeds_limit(&self) -> bool {
        self.bytes > self.max_bytes && self.messages > 1
    }
}

impl FailedMessages {
    pub(crate) fn insert(&mut self, id: u64, message: Message) {
        self.bytes += message.bytes();
        self.checksum = self.checksum.wrapping_add(message.checksum(id));
        self.messages.insert_mut(id, message);
    }

    pub(crate) fn remove(&mut self, id: u64) {
        let Some(message) = self.messages.get(&id) else { return };
        self.bytes -= message.bytes();
        self.checksum = self.checksum.wrapping_sub(message.checksum(id));
        self.messages.remove_mut(&id);
    }

    /// Returns false if there is none.
    pub(crate) fn remove_oldest(&mut self) -> bool {
        let oldest = self.messages.first().map(|(id, _)| *id);
        oldest.inspect(|id| self.remove(*id)).is_some()
    }

    pub(crate) fn stats(&self, max_bytes: u64) -> FailedStats {
        let oldest_at = self.messages.first().map(|(_, message)| message.at);
        FailedStats { messages: self.messages.size() as u64, bytes: self.bytes, max_bytes, oldest_at }
    }

    /// What the hash of the state covers: nothing while there is no message. Part of the format.
    pub(crate) fn hashed(&self) -> impl Iterator<Item = u64> {
        (!self.messages.is_empty()).then_some([self.bytes, self.checksum]).into_iter().flatten()
    }
}
