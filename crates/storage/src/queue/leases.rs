//! Which worker has which message. Only in the memory of the leader: after a change of leader, open messages may be delivered again.

use std::collections::{BTreeSet, HashMap};

use serde::{Deserialize, Serialize};

use super::message::Delivery;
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

#[derive(Debug, Default)]
pub struct Leases(HashMap<(u64, String), HashMap<[u8; 16], Lease>>);

#[derive(Debug)]
struct Lease {
    ids: BTreeSet<u64>,
    renewed_at: Timestamp,
}

impl Lease {
    /// A clock that was set back ends a lease instead of extending it.
    fn is_valid(&self, now: Timestamp) -> bool {
        now.0.abs_diff(self.renewed_at.0) < LEASE_MS
    }
}

impl Leases {
    /// Renews the leases of `pull`, and leases messages to it that are due and that no other worker has.
    pub fn take(&mut self, storage: &Storage, (topic, consumer): (u64, &str), pull: &Pull, now: Timestamp) -> Vec<Delivery> {
        let leases = self.0.entry((topic, consumer.to_owned())).or_default();
        leases.retain(|puller, lease| *puller != pull.puller && lease.is_valid(now));
        let is_free = |id: &u64| !pull.holding.contains(id) && leases.values().all(|lease| !lease.ids.contains(id));
        let most = (pull.free as usize).min(WRITES_MAX).min(LEASED_MAX.saturating_sub(pull.holding.len()));
        let due =
            storage.topics.get(&topic).into_iter().flat_map(|topic| topic.due(consumer, now).filter(is_free).map(move |id| (topic, id)));
        let mut bytes = 0;
        let fits = |delivery: &Delivery| {
            let has_room = bytes < ANSWER_BYTES as u64;
            bytes += delivery.message.bytes();
            has_room
        };
        let deliveries: Vec<Delivery> = due.take(most).filter_map(|(topic, id)| topic.delivery(consumer, id)).take_while(fits).collect();
        let ids = pull.holding.iter().copied().chain(deliveries.iter().map(|delivery| delivery.id)).collect();
        leases.insert(pull.puller, Lease { ids, renewed_at: now });
        deliveries
    }

    /// Forgets the leases of consumers that no longer pull.
    pub fn remove_expired(&mut self, now: Timestamp) {
        self.0.retain(|_, leases| leases.values().any(|lease| lease.is_valid(now)));
    }
}
