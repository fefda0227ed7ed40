//! One topic: its messages, and which of them each consumer still has to handle.

use std::collections::{BTreeMap, BTreeSet};

use model::id::Timestamp;
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use serde::{Deserialize, Serialize};

use super::{
    deduplication::RecentKeys,
    failed::{FailedMessages, FailedStats},
    message::{Delivery, Message, NewMessage},
};
use crate::{
    command::{CommandVersion, Refusal, TopicSettings, Written},
    limits::{DEDUPLICATION_KEY_BYTES, DEDUPLICATION_MS, PAGE_SCAN_MAX},
};

#[derive(Clone, Default)]
pub(crate) struct Topic {
    pub(crate) head: TopicHead,
    /// A message stays while a consumer has it pending, or while there is no consumer.
    pub(crate) messages: RedBlackTreeMapSync<u64, Message>,
    /// By `APP/COMPONENT`.
    pub(crate) consumers: BTreeMap<String, Pending>,
    /// All messages while there is no consumer, so that the first one does not take time for each.
    unclaimed: Pending,
    pub(crate) failed: FailedMessages,
    pub(crate) keys: RecentKeys,
    pub(crate) bulk_counters: BulkCounters,
    bytes: u64,
    /// Sum of the checksums of all messages.
    checksum: u64,
}

/// Stored in snapshots: fields never change.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct TopicHead {
    pub(crate) last_id: u64,
    pub(crate) retention_ms: Option<u64>,
    pub(crate) max_bytes: u64,
    /// The index of the control plane that the consumers are from.
    pub(crate) configured_as_of: u64,
    pub(crate) counters: TopicCounters,
}

/// Messages since the topic was created. Stored in snapshots: fields never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TopicCounters {
    pub published: u64,
    /// Deliveries that a consumer answered with success.
    pub handled: u64,
    /// Deliveries that failed and are tried again.
    pub retried: u64,
    /// Moved to a dead-letter topic, or to the failed messages.
    pub dead_lettered: u64,
    /// Failed and not kept, displaced by newer failed messages, or left by a removed consumer.
    pub dropped: u64,
    /// Deleted by `retention`, or by that of failed messages.
    pub expired: u64,
}

impl TopicCounters {
    /// Counts the oldest of the `failed` messages, whose [`FailedStats::deleted_at`] has come.
    pub fn count_removal_of_oldest(&mut self, failed: FailedStats) {
        if failed.exceeds_limit() { self.dropped += 1 } else { self.expired += 1 }
    }

    /// Each with its name in the API.
    pub fn named(self) -> [(&'static str, u64); 6] {
        let Self { published, handled, retried, dead_lettered, dropped, expired } = self;
        [
            ("published", published),
            ("handled", handled),
            ("retried", retried),
            ("deadLettered", dead_lettered),
            ("dropped", dropped),
            ("expired", expired),
        ]
    }
}

/// Messages that operators deleted or had delivered again, since the topic was created. Stored in snapshots: fields never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct BulkCounters {
    pub purged: u64,
    /// Dead letters that were given back to this topic.
    pub redriven: u64,
    /// Held for other consumers when a new one started with them.
    pub replayed: u64,
}

impl BulkCounters {
    /// Each with its name in the API.
    pub fn named(self) -> [(&'static str, u64); 3] {
        [("purged", self.purged), ("redriven", self.redriven), ("replayed", self.replayed)]
    }

    pub(crate) fn if_used(self) -> Option<Self> {
        (self != Self::default()).then_some(self)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TopicStats {
    pub messages: u64,
    pub bytes: u64,
    pub counters: TopicCounters,
    pub consumers: BTreeMap<String, ConsumerStats>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ConsumerStats {
    /// Messages that are due and not settled, also those in flight.
    pub lag: u64,
    /// Messages that wait for their delay or for a retry.
    pub delayed: u64,
}

/// The messages that one consumer has not handled.
#[derive(Clone, Default)]
pub(crate) struct Pending {
    /// Due at once. No clock is asked about these, so the clocks of two leaders may differ.
    pub(crate) ready: RedBlackTreeSetSync<u64>,
    /// The others, each with its time and its failed attempts.
    pub(crate) delayed: RedBlackTreeMapSync<u64, (Timestamp, u32)>,
    by_time: RedBlackTreeSetSync<(Timestamp, u64)>,
}

impl Pending {
    pub(crate) fn insert(&mut self, id: u64, delay: Option<(Timestamp, u32)>) {
        self.remove(id);
        let Some((due, attempts)) = delay else { return self.ready.insert_mut(id) };
        self.delayed.insert_mut(id, (due, attempts));
        self.by_time.insert_mut((due, id));
    }

    fn remove(&mut self, id: u64) {
        match self.delayed.get(&id).copied() {
            Some((due, _)) => drop((self.delayed.remove_mut(&id), self.by_time.remove_mut(&(due, id)))),
            None => drop(self.ready.remove_mut(&id)),
        }
    }

    pub(crate) fn contains(&self, id: u64) -> bool {
        self.ready.contains(&id) || self.delayed.contains_key(&id)
    }

    pub(crate) fn count(&self) -> u64 {
        (self.ready.size() + self.delayed.size()) as u64
    }

    fn ids(&self) -> impl Iterator<Item = u64> {
        self.ready.iter().chain(self.delayed.keys()).copied()
    }

    fn delayed_until(&self, now: Timestamp) -> impl Iterator<Item = u64> {
        self.by_time.iter().take_while(move |(due, _)| *due <= now).map(|(_, id)| *id)
    }

    fn stats(&self, now: Timestamp) -> ConsumerStats {
        let due = match self.by_time.last() {
            Some((last, _)) if *last <= now => self.by_time.size(),
            _ => self.delayed_until(now).take(PAGE_SCAN_MAX).count(),
        };
        ConsumerStats { lag: (self.ready.size() + due) as u64, delayed: (self.delayed.size() - due) as u64 }
    }
}

impl Topic {
    /// An empty topic whose first message has the id `last_id + 1`.
    pub(crate) fn with_head(head: TopicHead) -> Self {
        Self { head, ..Self::default() }
    }

    pub(crate) fn publish(&mut self, now: Timestamp, max_bytes: u64, new: &NewMessage) -> Result<Written, Refusal> {
        if let Some(id) = new.key.and_then(|key| self.keys.get(&key, now)) {
            return Ok(Written::Published { id, duplicate: true });
        }
        let due = (new.delay_ms > 0).then(|| Timestamp(now.0.saturating_add(new.delay_ms)));
        let message = Message { at: now, due, headers: new.headers.clone(), body: new.body.clone(), dead_letter: None };
        self.admit(&message, max_bytes)?;
        let id = self.append(message, max_bytes, None)?;
        if let Some(key) = new.key {
            self.keys.insert(id, key, Timestamp(now.0.saturating_add(DEDUPLICATION_MS)));
            if self.keys.count() > 1_024 + max_bytes / DEDUPLICATION_KEY_BYTES {
                self.keys.remove_oldest();
            }
        }
        Ok(Written::Published { id, duplicate: false })
    }

    /// Adds `message` for all consumers, or for `only` one.
    pub(crate) fn append(&mut self, message: Message, max_bytes: u64, only: Option<&str>) -> Result<u64, Refusal> {
        let needed_bytes = self.bytes + message.bytes();
        if needed_bytes > max_bytes {
            return Err(Refusal::TopicFull { needed_bytes, max_bytes });
        }
        self.head.last_id += 1;
        self.head.counters.published += 1;
        let id = self.head.last_id;
        for (_, pending) in self.consumers.iter_mut().filter(|(name, _)| only.is_none_or(|only| only == *name)) {
            pending.insert(id, first_delay(&message));
        }
        self.insert(id, message);
        Ok(id)
    }

    /// Refuses a `message` that is new to this topic while failed messages without a warning hold its room.
    pub(crate) fn admit(&mut self, message: &Message, max_bytes: u64) -> Result<(), Refusal> {
        let own_bytes = self.bytes + message.bytes();
        if own_bytes <= max_bytes && self.reclaim(max_bytes - own_bytes) {
            return Ok(());
        }
        Err(Refusal::TopicFull { needed_bytes: own_bytes + self.failed_stats().borrowed_bytes(), max_bytes })
    }

    /// Whether a further failed message can be kept. That message may exceed the reserved memory.
    pub(crate) fn admits_failure(&mut self) -> bool {
        self.reclaim(self.head.max_bytes.saturating_sub(self.bytes))
    }

    /// Above their own limit, failed messages borrow the `spare_bytes` that the other messages leave, so a topic needs twice its
    /// `maxBytes` at most. Deletes those that do not fit, if they have their warning. Returns whether the rest fit.
    fn reclaim(&mut self, spare_bytes: u64) -> bool {
        while self.failed_stats().borrowed_bytes() > spare_bytes {
            if !self.failed_stats().gives_way() {
                return false;
            }
            self.failed.remove_oldest();
            self.head.counters.dropped += 1;
        }
        true
    }

    /// Adds `letter` to the failed messages, and returns its id.
    pub(crate) fn keep(&mut self, letter: Message) -> u64 {
        let before = self.failed_stats();
        self.head.last_id += 1;
        self.failed.insert(self.head.last_id, letter);
        self.failed.warned_at = self.failed_stats().warning_after(before);
        self.head.last_id
    }

    /// Returns how many failed messages there are.
    pub(crate) fn warn_failed(&mut self, now: Timestamp) -> u64 {
        let count = self.failed_stats().messages;
        if count > 0 {
            self.failed.warned_at = Some(now);
        }
        count
    }

    pub(crate) fn failed_stats(&self) -> FailedStats {
        self.failed.stats(self.head.max_bytes)
    }

    pub(crate) fn insert(&mut self, id: u64, message: Message) {
        self.bytes += message.bytes();
        self.checksum = self.checksum.wrapping_add(message.checksum(id));
        if self.consumers.is_empty() {
            self.unclaimed.insert(id, first_delay(&message));
        }
        self.messages.insert_mut(id, message);
    }

    /// Removes the message for all consumers.
    pub(crate) fn remove(&mut self, id: u64) {
        let Some(message) = self.messages.get(&id) else { return };
        self.bytes -= message.bytes();
        self.checksum = self.checksum.wrapping_sub(message.checksum(id));
        self.messages.remove_mut(&id);
        self.consumers.values_mut().chain([&mut self.unclaimed]).for_each(|pending| pending.remove(id));
    }

    /// Removes the oldest message, or else idempotency key or failed message. Returns false if there is none.
    pub(crate) fn remove_first(&mut self) -> bool {
        match self.messages.first() {
            Some((&id, _)) => self.remove(id),
            None if self.keys.count() > 0 => self.keys.remove_oldest(),
            None => return self.failed.remove_oldest(),
        }
        true
    }

    /// Ends the message for `consumer`, and removes it after the last one.
    pub(crate) fn finish(&mut self, consumer: &str, id: u64) {
        if self.consumers.iter().all(|(name, pending)| name == consumer || !pending.contains(id)) {
            self.remove(id);
        } else if let Some(pending) = self.consumers.get_mut(consumer) {
            pending.remove(id);
        }
    }

    /// Returns how many there were.
    pub(crate) fn purge_failed(&mut self) -> u64 {
        let count = std::mem::take(&mut self.failed).messages.size() as u64;
        self.bulk_counters.purged += count;
        count
    }

    /// Its messages, including the failed ones.
    pub(crate) fn count(&self) -> u64 {
        self.messages.size() as u64 + self.failed_stats().messages
    }

    /// Returns how many messages there were.
    pub(crate) fn purge(&mut self, version: CommandVersion) -> u64 {
        let count = self.count();
        if version == CommandVersion::V2 {
            self.bulk_counters.purged += count;
        }
        let consumers = self.consumers.keys().map(|name| (name.clone(), Pending::default())).collect();
        *self = Self { consumers, keys: self.keys.clone(), bulk_counters: self.bulk_counters, ..Self::with_head(self.head) };
        count
    }

    /// A new consumer gets the messages that the topic holds. Those of a removed one stay if it was the last.
    pub(crate) fn configure(&mut self, settings: TopicSettings, consumers: &BTreeSet<String>, as_of: u64, version: CommandVersion) {
        if as_of < self.head.configured_as_of {
            return;
        }
        let before = self.failed_stats();
        self.head = TopicHead { retention_ms: settings.retention_ms, max_bytes: settings.max_bytes, configured_as_of: as_of, ..self.head };
        self.failed.warned_at = self.failed_stats().warning_after(before);
        if consumers.is_empty() {
            self.unclaimed = self.all_pending();
            self.consumers.clear();
            return;
        }
        let added: Vec<&String> = consumers.iter().filter(|name| !self.consumers.contains_key(*name)).collect();
        if version == CommandVersion::V2 && !self.consumers.is_empty() {
            self.bulk_counters.replayed += (added.len() * self.messages.size()) as u64;
        }
        for name in added {
            self.add_consumer(name.clone(), self.all_pending());
        }
        let removed: Vec<Pending> = self.consumers.extract_if(.., |name, _| !consumers.contains(name)).map(|(_, left)| left).collect();
        let left: u64 = removed.iter().map(Pending::count).sum();
        if version == CommandVersion::V2 {
            self.head.counters.dropped += left;
        }
        self.remove_abandoned(&removed, left);
    }

    pub(crate) fn add_consumer(&mut self, name: String, pending: Pending) {
        self.unclaimed = Pending::default();
        self.consumers.insert(name, pending);
    }

    /// Every message, as for a new consumer. Starts from the longest backlog, whose memory it shares.
    fn all_pending(&self) -> Pending {
        let Some(longest) = self.consumers.values().max_by_key(|pending| pending.count()) else { return self.unclaimed.clone() };
        let mut all = longest.clone();
        for (id, delay) in &longest.delayed {
            let first = self.messages.get(id).and_then(first_delay);
            if first != Some(*delay) {
                all.insert(*id, first);
            }
        }
        // A consumer has handled the oldest ones, so this ends early.
        let missing = self.messages.iter().filter(|(id, _)| !longest.contains(**id));
        missing
            .take(self.messages.size().saturating_sub(longest.count() as usize))
            .for_each(|(id, message)| all.insert(*id, first_delay(message)));
        all
    }

    /// Removes the messages that only the `removed` consumers had pending, `left` in all. Takes time for those or for the others, whichever are fewer.
    fn remove_abandoned(&mut self, removed: &[Pending], left: u64) {
        if self.consumers.values().any(|pending| pending.count() == self.messages.size() as u64) {
            return;
        }
        if left <= self.consumers.values().map(Pending::count).sum() {
            for id in removed.iter().flat_map(Pending::ids) {
                if self.consumers.values().all(|pending| !pending.contains(id)) {
                    self.remove(id);
                }
            }
            return;
        }
        let before = std::mem::take(&mut self.messages);
        (self.bytes, self.checksum) = (0, 0);
        let kept: BTreeSet<u64> = self.consumers.values().flat_map(Pending::ids).collect();
        kept.into_iter().filter_map(|id| Some((id, before.get(&id)?))).for_each(|(id, message)| self.insert(id, message.clone()));
    }

    fn oldest_expiry(&self) -> Option<(Timestamp, u64)> {
        let (id, message) = self.messages.first()?;
        Some((Timestamp(message.at.0.saturating_add(self.head.retention_ms?)), *id))
    }

    pub(crate) fn next_expiry(&self) -> Option<Timestamp> {
        self.oldest_expiry().map(|(at, _)| at).into_iter().chain(self.keys.next_expiry()).chain(self.failed_stats().deleted_at()).min()
    }

    /// Removes one message or idempotency key whose time is over, if there is one.
    pub(crate) fn expire_one(&mut self, now: Timestamp) -> bool {
        if let Some((_, id)) = self.oldest_expiry().filter(|(at, _)| *at <= now) {
            self.remove(id);
            self.head.counters.expired += 1;
            return true;
        }
        let failed = self.failed_stats();
        if failed.deleted_at().is_some_and(|at| at <= now) {
            self.head.counters.count_removal_of_oldest(failed);
            return self.failed.remove_oldest();
        }
        self.keys.next_expiry().filter(|at| *at <= now).map(|_| self.keys.remove_oldest()).is_some()
    }

    /// The ids that are due for `consumer`: retries first, so that a backlog does not starve them, then the oldest.
    pub(crate) fn due(&self, consumer: &str, now: Timestamp) -> impl Iterator<Item = u64> {
        self.consumers.get(consumer).into_iter().flat_map(move |pending| pending.delayed_until(now).chain(pending.ready.iter().copied()))
    }

    pub(crate) fn delivery(&self, consumer: &str, id: u64) -> Option<Delivery> {
        let failed = self.consumers.get(consumer)?.delayed.get(&id).map_or(0, |(_, attempts)| *attempts);
        Some(Delivery { id, attempt: failed.saturating_add(1), message: self.messages.get(&id)?.clone() })
    }

    /// Including the failed messages.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes + self.failed_stats().bytes
    }

    pub(crate) fn stats(&self, now: Timestamp) -> TopicStats {
        let consumers = self.consumers.iter().map(|(name, pending)| (name.clone(), pending.stats(now))).collect();
        TopicStats { messages: self.messages.size() as u64, bytes: self.bytes, counters: self.head.counters, consumers }
    }

    /// What the hash of the state covers. Part of the format.
    pub(crate) fn hashed(&self) -> impl Iterator<Item = u64> {
        let TopicCounters { published, handled, retried, dead_lettered, dropped, expired } = self.head.counters;
        let pending = self.consumers.values().flat_map(|pending| [pending.ready.size() as u64, pending.delayed.size() as u64]);
        let bulk = self.bulk_counters.if_used().into_iter().flat_map(|counters| counters.named().map(|(_, count)| count));
        let sums = [self.head.last_id, self.head.configured_as_of, self.bytes, self.checksum, self.keys.count()];
        sums.into_iter()
            .chain([published, handled, retried, dead_lettered, dropped, expired])
            .chain(pending)
            .chain(bulk)
            .chain(self.failed.hashed())
    }
}

/// The time and the failed attempts with which a consumer starts on `message`.
fn first_delay(message: &Message) -> Option<(Timestamp, u32)> {
    message.due.map(|due| (due, 0))
}
