//! Buckets and topics that take no writes although their database answers: a row is locked, or commits wait for a standby or a disk.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
    time::Duration,
};

use antidote::Mutex;
use storage::StoreError;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::Instant,
};

use crate::limits::{FAILURE_SHOWN_FOR, LOCK_SEEN_FOR, WRITERS_PER_PART_MAX};

/// By the id of the bucket or topic.
#[derive(Default)]
pub(crate) struct Stalls {
    locks: Mutex<HashMap<u64, HeldLock>>,
    /// The last write of this server, if it has failed.
    failures: Mutex<HashMap<u64, (Instant, StoreError)>>,
    writers: Mutex<HashMap<u64, Weak<Semaphore>>>,
}

struct HeldLock {
    transaction: String,
    first_seen: Instant,
    last_seen: Instant,
}

impl Stalls {
    /// Writers that wait for one lock must not take all connections.
    pub(crate) async fn turn(&self, part: u64) -> OwnedSemaphorePermit {
        let turns = {
            let mut writers = self.writers.lock();
            writers.get(&part).and_then(Weak::upgrade).unwrap_or_else(|| {
                let turns = Arc::new(Semaphore::new(WRITERS_PER_PART_MAX));
                writers.retain(|_, turns| turns.strong_count() > 0);
                writers.insert(part, Arc::downgrade(&turns));
                turns
            })
        };
        turns.acquire_owned().await.expect("it is never closed")
    }

    /// Records which `transaction` holds the lock of `part`.
    pub(crate) fn observe_lock(&self, part: u64, transaction: Option<String>) {
        let (mut locks, now) = (self.locks.lock(), Instant::now());
        let same = locks.remove(&part).filter(|lock| Some(&lock.transaction) == transaction.as_ref());
        let first_seen = same.map_or(now, |lock| lock.first_seen);
        locks.extend(transaction.map(|transaction| (part, HeldLock { transaction, first_seen, last_seen: now })));
    }

    pub(crate) fn observe_write(&self, part: u64, failure: Option<StoreError>) {
        let mut failures = self.failures.lock();
        failures.retain(|known, (at, _)| *known != part && at.elapsed() < FAILURE_SHOWN_FOR);
        failures.extend(failure.map(|failure| (part, (Instant::now(), failure))));
    }

    /// The transaction that holds the lock of `part`, if it has for `time`.
    pub(crate) fn locked_for(&self, part: u64, time: Duration) -> Option<String> {
        let locks = self.locks.lock();
        let lock = locks.get(&part).filter(|lock| lock.last_seen - lock.first_seen >= time && lock.last_seen.elapsed() < LOCK_SEEN_FOR)?;
        Some(lock.transaction.clone())
    }

    pub(crate) fn last_failure(&self, part: u64) -> Option<StoreError> {
        self.failures.lock().get(&part).filter(|(at, _)| at.elapsed() < FAILURE_SHOWN_FOR).map(|(_, failure)| failure.clone())
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_busy_bucket_is_not_a_locked_one() {
        let (stalls, second) = (Stalls::default(), Duration::from_secs(1));
        for (holder, is_locked) in [(Some("1"), false), (Some("2"), false), (Some("2"), true), (None, false), (Some("2"), false)] {
            stalls.observe_lock(7, holder.map(str::to_owned));
            assert_eq!(stalls.locked_for(7, second).is_some(), is_locked, "{holder:?}");
            sleep(second).await;
        }
    }
}
