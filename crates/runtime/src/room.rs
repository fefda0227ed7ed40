//! How many requests the sandboxes and the memory of an instance allow. Must never keep a request from a sandbox: callers
//! use it to queue requests where another instance can still take them.

use std::{
    sync::{Arc, atomic::Ordering::SeqCst},
    task::Waker,
};

use crate::{
    component_metrics::ComponentMetrics,
    instance_memory::InstanceMemory,
    limits::{MEMORY_UNIT_BYTES, without_client_max},
};

/// The settings that limit the requests of each instance of a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InstanceLimits {
    /// The memory of all its sandboxes.
    pub memory_bytes: u64,
    /// The most sandboxes.
    pub sandboxes: u32,
    /// The most requests in one sandbox.
    pub requests_per_sandbox: u32,
    /// The most requests, whatever they need.
    pub max_in_flight: u32,
}

/// The room of one instance. Reading it takes no lock.
#[derive(Debug)]
pub struct InstanceRoom {
    pub(crate) limits: InstanceLimits,
    pub(crate) memory: Arc<InstanceMemory>,
    pub(crate) metrics: Arc<ComponentMetrics>,
}

/// The sandboxes of one component on this node, now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SandboxUsage {
    /// Those of one of its instances.
    pub limits: InstanceLimits,
    /// Its sandboxes, also idle ones.
    pub sandboxes: u32,
    /// The memory that they hold.
    pub held_bytes: u64,
    /// The expected memory of the next one.
    pub estimate_bytes: u64,
    /// Requests that an instance has accepted, and that wait for a sandbox or for memory.
    pub waiting: u32,
}

impl InstanceLimits {
    /// The requests of an instance whose sandboxes hold `sandbox_bytes` each; none unless that is below `max_in_flight`.
    pub fn capacity(&self, sandbox_bytes: u64) -> Option<u32> {
        Some(self.requests_in(self.cores(sandbox_bytes).into())).filter(|requests| *requests < self.max_in_flight)
    }

    /// The cores that such an instance can use on a node of any size: one for each sandbox that can have a request.
    pub fn cores(&self, sandbox_bytes: u64) -> u32 {
        let fitting = self.memory_bytes / MEMORY_UNIT_BYTES / sandbox_bytes.div_ceil(MEMORY_UNIT_BYTES).max(1);
        fitting.min(self.sandboxes.min(self.max_in_flight).into()).max(1) as u32
    }

    fn requests_in(&self, sandboxes: u64) -> u32 {
        u32::try_from(sandboxes).unwrap_or(u32::MAX).min(self.sandboxes).saturating_mul(self.requests_per_sandbox)
    }
}

impl InstanceRoom {
    /// The requests that fit into the sandboxes that it has, and into those for which memory is free, and the requests that need no sandbox now.
    pub fn requests_max(&self) -> u32 {
        let in_sandboxes = self.limits.requests_in(self.memory.reservations_max(self.metrics.estimate_bytes()));
        in_sandboxes.saturating_add(self.memory.absent_requests.load(SeqCst))
    }

    /// The requests without a client that take none of its room, neither of [`Self::requests_max`] nor of `maxInFlight`.
    pub fn unattended(&self) -> u32 {
        self.memory.unattended_requests.load(SeqCst).min(without_client_max(self.limits.requests_per_sandbox))
    }

    /// The cores that its sandboxes can use on a node of any size.
    pub fn cores(&self) -> u32 {
        self.limits.cores(self.metrics.estimate_bytes())
    }

    /// Whether most recent requests of the component computed for milliseconds.
    pub fn is_cpu_heavy(&self) -> bool {
        self.metrics.is_cpu_heavy()
    }

    /// The reusable sandboxes that it has. Any lingering sandbox of the component may be among them, and is subtracted.
    pub fn warm_sandboxes(&self) -> u32 {
        // Only fresh sandboxes are unlimited.
        if self.limits.sandboxes == u32::MAX {
            return 0;
        }
        u32::try_from(self.memory.reservations()).unwrap_or(u32::MAX).saturating_sub(self.metrics.lingering())
    }

    /// Wakes `waker` once, when memory is released or a request leaves its sandbox. Replaces the waker of an earlier call.
    pub fn wake_on_growth(&self, waker: &Waker) {
        self.memory.wake_on_release(waker);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capacity_is_the_lowest_limit() {
        let check = |sandbox_mib: u64, sandboxes, requests_per_sandbox, expected| {
            let limits = InstanceLimits { memory_bytes: 256 << 20, sandboxes, requests_per_sandbox, max_in_flight: 100 };
            assert_eq!(limits.capacity(sandbox_mib << 20), expected, "{sandbox_mib} MiB, {limits:?}");
        };
        check(0, 100, 1, None);
        check(2, 100, 1, None);
        check(10, 100, 1, Some(25));
        check(10, 2, 1, Some(2));
        check(10, 2, 16, Some(32));
        check(10, 100, 16, None);
        check(300, 100, 1, Some(1));
    }
}
