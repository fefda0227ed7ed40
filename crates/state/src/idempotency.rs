//! Answers to requests with an idempotency key. A repeated request gets the same answer and changes nothing.
//!
//! Refusals are not kept: they changed nothing, and a retry may succeed.

use model::id::{Index, Timestamp};
use sha2::{Digest as _, Sha256};

use crate::{
    hash_index::{HashIndex, KeyHash},
    limits::{
        IDEMPOTENCY_EVICTED_AT_ONCE, IDEMPOTENCY_KEYS_MAX, IDEMPOTENCY_KEYS_SOFT_MAX, IDEMPOTENCY_MIN_TTL_MILLIS, IDEMPOTENCY_TTL_MILLIS,
    },
    paged_map::PagedMap,
    record::IdempotencyRecord,
    set_hash::{HashedEntry, SetHash},
};

/// Answers in log order, with an index by key hash.
#[derive(Debug, Clone)]
pub(crate) struct IdempotencyCache {
    by_index: PagedMap<HashedEntry<IdempotencyRecord>>,
    by_key: HashIndex,
    set_hash: SetHash,
}

/// Hash of caller and idempotency key. Cryptographic, so that no caller can collide with another one's key; short,
/// because there may be many thousands.
pub(crate) fn hash_key(by: &str, key: &str) -> KeyHash {
    let mut out = Sha256::new();
    out.update((by.len() as u64).to_le_bytes());
    out.update(by);
    out.update(key);
    let mut short = [0; 16];
    short.copy_from_slice(&out.finalize()[..16]);
    short
}

impl IdempotencyCache {
    pub(crate) fn empty() -> Self {
        Self { by_index: PagedMap::empty(), by_key: HashIndex::default(), set_hash: SetHash::default() }
    }

    /// The answer that is valid at `now`.
    pub(crate) fn get(&self, key_hash: &KeyHash, now: Timestamp) -> Option<&IdempotencyRecord> {
        self.lookup(key_hash).filter(|known| age(known, now) < IDEMPOTENCY_TTL_MILLIS)
    }

    fn lookup(&self, key_hash: &KeyHash) -> Option<&IdempotencyRecord> {
        self.by_index.get(self.by_key.get(key_hash)?.0).map(|kept| &kept.entry)
    }

    /// Evicts some expired answers. Returns whether one more fits.
    pub(crate) fn evict_expired(&mut self, now: Timestamp) -> bool {
        for _ in 0..IDEMPOTENCY_EVICTED_AT_ONCE {
            let Some(oldest) = self.oldest_expired(now).map(|oldest| oldest.index) else { break };
            self.remove(oldest);
        }
        self.by_index.size() < IDEMPOTENCY_KEYS_MAX
    }

    /// Whether one more fits at `now`, after evicting expired ones.
    pub(crate) fn has_room(&self, now: Timestamp) -> bool {
        self.by_index.size() < IDEMPOTENCY_KEYS_MAX || self.oldest_expired(now).is_some()
    }

    /// The oldest answer, if it can be evicted at `now`.
    fn oldest_expired(&self, now: Timestamp) -> Option<&IdempotencyRecord> {
        let oldest = &self.by_index.first()?.entry;
        let age = age(oldest, now);
        let spare = age >= IDEMPOTENCY_MIN_TTL_MILLIS && self.by_index.size() >= IDEMPOTENCY_KEYS_SOFT_MAX;
        (age >= IDEMPOTENCY_TTL_MILLIS || spare).then_some(oldest)
    }

    fn remove(&mut self, index: Index) {
        if let Some(answer) = self.by_index.remove(index.0) {
            self.set_hash.remove(&answer);
        }
    }

    /// Inserts an answer and replaces the previous one of the same key.
    pub(crate) fn insert(&mut self, answer: IdempotencyRecord) {
        if let Some(before) = self.lookup(&answer.key_hash).map(|before| before.index) {
            self.remove(before);
        }
        let key_hash = answer.key_hash;
        let index = answer.index;
        let answer = HashedEntry::of(answer);
        self.set_hash.add(&answer);
        self.by_index.insert(index.0, answer);
        let oldest = self.by_index.first().map_or(index, |oldest| oldest.entry.index);
        self.by_key.insert(key_hash, index, oldest);
    }

    pub(crate) fn set_hash(&self) -> &SetHash {
        &self.set_hash
    }

    /// All answers, oldest first.
    pub(crate) fn values(&self) -> impl Iterator<Item = &IdempotencyRecord> {
        self.by_index.iter().map(|(_, kept)| &kept.entry)
    }

    /// Whether index, answers and set hash match, and the limit holds.
    pub(crate) fn is_consistent(&self) -> bool {
        self.by_index.size() <= IDEMPOTENCY_KEYS_MAX
            && self.set_hash == SetHash::of(self.values())
            && self.by_index.iter().all(|(index, kept)| kept.entry.index.0 == index)
            && self.values().all(|answer| self.by_key.get(&answer.key_hash) == Some(answer.index))
    }
}

/// Milliseconds between `now` and the answer, in either direction: a leader whose clock was years ahead must not block
/// eviction, and one whose clock is slightly behind must not evict too early.
fn age(answer: &IdempotencyRecord, now: Timestamp) -> u64 {
    now.0.abs_diff(answer.at.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::applied::Applied;

    fn answer(number: u64, at: u64) -> IdempotencyRecord {
        let answer = Applied::StateHashReported { kept: true };
        IdempotencyRecord {
            key_hash: hash_key("ann", &number.to_string()),
            at: Timestamp(at),
            index: Index(number),
            request_hash: [0; 32],
            answer,
        }
    }

    #[test]
    fn evicts_entries_of_a_clock_that_ran_ahead() {
        let mut answers = IdempotencyCache::empty();
        answers.insert(answer(1, 5 + 2 * IDEMPOTENCY_TTL_MILLIS));
        answers.insert(answer(2, 1_000));
        answers.insert(answer(3, 5));
        assert!(answers.evict_expired(Timestamp(5)));
        assert_eq!(answers.values().map(|answer| answer.index.0).collect::<Vec<_>>(), [2, 3], "a small clock difference is not expiry");
        assert!(answers.get(&hash_key("ann", "2"), Timestamp(5)).is_some());
    }

    #[test]
    fn evicts_the_oldest_entries_only_after_the_minimum_ttl() {
        let mut answers = IdempotencyCache::empty();
        for number in 1..=IDEMPOTENCY_KEYS_MAX as u64 {
            assert!(answers.evict_expired(Timestamp(5)), "there is room for answer {number}");
            answers.insert(answer(number, 5));
        }
        assert!(!answers.evict_expired(Timestamp(5 + IDEMPOTENCY_MIN_TTL_MILLIS - 1)), "no answer is older than the minimum TTL");
        assert!(answers.evict_expired(Timestamp(5 + IDEMPOTENCY_MIN_TTL_MILLIS)));
        assert_eq!(answers.values().count(), IDEMPOTENCY_KEYS_MAX - IDEMPOTENCY_EVICTED_AT_ONCE);
        assert!(answers.is_consistent());
        while answers.by_index.size() >= IDEMPOTENCY_KEYS_SOFT_MAX {
            assert!(answers.evict_expired(Timestamp(5 + IDEMPOTENCY_MIN_TTL_MILLIS)));
        }
        assert!(answers.evict_expired(Timestamp(5 + IDEMPOTENCY_TTL_MILLIS - 1)));
        assert_eq!(answers.values().count(), IDEMPOTENCY_KEYS_SOFT_MAX - 1, "few answers are kept for a day");
        assert!(answers.evict_expired(Timestamp(5 + IDEMPOTENCY_TTL_MILLIS)));
        assert_eq!(answers.values().count(), IDEMPOTENCY_KEYS_SOFT_MAX - 1 - IDEMPOTENCY_EVICTED_AT_ONCE);
    }

    #[test]
    fn key_hash_separates_caller_and_key() {
        assert_ne!(hash_key("ann", "k"), hash_key("an", "nk"));
        assert_eq!(hash_key("ann", "k"), hash_key("ann", "k"));
    }
}
