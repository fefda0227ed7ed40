//! A map that forgets the keys that were not used for longest, for keys that clients choose.

use std::collections::HashMap;

/// Holds at most twice `generation_max` entries, and always the `generation_max` that were used last.
#[derive(Debug)]
pub struct RecentMap<V> {
    current: HashMap<u64, V>,
    previous: HashMap<u64, V>,
    generation_max: usize,
}

impl<V: Default> RecentMap<V> {
    /// An empty map.
    pub fn new(generation_max: usize) -> Self {
        Self { current: HashMap::new(), previous: HashMap::new(), generation_max }
    }

    /// The value of `key`, which counts as used; the default if it has none.
    pub fn entry(&mut self, key: u64) -> &mut V {
        if self.current.contains_key(&key) {
            return self.current.entry(key).or_default();
        }
        let value = self.previous.remove(&key).unwrap_or_default();
        if self.current.len() >= self.generation_max {
            std::mem::swap(&mut self.current, &mut self.previous);
            self.current.clear();
        }
        self.current.entry(key).or_insert(value)
    }

    /// The value of `key`, without counting as a use.
    pub fn get_mut(&mut self, key: u64) -> Option<&mut V> {
        self.current.get_mut(&key).or_else(|| self.previous.get_mut(&key))
    }

    /// The number of entries.
    pub fn count(&self) -> usize {
        self.current.len() + self.previous.len()
    }

    /// The bytes that its tables take, about.
    pub fn bytes(&self) -> usize {
        (self.current.capacity() + self.previous.capacity()) * (size_of::<(u64, V)>() + 1) * 8 / 7
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_a_key_in_use_through_a_flood_of_others() {
        let mut map = RecentMap::<u32>::new(10);
        *map.entry(1) = 7;
        for key in 100..1_000 {
            map.entry(key);
            *map.entry(0) += 1;
            assert!(map.count() <= 20);
        }
        assert_eq!((map.get_mut(0).copied(), map.get_mut(1).copied()), (Some(900), None));
    }
}
