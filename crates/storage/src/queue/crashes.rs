//! Which messages a worker held when its process crashed. Only in the memory of the leader, like leases.
//!
//! A crash is known by the next process of the same node. A lease that merely ends, in a partition, an election or with a lost machine, counts
//! against no message.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use model::id::Timestamp;

use crate::limits::{CRASH_MEMORY_MS, CRASHES_MAX, CRASHES_SUSPECT};

/// A topic and a consumer.
pub(super) type Subscription = (u64, String);

#[derive(Debug, Default)]
pub(super) struct Crashes {
    /// By node.
    processes: HashMap<u64, Process>,
    /// By message: how many, and when the last one was noticed.
    counts: HashMap<Subscription, BTreeMap<u64, (u32, Timestamp)>>,
}

#[derive(Debug)]
struct Process {
    id: [u8; 16],
    /// By puller. Outlives the lease: a restart may take longer.
    held: HashMap<[u8; 16], Held>,
}

#[derive(Debug)]
struct Held {
    subscription: Subscription,
    ids: BTreeSet<u64>,
    /// The most crashes of one of them that is run again.
    crashes: u32,
    at: Timestamp,
}

/// Which messages of one subscription a node may get.
pub(super) struct Admission<'a> {
    counts: Option<&'a BTreeMap<u64, (u32, Timestamp)>>,
    /// The most crashes of a message that the node runs.
    running: u32,
}

impl Crashes {
    /// Notes the process of `node`. If it replaces another one, counts a crash for what that held, and returns its pullers.
    pub(super) fn observe(&mut self, node: u64, process: [u8; 16], now: Timestamp) -> Vec<(Subscription, [u8; 16])> {
        if self.is_current(node, process) {
            return Vec::new();
        }
        let ended = self.processes.insert(node, Process { id: process, held: HashMap::new() });
        let count = |(puller, held): ([u8; 16], Held)| {
            let counts = self.counts.entry(held.subscription.clone()).or_default();
            for id in held.ids {
                let before = counts.get(&id).map_or(0, |(count, _)| *count);
                counts.insert(id, ((before + 1).min(CRASHES_MAX), now));
            }
            (held.subscription, puller)
        };
        ended.into_iter().flat_map(|process| process.held).map(count).collect()
    }

    pub(super) fn is_current(&self, node: u64, process: [u8; 16]) -> bool {
        self.processes.get(&node).is_some_and(|known| known.id == process)
    }

    /// Records that `puller` on `node` holds exactly `ids`.
    pub(super) fn hold(&mut self, (node, puller): (u64, [u8; 16]), subscription: &Subscription, ids: &BTreeSet<u64>, now: Timestamp) {
        let crashes = self.of(subscription, ids.iter().copied()).into_values().filter(|count| *count < CRASHES_MAX).max().unwrap_or(0);
        let Some(process) = self.processes.get_mut(&node) else { return };
        if ids.is_empty() {
            process.held.remove(&puller);
        } else {
            process.held.insert(puller, Held { subscription: subscription.clone(), ids: ids.clone(), crashes, at: now });
        }
    }

    /// The crashes of those among `ids` that had any.
    pub(super) fn of(&self, subscription: &Subscription, ids: impl Iterator<Item = u64>) -> BTreeMap<u64, u32> {
        let Some(counts) = self.counts.get(subscription) else { return BTreeMap::new() };
        ids.filter_map(|id| Some((id, counts.get(&id)?.0))).collect()
    }

    /// `is_running` tells by the time of its last pull whether a puller still runs its messages.
    pub(super) fn admission(&self, node: u64, subscription: &Subscription, is_running: impl Fn(Timestamp) -> bool) -> Admission<'_> {
        let process = self.processes.get(&node).filter(|_| !self.counts.is_empty());
        let held = process.into_iter().flat_map(|process| process.held.values()).filter(|held| is_running(held.at));
        Admission { counts: self.counts.get(subscription), running: held.map(|held| held.crashes).max().unwrap_or(0) }
    }

    pub(super) fn remove_expired(&mut self, now: Timestamp) {
        let is_recent = |at: Timestamp| now.0.abs_diff(at.0) < CRASH_MEMORY_MS;
        self.processes.values_mut().for_each(|process| process.held.retain(|_, held| is_recent(held.at)));
        self.counts.retain(|_, counts| {
            counts.retain(|_, (_, at)| is_recent(*at));
            !counts.is_empty()
        });
    }
}

impl Admission<'_> {
    /// A node gets nothing new while it runs a message for the last time, so that no other one can be the cause of that crash.
    pub(super) fn is_open(&self) -> bool {
        self.running + 1 < CRASHES_MAX
    }

    /// Whether the node gets `id` in addition to those admitted before. It runs one suspect at a time.
    pub(super) fn admit(&mut self, id: u64) -> bool {
        let crashes = self.counts.and_then(|counts| counts.get(&id)).map_or(0, |(count, _)| *count);
        let is_suspect = (CRASHES_SUSPECT..CRASHES_MAX).contains(&crashes);
        if !self.is_open() || (is_suspect && self.running >= CRASHES_SUSPECT) {
            return false;
        }
        if is_suspect {
            self.running = crashes;
        }
        true
    }
}
