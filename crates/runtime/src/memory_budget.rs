//! Reserves memory of an instance for each request, and waits for it when necessary.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use tokio::time::Instant;

use crate::{
    component_metrics::ComponentMetrics,
    error::SandboxError,
    instance_memory::{InstanceMemory, MemoryReservation},
    logs::SandboxLog,
    metrics::Counters,
};

/// The memory of the instances of one revision, shared by all its programs: when one program replaces another, both
/// handle requests for a while, within one limit.
#[derive(Debug, Default)]
pub struct InstanceMemories(
    /// By ordinal. Entries are created by the first request and never removed: they are small and few.
    ArcSwap<BTreeMap<u32, Arc<InstanceMemory>>>,
);

/// The memory of the instances that one program uses.
pub(crate) struct MemoryBudget {
    pub(crate) instances: Arc<InstanceMemories>,
    /// The memory of each instance.
    pub(crate) bytes: u64,
    /// Longest time that a request waits.
    pub(crate) wait_max: Duration,
    /// Maximum number of requests that wait, per instance.
    pub(crate) waiters_max: u32,
}

impl MemoryBudget {
    /// Reserves memory for a sandbox without waiting.
    pub(crate) fn try_reserve(&self, ordinal: u32, metrics: &ComponentMetrics) -> Option<MemoryReservation> {
        if let Some(instance) = self.instances.0.load().get(&ordinal) {
            return instance.try_reserve(metrics.estimate_bytes());
        }
        self.instance(ordinal).try_reserve(metrics.estimate_bytes())
    }

    /// Waits in the queue, as far as a request that has `waited` still may. Returns the memory with the remaining part of `limit`.
    pub(crate) async fn reserve(
        &self,
        ordinal: u32,
        limit: Duration,
        waited: Duration,
        metrics: &ComponentMetrics,
        counters: &Counters,
        log: &SandboxLog,
    ) -> Result<(MemoryReservation, Duration), SandboxError> {
        let begin = Instant::now();
        let instance = self.instance(ordinal);
        let wait_max = self.wait_max.saturating_sub(waited).min(limit);
        let taken = tokio::time::timeout(wait_max, instance.reserve(metrics.estimate_bytes(), self.waiters_max)).await;
        if let Ok(Some(reservation)) = taken {
            return Ok((reservation, limit.saturating_sub(begin.elapsed())));
        }
        counters.count(&counters.instance_memory_refusals);
        metrics.count(&metrics.memory_denials);
        let held_bytes = instance.held_bytes();
        let limit_bytes = instance.total_bytes();
        let what = match taken {
            Err(_) => format!("a request got no memory within {} ms", wait_max.as_millis()),
            Ok(_) => format!("{} requests already wait for memory, which is the maximum", self.waiters_max),
        };
        log.log_failure(
            &format!(
                "instance memory is full: {what}, {held_bytes} of {limit_bytes} bytes are reserved for its sandboxes, based on the recent memory use of the component; raise `resources.instanceMemory` of the component or lower `resources.maxInFlight`"
            ),
            "",
        );
        Err(SandboxError::InstanceMemory { limit_bytes, held_bytes })
    }

    /// Reserved memory of an instance in bytes, including other programs of the revision.
    pub(crate) fn held_bytes(&self, ordinal: u32) -> u64 {
        self.instances.0.load().get(&ordinal).map_or(0, |instance| instance.held_bytes())
    }

    fn instance(&self, ordinal: u32) -> Arc<InstanceMemory> {
        self.instances.0.rcu(|instances| {
            let mut instances = BTreeMap::clone(instances);
            instances.entry(ordinal).or_insert_with(|| InstanceMemory::new(self.bytes));
            instances
        });
        Arc::clone(self.instances.0.load().get(&ordinal).expect("it was just added, and entries are never removed"))
    }
}
