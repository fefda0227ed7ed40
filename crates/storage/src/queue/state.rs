//! The part of [`Storage`] that is about topics: operations that involve two of them, and reads.

use std::collections::BTreeSet;

use model::id::Timestamp;

use super::{
    failed::{Destination, FailedStats, FailurePolicy},
    message::{DeadLetter, Message, NewMessage, Settlement},
    topic::{BulkCounters, Topic, TopicCounters, TopicHead, TopicStats},
};
use crate::{
    command::{CommandVersion, Refusal, TopicSettings, Written},
    limits::DEAD_LETTER_FULL_DELAY_MS,
    machine::Storage,
};

impl Storage {
    /// Creates the topic at its first use.
    pub(crate) fn topic_mut(&mut self, settings: TopicSettings) -> Result<&mut Topic, Refusal> {
        let TopicSettings { id, retention_ms, max_bytes } = settings;
        if self.dropped.contains_key(&id) {
            return Err(Refusal::Deleted);
        }
        if !self.topics.contains_key(&id) {
            self.topics.insert_mut(id, Topic::with_head(TopicHead { retention_ms, max_bytes, ..TopicHead::default() }));
        }
        Ok(self.topics.get_mut(&id).expect("it was just created"))
    }

    pub(crate) fn publish(&mut self, now: Timestamp, topic: TopicSettings, message: &NewMessage) -> Result<Written, Refusal> {
        self.topic_mut(topic)?.publish(now, topic.max_bytes, message)
    }

    /// Counts 0 for a message that is not pending: it was delivered twice, or has expired.
    pub(crate) fn settle(
        &mut self,
        now: Timestamp,
        (topic, consumer, id): (u64, &str, u64),
        settlement: &Settlement,
        policy: FailurePolicy,
        version: CommandVersion,
    ) -> Vec<Written> {
        let source = self.topics.get(&topic).filter(|source| source.consumers.get(consumer).is_some_and(|pending| pending.contains(id)));
        let Some(message) = source.and_then(|source| source.messages.get(&id)) else { return vec![Written::Messages { count: 0 }] };
        let (attempt, reason) = match settlement {
            Settlement::Done => return self.finish((topic, consumer, id), |counters| counters.handled += 1),
            Settlement::Retry { attempt, delay_ms } => return self.retry(now, (topic, consumer, id), *attempt, *delay_ms),
            Settlement::Fail { attempt, reason } => (*attempt, reason.clone()),
        };
        let origin = DeadLetter { topic, id, consumer: consumer.to_owned(), attempts: attempt, reason };
        let mut letter = Message { at: now, due: None, dead_letter: Some(Box::new(origin)), ..message.clone() };
        if version == CommandVersion::V2 {
            letter.extend_trail(topic, message.arrival(id));
        }
        let destination = match (version, policy.dead_letter) {
            (CommandVersion::V1, Some(target)) => Destination::DeadLetter(target),
            _ => policy.destination(topic, message),
        };
        match destination {
            Destination::DeadLetter(target) => match self.add_dead_letter(target, letter) {
                Ok(_) => self.finish((topic, consumer, id), |counters| counters.dead_lettered += 1),
                Err(_) => self.retry(now, (topic, consumer, id), attempt, DEAD_LETTER_FULL_DELAY_MS),
            },
            Destination::Kept if !self.topics.get_mut(&topic).expect("it was just read").admits_failure() => {
                [self.retry(now, (topic, consumer, id), attempt, DEAD_LETTER_FULL_DELAY_MS), vec![Written::Messages { count: 0 }]].concat()
            }
            Destination::Kept => {
                self.finish((topic, consumer, id), |counters| counters.dead_lettered += 1);
                vec![Written::Published { id: self.topics.get_mut(&topic).expect("it was just read").keep(letter), duplicate: false }]
            }
            Destination::Dropped => {
                self.finish((topic, consumer, id), |counters| counters.dropped += 1).repeat(1 + usize::from(policy.dead_letter.is_some()))
            }
        }
    }

    fn add_dead_letter(&mut self, target: TopicSettings, letter: Message) -> Result<u64, Refusal> {
        let dead = self.topic_mut(target)?;
        dead.admit(&letter, target.max_bytes)?;
        dead.append(letter, target.max_bytes, None)
    }

    fn finish(&mut self, (topic, consumer, id): (u64, &str, u64), count: impl FnOnce(&mut TopicCounters)) -> Vec<Written> {
        let source = self.topics.get_mut(&topic).expect("it has a pending message");
        count(&mut source.head.counters);
        source.finish(consumer, id);
        vec![Written::Messages { count: 1 }]
    }

    fn retry(&mut self, now: Timestamp, (topic, consumer, id): (u64, &str, u64), attempts: u32, delay_ms: u64) -> Vec<Written> {
        let source = self.topics.get_mut(&topic).expect("it has a pending message");
        source.head.counters.retried += 1;
        let pending = source.consumers.get_mut(consumer).expect("it has a pending message");
        pending.insert(id, Some((Timestamp(now.0.saturating_add(delay_ms)), attempts)));
        vec![Written::Messages { count: 1 }]
    }

    /// Returns how many were given back. A letter stays if its topic is full or deleted, or if that has other consumers and no longer its own.
    pub(crate) fn redrive(&mut self, now: Timestamp, topic: u64, ids: &[u64], to: Option<&str>, version: CommandVersion) -> u64 {
        let mut give_back = |id: u64| {
            let holder = self.topics.get(&topic)?;
            let mut message = holder.failed.messages.get(&id).or(holder.messages.get(&id))?.clone();
            let origin = message.dead_letter.take()?;
            let source = self.topics.get_mut(&origin.topic)?;
            let consumer = to.unwrap_or(&origin.consumer);
            if !source.consumers.is_empty() && !source.consumers.contains_key(consumer) {
                return None;
            }
            if version == CommandVersion::V2 {
                message.return_to(origin.topic);
            }
            // A failed message only moves within the memory of its topic.
            if origin.topic != topic {
                source.admit(&message, source.head.max_bytes).ok()?;
            }
            source.append(Message { at: now, ..message }, source.head.max_bytes, Some(consumer)).ok()?;
            source.bulk_counters.redriven += u64::from(version == CommandVersion::V2);
            let holder = self.topics.get_mut(&topic)?;
            holder.failed.remove(id);
            holder.remove(id);
            Some(())
        };
        ids.iter().filter_map(|id| give_back(*id)).count() as u64
    }

    pub fn topic_stats(&self, topic: u64, now: Timestamp) -> TopicStats {
        self.topics.get(&topic).map(|topic| topic.stats(now)).unwrap_or_default()
    }

    /// Not part of [`TopicStats`], whose encoding cannot change.
    pub fn bulk_counters(&self, topic: u64) -> BulkCounters {
        self.topics.get(&topic).map(|topic| topic.bulk_counters).unwrap_or_default()
    }

    /// The messages of `topic` with ids above `after`, oldest first.
    pub fn messages(&self, topic: u64, after: u64) -> impl Iterator<Item = (u64, &Message)> {
        let messages = self.topics.get(&topic).into_iter().flat_map(move |topic| topic.messages.range(after.saturating_add(1)..));
        messages.map(|(id, message)| (*id, message))
    }

    pub fn failed_stats(&self, topic: u64) -> FailedStats {
        self.topics.get(&topic).map(Topic::failed_stats).unwrap_or_default()
    }

    /// As [`Self::messages`], for the failed ones.
    pub fn failed_messages(&self, topic: u64, after: u64) -> impl Iterator<Item = (u64, &Message)> {
        let messages = self.topics.get(&topic).into_iter().flat_map(move |topic| topic.failed.messages.range(after.saturating_add(1)..));
        messages.map(|(id, message)| (*id, message))
    }

    /// The ids of the topics that were used.
    pub fn topic_ids(&self) -> impl Iterator<Item = u64> {
        self.topics.keys().copied()
    }

    /// Whether [`Command::ConfigureTopic`](crate::command::Command::ConfigureTopic) with these values would change something.
    pub fn needs_configuration(&self, settings: TopicSettings, consumers: &BTreeSet<String>, as_of: u64) -> bool {
        let differs = |topic: &Topic| {
            let head = topic.head;
            let is_same =
                (head.retention_ms, head.max_bytes) == (settings.retention_ms, settings.max_bytes) && topic.consumers.keys().eq(consumers);
            !is_same && as_of >= head.configured_as_of
        };
        !self.dropped.contains_key(&settings.id) && self.topics.get(&settings.id).is_none_or(differs)
    }
}
