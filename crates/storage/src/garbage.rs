//! [`Garbage`]: large buckets and topics that a command removes, so that their memory can be freed apart from the log and in small steps.

use std::{collections::BTreeSet, fmt};

use crate::{
    bucket::Bucket,
    command::{Command, Operation, Write},
    limits::{FREED_APART_ENTRIES_MIN, FREED_PER_STEP},
    machine::Storage,
    queue::topic::Topic,
};

/// Shares its data with the state that it is from, so dropping that state frees none of it.
pub struct Garbage {
    buckets: Vec<Bucket>,
    topics: Vec<Topic>,
}

impl Storage {
    /// The large buckets and topics of which `command` may remove many entries.
    pub fn garbage_of(&self, command: &Command) -> Option<Garbage> {
        let (mut buckets, mut topics) = (BTreeSet::new(), BTreeSet::new());
        match command {
            Command::Batch { batch, .. } | Command::BatchV2 { batch, .. } => {
                for (_, operation) in &batch.operations {
                    match operation {
                        Operation::Write { bucket, writes } if writes.contains(&Write::Clear) => buckets.extend([bucket.id]),
                        Operation::Purge { topic } | Operation::PurgeFailed { topic } => topics.extend([*topic]),
                        _ => {}
                    }
                }
            }
            Command::DropBucket { bucket } => buckets.extend([*bucket]),
            Command::DropTopic { topic } => topics.extend([*topic]),
            Command::ConfigureTopic { topic, consumers, .. } | Command::ConfigureTopicV2 { topic, consumers, .. } => {
                let loses_one = |stored: &Topic| stored.consumers.keys().any(|name| !consumers.contains(name));
                topics.extend(self.topics.get(&topic.id).is_some_and(loses_one).then_some(topic.id));
            }
            Command::Expire { .. } => {}
        }
        let buckets = buckets.iter().filter_map(|id| self.buckets.get(id)).filter(|bucket| bucket.usage().keys >= FREED_APART_ENTRIES_MIN);
        let topics = topics.iter().filter_map(|id| self.topics.get(id));
        let topics = topics.filter(|topic| topic.count() + topic.keys.count() >= FREED_APART_ENTRIES_MIN);
        let garbage = Garbage { buckets: buckets.cloned().collect(), topics: topics.cloned().collect() };
        (!garbage.is_empty()).then_some(garbage)
    }
}

impl Garbage {
    /// Frees a few entries, and returns whether more are left.
    pub fn free_some(&mut self) -> bool {
        for _ in 0..FREED_PER_STEP {
            self.buckets.pop_if(|bucket| !bucket.remove_first());
            self.topics.pop_if(|topic| !topic.remove_first());
        }
        !self.is_empty()
    }

    fn is_empty(&self) -> bool {
        self.buckets.is_empty() && self.topics.is_empty()
    }
}

/// Omits keys and values, which may be secret.
impl fmt::Debug for Garbage {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Garbage({} buckets, {} topics)", self.buckets.len(), self.topics.len())
    }
}
