//! Which keys of a value have changed lately, so that the holder of an earlier clone reads only those.

use std::collections::BTreeSet;

use rpds::RedBlackTreeMapSync;

use crate::limits::CHANGES_KEPT;

/// Clones share their data.
#[derive(Debug, Clone)]
pub struct ChangeLog<K> {
    /// By a consecutive number.
    entries: RedBlackTreeMapSync<u64, K>,
    next: u64,
}

impl<K> Default for ChangeLog<K> {
    fn default() -> Self {
        Self { entries: RedBlackTreeMapSync::new_sync(), next: 0 }
    }
}

impl<K: Ord + Clone> ChangeLog<K> {
    pub fn push(&mut self, key: K) {
        self.entries.insert_mut(self.next, key);
        if let Some(oldest) = self.next.checked_sub(CHANGES_KEPT) {
            self.entries.remove_mut(&oldest);
        }
        self.next += 1;
    }

    /// The keys that were pushed since `earlier` was cloned from this log; none if they are too many to be kept.
    pub fn since(&self, earlier: &Self) -> Option<BTreeSet<K>> {
        let is_kept = self.next.checked_sub(earlier.next)? <= CHANGES_KEPT;
        is_kept.then(|| self.entries.range(earlier.next..).map(|(_, key)| key.clone()).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_every_change_or_none() {
        let mut log = ChangeLog::default();
        log.push(u64::MAX);
        let earlier = log.clone();
        assert_eq!(log.since(&earlier), Some(BTreeSet::new()));
        (0..CHANGES_KEPT).for_each(|key| log.push(key));
        assert_eq!(log.since(&earlier), Some((0..CHANGES_KEPT).collect()));
        log.push(0);
        assert_eq!(log.since(&earlier), None);
    }
}
