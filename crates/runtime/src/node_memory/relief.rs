//! Takes borrowed memory back while the node is short: caches of Volumes, idle sandboxes, images, then what was taken in advance, and for a
//! booking running sandboxes.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::Ordering::{Relaxed, SeqCst},
    },
};

use tokio::time::{Instant, sleep};

use super::pool::{Borrower, NodeMemory, Urgency};
use crate::limits::{BOOKING_PATIENCE, MEMORY_GUESS_AGE_MAX, MEMORY_RETRY, MEMORY_REVOKE_AFTER};

impl NodeMemory {
    pub(crate) fn set_capacity(self: &Arc<Self>, bytes: u64) {
        self.capacity.store(bytes, Relaxed);
        self.start_relief();
    }

    /// In a task of its own, because the caller may be on the stack of a guest.
    pub(super) fn start_relief(self: &Arc<Self>) {
        if self.is_short() && !self.is_relieving.swap(true, SeqCst) {
            tokio::spawn(Arc::clone(self).relieve());
        }
    }

    async fn relieve(self: Arc<Self>) {
        let (mut revoke_at, mut within_at) = (None, Instant::now());
        while self.is_short() {
            while self.is_short() && (self.evict_idle)() {}
            self.settle_guesses();
            let (excess, now) = (self.excess(), Instant::now());
            if excess == 0 {
                within_at = now;
            }
            // The capacity is measured, and wavers a little.
            let is_overdrawn = excess > self.headroom.load(Relaxed) / 2 || now >= within_at + BOOKING_PATIENCE;
            let owed = || self.shortfall(Urgency::Owed).max(if is_overdrawn { self.excess() } else { 0 });
            revoke_at = (owed() > 0).then(|| revoke_at.unwrap_or(now + MEMORY_REVOKE_AFTER));
            if revoke_at.take_if(|at| now >= *at).is_some() {
                self.borrowers().values().filter(|one| one.holding.account.borrowed() > 0).for_each(|one| one.holding.release_spare());
                self.revoke(owed());
            }
            sleep(MEMORY_RETRY).await;
        }
        self.is_relieving.store(false, SeqCst);
    }

    /// A sandbox of an unknown component has shown what it needs once it has stopped growing.
    fn settle_guesses(&self) {
        let now = Instant::now();
        for Borrower { holding, seen, .. } in self.borrowers().values_mut() {
            let used = holding.used.load(Relaxed);
            if used != seen.0 {
                *seen = (used, now);
            }
            let is_unproven = holding.is_guess && holding.spare.load(Relaxed) > 0 || holding.account.expected().is_none();
            if is_unproven && now >= seen.1 + MEMORY_GUESS_AGE_MAX {
                holding.settle();
            }
        }
    }

    /// Ends the youngest sandboxes of the largest borrowers. One that was ended before and is still there waits for its client to read.
    fn revoke(&self, mut shortfall: u64) {
        let mut running: Vec<Borrower> = self.borrowers().values().cloned().collect();
        let account = |one: &Borrower| Arc::as_ptr(&one.holding.account);
        let used = |one: &Borrower| one.holding.used.load(Relaxed);
        let mut borrowed: HashMap<_, _> = running.iter().map(|one| (account(one), one.holding.account.borrowed())).collect();
        for ending in running.extract_if(.., |one| one.holding.is_revoked.load(SeqCst)) {
            borrowed.entry(account(&ending)).and_modify(|bytes| *bytes = bytes.saturating_sub(used(&ending)));
        }
        while shortfall > 0 {
            let ranked = running.iter().enumerate().map(|(index, one)| (borrowed[&account(one)], one.since, index));
            let Some((bytes @ 1.., _, index)) = ranked.max() else { return };
            let victim = running.swap_remove(index);
            borrowed.insert(account(&victim), bytes.saturating_sub(used(&victim)));
            shortfall = shortfall.saturating_sub(used(&victim));
            victim.holding.is_revoked.store(true, SeqCst);
            // The guest may have moved to another task since the list was copied.
            let waker = self.borrowers().get(&victim.holding.id()).map(|listed| listed.waker.clone());
            waker.unwrap_or(victim.waker).wake();
        }
    }
}
