//! The memory limit of one sandbox: linear memories, tables and retained host memory. Also grows its reservation in the
//! memory of its instance and of the node.

use std::{
    mem,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use wasmtime::ResourceLimiterAsync;

use crate::{
    component_metrics::ComponentMetrics,
    error::SandboxError,
    instance_memory::{MemoryReservation, UnusedReservation},
    limits,
    logs::SandboxLog,
    metrics::Counters,
    node_memory::{
        lease::{Lease, NoNodeMemory},
        pool::Holding,
    },
};

/// Current memory and limit of a sandbox.
pub(crate) struct MemoryLimit {
    limit_bytes: usize,
    held_bytes: usize,
    /// The part that the host retains between calls.
    retained_bytes: usize,
    reserved: Reserved,
    denied: Option<MemoryDenial>,
    /// Set in a reusable sandbox until its first request has ended.
    is_starting: bool,
    log: SandboxLog,
    counters: Arc<Counters>,
    metrics: Arc<ComponentMetrics>,
}

/// The memory with which a sandbox starts.
pub(crate) struct Reserved {
    /// None for a probe, which belongs to no instance.
    pub(crate) of_instance: Option<MemoryReservation>,
    pub(crate) of_node: Lease,
}

/// The part of it that the sandbox has not used yet.
pub(crate) struct Unused {
    of_instance: Arc<UnusedReservation>,
    of_node: Arc<Holding>,
}

/// A denied allocation.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MemoryDenial {
    pub(crate) by: MemoryDenialScope,
    pub(crate) limit_bytes: u64,
    pub(crate) wanted_bytes: u64,
}

/// The limit that was reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MemoryDenialScope {
    Sandbox,
    Instance {
        /// Memory of all sandboxes of the instance at that time.
        held_bytes: u64,
    },
    Node,
}

impl Unused {
    pub(crate) fn release(&self) {
        self.of_node.settle();
        self.of_instance.release();
    }
}

impl MemoryLimit {
    pub(crate) fn new(
        limit_bytes: usize,
        reserved: Reserved,
        log: SandboxLog,
        counters: Arc<Counters>,
        metrics: Arc<ComponentMetrics>,
    ) -> Self {
        Self { limit_bytes, held_bytes: 0, retained_bytes: 0, reserved, denied: None, is_starting: false, log, counters, metrics }
    }

    /// Charges the host's metadata of the sandbox.
    pub(crate) fn charge_host_bytes(&mut self, host_bytes: usize) -> Result<(), SandboxError> {
        if host_bytes > 0 && !self.charge(host_bytes) {
            return Err(self.denied.expect("a failed growth sets the denial").into());
        }
        Ok(())
    }

    /// Charges retained host memory at its peak, because memory of a guest is released only at its end. False when the
    /// limit is reached.
    pub(crate) fn charge_retained(&mut self, bytes: usize) -> bool {
        let more_bytes = bytes.saturating_sub(limits::RETAINED_BYTES_FREE + self.retained_bytes);
        self.retained_bytes += more_bytes;
        more_bytes == 0 || self.charge(more_bytes)
    }

    /// The unused part of the sandbox's reservation; none for a probe.
    pub(crate) fn unused_reservation(&self) -> Option<Unused> {
        Some(Unused { of_instance: Arc::clone(self.reserved.of_instance.as_ref()?.unused()), of_node: self.holding() })
    }

    pub(crate) fn holding(&self) -> Arc<Holding> {
        Arc::clone(self.reserved.of_node.holding())
    }

    /// Counts and logs it if the node has ended the guest with `error`.
    pub(crate) fn node_failure(&self, error: &wasmtime::Error) -> Option<SandboxError> {
        (error.is::<NoNodeMemory>() || self.denied.is_some_and(|denied| denied.by == MemoryDenialScope::Node)).then(|| {
            self.reserved.of_node.count_ended();
            self.log.log_failure(
                &format!(
                    "node memory is full: the sandbox was terminated at {} bytes, beyond the reservation of its component; set `resources.reserve` of the component, or add a worker",
                    self.held_bytes
                ),
                "",
            );
            SandboxError::NodeMemory { has_begun: true }
        })
    }

    /// The last denied allocation, the likely cause of a later failure.
    pub(crate) fn denied(&self) -> Option<MemoryDenial> {
        self.denied
    }

    /// Called for each new request.
    pub(crate) fn clear_denial(&mut self) {
        self.denied = None;
    }

    /// While a reusable sandbox starts, its growth raises the estimate for the next sandbox. Its end may be days away, so the
    /// end of the start counts like the end of a sandbox, and may lower the estimate again.
    pub(crate) fn set_starting(&mut self, is_starting: bool) {
        if mem::replace(&mut self.is_starting, is_starting) && !is_starting {
            self.metrics.record_final_memory(self.held_bytes as u64);
        }
    }

    pub(crate) fn metrics(&self) -> &ComponentMetrics {
        &self.metrics
    }

    /// For memory of the host.
    fn charge(&mut self, more_bytes: usize) -> bool {
        self.grow_in_instance(more_bytes)
            && (self.reserved.of_node.charge(more_bytes as u64).is_ok() || self.deny(MemoryDenialScope::Node, 0, 0))
    }

    /// A guest for which the node has nothing is ended: with a refused allocation it would answer an error of its own, which hides the cause.
    async fn grow(&mut self, more_bytes: usize) -> wasmtime::Result<bool> {
        if !self.grow_in_instance(more_bytes) {
            return Ok(false);
        }
        if let rest @ 1.. = self.reserved.of_node.try_grow(more_bytes as u64) {
            Box::pin(self.reserved.of_node.grow(rest)).await?;
        }
        Ok(true)
    }

    fn grow_in_instance(&mut self, more_bytes: usize) -> bool {
        let wanted_bytes = self.held_bytes.saturating_add(more_bytes);
        if wanted_bytes > self.limit_bytes {
            return self.deny(MemoryDenialScope::Sandbox, self.limit_bytes as u64, wanted_bytes as u64);
        }
        if let Some(reservation) = &mut self.reserved.of_instance
            && !reservation.grow_to(wanted_bytes as u64)
        {
            let held_bytes = reservation.instance().held_bytes();
            let total_bytes = reservation.instance().total_bytes();
            return self.deny(MemoryDenialScope::Instance { held_bytes }, total_bytes, wanted_bytes as u64);
        }
        self.metrics.add_held_memory(more_bytes as u64);
        // A reused sandbox may hold the memory for days before it ends.
        self.metrics.record_peak_memory(wanted_bytes as u64);
        if self.is_starting {
            self.metrics.raise_estimate(wanted_bytes as u64);
        }
        self.held_bytes = wanted_bytes;
        true
    }

    fn deny(&mut self, by: MemoryDenialScope, limit_bytes: u64, wanted_bytes: u64) -> bool {
        self.counters.count(&self.counters.memory_denials);
        self.metrics.count(&self.metrics.memory_denials);
        if self.denied.is_none_or(|denied| mem::discriminant(&denied.by) != mem::discriminant(&by)) {
            let retained = match self.retained_bytes {
                0 => String::new(),
                bytes => format!(" ({bytes} of them for requests, responses and headers that it neither sent nor dropped)"),
            };
            let (owner, or_fewer) = if self.log.is_task() { ("Job", "") } else { ("component", " or lower `resources.maxInFlight`") };
            self.log.write_host_line(match by {
                MemoryDenialScope::Sandbox => format!(
                    "memory limit reached: the sandbox asked for {wanted_bytes} bytes{retained}, its limit is {limit_bytes}; raise `resources.memory` of the {owner}"
                ),
                MemoryDenialScope::Instance { held_bytes } => format!(
                    "instance memory is full: the sandbox asked for {wanted_bytes} bytes{retained}, {held_bytes} of {limit_bytes} are reserved for its sandboxes; raise `resources.instanceMemory` of the {owner}{or_fewer}"
                ),
                MemoryDenialScope::Node => "node memory is full: no memory is left for the requests, responses and headers of the sandbox".to_owned(),
            });
        }
        self.denied = Some(MemoryDenial { by, limit_bytes, wanted_bytes });
        false
    }
}

impl From<MemoryDenial> for SandboxError {
    fn from(denied: MemoryDenial) -> Self {
        let MemoryDenial { by, limit_bytes, wanted_bytes } = denied;
        match by {
            MemoryDenialScope::Sandbox => Self::Memory { limit_bytes, wanted_bytes },
            MemoryDenialScope::Instance { held_bytes } => Self::InstanceMemory { limit_bytes, held_bytes },
            MemoryDenialScope::Node => Self::NodeMemory { has_begun: true },
        }
    }
}

impl Drop for MemoryLimit {
    /// Guests do not release memory before they end, so the current value is the peak.
    fn drop(&mut self) {
        let held_bytes = self.held_bytes as u64;
        self.metrics.memory_held_bytes.fetch_sub(held_bytes, Relaxed);
        self.metrics.record_final_memory(held_bytes);
        if let Some(usage) = self.log.usage() {
            usage.memory_bytes.store(held_bytes, Relaxed);
        }
    }
}

#[wasmtime_wasi::async_trait]
impl ResourceLimiterAsync for MemoryLimit {
    async fn memory_growing(&mut self, current: usize, desired: usize, maximum: Option<usize>) -> wasmtime::Result<bool> {
        // Growth beyond the module's own maximum fails and must not be charged.
        Ok(maximum.is_none_or(|maximum| desired <= maximum) && self.grow(desired.saturating_sub(current)).await?)
    }

    async fn table_growing(&mut self, current: usize, desired: usize, maximum: Option<usize>) -> wasmtime::Result<bool> {
        if desired > limits::TABLE_ELEMENTS_MAX || maximum.is_some_and(|maximum| desired > maximum) {
            return Ok(false);
        }
        self.grow(desired.saturating_sub(current).saturating_mul(limits::TABLE_ELEMENT_BYTES)).await
    }

    fn instances(&self) -> usize {
        limits::CORE_INSTANCES_PER_COMPONENT_MAX as usize
    }

    fn memories(&self) -> usize {
        limits::MEMORIES_PER_COMPONENT_MAX as usize
    }

    fn tables(&self) -> usize {
        limits::TABLES_PER_COMPONENT_MAX as usize
    }
}
