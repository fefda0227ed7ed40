//! [`Storage`]: the state of all buckets and topics, which only commands change.

use std::fmt;

use model::id::Timestamp;
use rpds::RedBlackTreeMapSync;
use sha2::{Digest as _, Sha256};

use crate::{
    bucket::{Bucket, BucketUsage, WriteContext},
    command::{Batch, BucketSettings, Command, CommandVersion, Operation, Outcome, Outcomes, Refusal, Write, Written},
    error::StoreError,
    keyvalue::{Entry, ListQuery, Page},
    limits::{EXPIRED_PER_COMMAND_MAX, RECOVERY_STEP},
    queue::{FailurePolicy, topic::Topic},
    sessions::Sessions,
};

/// The replicated data at one log entry. Clones share their data and are cheap.
#[derive(Clone, Default)]
pub struct Storage {
    /// The last version that was given out.
    pub(crate) revision: u64,
    /// The revision at the last recovery. Watches from before it may have seen writes that were lost.
    pub(crate) recovered_at: u64,
    /// By id. A bucket that was never written to is missing.
    pub(crate) buckets: RedBlackTreeMapSync<u64, Bucket>,
    pub(crate) topics: RedBlackTreeMapSync<u64, Topic>,
    /// Buckets and topics that take no writes any more: a lagging server may still propose some. Each with the revision of its end.
    pub(crate) dropped: RedBlackTreeMapSync<u64, u64>,
    pub(crate) sessions: Sessions,
}

impl Storage {
    pub fn apply(&mut self, command: &Command) -> Outcomes {
        match command {
            Command::Batch { at, batch } | Command::BatchV2 { at, batch } => return self.apply_batch(*at, batch, command.version()),
            Command::Expire { at } => self.expire(*at),
            Command::DropBucket { bucket } => {
                self.buckets.remove_mut(bucket);
                self.revision += 1;
                self.dropped.insert_mut(*bucket, self.revision);
            }
            Command::DropTopic { topic } => {
                self.topics.remove_mut(topic);
                self.dropped.insert_mut(*topic, self.revision);
            }
            Command::ConfigureTopic { topic, consumers, as_of } | Command::ConfigureTopicV2 { topic, consumers, as_of } => {
                if let Ok(stored) = self.topic_mut(*topic) {
                    stored.configure(*topic, consumers, *as_of, command.version());
                }
            }
        }
        Vec::new()
    }

    fn apply_batch(&mut self, at: Timestamp, batch: &Batch, version: CommandVersion) -> Outcomes {
        if let Some(outcomes) = self.sessions.duplicate(batch.session) {
            return outcomes;
        }
        let apply = |(position, operation): &(u32, Operation)| {
            (*position, self.operate(at, operation, version).map_or_else(Outcome::Refused, Outcome::Written))
        };
        let outcomes: Outcomes = batch.operations.iter().map(apply).collect();
        self.sessions.record(batch.session, outcomes.clone());
        outcomes
    }

    fn operate(&mut self, at: Timestamp, operation: &Operation, version: CommandVersion) -> Result<Vec<Written>, Refusal> {
        let count = match operation {
            Operation::Write { bucket, writes } => return self.write(at, *bucket, writes),
            Operation::Publish { topic, message } => return Ok(vec![self.publish(at, *topic, message)?]),
            Operation::Settle { topic, consumer, id, settlement, dead_letter }
            | Operation::SettleOrKeep { topic, consumer, id, settlement, dead_letter } => {
                let policy = FailurePolicy { dead_letter: *dead_letter, keeps: matches!(operation, Operation::SettleOrKeep { .. }) };
                return Ok(self.settle(at, (*topic, consumer, *id), settlement, policy, version));
            }
            Operation::Redrive { topic, ids } => self.redrive(at, *topic, ids, None, version),
            Operation::RedriveTo { topic, ids, consumer } => self.redrive(at, *topic, ids, Some(consumer), version),
            Operation::Purge { topic } => self.topics.get_mut(topic).map_or(0, |topic| topic.purge(version)),
            Operation::PurgeFailed { topic } => self.topics.get_mut(topic).map_or(0, Topic::purge_failed),
            Operation::WarnFailed { topic } => self.topics.get_mut(topic).map_or(0, |topic| topic.warn_failed(at)),
        };
        Ok(vec![Written::Messages { count }])
    }

    /// A new bucket may have the name of a dropped one, whose watchers must list again.
    fn bucket(&self, id: u64) -> Bucket {
        self.buckets.get(&id).cloned().unwrap_or_else(|| Bucket::empty_since(self.dropped.values().copied().max().unwrap_or(0)))
    }

    /// Works on a copy, which a refusal discards.
    fn write(&mut self, at: Timestamp, settings: BucketSettings, writes: &[Write]) -> Result<Vec<Written>, Refusal> {
        if self.dropped.contains_key(&settings.id) {
            return Err(Refusal::Deleted);
        }
        let mut bucket = self.bucket(settings.id);
        let bytes_before = bucket.usage().bytes;
        let mut revision = self.revision;
        let mut context = WriteContext { at, ttl_ms: settings.ttl_ms, revision: &mut revision };
        let written = writes.iter().map(|write| bucket.write(write, &mut context)).collect::<Result<_, _>>()?;
        let needed_bytes = bucket.usage().bytes;
        // A bucket above a lowered limit still accepts writes that do not make it larger.
        if needed_bytes > settings.max_bytes.max(bytes_before) {
            return Err(Refusal::BucketFull { needed_bytes, max_bytes: settings.max_bytes });
        }
        self.revision = revision;
        self.buckets.insert_mut(settings.id, bucket);
        Ok(written)
    }

    fn expire(&mut self, at: Timestamp) {
        let is_due = |(_, bucket): &(&u64, &Bucket)| bucket.next_expiry().is_some_and(|next| next <= at);
        let due: Vec<u64> = self.buckets.iter().filter(is_due).map(|(id, _)| *id).collect();
        let mut left = EXPIRED_PER_COMMAND_MAX;
        for id in due {
            let bucket = self.buckets.get_mut(&id).expect("it was just listed");
            while left > 0 && bucket.expire_one(at, &mut self.revision) {
                left -= 1;
            }
        }
        let due = self.topics.iter().filter(|(_, topic)| topic.next_expiry().is_some_and(|next| next <= at));
        for id in due.map(|(id, _)| *id).collect::<Vec<_>>() {
            let topic = self.topics.get_mut(&id).expect("it was just listed");
            while left > 0 && topic.expire_one(at) {
                left -= 1;
            }
        }
    }

    /// Prepares the state for a new group, which may lack acknowledged writes of the old one. `now` keeps two restores of one backup apart.
    pub fn mark_recovered(&mut self, now: Timestamp) {
        let after = |last: u64| (last + RECOVERY_STEP).max(now.0 * 1_000);
        self.revision = after(self.revision);
        self.recovered_at = self.revision;
        // The control plane may have gone back too, and then has buckets that were dropped here.
        self.dropped = RedBlackTreeMapSync::default();
        for id in self.topic_ids().collect::<Vec<_>>() {
            let Topic { head, failed, .. } = self.topics.get_mut(&id).expect("it was just listed");
            // The event of the warning may be lost.
            failed.warned_at = None;
            head.last_id = after(head.last_id);
            head.configured_as_of = 0;
        }
    }

    pub fn get(&self, bucket: u64, key: &str, now: Timestamp) -> Option<Entry> {
        self.buckets.get(&bucket)?.get(key, now).cloned()
    }

    /// # Errors
    /// The changes after `query.since` are no longer known.
    pub fn list(&self, bucket: u64, query: &ListQuery, now: Timestamp) -> Result<Page, StoreError> {
        let bucket = self.bucket(bucket);
        match query.since {
            None => Ok(bucket.keys(query, now, self.revision)),
            Some(since) if since < bucket.compacted.max(self.recovered_at) || since > self.revision => Err(StoreError::Compacted(since)),
            Some(since) => Ok(bucket.changes(since, query, now, self.revision)),
        }
    }

    /// The highest `since` that a listing accepts.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    pub fn usage(&self, bucket: u64) -> BucketUsage {
        self.buckets.get(&bucket).map(Bucket::usage).unwrap_or_default()
    }

    /// The ids of the buckets that were written to.
    pub fn bucket_ids(&self) -> impl Iterator<Item = u64> {
        self.buckets.keys().copied()
    }

    /// Bytes of all buckets and topics.
    pub fn bytes(&self) -> u64 {
        self.buckets.values().map(|bucket| bucket.usage().bytes).chain(self.topics.values().map(Topic::bytes)).sum()
    }

    /// When the next key or message expires.
    pub fn next_expiry(&self) -> Option<Timestamp> {
        self.buckets.values().filter_map(Bucket::next_expiry).chain(self.topics.values().filter_map(Topic::next_expiry)).min()
    }

    /// Equal for equal states. Takes time per bucket, not per entry. Part of the format: snapshots end with it, so something new may only add to it where it is used.
    pub fn hash(&self) -> [u8; 32] {
        let of_buckets = self.buckets.iter().flat_map(|(id, bucket)| [*id, bucket.compacted, bucket.usage().bytes, bucket.checksum]);
        let of_topics = self.topics.iter().flat_map(|(id, topic)| std::iter::once(*id).chain(topic.hashed()));
        let numbers = [self.revision, self.recovered_at, self.sessions.batches(), self.dropped.size() as u64]
            .into_iter()
            .chain(of_buckets)
            .chain(of_topics);
        numbers.fold(Sha256::new(), |hash, number| hash.chain_update(number.to_le_bytes())).finalize().into()
    }
}

/// Omits keys and values, which may be secret.
impl fmt::Debug for Storage {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Storage").field("revision", &self.revision).field("buckets", &self.buckets.size()).finish_non_exhaustive()
    }
}
