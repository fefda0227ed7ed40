//! Counters of one component on this node. They outlive its programs and sandboxes.

use std::sync::{
    Arc,
    atomic::{AtomicU32, AtomicU64, Ordering::Relaxed},
};

use crate::{limits, node_memory::account::Account, profile::Profiles};

/// The counters of one component, shared by all its programs.
#[derive(Debug, Default)]
pub struct ComponentMetrics {
    pub(crate) requests: AtomicU64,
    pub(crate) instantiations: AtomicU64,
    pub(crate) memory_held_bytes: AtomicU64,
    pub(crate) memory_peak_bytes: AtomicU64,
    pub(crate) cpu_nanos: AtomicU64,
    pub(crate) traps: AtomicU64,
    pub(crate) timeouts: AtomicU64,
    pub(crate) cpu_exhausted: AtomicU64,
    pub(crate) memory_denials: AtomicU64,
    pub(crate) moved_to_background: AtomicU64,
    pub(crate) recycled: AtomicU64,
    pub(crate) egress_calls: AtomicU64,
    pub(crate) egress_denials: AtomicU64,
    pub(crate) health_failures: AtomicU64,
    pub(crate) start_waits: AtomicU64,
    pub(crate) abandoned: AtomicU64,
    pub(crate) abandoned_ended: AtomicU64,
    pub(crate) preloads: AtomicU64,
    pub(crate) preload_failures: AtomicU64,
    pub(crate) image_bytes: AtomicU64,
    /// Moving average of the processor time of a request; see [`ComponentMetrics::record_request_cpu`].
    average_cpu_nanos: AtomicU64,
    /// Expected memory of the next sandbox; see [`ComponentMetrics::record_final_memory`].
    estimate_bytes: AtomicU64,
    /// Requests that wait for a sandbox or for memory.
    waiting: AtomicU32,
    /// Unshared sandboxes that work without a client.
    lingering: AtomicU32,
    pub(crate) account: Arc<Account>,
    pub(crate) profiles: Arc<Profiles>,
    /// The most of `memory_held_bytes` since it was last taken.
    held_peak_bytes: AtomicU64,
}

/// Counts a request as waiting until it is dropped.
pub(crate) struct Waiting(Arc<ComponentMetrics>);

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Relaxed);
    }
}

/// Counts a sandbox as lingering until it is dropped.
pub(crate) struct LingeringGauge(Arc<ComponentMetrics>);

impl Drop for LingeringGauge {
    fn drop(&mut self) {
        self.0.lingering.fetch_sub(1, Relaxed);
    }
}

/// Resource usage of one request. Complete when its sandbox has ended; stays empty for reused sandboxes.
#[derive(Default)]
pub struct RequestUsage {
    pub(crate) cpu_nanos: AtomicU64,
    pub(crate) memory_bytes: AtomicU64,
    report: antidote::Mutex<Option<UsageReport>>,
}

type UsageReport = Box<dyn FnOnce(&RequestUsage) + Send>;

impl std::fmt::Debug for RequestUsage {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.read().fmt(out)
    }
}

impl Drop for RequestUsage {
    fn drop(&mut self) {
        let report = self.report.lock().take();
        report.into_iter().for_each(|report| report(self));
    }
}

impl RequestUsage {
    /// Calls `report` when the usage is complete. A sandbox may outlive its response.
    pub fn when_complete(&self, report: impl FnOnce(&Self) + Send + 'static) {
        *self.report.lock() = Some(Box::new(report));
    }

    /// Processor time in nanoseconds and peak memory in bytes; none while both are unknown.
    pub fn read(&self) -> Option<(u64, u64)> {
        let usage = (self.cpu_nanos.load(Relaxed), self.memory_bytes.load(Relaxed));
        (usage != (0, 0)).then_some(usage)
    }
}

/// A snapshot of the counters. They are read one by one, not atomically.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ComponentMetricsSnapshot {
    /// Requests, including those that waited for a sandbox.
    pub requests: u64,
    /// Processor time in nanoseconds.
    pub cpu_nanos: u64,
    /// Peak memory of a sandbox in bytes.
    pub memory_peak_bytes: u64,
    /// Current memory of all sandboxes in bytes.
    pub memory_held_bytes: u64,
    /// Started sandboxes.
    pub instantiations: u64,
    /// Guests that trapped or exited.
    pub traps: u64,
    /// Requests that timed out.
    pub timeouts: u64,
    /// Guests that exceeded their processor time.
    pub cpu_exhausted: u64,
    /// Denied memory allocations, and requests that timed out waiting for instance memory.
    pub memory_denials: u64,
    /// Guests that ran in the background pool. The metric is called `slow_lane`.
    pub moved_to_background: u64,
    /// Reusable sandboxes that were replaced.
    pub recycled: u64,
    /// Outgoing requests.
    pub egress_calls: u64,
    /// Denied outgoing requests.
    pub egress_denials: u64,
    /// Failed health checks.
    pub health_failures: u64,
    /// Starts of sandboxes that waited for a CPU.
    pub start_waits: u64,
    /// Requests that continued after their client left.
    pub abandoned: u64,
    /// Abandoned requests that did not finish, and whose sandbox was ended.
    pub abandoned_ended: u64,
    /// Images made by preloading.
    pub preloads: u64,
    /// Attempts to preload that made no image.
    pub preload_failures: u64,
    /// Current memory of its images in bytes.
    pub image_bytes: u64,
}

impl ComponentMetrics {
    /// Reads all counters.
    pub fn read(&self) -> ComponentMetricsSnapshot {
        ComponentMetricsSnapshot {
            requests: self.requests.load(Relaxed),
            cpu_nanos: self.cpu_nanos.load(Relaxed),
            memory_peak_bytes: self.memory_peak_bytes.load(Relaxed),
            memory_held_bytes: self.memory_held_bytes.load(Relaxed),
            instantiations: self.instantiations.load(Relaxed),
            traps: self.traps.load(Relaxed),
            timeouts: self.timeouts.load(Relaxed),
            cpu_exhausted: self.cpu_exhausted.load(Relaxed),
            memory_denials: self.memory_denials.load(Relaxed),
            moved_to_background: self.moved_to_background.load(Relaxed),
            recycled: self.recycled.load(Relaxed),
            egress_calls: self.egress_calls.load(Relaxed),
            egress_denials: self.egress_denials.load(Relaxed),
            health_failures: self.health_failures.load(Relaxed),
            start_waits: self.start_waits.load(Relaxed),
            abandoned: self.abandoned.load(Relaxed),
            abandoned_ended: self.abandoned_ended.load(Relaxed),
            preloads: self.preloads.load(Relaxed),
            preload_failures: self.preload_failures.load(Relaxed),
            image_bytes: self.image_bytes.load(Relaxed),
        }
    }

    /// Sets the memory that the instances of the component have booked on this node, and the part of it that the manifest asks for.
    /// A guarantee is for the guests, and their buffers come on top.
    pub fn set_booked(&self, bytes: u64, guaranteed_bytes: Option<u64>) {
        let is_guaranteed = guaranteed_bytes.is_some();
        self.account.guaranteed.store(guaranteed_bytes.unwrap_or(0), Relaxed);
        self.account.booked.store(if is_guaranteed { bytes + bytes / 16 } else { bytes }, Relaxed);
        self.account.is_guaranteed.store(is_guaranteed, Relaxed);
    }

    /// The most memory that its sandboxes have held together since the last call, with a sandbox that waits for the node.
    pub fn take_memory_demand(&self) -> u64 {
        let held = self.memory_held_bytes.load(Relaxed);
        self.held_peak_bytes.swap(held, Relaxed).max(held + self.account.awaited()) + self.account.overhead.load(Relaxed)
    }

    pub(crate) fn add_held_memory(&self, bytes: u64) {
        let held = self.memory_held_bytes.fetch_add(bytes, Relaxed) + bytes;
        if held > self.held_peak_bytes.load(Relaxed) {
            self.held_peak_bytes.fetch_max(held, Relaxed);
        }
    }

    /// Grows whenever a guest does something for which its sandbox may be ended.
    pub(crate) fn guest_faults(&self) -> u64 {
        [&self.traps, &self.timeouts, &self.cpu_exhausted, &self.abandoned_ended].iter().map(|counter| counter.load(Relaxed)).sum()
    }

    pub(crate) fn count(&self, counter: &AtomicU64) {
        counter.fetch_add(1, Relaxed);
    }

    pub(crate) fn begin_wait(self: &Arc<Self>) -> Waiting {
        self.waiting.fetch_add(1, Relaxed);
        Waiting(Arc::clone(self))
    }

    /// Counts a request as waiting during `wait`.
    pub(crate) async fn count_wait<T>(self: &Arc<Self>, wait: impl Future<Output = T>) -> T {
        let _waiting = self.begin_wait();
        wait.await
    }

    pub(crate) fn waiting(&self) -> u32 {
        self.waiting.load(Relaxed)
    }

    pub(crate) fn begin_lingering(self: &Arc<Self>) -> LingeringGauge {
        self.lingering.fetch_add(1, Relaxed);
        LingeringGauge(Arc::clone(self))
    }

    pub(crate) fn lingering(&self) -> u32 {
        self.lingering.load(Relaxed)
    }

    pub(crate) fn record_peak_memory(&self, bytes: u64) {
        if bytes > self.memory_peak_bytes.load(Relaxed) {
            self.memory_peak_bytes.fetch_max(bytes, Relaxed);
        }
    }

    /// Updates the estimate with the final memory of a sandbox: up at once, down by a quarter. A slower decay would let
    /// one large request delay the next hundred small ones.
    pub(crate) fn record_final_memory(&self, bytes: u64) {
        let estimate = self.estimate_bytes.load(Relaxed);
        let next = bytes.max(estimate - estimate.saturating_sub(bytes) / 4);
        if next != estimate {
            self.estimate_bytes.store(next, Relaxed);
        }
    }

    pub(crate) fn raise_estimate(&self, bytes: u64) {
        self.estimate_bytes.fetch_max(bytes, Relaxed);
    }

    /// Expected memory of the next sandbox in bytes.
    pub(crate) fn estimate_bytes(&self) -> u64 {
        self.estimate_bytes.load(Relaxed)
    }

    /// Adds a request to the average. Each counts for at most twice the threshold, so the average shows whether most
    /// requests are heavy, and a single long one has little effect.
    pub(crate) fn record_request_cpu(&self, cpu_nanos: u64) {
        let sample = cpu_nanos.min(2 * limits::HEAVY_CPU_NANOS);
        let average = self.average_cpu_nanos.load(Relaxed);
        let next = average - average / 8 + sample / 8;
        // A concurrent update may be lost, which an average tolerates. Skipping equal values avoids cache contention.
        if next != average {
            self.average_cpu_nanos.store(next, Relaxed);
        }
    }

    /// Whether most recent requests were heavy: the next one then starts in the background pool.
    pub(crate) fn is_cpu_heavy(&self) -> bool {
        self.average_cpu_nanos.load(Relaxed) > limits::HEAVY_CPU_NANOS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_estimate_decays_after_large_request() {
        const MIB: u64 = 1 << 20;
        let metrics = ComponentMetrics::default();
        metrics.record_final_memory(64 * MIB);
        assert_eq!(metrics.estimate_bytes(), 64 * MIB);
        (0..3).for_each(|_| metrics.record_final_memory(2 * MIB));
        assert!(metrics.estimate_bytes() > 16 * MIB);
        (0..12).for_each(|_| metrics.record_final_memory(2 * MIB));
        assert!(metrics.estimate_bytes() < 3 * MIB);
    }

    /// One endless guest among light ones does not count, a series does.
    #[test]
    fn is_cpu_heavy_when_most_requests_are() {
        let metrics = ComponentMetrics::default();
        let light = 20_000;
        let heavy = u64::MAX;
        for _ in 0..10 {
            metrics.record_request_cpu(heavy);
            (0..8).for_each(|_| metrics.record_request_cpu(light));
            assert!(!metrics.is_cpu_heavy());
        }
        (0..8).for_each(|_| metrics.record_request_cpu(heavy));
        assert!(metrics.is_cpu_heavy());
        (0..8).for_each(|_| metrics.record_request_cpu(light));
        assert!(!metrics.is_cpu_heavy());
    }
}
