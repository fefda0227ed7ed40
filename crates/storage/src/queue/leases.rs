//! Which worker has which message. Only in the memory of the leader: after a change of leader, open messages may be delivered again.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde::{Deserialize, Serialize};

use super::{
    crashes::{Admission, Crashes, Subscription},
    message::{Delivery, Message},
};
use crate::{
    limits::{ANSWER_BYTES, LEASE_MS, LEASED_MAX, WRITES_MAX},
    machine::Storage,
};
use model::id::Timestamp;

/// A worker asks for messages, and renews its leases.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pull {
    /// The same for all pulls of one worker for one component.
    pub puller: [u8; 16],
    /// The messages that it has not settled. Any other that it was given is free again: that answer may have been lost.
    pub holding: BTreeSet<u64>,
    /// How many more it takes.
    pub free: u32,
}

/// The process that pulls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerProcess {
    pub node: u64,
    /// New at each start.
    pub id: [u8; 16],
}

#[derive(Debug, Default)]
pub struct Leases {
    by_subscription: HashMap<Subscription, HashMap<[u8; 16], Lease>>,
    crashes: Crashes,
}

#[derive(Debug)]
struct Lease {
    ids: BTreeSet<u64>,
    renewed_at: Timestamp,
}

/// A clock that was set back ends a lease instead of extending it.
fn is_valid(renewed_at: Timestamp, now: Timestamp) -> bool {
    now.0.abs_diff(renewed_at.0) < LEASE_MS
}

impl Leases {
    /// Renews the leases of `pull`, and leases messages to it that are due and that no other worker has.
    pub fn take(&mut self, storage: &Storage, subscription: (u64, &str), pull: &Pull, now: Timestamp) -> Vec<Delivery> {
        self.take_stored(None, storage, subscription, pull, now).0
    }

    /// Notes that `process` is the worker of its node. The messages of an earlier one are free at once, and count a crash.
    pub fn observe(&mut self, process: WorkerProcess, now: Timestamp) {
        for (subscription, puller) in self.crashes.observe(process.node, process.id, now) {
            self.by_subscription.entry(subscription).or_default().remove(&puller);
        }
    }

    /// As [`Self::take`] for a process that was [observed](Self::observe). Also returns the crashes of those messages that had any.
    pub fn take_for(
        &mut self,
        process: WorkerProcess,
        storage: &Storage,
        (topic, consumer): (u64, &str),
        pull: &Pull,
        now: Timestamp,
    ) -> (Vec<Delivery>, BTreeMap<u64, u32>) {
        self.take_stored(Some(process), storage, (topic, consumer), pull, now)
    }

    fn take_stored(
        &mut self,
        process: Option<WorkerProcess>,
        storage: &Storage,
        (topic, consumer): (u64, &str),
        pull: &Pull,
        now: Timestamp,
    ) -> (Vec<Delivery>, BTreeMap<u64, u32>) {
        let stored = storage.topics.get(&topic);
        let due = stored.into_iter().flat_map(|topic| topic.due(consumer, now));
        let bytes = |id| stored.and_then(|topic| topic.messages.get(&id)).map_or(0, Message::bytes);
        let (ids, crashes) = self.take_among(process, (due, bytes), (topic, consumer), pull, now);
        (ids.into_iter().filter_map(|id| stored?.delivery(consumer, id)).collect(), crashes)
    }

    /// As [`Self::take_for`], wherever the messages are kept: `due` are their ids in the order of delivery, with a function for the bytes of each.
    pub fn take_among(
        &mut self,
        process: Option<WorkerProcess>,
        due: (impl Iterator<Item = u64>, impl Fn(u64) -> u64),
        (topic, consumer): (u64, &str),
        pull: &Pull,
        now: Timestamp,
    ) -> (Vec<u64>, BTreeMap<u64, u32>) {
        let subscription = (topic, consumer.to_owned());
        let Some(process) = process else {
            return (lease(self.by_subscription.entry(subscription).or_default(), due, pull, None, now), BTreeMap::new());
        };
        // A pull may still wait when its process has ended.
        if !self.crashes.is_current(process.node, process.id) {
            return Default::default();
        }
        let holder = (process.node, pull.puller);
        self.crashes.hold(holder, &subscription, &pull.holding, now);
        let admission = self.crashes.admission(process.node, &subscription, |at| is_valid(at, now));
        let leases = self.by_subscription.entry(subscription.clone()).or_default();
        let ids = lease(leases, due, pull, Some(admission), now);
        if !ids.is_empty() {
            self.crashes.hold(holder, &subscription, &leases[&pull.puller].ids, now);
        }
        let crashes = self.crashes.of(&subscription, ids.iter().copied());
        (ids, crashes)
    }

    /// The messages that workers have, apart from those of `puller`.
    pub fn leased(&self, (topic, consumer): (u64, &str), puller: Option<[u8; 16]>, now: Timestamp) -> BTreeSet<u64> {
        let leases = self.by_subscription.get(&(topic, consumer.to_owned())).into_iter().flatten();
        let others = leases.filter(|(holder, lease)| Some(**holder) != puller && is_valid(lease.renewed_at, now));
        others.flat_map(|(_, lease)| lease.ids.iter().copied()).collect()
    }

    /// Whether a pull from `node` would get a message.
    pub fn has_free(&self, node: u64, storage: &Storage, (topic, consumer): (u64, &str), now: Timestamp) -> bool {
        let due = storage.topics.get(&topic).into_iter().flat_map(|topic| topic.due(consumer, now));
        self.has_free_among(node, due, (topic, consumer), now)
    }

    /// Whether a pull from `node` would get one of the messages `due`.
    pub fn has_free_among(&self, node: u64, due: impl Iterator<Item = u64>, (topic, consumer): (u64, &str), now: Timestamp) -> bool {
        let mut due = due.peekable();
        if due.peek().is_none() {
            return false;
        }
        let subscription = (topic, consumer.to_owned());
        let leases = self.by_subscription.get(&subscription).into_iter().flat_map(HashMap::values);
        let is_leased = |id: u64| leases.clone().any(|lease| is_valid(lease.renewed_at, now) && lease.ids.contains(&id));
        let mut admission = self.crashes.admission(node, &subscription, |at| is_valid(at, now));
        admission.is_open() && due.any(|id| !is_leased(id) && admission.admit(id))
    }

    /// Forgets the leases of consumers that no longer pull.
    pub fn remove_expired(&mut self, now: Timestamp) {
        self.by_subscription.retain(|_, leases| leases.values().any(|lease| is_valid(lease.renewed_at, now)));
        self.crashes.remove_expired(now);
    }
}

impl Storage {
    /// Whether `topic` keeps each new message for `consumer`.
    pub fn has_consumer(&self, topic: u64, consumer: &str) -> bool {
        self.topics.get(&topic).is_some_and(|topic| topic.consumers.contains_key(consumer))
    }
}

fn lease(
    leases: &mut HashMap<[u8; 16], Lease>,
    (due, bytes_of): (impl Iterator<Item = u64>, impl Fn(u64) -> u64),
    pull: &Pull,
    mut admission: Option<Admission<'_>>,
    now: Timestamp,
) -> Vec<u64> {
    leases.retain(|puller, lease| *puller != pull.puller && is_valid(lease.renewed_at, now));
    let most = (pull.free as usize).min(WRITES_MAX).min(LEASED_MAX.saturating_sub(pull.holding.len()));
    let is_free = |id: &u64| !pull.holding.contains(id) && leases.values().all(|lease| !lease.ids.contains(id));
    let mut taken = Vec::new();
    let mut bytes = 0;
    for id in due.filter(is_free) {
        if taken.len() >= most || bytes >= ANSWER_BYTES as u64 || admission.as_ref().is_some_and(|admission| !admission.is_open()) {
            break;
        }
        if admission.as_mut().is_none_or(|admission| admission.admit(id)) {
            bytes += bytes_of(id);
            taken.push(id);
        }
    }
    leases.insert(pull.puller, Lease { ids: pull.holding.iter().chain(&taken).copied().collect(), renewed_at: now });
    taken
}
