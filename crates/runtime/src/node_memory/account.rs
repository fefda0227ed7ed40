//! What one component has booked and holds on this node. Its revisions share it, so a rollout on a full node borrows nothing.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// In bytes.
#[derive(Debug, Default)]
pub(crate) struct Account {
    pub(crate) booked: AtomicU64,
    /// Its manifest asks for a booking, or it is a task.
    pub(crate) is_guaranteed: AtomicBool,
    /// The part of `booked` that its manifest asks for. The rest is measured.
    pub(crate) guaranteed: AtomicU64,
    pub(super) held: AtomicU64,
    /// The part of `held` that stands for buffers.
    pub(crate) overhead: AtomicU64,
    pub(super) sandboxes: AtomicU64,
    /// What its sandboxes wait for.
    pub(super) wanted: AtomicU64,
    /// Of the next sandbox; 0 until one has shown it.
    expected: AtomicU64,
    /// Only one of its requests at a time stands in the queue of the node, so components take turns.
    pub(super) turn: tokio::sync::Mutex<()>,
    queued: AtomicU64,
}

pub(super) struct Queued<'a>(&'a Account);

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        self.0.queued.fetch_sub(1, Relaxed);
    }
}

impl Account {
    pub(super) fn covers(&self, more: u64) -> bool {
        self.held.load(Relaxed) + more <= self.booked.load(Relaxed)
    }

    pub(super) fn borrowed(&self) -> u64 {
        self.held.load(Relaxed).saturating_sub(self.booked.load(Relaxed))
    }

    /// Also if it only waits to.
    pub(crate) fn borrows(&self) -> bool {
        !self.covers(self.wanted.load(Relaxed))
    }

    /// A measured booking grows to cover idle sandboxes, and protects only one of them, or as many as fill the guarantee.
    pub(crate) fn has_spare_sandbox(&self) -> bool {
        let (held, sandboxes) = (self.held.load(Relaxed), self.sandboxes.load(Relaxed));
        sandboxes > 1 && held - held / sandboxes >= self.guaranteed.load(Relaxed)
    }

    /// What its next sandbox needs, if that waits to start.
    pub(crate) fn awaited(&self) -> u64 {
        if self.queued.load(Relaxed) > 0 { self.expected.load(Relaxed) } else { 0 }
    }

    /// Counts a sandbox that waits to start until the result is dropped.
    pub(super) fn queue(&self) -> Queued<'_> {
        self.queued.fetch_add(1, Relaxed);
        Queued(self)
    }

    pub(super) fn has_queue(&self) -> bool {
        self.queued.load(Relaxed) > 0
    }

    pub(super) fn expected(&self) -> Option<u64> {
        Some(self.expected.load(Relaxed)).filter(|bytes| *bytes > 0)
    }

    /// A running sandbox needs at least `bytes`. That is no estimate yet for a component without one.
    pub(super) fn raise(&self, bytes: u64) {
        if self.expected().is_some_and(|expected| expected < bytes) {
            self.expected.fetch_max(bytes, Relaxed);
        }
    }

    /// Up at once, down by a quarter.
    pub(super) fn record(&self, used: u64) {
        let before = self.expected.load(Relaxed);
        let next = used.max(before - before.saturating_sub(used) / 4);
        if next != before {
            self.expected.store(next, Relaxed);
        }
    }
}
