//! How a revision has recently done on each path. Every request is recorded, so this takes no lock and has a fixed size.

use std::{
    collections::HashMap,
    sync::{
        OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use model::{gate::Tally, id::RevisionNumber};

use crate::{limits::RECORDED_PATHS_MAX, release::stall::PathKeys};

/// The slots among which a path is found: one cache line.
const WAYS: usize = 8;

/// The paths of one component. Concurrent requests may overwrite each other's count, which leaves the shares as they are.
#[derive(Debug, Default)]
pub(crate) struct TrackRecord(OnceLock<Box<[AtomicU64]>>);

/// Identifies a path in a [`TrackRecord`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct PathTag([u8; 3]);

/// The recent requests for one path.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct PathRecord {
    requests: u8,
    failed: u8,
    unanswered: u8,
}

/// How one request has ended.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ending {
    pub(crate) has_failed: bool,
    /// It reached its timeout, or its client left before the response.
    pub(crate) is_unanswered: bool,
}

struct Slot {
    /// The low bits of its number.
    revision: u16,
    tag: PathTag,
    record: PathRecord,
}

impl TrackRecord {
    /// The first request for a path also counts for its method and depth, so that paths that never repeat have a record.
    pub(crate) fn record(&self, revision: RevisionNumber, path: PathKeys, ending: Ending) {
        if !self.count(revision, path, ending) {
            self.count(revision, path.coarse(), ending);
        }
    }

    /// Returns whether the path had a record.
    fn count(&self, revision: RevisionNumber, path: PathKeys, ending: Ending) -> bool {
        let slots = self.0.get_or_init(|| (0..RECORDED_PATHS_MAX).map(|_| AtomicU64::new(0)).collect());
        let (revision, tag) = (revision.0 as u16, PathTag::of(path));
        let set = &slots[(path.own >> 32) as usize % (RECORDED_PATHS_MAX / WAYS) * WAYS..][..WAYS];
        let read = || set.iter().map(|bits| (bits, Slot::from_bits(bits.load(Relaxed))));
        let known = read().find(|(_, slot)| slot.revision == revision && slot.tag == tag).map(|(bits, slot)| (bits, slot.record));
        let (bits, record) = known.unwrap_or_else(|| {
            // Paths that are asked for once must not displace what excuses the next revision.
            let worth = |Slot { revision: other, record, .. }: &Slot| {
                (*other == revision, record.failed > 0 || record.unanswered > 0, record.requests)
            };
            (read().min_by_key(|(_, slot)| worth(slot)).expect("a set has slots").0, PathRecord::default())
        });
        bits.store(Slot { revision, tag, record: record.with(ending) }.to_bits(), Relaxed);
        known.is_some()
    }

    pub(crate) fn of(&self, revision: RevisionNumber) -> HashMap<PathTag, PathRecord> {
        let slots = self.0.get().into_iter().flatten().map(|bits| Slot::from_bits(bits.load(Relaxed)));
        slots.filter(|slot| slot.revision == revision.0 as u16 && slot.record.requests > 0).map(|slot| (slot.tag, slot.record)).collect()
    }
}

impl PathTag {
    pub(crate) fn of(path: PathKeys) -> Self {
        let [first, second, third, ..] = path.own.to_le_bytes();
        Self([first, second, third])
    }
}

impl PathRecord {
    pub(crate) fn failures(self) -> Tally {
        Tally { answered: self.requests.into(), failed: self.failed.into() }
    }

    /// With the unanswered requests as `failed`.
    pub(crate) fn unanswered(self) -> Tally {
        Tally { answered: self.requests.into(), failed: self.unanswered.into() }
    }

    /// Halved when it is full.
    fn with(self, ending: Ending) -> Self {
        let divisor = if self.requests == u8::MAX { 2 } else { 1 };
        Self {
            requests: self.requests / divisor + 1,
            failed: self.failed / divisor + u8::from(ending.has_failed),
            unanswered: self.unanswered / divisor + u8::from(ending.is_unanswered),
        }
    }
}

impl Slot {
    fn from_bits(bits: u64) -> Self {
        let [low, high, tag @ .., requests, failed, unanswered] = bits.to_le_bytes();
        Self { revision: u16::from_le_bytes([low, high]), tag: PathTag(tag), record: PathRecord { requests, failed, unanswered } }
    }

    fn to_bits(&self) -> u64 {
        let ([low, high], [first, second, third]) = (self.revision.to_le_bytes(), self.tag.0);
        let PathRecord { requests, failed, unanswered } = self.record;
        u64::from_le_bytes([low, high, first, second, third, requests, failed, unanswered])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_the_recent_shares_of_a_path_among_many_others() {
        let (record, one, two) = (TrackRecord::default(), RevisionNumber(1), RevisionNumber(2));
        let (orders, quick) = (PathKeys::of(&http::Method::POST, "/orders"), Ending { has_failed: false, is_unanswered: false });
        for number in 0..4_000 {
            record.record(one, orders, Ending { has_failed: number < 1_000 || number % 4 == 0, is_unanswered: false });
        }
        for letter in ('\u{100}'..).take(10 * RECORDED_PATHS_MAX) {
            record.record(one, PathKeys::of(&http::Method::GET, &format!("/{letter}")), quick);
        }
        let kept = record.of(one)[&PathTag::of(orders)];
        let Tally { answered, failed } = kept.failures();
        assert!(answered >= 128 && failed.abs_diff(answered / 4) <= 2 && kept.unanswered().failed == 0, "{kept:?}");
        assert_eq!((record.of(one).len(), record.of(two).len()), (RECORDED_PATHS_MAX, 0));
    }
}
