//! A set whose members stay as long as anything names them.

use rpds::RedBlackTreeMapSync;

/// Clones share their data.
#[derive(Debug, Clone)]
pub struct Counts<K: Ord> {
    counts: RedBlackTreeMapSync<K, u32>,
    version: u64,
}

impl<K: Ord> Default for Counts<K> {
    fn default() -> Self {
        Self { counts: RedBlackTreeMapSync::new_sync(), version: 0 }
    }
}

impl<K: Ord + Clone> Counts<K> {
    /// Counts `added` in place of `removed`. Returns the keys that have entered or left the set.
    pub fn replace(&mut self, removed: impl IntoIterator<Item = K>, added: impl IntoIterator<Item = K>) -> Vec<K> {
        let mut changed = Vec::new();
        for key in added {
            let count = self.counts.get(&key).copied().unwrap_or_default();
            changed.extend((count == 0).then(|| key.clone()));
            self.counts.insert_mut(key, count + 1);
        }
        for key in removed {
            match self.counts.get(&key).copied() {
                Some(count @ 2..) => self.counts.insert_mut(key, count - 1),
                _ => changed.extend(self.counts.remove_mut(&key).then_some(key)),
            }
        }
        self.version += changed.len() as u64;
        changed
    }

    pub fn contains(&self, key: &K) -> bool {
        self.counts.contains_key(key)
    }

    /// In order.
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.counts.keys()
    }

    /// In order, beginning at `first`.
    pub fn keys_from<'a>(&'a self, first: &K) -> impl Iterator<Item = &'a K> + use<'a, K> {
        self.counts.range(first.clone()..).map(|(key, _)| key)
    }

    /// Increases when a key enters or leaves.
    pub fn version(&self) -> u64 {
        self.version
    }
}
