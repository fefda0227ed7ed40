//! The idempotency keys of the latest messages of a topic.

use model::id::Timestamp;
use rpds::RedBlackTreeMapSync;

#[derive(Clone, Default)]
pub(crate) struct RecentKeys {
    ids: RedBlackTreeMapSync<[u8; 16], u64>,
    /// By message id, each with the time at which it is forgotten.
    keys: RedBlackTreeMapSync<u64, ([u8; 16], Timestamp)>,
}

impl RecentKeys {
    /// The id of the message that had `key`.
    pub(crate) fn get(&self, key: &[u8; 16], now: Timestamp) -> Option<u64> {
        self.ids.get(key).copied().filter(|id| self.keys.get(id).is_some_and(|(_, until)| now < *until))
    }

    pub(crate) fn insert(&mut self, id: u64, key: [u8; 16], until: Timestamp) {
        if let Some(expired) = self.ids.get(&key) {
            self.keys.remove_mut(expired);
        }
        self.ids.insert_mut(key, id);
        self.keys.insert_mut(id, (key, until));
    }

    pub(crate) fn remove_oldest(&mut self) {
        if let Some((id, key)) = self.keys.first().map(|(id, (key, _))| (*id, *key)) {
            self.keys.remove_mut(&id);
            self.ids.remove_mut(&key);
        }
    }

    pub(crate) fn next_expiry(&self) -> Option<Timestamp> {
        self.keys.first().map(|(_, (_, until))| *until)
    }

    pub(crate) fn count(&self) -> u64 {
        self.keys.size() as u64
    }

    /// Oldest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, [u8; 16], Timestamp)> {
        self.keys.iter().map(|(id, (key, until))| (*id, *key, *until))
    }
}
