//! Reserves memory of an instance and of the node for each request, and waits for it when necessary.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
    time::Duration,
};

use arc_swap::ArcSwap;
use tokio::time::Instant;

use crate::{
    component_metrics::ComponentMetrics,
    error::SandboxError,
    instance_memory::InstanceMemory,
    limits::MEMORY_UNIT_BYTES,
    logs::SandboxLog,
    memory_limit::Reserved,
    metrics::{Counters, NodeMemoryMetrics},
    node_memory::lease::Tenant,
    room::{InstanceLimits, InstanceRoom, SandboxUsage},
};

/// The memory of the instances of one revision, shared by all its programs: when one program replaces another, both
/// handle requests for a while, within one limit.
#[derive(Debug, Default)]
pub struct InstanceMemories {
    /// By ordinal. Entries are never removed: they are small and few.
    by_ordinal: ArcSwap<BTreeMap<u32, Arc<InstanceMemory>>>,
    /// Set by the first program.
    limits: OnceLock<InstanceLimits>,
}

/// The memory of the instances that one program uses.
pub(crate) struct MemoryBudget {
    pub(crate) instances: Arc<InstanceMemories>,
    /// The memory of each instance.
    pub(crate) bytes: u64,
    pub(crate) tenant: Tenant,
    /// Longest time that a request waits.
    pub(crate) wait_max: Duration,
    /// Maximum number of requests that wait, per instance.
    pub(crate) waiters_max: u32,
}

/// Why a sandbox got no memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shortage {
    /// The instance stayed full for this long.
    Instance {
        waited: Duration,
        held_bytes: u64,
    },
    /// The maximum number of requests already waits for the instance.
    Queue {
        held_bytes: u64,
    },
    Node,
}

impl InstanceMemories {
    /// The room of the instance `ordinal`, of the component with these `metrics`. None before the first program.
    pub fn room(&self, ordinal: u32, metrics: Arc<ComponentMetrics>) -> Option<InstanceRoom> {
        let limits = *self.limits.get()?;
        Some(InstanceRoom { limits, memory: self.instance(ordinal, limits.memory_bytes), metrics })
    }

    /// The sandboxes of a component that has these `revisions`, oldest first. The limits are those of the newest one with
    /// sandboxes, or else of the newest one.
    pub fn usage<'a>(revisions: impl Iterator<Item = &'a Self>, metrics: &ComponentMetrics) -> Option<SandboxUsage> {
        let mut limits = None;
        let mut sandboxes = 0;
        for revision in revisions {
            let own: u64 = revision.by_ordinal.load().values().map(|instance| instance.reservations()).sum();
            if own > 0 || sandboxes == 0 {
                limits = revision.limits.get().copied().or(limits);
            }
            sandboxes += own;
        }
        Some(SandboxUsage {
            limits: limits?,
            sandboxes: u32::try_from(sandboxes).unwrap_or(u32::MAX),
            held_bytes: metrics.read().memory_held_bytes,
            estimate_bytes: metrics.estimate_bytes(),
            waiting: metrics.waiting(),
        })
    }

    /// They are the same for all programs of a revision.
    pub(crate) fn set_limits(&self, limits: InstanceLimits) {
        self.limits.get_or_init(|| limits);
    }

    pub(crate) fn instance(&self, ordinal: u32, bytes: u64) -> Arc<InstanceMemory> {
        if let Some(instance) = self.by_ordinal.load().get(&ordinal) {
            return Arc::clone(instance);
        }
        self.by_ordinal.rcu(|instances| {
            let mut instances = BTreeMap::clone(instances);
            instances.entry(ordinal).or_insert_with(|| InstanceMemory::new(bytes));
            instances
        });
        Arc::clone(self.by_ordinal.load().get(&ordinal).expect("it was just added, and entries are never removed"))
    }
}

impl MemoryBudget {
    /// Reserves memory for a sandbox without waiting.
    pub(crate) fn try_reserve(&self, ordinal: u32, metrics: &ComponentMetrics) -> Option<Reserved> {
        let bytes = metrics.estimate_bytes();
        let of_instance = match self.instances.by_ordinal.load().get(&ordinal) {
            Some(instance) => instance.try_reserve(bytes),
            None => self.instances.instance(ordinal, self.bytes).try_reserve(bytes),
        };
        Some(Reserved { of_instance: Some(of_instance?), of_node: self.tenant.try_start(bytes)? })
    }

    /// Reserves memory for a sandbox without a request. Waits only until the node has taken back what is borrowed.
    pub(crate) async fn reserve_spare(&self, ordinal: u32, metrics: &ComponentMetrics) -> Result<Reserved, SandboxError> {
        let (instance, bytes) = (self.instances.instance(ordinal, self.bytes), metrics.estimate_bytes());
        let full = || SandboxError::InstanceMemory { limit_bytes: instance.total_bytes(), held_bytes: instance.held_bytes() };
        let of_instance = Some(instance.try_reserve(bytes).ok_or_else(full)?);
        let of_node = match self.tenant.try_start(bytes) {
            Some(lease) => lease,
            None => self.tenant.start(bytes, Duration::ZERO).await.ok_or(SandboxError::NodeMemory { has_begun: false })?,
        };
        Ok(Reserved { of_instance, of_node })
    }

    /// Waits in the queue of the instance, and then for the node. The node may take a moment longer than `until` to take memory back.
    pub(crate) async fn wait(&self, ordinal: u32, until: Instant, metrics: &ComponentMetrics) -> Result<Reserved, Shortage> {
        let waited = until - Instant::now();
        let instance = self.instances.instance(ordinal, self.bytes);
        let reservation = match tokio::time::timeout_at(until, instance.reserve(metrics.estimate_bytes(), self.waiters_max)).await {
            Ok(Some(reservation)) => reservation,
            Ok(None) => return Err(Shortage::Queue { held_bytes: instance.held_bytes() }),
            Err(_) => return Err(Shortage::Instance { waited, held_bytes: instance.held_bytes() }),
        };
        let bytes = metrics.estimate_bytes();
        let mut lease = self.tenant.try_start(bytes);
        if lease.is_none() {
            let _starved = instance.starve();
            lease = Box::pin(self.tenant.start(bytes, until - Instant::now())).await;
        }
        lease.map(|of_node| Reserved { of_instance: Some(reservation), of_node }).ok_or(Shortage::Node)
    }

    /// What a sandbox of the instance lacks now, for a request that has `waited` for it.
    pub(crate) fn shortage(&self, ordinal: u32, waited: Duration) -> Shortage {
        if self.is_starved(ordinal) { Shortage::Node } else { Shortage::Instance { waited, held_bytes: self.held_bytes(ordinal) } }
    }

    /// Counts and logs a request or a task that got no memory.
    pub(crate) fn refuse(&self, shortage: Shortage, metrics: &ComponentMetrics, counters: &Counters, log: &SandboxLog) -> SandboxError {
        let (what, held_bytes) = match shortage {
            Shortage::Instance { waited, held_bytes } => {
                (format!("a request got no memory within {:.0} ms", waited.as_secs_f64() * 1e3), held_bytes)
            }
            Shortage::Queue { held_bytes } => {
                (format!("{} requests already wait for memory, which is the maximum", self.waiters_max), held_bytes)
            }
            Shortage::Node => {
                let NodeMemoryMetrics { held_bytes, capacity_bytes, .. } = self.tenant.node.read();
                log.log_failure(&format!("node memory is full: no sandbox could start, the sandboxes of all components hold {held_bytes} of {capacity_bytes} bytes; set `resources.reserve` of the component, or add a worker"), "");
                return SandboxError::NodeMemory { has_begun: false };
            }
        };
        counters.count(&counters.instance_memory_refusals);
        metrics.count(&metrics.memory_denials);
        let limit_bytes = self.bytes / MEMORY_UNIT_BYTES * MEMORY_UNIT_BYTES;
        let error = SandboxError::InstanceMemory { limit_bytes, held_bytes };
        if log.is_task() {
            log.write_host_line(error.task_message());
            return error;
        }
        log.log_failure(
            &format!(
                "instance memory is full: {what}, {held_bytes} of {limit_bytes} bytes are reserved for its sandboxes, based on the recent memory use of the component; raise `resources.instanceMemory` of the component or lower `resources.maxInFlight`"
            ),
            "",
        );
        error
    }

    /// Whether a sandbox of the instance waits for memory of the node.
    fn is_starved(&self, ordinal: u32) -> bool {
        self.instances.by_ordinal.load().get(&ordinal).is_some_and(|instance| instance.is_starved())
    }

    /// Whether a request waits for memory of the instance.
    pub(crate) fn has_waiters(&self, ordinal: u32) -> bool {
        self.instances.by_ordinal.load().get(&ordinal).is_some_and(|instance| instance.has_waiters())
    }

    /// Reserved memory of an instance in bytes, including other programs of the revision.
    pub(crate) fn held_bytes(&self, ordinal: u32) -> u64 {
        self.instances.by_ordinal.load().get(&ordinal).map_or(0, |instance| instance.held_bytes())
    }
}
