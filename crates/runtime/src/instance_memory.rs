//! The memory limit of one instance, shared by its sandboxes. Reservations are granted in FIFO order.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{
            AtomicBool, AtomicU32, AtomicU64,
            Ordering::{Relaxed, SeqCst},
        },
    },
    task::Waker,
};

use antidote::Mutex;
use tokio::sync::oneshot;

use crate::limits::MEMORY_UNIT_BYTES;

/// One reservation in [`InstanceMemory::state`]. The bits below count units: 64 PiB.
const RESERVATION: u64 = 1 << 40;

/// Memory in units of [`MEMORY_UNIT_BYTES`].
#[derive(Debug)]
pub(crate) struct InstanceMemory {
    total: u64,
    /// The number of reservations and the free units, in one value so that they are read together.
    state: AtomicU64,
    /// Number of queued reservations. While it is zero, the queue is not locked.
    waiting: AtomicU64,
    queue: Mutex<Queue>,
    /// Woken by the next release. While `is_watched` is false, it is not locked.
    watcher: Mutex<Option<Waker>>,
    is_watched: AtomicBool,
    /// Reservations that wait for memory of the node.
    starved: AtomicU64,
    /// Requests that the instance has accepted, and that need no sandbox now. See [`crate::volumes::absence`].
    pub(crate) absent_requests: AtomicU32,
    /// Requests that continue without their client in a concurrent sandbox with `reuse.keepRunning`.
    pub(crate) unattended_requests: AtomicU32,
}

/// Its instance has no further room until it is dropped.
pub(crate) struct Starved<'a>(&'a InstanceMemory);

/// The memory of one sandbox. Dropping it releases the memory.
#[derive(Debug)]
pub(crate) struct MemoryReservation {
    unused: Arc<UnusedReservation>,
    /// Units in use by the sandbox.
    held_units: u64,
}

/// The part of a reservation that the sandbox has not used yet.
#[derive(Debug)]
pub(crate) struct UnusedReservation {
    instance: Arc<InstanceMemory>,
    units: AtomicU64,
}

#[derive(Debug, Default)]
struct Queue {
    waiters: VecDeque<Waiter>,
    next_ticket: u64,
}

#[derive(Debug)]
struct Waiter {
    ticket: u64,
    units: u64,
    granted: oneshot::Sender<()>,
}

/// A queued reservation. Dropping it leaves the queue, or returns memory that was granted in the meantime.
struct QueuedReservation<'a> {
    instance: &'a Arc<InstanceMemory>,
    ticket: u64,
    units: u64,
    granted: oneshot::Receiver<()>,
    /// It became a [`MemoryReservation`], which releases the memory.
    is_taken: bool,
}

impl InstanceMemory {
    pub(crate) fn new(bytes: u64) -> Arc<Self> {
        let total = (bytes / MEMORY_UNIT_BYTES).min(RESERVATION - 1);
        Arc::new(Self {
            total,
            state: AtomicU64::new(total),
            waiting: AtomicU64::new(0),
            queue: Mutex::default(),
            watcher: Mutex::default(),
            is_watched: AtomicBool::new(false),
            starved: AtomicU64::new(0),
            absent_requests: AtomicU32::new(0),
            unattended_requests: AtomicU32::new(0),
        })
    }

    /// The reservations that exist, and those of `bytes` each that the free memory allows.
    pub(crate) fn reservations_max(&self, bytes: u64) -> u64 {
        let state = self.state.load(SeqCst);
        if self.is_starved() {
            return state / RESERVATION;
        }
        (state % RESERVATION).checked_div(units_of(bytes).min(self.total)).map_or(u64::MAX, |more| state / RESERVATION + more)
    }

    /// Further requests should go to other nodes while one waits for this one.
    pub(crate) fn starve(&self) -> Starved<'_> {
        self.starved.fetch_add(1, SeqCst);
        Starved(self)
    }

    pub(crate) fn is_starved(&self) -> bool {
        self.starved.load(SeqCst) > 0
    }

    pub(crate) fn has_waiters(&self) -> bool {
        self.waiting.load(SeqCst) > 0
    }

    pub(crate) fn reservations(&self) -> u64 {
        self.state.load(Relaxed) / RESERVATION
    }

    /// Wakes `waker` once, at the next release.
    pub(crate) fn wake_on_release(&self, waker: &Waker) {
        let mut watcher = self.watcher.lock();
        *watcher = Some(waker.clone());
        self.is_watched.store(true, SeqCst);
    }

    /// Reserves `bytes`, at most the limit of the instance. None when there is too little memory or other requests
    /// wait.
    pub(crate) fn try_reserve(self: &Arc<Self>, bytes: u64) -> Option<MemoryReservation> {
        let units = units_of(bytes).min(self.total);
        (self.waiting.load(SeqCst) == 0 && self.try_subtract(units, 1)).then(|| MemoryReservation::new(self, units))
    }

    /// Waits in the queue until `bytes` are available. None when `waiters_max` already wait.
    pub(crate) async fn reserve(self: &Arc<Self>, bytes: u64, waiters_max: u32) -> Option<MemoryReservation> {
        let units = units_of(bytes).min(self.total);
        let mut queued = self.enqueue(units, waiters_max)?;
        let granted = (&mut queued.granted).await;
        granted.expect("a reservation leaves the queue only when it is granted or dropped");
        queued.is_taken = true;
        Some(MemoryReservation::new(self, units))
    }

    /// The limit in bytes.
    pub(crate) fn total_bytes(&self) -> u64 {
        self.total * MEMORY_UNIT_BYTES
    }

    /// Reserved memory in bytes.
    pub(crate) fn held_bytes(&self) -> u64 {
        (self.total - self.state.load(Relaxed) % RESERVATION) * MEMORY_UNIT_BYTES
    }

    fn enqueue(self: &Arc<Self>, units: u64, waiters_max: u32) -> Option<QueuedReservation<'_>> {
        let (sender, granted) = oneshot::channel();
        let mut queue = self.queue.lock();
        if queue.waiters.len() >= waiters_max as usize {
            return None;
        }
        let ticket = queue.next_ticket;
        queue.next_ticket += 1;
        queue.waiters.push_back(Waiter { ticket, units, granted: sender });
        // Releases after this point check the queue; earlier ones are seen by the next line.
        self.waiting.fetch_add(1, SeqCst);
        self.grant_waiters(&mut queue);
        Some(QueuedReservation { instance: self, ticket, units, granted, is_taken: false })
    }

    /// Grants memory strictly in order: small requests do not overtake a large one.
    fn grant_waiters(&self, queue: &mut Queue) {
        while let Some(first) = queue.waiters.front() {
            if !self.try_subtract(first.units, 1) {
                return;
            }
            let first = queue.waiters.pop_front().expect("the queue is not empty");
            self.waiting.fetch_sub(1, SeqCst);
            // A receiver is dropped only under this lock, so it still exists.
            let _ = first.granted.send(());
        }
    }

    /// Takes `units`, for so many new `reservations`.
    fn try_subtract(&self, units: u64, reservations: u64) -> bool {
        let subtract = |state: u64| (state % RESERVATION >= units).then(|| state - units + reservations * RESERVATION);
        self.state.try_update(SeqCst, Relaxed, subtract).is_ok()
    }

    /// Returns `units`, and ends so many `reservations`.
    fn release(&self, units: u64, reservations: u64) {
        let before = self.state.fetch_add(units.wrapping_sub(reservations * RESERVATION), SeqCst);
        assert!(before % RESERVATION + units <= self.total, "memory is released once");
        if self.waiting.load(SeqCst) > 0 {
            self.grant_waiters(&mut self.queue.lock());
        }
        self.wake_watcher();
    }

    pub(crate) fn wake_watcher(&self) {
        if self.is_watched.load(SeqCst) {
            let mut watcher = self.watcher.lock();
            self.is_watched.store(false, SeqCst);
            let waker = watcher.take();
            // It may watch again at once.
            drop(watcher);
            waker.into_iter().for_each(Waker::wake);
        }
    }
}

impl Drop for Starved<'_> {
    fn drop(&mut self) {
        self.0.starved.fetch_sub(1, SeqCst);
        self.0.release(0, 0);
    }
}

impl MemoryReservation {
    fn new(instance: &Arc<InstanceMemory>, units: u64) -> Self {
        Self { unused: Arc::new(UnusedReservation { instance: Arc::clone(instance), units: AtomicU64::new(units) }), held_units: 0 }
    }

    /// Grows to `bytes` in total. Running sandboxes take precedence over queued ones, because they release memory when
    /// they end.
    pub(crate) fn grow_to(&mut self, bytes: u64) -> bool {
        let more = units_of(bytes).saturating_sub(self.held_units);
        if more == 0 {
            return true;
        }
        let advanced = self.unused.take_units(more);
        let granted = advanced == more || self.instance().try_subtract(more - advanced, 0);
        if granted {
            self.held_units += more;
        } else {
            self.unused.units.fetch_add(advanced, SeqCst);
        }
        granted
    }

    pub(crate) fn unused(&self) -> &Arc<UnusedReservation> {
        &self.unused
    }

    pub(crate) fn instance(&self) -> &InstanceMemory {
        &self.unused.instance
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.instance().release(self.held_units + self.unused.units.swap(0, SeqCst), 1);
    }
}

impl UnusedReservation {
    /// Releases the rest. The sandbox can still grow if memory is available.
    pub(crate) fn release(&self) {
        let units = self.units.swap(0, SeqCst);
        if units > 0 {
            self.instance.release(units, 0);
        }
    }

    /// Takes up to `wanted` units for the sandbox.
    fn take_units(&self, wanted: u64) -> u64 {
        let before = self.units.try_update(SeqCst, SeqCst, |units| Some(units.saturating_sub(wanted)));
        before.unwrap_or_default().min(wanted)
    }
}

impl Drop for QueuedReservation<'_> {
    fn drop(&mut self) {
        if self.is_taken {
            return;
        }
        let mut queue = self.instance.queue.lock();
        match queue.waiters.iter().position(|waiter| waiter.ticket == self.ticket) {
            Some(index) => {
                queue.waiters.remove(index);
                self.instance.waiting.fetch_sub(1, SeqCst);
                // Smaller reservations may have waited behind it.
                self.instance.grant_waiters(&mut queue);
            }
            None => {
                drop(queue);
                self.instance.release(self.units, 1);
            }
        }
    }
}

fn units_of(bytes: u64) -> u64 {
    bytes.div_ceil(MEMORY_UNIT_BYTES)
}

#[cfg(test)]
mod tests {
    use std::{
        pin::pin,
        task::{Context, Poll, Wake},
    };

    use super::*;

    const UNIT: u64 = MEMORY_UNIT_BYTES;

    fn poll<F: Future>(future: std::pin::Pin<&mut F>) -> Poll<F::Output> {
        future.poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn enforces_instance_memory_limit() {
        let instance = InstanceMemory::new(10 * UNIT + 1);
        let mut first = instance.try_reserve(4 * UNIT).unwrap();
        let second = instance.try_reserve(4 * UNIT - 1).unwrap();
        assert!(instance.try_reserve(2 * UNIT + 1).is_none());
        assert!(first.grow_to(6 * UNIT) && !first.grow_to(6 * UNIT + 1), "the limit is reached");
        assert_eq!((instance.held_bytes(), instance.total_bytes()), (10 * UNIT, 10 * UNIT));
        drop(second);
        assert!(first.grow_to(10 * UNIT) && first.grow_to(1), "smaller sizes always succeed");
        drop(first);
        assert_eq!(instance.held_bytes(), 0);
    }

    #[test]
    fn releases_unused_reservation_early() {
        let instance = InstanceMemory::new(10 * UNIT);
        let mut first = instance.try_reserve(8 * UNIT).unwrap();
        assert!(first.grow_to(3 * UNIT));
        assert_eq!(instance.held_bytes(), 8 * UNIT, "the unused part stays reserved");
        let mut waiting = Box::pin(instance.reserve(5 * UNIT, 1));
        assert!(poll(waiting.as_mut()).is_pending());
        let unused = Arc::clone(first.unused());
        unused.release();
        unused.release();
        let Poll::Ready(Some(second)) = poll(waiting.as_mut()) else { panic!("memory is available") };
        assert_eq!(instance.held_bytes(), 8 * UNIT);
        assert!(first.grow_to(5 * UNIT) && !first.grow_to(6 * UNIT), "it grows while memory is available");
        drop((first, second));
        unused.release();
        assert_eq!(instance.held_bytes(), 0);
    }

    #[test]
    fn counts_room_and_wakes_once_when_it_may_grow() {
        struct Wakes(AtomicU64);
        impl Wake for Wakes {
            fn wake(self: Arc<Self>) {
                self.0.fetch_add(1, Relaxed);
            }
        }
        let instance = InstanceMemory::new(10 * UNIT);
        let room = || [0, 3 * UNIT, 11 * UNIT].map(|bytes| instance.reservations_max(bytes));
        assert_eq!(room(), [u64::MAX, 3, 1]);
        let mut first = instance.try_reserve(8 * UNIT).unwrap();
        assert!(first.grow_to(UNIT));
        assert_eq!(room(), [u64::MAX, 1, 1]);
        let wakes = Arc::new(Wakes(AtomicU64::new(0)));
        instance.wake_on_release(&Arc::clone(&wakes).into());
        first.unused().release();
        assert_eq!((room(), wakes.0.load(Relaxed)), ([u64::MAX, 4, 1], 1));
        drop(first);
        assert_eq!((room(), wakes.0.load(Relaxed), instance.reservations()), ([u64::MAX, 3, 1], 1, 0));
    }

    #[test]
    fn caps_reservation_at_instance_limit() {
        let instance = InstanceMemory::new(10 * UNIT);
        assert!(instance.try_reserve(11 * UNIT).is_some(), "capped at the limit");
    }

    /// Sizes do not matter, cancelled waiters do not block, running sandboxes grow first.
    #[test]
    fn grants_memory_in_fifo_order() {
        let instance = InstanceMemory::new(10 * UNIT);
        let mut held = instance.try_reserve(6 * UNIT).unwrap();
        let mut large = Box::pin(instance.reserve(8 * UNIT, 3));
        let mut small = Box::pin(instance.reserve(2 * UNIT, 3));
        assert!(poll(large.as_mut()).is_pending() && poll(small.as_mut()).is_pending());
        assert!(instance.try_reserve(UNIT).is_none(), "queued requests come first");
        assert!(held.grow_to(7 * UNIT), "a running sandbox does not queue");
        drop(held);
        let Poll::Ready(Some(large)) = poll(large.as_mut()) else { panic!("it is first in the queue") };
        let Poll::Ready(Some(small)) = poll(small.as_mut()) else { panic!("memory for both is available") };
        let mut next = Box::pin(instance.reserve(9 * UNIT, 3));
        let mut last = Box::pin(instance.reserve(2 * UNIT, 3));
        assert!(poll(next.as_mut()).is_pending() && poll(last.as_mut()).is_pending());
        drop(small);
        assert!(poll(last.as_mut()).is_pending(), "it does not overtake");
        drop(next);
        assert!(matches!(poll(last.as_mut()), Poll::Ready(Some(_))), "the first waiter is gone");
        drop((large, last));
        assert_eq!((instance.held_bytes(), instance.waiting.load(Relaxed), instance.reservations()), (0, 0, 0));
    }

    #[test]
    fn limits_waiters_and_returns_dropped_grants() {
        let instance = InstanceMemory::new(2 * UNIT);
        let held = instance.try_reserve(2 * UNIT).unwrap();
        let mut waiting = Box::pin(instance.reserve(UNIT, 1));
        assert!(poll(waiting.as_mut()).is_pending());
        assert!(matches!(poll(pin!(instance.reserve(UNIT, 1))), Poll::Ready(None)));
        drop(held);
        assert_eq!(instance.held_bytes(), UNIT, "granted before the next poll");
        drop(waiting);
        assert_eq!(instance.held_bytes(), 0);
    }
}
