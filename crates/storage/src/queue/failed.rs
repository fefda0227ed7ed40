//! The failed messages that a topic keeps, apart from its other messages. [`FailedStats`] decides for all storages when one is deleted:
//! never before a warning has been recorded.

use model::id::Timestamp;
use rpds::RedBlackTreeMapSync;

use super::message::Message;
use crate::{
    command::TopicSettings,
    limits::{FAILED_EXPIRY_WARNING_MS, FAILED_NOTICE_MS, FAILED_RETENTION_MS, FAILED_WARNING_PERCENT},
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
    /// The last [`Operation::WarnFailed`](crate::command::Operation::WarnFailed), unless they have come near their limit since.
    pub warned_at: Option<Timestamp>,
}

/// Dead letters whose origin is the topic itself. Their ids are of the same sequence as those of its other messages.
#[derive(Clone, Default)]
pub(crate) struct FailedMessages {
    pub(crate) messages: RedBlackTreeMapSync<u64, Message>,
    pub(crate) warned_at: Option<Timestamp>,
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

/// All of this is part of the format.
impl FailedStats {
    /// When the oldest one is deleted. None until a warning has covered it.
    pub fn deleted_at(&self) -> Option<Timestamp> {
        let earliest = self.after_warning(FAILED_NOTICE_MS)?;
        if self.exceeds_limit() {
            Some(earliest)
        } else {
            self.retention_end().filter(|_| self.is_age_covered()).map(|end| end.max(earliest))
        }
    }

    /// When the oldest one is expected to be deleted. None without a message.
    pub fn next_expiry(&self) -> Option<Timestamp> {
        self.deleted_at().or(self.retention_end())
    }

    /// Whether the oldest one may be deleted before [`Self::deleted_at`], for a topic that has used up its memory.
    pub(crate) fn gives_way(&self) -> bool {
        self.exceeds_limit() && self.warned_at.is_some()
    }

    /// Whether they are near their limit, and no warning says so yet.
    pub fn awaits_size_warning(&self) -> bool {
        self.is_nearly_full() && self.warned_at.is_none()
    }

    /// Whether a deletion is near that no warning has covered.
    pub fn needs_warning(&self, now: Timestamp) -> bool {
        self.awaits_size_warning() || self.is_expiring(now) && !self.is_age_covered()
    }

    /// The warning that is left after a change from `before`. An earlier warning has not announced that they came near their limit.
    pub fn warning_after(&self, before: Self) -> Option<Timestamp> {
        self.warned_at.filter(|_| before.is_nearly_full() || !self.is_nearly_full())
    }

    /// Whether the retention of the oldest one ends soon after `now`.
    pub fn is_expiring(&self, now: Timestamp) -> bool {
        self.retention_end().is_some_and(|end| end.0 <= now.0.saturating_add(FAILED_EXPIRY_WARNING_MS))
    }

    /// Large messages displace each other long before they reach the share.
    pub fn is_nearly_full(&self) -> bool {
        let Some(average_bytes) = self.bytes.checked_div(self.messages) else { return false };
        self.bytes + average_bytes > self.max_bytes
            || self.bytes.saturating_mul(100) >= self.max_bytes.saturating_mul(FAILED_WARNING_PERCENT)
    }

    /// Whether the oldest one has to make room. The newest always stays.
    pub fn exceeds_limit(&self) -> bool {
        self.bytes > self.max_bytes && self.messages > 1
    }

    /// What they take from the room of the other messages in the memory of the servers.
    pub(crate) fn borrowed_bytes(&self) -> u64 {
        if self.exceeds_limit() { self.bytes - self.max_bytes } else { 0 }
    }

    fn is_age_covered(&self) -> bool {
        self.warned_at.is_some_and(|at| self.is_expiring(at))
    }

    fn retention_end(&self) -> Option<Timestamp> {
        self.oldest_at.map(|at| Timestamp(at.0.saturating_add(FAILED_RETENTION_MS)))
    }

    fn after_warning(&self, millis: u64) -> Option<Timestamp> {
        self.warned_at.map(|at| Timestamp(at.0.saturating_add(millis)))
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
        FailedStats { messages: self.messages.size() as u64, bytes: self.bytes, max_bytes, oldest_at, warned_at: self.warned_at }
    }

    /// What the hash of the state covers: nothing before the first message. Part of the format.
    pub(crate) fn hashed(&self) -> impl Iterator<Item = u64> {
        (!self.messages.is_empty()).then_some([self.bytes, self.checksum]).into_iter().flatten().chain(self.warned_at.map(|at| at.0))
    }
}
