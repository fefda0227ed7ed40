//! Counts the tunnels of this node, for their limits and the metrics.

use std::sync::{
    Arc,
    atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
};

use crate::limits::SOCKETS_MAX;

#[derive(Debug, Default)]
pub(crate) struct TunnelCounts {
    open: Arc<AtomicUsize>,
    stalled: Arc<AtomicUsize>,
    pub(crate) bytes_in: AtomicU64,
    pub(crate) bytes_out: AtomicU64,
    /// Indexed by [`TunnelEnd`].
    pub(crate) closed: [AtomicU64; TunnelEnd::ALL.len()],
}

/// Counts a tunnel until it is dropped.
#[derive(Debug)]
pub(crate) struct TunnelSlot(Arc<AtomicUsize>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TunnelEnd {
    /// The client or the target closed its connection.
    Closed,
    /// A connection broke, or its peer stopped reading.
    Failed,
    /// The route no longer leads to the target.
    Route,
    Auth,
    Drain,
    /// The program with `listen` stops, or another revision serves.
    Restart,
}

impl TunnelCounts {
    pub(crate) fn add(&self) -> Option<TunnelSlot> {
        TunnelSlot::take(&self.open, SOCKETS_MAX)
    }

    /// Counts a tunnel whose buffers are full, unless there are `count_max` already.
    pub(crate) fn add_stalled(&self, count_max: usize) -> Option<TunnelSlot> {
        TunnelSlot::take(&self.stalled, count_max)
    }

    pub(crate) fn open(&self) -> usize {
        self.open.load(Relaxed)
    }
}

impl TunnelSlot {
    fn take(count: &Arc<AtomicUsize>, count_max: usize) -> Option<Self> {
        let (before, slot) = (count.fetch_add(1, Relaxed), Self(count.clone()));
        (before < count_max).then_some(slot)
    }
}

impl Drop for TunnelSlot {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl TunnelEnd {
    pub(crate) const ALL: [Self; 6] = [Self::Closed, Self::Failed, Self::Route, Self::Auth, Self::Drain, Self::Restart];

    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Closed => "closed",
            Self::Failed => "failed",
            Self::Route => "route",
            Self::Auth => "auth",
            Self::Drain => "drain",
            Self::Restart => "restart",
        }
    }
}
