//! How a sandbox gets memory of the node: at its start, when it grows, and until it is ended.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc,
        atomic::{
            AtomicBool, AtomicU64,
            Ordering::{Relaxed, SeqCst},
        },
    },
    task::Poll,
    time::Duration,
};

use tokio::time::{Instant, sleep, timeout};

use super::{
    account::Account,
    pool::{Borrower, Holding, NodeMemory, Urgency},
};
use crate::limits::{
    BOOKED_GROWTH_WAIT_MAX, BOOKED_WAIT_MIN, BOOKING_PATIENCE, BORROWED_GROWTH_WAIT_MAX, BORROWED_WAIT_MIN, MEMORY_GUESS_AGE_MAX,
    MEMORY_RETRY,
};

/// The way of one program to the memory of the node.
pub(crate) struct Tenant {
    pub(crate) node: Arc<NodeMemory>,
    pub(crate) account: Arc<Account>,
    /// Of one sandbox.
    pub(crate) limit_bytes: u64,
    /// What each sandbox takes for its stack and for the buffers of its request.
    pub(crate) overhead_bytes: u64,
    /// A task never counts as borrowing.
    pub(crate) is_task: bool,
}

/// Dropping it releases the memory.
pub(crate) struct Lease {
    holding: Arc<Holding>,
    overhead_bytes: u64,
    is_task: bool,
    /// It has run no request, so it says nothing about the next sandbox.
    is_probe: bool,
}

/// Ends a guest.
#[derive(Debug, thiserror::Error)]
#[error("the node has no memory for it")]
pub(crate) struct NoNodeMemory;

/// What a new sandbox takes in advance.
#[derive(Clone, Copy)]
struct Advance {
    bytes: u64,
    urgency: Urgency,
    is_guess: bool,
}

/// Leaves the list of borrowers when it is dropped.
struct Listed<'a>(&'a Holding);

impl Tenant {
    /// Overtakes other components where it fits, but not its own. `initial_bytes` is what a sandbox has at least.
    pub(crate) fn try_start(&self, initial_bytes: u64) -> Option<Lease> {
        let advance = self.advance(initial_bytes, Duration::ZERO);
        (advance.urgency != Urgency::Start || !self.account.has_queue()).then(|| self.take(advance)).flatten()
    }

    /// Waits for `wait_max`, and at least until memory can have been taken back.
    pub(crate) async fn start(&self, initial_bytes: u64, wait_max: Duration) -> Option<Lease> {
        let first = self.advance(initial_bytes, Duration::ZERO);
        let booked_since = (first.urgency != Urgency::Start).then(Instant::now);
        let wait_min = match first {
            Advance { is_guess: true, .. } => 4 * MEMORY_GUESS_AGE_MAX,
            Advance { urgency: Urgency::Start, .. } => BORROWED_WAIT_MIN,
            _ => BOOKED_WAIT_MIN,
        };
        let in_turn = async {
            let _queued = self.account.queue();
            let _own = self.account.turn.lock().await;
            // Its booking may come to cover it meanwhile, and then it stands behind no borrower.
            tokio::select! {
                biased;
                lease = self.retry(initial_bytes, booked_since, |urgency| urgency != Urgency::Start) => lease,
                lease = async {
                    let _turn = self.node.turn.lock().await;
                    self.retry(initial_bytes, None, |urgency| urgency == Urgency::Start).await
                } => lease,
            }
        };
        let lease = timeout(wait_max.max(wait_min), in_turn).await.ok();
        if lease.is_none() {
            self.node.refusals.fetch_add(1, Relaxed);
            // Or one large request would keep all small ones out for good.
            if let Some(expected) = self.account.expected().filter(|_| self.account.held.load(Relaxed) == 0) {
                self.account.record(expected - expected / 4);
            }
        }
        lease
    }

    /// How many of the node's `slots` for sandboxes it must leave to guaranteed components.
    pub(crate) fn slots_to_leave(&self, slots: u32) -> u32 {
        let (is_guaranteed, has_guarantees) = (self.account.is_guaranteed.load(Relaxed), self.node.has_guarantees.load(Relaxed));
        if is_guaranteed && !has_guarantees {
            self.node.has_guarantees.store(true, Relaxed);
        }
        if has_guarantees && !is_guaranteed { slots / 16 } else { 0 }
    }

    pub(crate) fn probe(&self) -> Lease {
        Lease { holding: self.holding(0, false), is_task: self.is_task, overhead_bytes: 0, is_probe: true }
    }

    /// Tries whenever the urgency of the sandbox `is_due`.
    async fn retry(&self, initial_bytes: u64, mut due_since: Option<Instant>, is_due: fn(Urgency) -> bool) -> Lease {
        let mut _wish = None;
        loop {
            let since = due_since.unwrap_or_else(Instant::now);
            let advance = Some(self.advance(initial_bytes, since.elapsed())).filter(|advance| is_due(advance.urgency));
            due_since = advance.map(|_| since);
            if let Some(lease) = advance.and_then(|advance| self.take(advance)) {
                return lease;
            }
            _wish = advance.map(|advance| self.node.wish(&self.account, advance.bytes + self.overhead_bytes, advance.urgency));
            self.node.start_relief();
            sleep(MEMORY_RETRY).await;
        }
    }

    /// A burst on a component of which nothing is known would otherwise be admitted whole, and fail halfway.
    fn advance(&self, initial_bytes: u64, waited: Duration) -> Advance {
        let (expected, capacity) = (self.account.expected(), self.node.capacity.load(Relaxed));
        let bytes = expected.unwrap_or(initial_bytes).min(self.limit_bytes);
        let is_owed = self.is_task || is_owed(&self.account, waited);
        let guess = Advance { bytes: self.limit_bytes.min(capacity / 4), urgency: Urgency::Start, is_guess: true };
        if expected.is_none() && !is_owed && self.node.fits(guess.bytes + self.overhead_bytes, Urgency::Start) {
            return guess;
        }
        if self.is_task || self.account.covers(bytes + self.overhead_bytes) {
            // An estimate beyond the node would never start.
            return Advance {
                bytes: bytes.min(capacity / 2),
                urgency: if is_owed { Urgency::Owed } else { Urgency::BookedStart },
                is_guess: false,
            };
        }
        // The last request was larger than a guarantee, and this one may not be.
        let is_unused = self.account.is_guaranteed.load(Relaxed) && self.account.held.load(Relaxed) == 0;
        let booked = self.account.booked.load(Relaxed).saturating_sub(self.overhead_bytes);
        if is_unused && booked > 0 && !self.node.fits(bytes + self.overhead_bytes, Urgency::Start) {
            return Advance { bytes: booked, urgency: Urgency::Owed, is_guess: false };
        }
        // Its first sandbox does not wait for a guess, or a full node would wake no small app.
        if expected.is_none() && self.account.held.load(Relaxed) > 0 {
            guess
        } else {
            Advance { bytes, urgency: Urgency::Start, is_guess: false }
        }
    }

    fn take(&self, Advance { bytes, urgency, is_guess }: Advance) -> Option<Lease> {
        let Self { overhead_bytes, is_task, .. } = *self;
        // A small sandbox, or the only one of its booking, does not wait for the many of others.
        let is_small = bytes <= self.node.capacity.load(Relaxed) / 256;
        let is_first = self.account.held.load(Relaxed) == 0;
        let urgency = match urgency {
            Urgency::BookedStart if is_small || is_first && self.node.shortfall(Urgency::Growth) == 0 => Urgency::Booked,
            Urgency::Start if is_small && is_first => Urgency::Growth,
            other => other,
        };
        self.node.try_take(&self.account, bytes + overhead_bytes, urgency).then(|| {
            self.account.sandboxes.fetch_add(1, Relaxed);
            self.account.overhead.fetch_add(overhead_bytes, Relaxed);
            Lease { holding: self.holding(bytes, is_guess), overhead_bytes, is_task, is_probe: false }
        })
    }

    fn holding(&self, spare: u64, is_guess: bool) -> Arc<Holding> {
        Arc::new(Holding {
            node: Arc::clone(&self.node),
            account: Arc::clone(&self.account),
            used: AtomicU64::new(0),
            spare: AtomicU64::new(spare),
            is_guess,
            is_revoked: AtomicBool::new(false),
        })
    }
}

impl Lease {
    pub(crate) fn holding(&self) -> &Arc<Holding> {
        &self.holding
    }

    pub(crate) fn count_ended(&self) {
        self.holding.node.ended.fetch_add(u64::from(!self.is_probe), Relaxed);
    }

    /// Takes what it can of `bytes`, and returns the rest.
    pub(crate) fn try_grow(&self, bytes: u64) -> u64 {
        self.try_grow_after(bytes, Duration::ZERO)
    }

    fn try_grow_after(&self, bytes: u64, waited: Duration) -> u64 {
        let Holding { node, account, used, spare, .. } = &*self.holding;
        let advanced = spare.try_update(SeqCst, SeqCst, |spare| Some(spare.saturating_sub(bytes))).unwrap_or_default().min(bytes);
        let rest = bytes - advanced;
        let rest = if rest == 0 || node.try_take(account, rest, self.urgency(rest, waited)) { 0 } else { rest };
        // The next ones should wait before they start.
        account.raise(used.fetch_add(bytes - rest, Relaxed) + bytes);
        rest
    }

    /// A task waits until its own timeout.
    pub(crate) async fn grow(&self, mut bytes: u64) -> Result<(), NoNodeMemory> {
        let (Holding { node, account, .. }, begin) = (&*self.holding, Instant::now());
        let mut _wish = None;
        while bytes > 0 {
            let urgency = self.urgency(bytes, begin.elapsed());
            let wait_max = if urgency == Urgency::Growth { BORROWED_GROWTH_WAIT_MAX } else { BOOKED_GROWTH_WAIT_MAX };
            if !self.is_task && begin.elapsed() >= wait_max {
                return Err(NoNodeMemory);
            }
            _wish = Some(node.wish(account, bytes, urgency));
            node.start_relief();
            sleep(MEMORY_RETRY).await;
            bytes = self.try_grow_after(bytes, begin.elapsed());
        }
        Ok(())
    }

    /// For memory that the host has allocated already, and cannot wait for.
    pub(crate) fn charge(&self, bytes: u64) -> Result<(), NoNodeMemory> {
        let rest = self.try_grow(bytes);
        if rest > 0 && self.urgency(rest, Duration::ZERO) == Urgency::Growth {
            return Err(NoNodeMemory);
        }
        self.holding.node.overdraw(&self.holding.account, rest);
        self.holding.used.fetch_add(rest, Relaxed);
        Ok(())
    }

    fn urgency(&self, more: u64, waited: Duration) -> Urgency {
        let account = &self.holding.account;
        match () {
            () if self.is_task => Urgency::Owed,
            () if !account.covers(more) => Urgency::Growth,
            () if is_owed(account, waited) => Urgency::Owed,
            () => Urgency::Booked,
        }
    }
}

/// Whether running borrowers are ended for the booking of `account`.
fn is_owed(account: &Account, waited: Duration) -> bool {
    account.is_guaranteed.load(Relaxed) || waited >= BOOKING_PATIENCE
}

impl Drop for Lease {
    fn drop(&mut self) {
        let Holding { node, account, used, spare, .. } = &*self.holding;
        let used = used.load(Relaxed);
        // Its response has lowered the expectation already, and a sandbox without one shows only that it needs no less.
        if !self.is_probe && (self.is_task || used > account.expected().unwrap_or(0)) {
            account.record(used);
        }
        account.sandboxes.fetch_sub(u64::from(!self.is_probe), Relaxed);
        account.overhead.fetch_sub(self.overhead_bytes, Relaxed);
        node.release(account, used + spare.swap(0, SeqCst) + self.overhead_bytes);
    }
}

impl Holding {
    /// Runs `work`, the requests of the sandbox, until a booking needs the memory that it has borrowed.
    pub(crate) async fn unless_revoked<T>(self: &Arc<Self>, mut work: Pin<&mut impl Future<Output = T>>) -> Result<T, NoNodeMemory> {
        let mut listed = None;
        // Its last request has ended just in time.
        self.is_revoked.store(false, Relaxed);
        poll_fn(|context| {
            if let Poll::Ready(ended) = work.as_mut().poll(context) {
                return Poll::Ready(Ok(ended));
            }
            // The first of its component is listed to be measured.
            if listed.is_some() || self.account.borrowed() > 0 || self.account.expected().is_none() {
                listed.get_or_insert_with(|| Listed(self));
                let first = || {
                    let since = Instant::now();
                    Borrower { holding: Arc::clone(self), since, seen: (self.used.load(Relaxed), since), waker: context.waker().clone() }
                };
                self.node.borrowers().entry(self.id()).or_insert_with(first).waker.clone_from(context.waker());
            }
            if self.is_revoked.load(SeqCst) { Poll::Ready(Err(NoNodeMemory)) } else { Poll::Pending }
        })
        .await
    }
}

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        // Its waker may own a task, which must not end under the lock.
        let _borrower = self.0.node.borrowers().remove(&self.0.id());
    }
}
