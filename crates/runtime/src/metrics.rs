//! Counters of the runtime, and the limit on concurrent sandboxes.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

/// Upper bounds of the histogram buckets in microseconds; one more bucket holds longer times.
const INSTANTIATION_MICROS: [u64; 12] = [5, 10, 15, 20, 30, 50, 100, 200, 500, 1_000, 10_000, 100_000];

/// A snapshot of the runtime's counters. They are read one by one, not atomically.
#[derive(Debug, Clone, PartialEq)]
pub struct RuntimeMetrics {
    /// Maximum number of concurrent sandboxes.
    pub slots: u32,
    /// Current sandboxes.
    pub sandboxes_live: u32,
    /// Started sandboxes.
    pub instantiations: u64,
    /// Start times of sandboxes.
    pub instantiation: Histogram,
    /// Guests that trapped or exited.
    pub traps: u64,
    /// Requests that timed out.
    pub timeouts: u64,
    /// Memory allocations denied by the limit of the sandbox or of its instance.
    pub memory_denials: u64,
    /// Requests that timed out waiting for instance memory.
    pub instance_memory_refusals: u64,
    /// Guests that exceeded their processor time.
    pub cpu_exhausted: u64,
    /// Guests that exceeded a limit of the host.
    pub host_limits: u64,
    /// Guests that ran in the background pool. The metric is called `slow_lane`.
    pub moved_to_background: u64,
    /// Current sandboxes that are reused.
    pub sandboxes_kept: u32,
    /// Reusable sandboxes that were replaced.
    pub recycled: u64,
    /// Requests rejected because all slots were in use.
    pub exhaustions: u64,
    /// Guests without a response, with an error, or with an invalid response.
    pub bad_responses: u64,
    /// Sandboxes that failed to start.
    pub start_failures: u64,
    /// Guests that were ended while they still worked after their response: after a timeout, or because too many did
    /// so.
    pub overruns: u64,
    /// Background tasks: shared sandboxes, guests in the background pool or after their response, and outgoing
    /// connections.
    pub tasks: usize,
    /// Sum over the memory pools of both engines.
    pub pool: Option<PoolMetrics>,
}

/// The memory of all sandboxes of the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeMemoryMetrics {
    /// What they may hold.
    pub capacity_bytes: u64,
    /// What they hold, or have taken in advance.
    pub held_bytes: u64,
    /// The part of `held_bytes` that is in the images of preloaded programs.
    pub image_bytes: u64,
    /// Sandboxes that did not start for lack of it.
    pub refusals: u64,
    /// Running sandboxes that were ended for lack of it.
    pub ended: u64,
}

/// A histogram.
#[derive(Debug, Clone, PartialEq)]
pub struct Histogram {
    /// Upper bound in seconds and count of each bucket, not cumulative. The last bound is infinite.
    pub buckets: Vec<(f64, u64)>,
    /// Sum of all values in seconds.
    pub sum_seconds: f64,
}

/// Usage of the memory pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PoolMetrics {
    /// Memories in use.
    pub memories: usize,
    /// Tables in use.
    pub tables: usize,
    /// Stacks in use.
    pub stacks: usize,
    /// Unused memories that are kept warm.
    pub memories_warm: u32,
    /// Resident bytes of unused memories.
    pub warm_bytes: usize,
}

impl PoolMetrics {
    pub(crate) fn add(self, other: Self) -> Self {
        Self {
            memories: self.memories + other.memories,
            tables: self.tables + other.tables,
            stacks: self.stacks + other.stacks,
            memories_warm: self.memories_warm + other.memories_warm,
            warm_bytes: self.warm_bytes + other.warm_bytes,
        }
    }
}

/// The counters behind [`RuntimeMetrics`].
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) slots: u32,
    live: AtomicU32,
    instantiation_buckets: [AtomicU64; INSTANTIATION_MICROS.len() + 1],
    instantiation_nanos: AtomicU64,
    pub(crate) traps: AtomicU64,
    pub(crate) timeouts: AtomicU64,
    pub(crate) memory_denials: AtomicU64,
    pub(crate) instance_memory_refusals: AtomicU64,
    pub(crate) cpu_exhausted: AtomicU64,
    pub(crate) host_limits: AtomicU64,
    pub(crate) moved_to_background: AtomicU64,
    pub(crate) kept: AtomicU32,
    pub(crate) recycled: AtomicU64,
    exhaustions: AtomicU64,
    pub(crate) bad_responses: AtomicU64,
    pub(crate) start_failures: AtomicU64,
    pub(crate) overruns: AtomicU64,
}

/// Holds one sandbox slot until it is dropped.
#[derive(Debug)]
pub(crate) struct Slot(Arc<Counters>, u32);

impl Counters {
    pub(crate) fn new(slots: u32) -> Self {
        Self { slots, ..Self::default() }
    }

    /// Takes the `count` slots of one sandbox; none unless `left_free` remain.
    pub(crate) fn take_slots(self: &Arc<Self>, count: u32, left_free: u32) -> Option<Slot> {
        if self.live.fetch_add(count, Relaxed) + count <= self.slots - left_free {
            return Some(Slot(Arc::clone(self), count));
        }
        self.live.fetch_sub(count, Relaxed);
        None
    }

    /// Also called when wasmtime's pool is full: a component may use more of it than one slot.
    pub(crate) fn count_exhaustion(&self) {
        self.count(&self.exhaustions);
    }

    pub(crate) fn count(&self, counter: &AtomicU64) {
        counter.fetch_add(1, Relaxed);
    }

    pub(crate) fn count_instantiation(&self, took: Duration) {
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let bucket = INSTANTIATION_MICROS.partition_point(|bound| *bound < micros);
        self.instantiation_buckets[bucket].fetch_add(1, Relaxed);
        self.instantiation_nanos.fetch_add(u64::try_from(took.as_nanos()).unwrap_or(u64::MAX), Relaxed);
    }

    pub(crate) fn snapshot(&self, tasks: usize, pool: Option<PoolMetrics>) -> RuntimeMetrics {
        let bounds = INSTANTIATION_MICROS.iter().map(|micros| *micros as f64 / 1e6).chain([f64::INFINITY]);
        let buckets: Vec<_> = bounds.zip(self.instantiation_buckets.iter().map(|bucket| bucket.load(Relaxed))).collect();
        RuntimeMetrics {
            slots: self.slots,
            sandboxes_live: self.live.load(Relaxed).min(self.slots),
            instantiations: buckets.iter().map(|(_, count)| count).sum(),
            instantiation: Histogram { buckets, sum_seconds: self.instantiation_nanos.load(Relaxed) as f64 / 1e9 },
            traps: self.traps.load(Relaxed),
            timeouts: self.timeouts.load(Relaxed),
            memory_denials: self.memory_denials.load(Relaxed),
            instance_memory_refusals: self.instance_memory_refusals.load(Relaxed),
            cpu_exhausted: self.cpu_exhausted.load(Relaxed),
            host_limits: self.host_limits.load(Relaxed),
            moved_to_background: self.moved_to_background.load(Relaxed),
            sandboxes_kept: self.kept.load(Relaxed),
            recycled: self.recycled.load(Relaxed),
            exhaustions: self.exhaustions.load(Relaxed),
            bad_responses: self.bad_responses.load(Relaxed),
            start_failures: self.start_failures.load(Relaxed),
            overruns: self.overruns.load(Relaxed),
            tasks,
            pool,
        }
    }
}

impl Slot {
    pub(crate) fn counters(&self) -> &Arc<Counters> {
        &self.0
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let before = self.0.live.fetch_sub(self.1, Relaxed);
        assert!(before >= self.1, "a slot is released once");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_and_releases_slots() {
        let counters = Arc::new(Counters::new(2));
        let first = counters.take_slots(1, 0);
        let second = counters.take_slots(1, 0);
        assert!(first.is_some() && second.is_some() && counters.take_slots(1, 0).is_none());
        drop(first);
        assert!(counters.take_slots(1, 0).is_some());
        drop(second);
        let metrics = counters.snapshot(0, None);
        assert_eq!(metrics.sandboxes_live, 0);
    }

    #[test]
    fn sorts_instantiation_times_into_buckets() {
        let counters = Counters::new(1);
        for micros in [1, 5, 6, 1_000_000] {
            counters.count_instantiation(Duration::from_micros(micros));
        }
        let histogram = counters.snapshot(0, None).instantiation;
        assert_eq!(histogram.buckets.first(), Some(&(5e-6, 2)));
        assert_eq!(histogram.buckets[1], (1e-5, 1));
        assert_eq!(histogram.buckets.last(), Some(&(f64::INFINITY, 1)));
        assert!((histogram.sum_seconds - 1.000_012).abs() < 1e-9);
    }
}
