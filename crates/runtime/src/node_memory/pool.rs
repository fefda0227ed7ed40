//! The counts of the node and of each sandbox, and who may take how much. Must never wait.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{
            AtomicBool, AtomicU64,
            Ordering::{Relaxed, SeqCst},
        },
    },
    task::Waker,
};

use antidote::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::account::Account;
use crate::metrics::NodeMemoryMetrics;

/// In bytes.
pub(crate) struct NodeMemory {
    pub(super) capacity: AtomicU64,
    /// What guaranteed bookings may take beyond that. Small ones may take half of it.
    pub(crate) headroom: AtomicU64,
    /// A guaranteed component has run here.
    pub(super) has_guarantees: AtomicBool,
    held: AtomicU64,
    /// Holds the memory of all images, and books none.
    pub(super) images: Account,
    /// The part of it that finished images hold.
    pub(super) image_bytes: AtomicU64,
    /// Holds what the caches of Volumes have borrowed, and books none.
    pub(super) volume_caches: Account,
    /// What sandboxes wait for, by [`Urgency`].
    wanted: [AtomicU64; Urgency::ALL.len()],
    /// The queue of sandboxes that would start on borrowed memory.
    pub(super) turn: tokio::sync::Mutex<()>,
    /// The running sandboxes that may be ended, by [`Holding::id`].
    borrowers: Mutex<BTreeMap<usize, Borrower>>,
    /// Shrinks the caches of Volumes, or ends an idle sandbox that its component can spare, or else evicts an image. False if there is none.
    pub(super) evict_idle: Box<dyn Fn() -> bool + Send + Sync>,
    pub(super) is_relieving: AtomicBool,
    pub(crate) refusals: AtomicU64,
    pub(crate) ended: AtomicU64,
}

/// From the highest. Each leaves more of the node free than the one before, so a request is refused before a running one is ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Urgency {
    /// Within a guarantee, or within a booking after a long wait. Running borrowers are ended for nothing else.
    Owed,
    /// A running sandbox, or a small new one, within a booking.
    Booked,
    /// A running sandbox borrows more.
    Growth,
    /// A new sandbox within a booking.
    BookedStart,
    /// A new sandbox borrows.
    Start,
}

impl Urgency {
    const ALL: [Self; 5] = [Self::Owed, Self::Booked, Self::Growth, Self::BookedStart, Self::Start];
}

/// The memory of one sandbox.
pub(crate) struct Holding {
    pub(super) node: Arc<NodeMemory>,
    pub(super) account: Arc<Account>,
    pub(super) used: AtomicU64,
    /// Taken in advance, and not used yet.
    pub(super) spare: AtomicU64,
    /// It has taken its whole limit, because nothing was known about its component.
    pub(super) is_guess: bool,
    pub(super) is_revoked: AtomicBool,
}

#[derive(Clone)]
pub(super) struct Borrower {
    pub(super) holding: Arc<Holding>,
    pub(super) since: Instant,
    /// What it was last seen to use, and since when.
    pub(super) seen: (u64, Instant),
    pub(super) waker: Waker,
}

/// Counts as waited for until it is dropped.
pub(super) struct Wish<'a> {
    counts: [&'a AtomicU64; 2],
    bytes: u64,
}

impl NodeMemory {
    /// Without a limit until its capacity is set.
    pub(crate) fn new(evict_idle: impl Fn() -> bool + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self {
            capacity: AtomicU64::new(u64::MAX),
            headroom: AtomicU64::default(),
            has_guarantees: AtomicBool::new(false),
            held: AtomicU64::default(),
            images: Account::default(),
            image_bytes: AtomicU64::default(),
            volume_caches: Account::default(),
            wanted: Default::default(),
            turn: tokio::sync::Mutex::default(),
            borrowers: Mutex::default(),
            evict_idle: Box::new(evict_idle),
            is_relieving: AtomicBool::new(false),
            refusals: AtomicU64::default(),
            ended: AtomicU64::default(),
        })
    }

    pub(crate) fn read(&self) -> NodeMemoryMetrics {
        NodeMemoryMetrics {
            capacity_bytes: self.capacity.load(Relaxed),
            held_bytes: self.held.load(Relaxed),
            image_bytes: self.image_bytes.load(Relaxed),
            refusals: self.refusals.load(Relaxed),
            ended: self.ended.load(Relaxed),
        }
    }

    pub(super) fn try_take(&self, account: &Account, bytes: u64, urgency: Urgency) -> bool {
        let headroom = self.headroom.load(Relaxed);
        let beyond = match urgency {
            Urgency::Owed if account.is_guaranteed.load(Relaxed) => {
                // Little is left beyond it, so borrowers are ended before the second half is taken.
                let waits =
                    self.held.load(Relaxed) + bytes > self.limit(urgency).saturating_add(headroom / 2) && self.has_running_borrower();
                if waits { headroom / 2 } else { headroom }
            }
            Urgency::Owed | Urgency::Booked if account.held.load(Relaxed) + bytes <= headroom / 8 => headroom / 2,
            _ => 0,
        };
        let limit = self.limit(urgency).saturating_add(beyond);
        let is_taken = self.held.try_update(SeqCst, Relaxed, |held| Some(held + bytes).filter(|after| *after <= limit)).is_ok();
        if is_taken {
            account.held.fetch_add(bytes, Relaxed);
        }
        is_taken
    }

    pub(super) fn fits(&self, bytes: u64, urgency: Urgency) -> bool {
        self.held.load(Relaxed) + bytes <= self.limit(urgency)
    }

    /// For memory that the host has allocated already.
    pub(super) fn overdraw(&self, account: &Account, bytes: u64) {
        self.held.fetch_add(bytes, SeqCst);
        account.held.fetch_add(bytes, Relaxed);
    }

    pub(super) fn release(&self, account: &Account, bytes: u64) {
        if bytes > 0 {
            account.held.fetch_sub(bytes, Relaxed);
            self.held.fetch_sub(bytes, SeqCst);
        }
    }

    pub(super) fn wish<'a>(&'a self, account: &'a Account, bytes: u64, urgency: Urgency) -> Wish<'a> {
        let counts = [&self.wanted[urgency as usize], &account.wanted];
        for count in counts {
            count.fetch_add(bytes, SeqCst);
        }
        Wish { counts, bytes }
    }

    /// What must be released for those that wait with `urgency`.
    pub(super) fn shortfall(&self, urgency: Urgency) -> u64 {
        match self.wanted[urgency as usize].load(SeqCst) {
            0 => 0,
            wanted => (self.held.load(SeqCst) + wanted).saturating_sub(self.limit(urgency)),
        }
    }

    /// What is held beyond the capacity.
    pub(super) fn excess(&self) -> u64 {
        self.held.load(SeqCst).saturating_sub(self.capacity.load(Relaxed))
    }

    pub(super) fn is_short(&self) -> bool {
        self.excess() > 0 || Urgency::ALL.into_iter().any(|urgency| self.shortfall(urgency) > 0)
    }

    pub(super) fn borrowers(&self) -> MutexGuard<'_, BTreeMap<usize, Borrower>> {
        self.borrowers.lock()
    }

    fn has_running_borrower(&self) -> bool {
        self.borrowers().values().any(|one| one.holding.account.borrowed() > 0 && !one.holding.is_revoked.load(SeqCst))
    }

    /// Without what more urgent ones wait for.
    fn limit(&self, urgency: Urgency) -> u64 {
        let capacity = self.capacity.load(Relaxed);
        let kept_free = match urgency {
            Urgency::Owed | Urgency::Booked => 0,
            Urgency::Growth => capacity / 32,
            Urgency::BookedStart => capacity / 16,
            Urgency::Start => capacity / 8,
        };
        (capacity - kept_free).saturating_sub(self.wanted[..urgency as usize].iter().map(|wanted| wanted.load(SeqCst)).sum())
    }
}

impl Holding {
    /// The sandbox has shown what it needs.
    pub(crate) fn settle(&self) {
        self.account.record(self.used.load(Relaxed));
        self.release_spare();
    }

    pub(super) fn release_spare(&self) {
        self.node.release(&self.account, self.spare.swap(0, SeqCst));
    }

    pub(super) fn id(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }
}

impl Drop for Wish<'_> {
    fn drop(&mut self) {
        for count in self.counts {
            count.fetch_sub(self.bytes, SeqCst);
        }
    }
}
