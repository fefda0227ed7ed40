//! A component that is ready to handle requests: code, configuration, grants and limits.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout_at},
};
use wasmtime::component::InstancePre;

use crate::{
    capabilities::host_state::{Grants, HostState},
    component_metrics::ComponentMetrics,
    error::{OpenError, SandboxError},
    failure_log::FailureLog,
    guest_task::{GuestExit, GuestShare, GuestTask},
    handler::Handler,
    lifecycle::state::Lifecycle,
    limits,
    lingering::{LingeringSandboxes, PlaceWanted},
    logs::{LogSink, ProgramLog, SandboxLog},
    memory_budget::{MemoryBudget, Shortage},
    memory_limit::{MemoryLimit, Reserved},
    meter::CpuMeter,
    metrics::Slot,
    node_memory::lease::Tenant,
    preload::{image::Preloadable, state::Preload},
    program_config::ProgramConfig,
    request::{Deadline, TimeoutSetting},
    reuse::{event_streams::EventStreams, policy::ReusePolicy, pool::SandboxPool},
    sandbox::Sandbox,
    shared_state::SharedState,
    volumes::turn::ProgramVolume,
};

/// Memory settings of a program's sandboxes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SandboxMemory {
    pub(crate) limit_bytes: usize,
    /// The part that holds the host's metadata.
    pub(crate) host_bytes: usize,
    pub(crate) extra_stack_bytes: usize,
    /// One for each part of a composed component.
    pub(crate) slots: u32,
}

/// A component that is ready to handle requests.
pub struct Program {
    pub(crate) handler: Handler,
    /// None unless the component asks to be preloaded.
    pub(crate) preload: Option<Arc<Preload>>,
    /// None unless the component answers wake requests.
    pub(crate) lifecycle: Option<Lifecycle>,
    grants: Grants,
    memory: SandboxMemory,
    pub(crate) shared: SharedState,
    pub(crate) metrics: Arc<ComponentMetrics>,
    pub(crate) timeout: Duration,
    cpu_time: Duration,
    /// The reusable sandboxes.
    pub(crate) reuse: Arc<SandboxPool>,
    pub(crate) memory_budget: MemoryBudget,
    /// Permits for work after a response.
    after_response: Arc<Semaphore>,
    pub(crate) lingering: LingeringSandboxes,
    pub(crate) event_streams: Arc<EventStreams>,
    share: Arc<GuestShare>,
    log: Arc<ProgramLog>,
    pub(crate) has_next: bool,
    pub(crate) spin: Option<model::spin::Spin>,
    pub(crate) volume: Option<Arc<ProgramVolume>>,
}

impl Program {
    pub(crate) fn new(
        linked: InstancePre<HostState>,
        preloadable: Option<Preloadable>,
        lifecycle: Option<Lifecycle>,
        config: ProgramConfig,
        memory: SandboxMemory,
        sink: Arc<dyn LogSink>,
        shared: SharedState,
    ) -> Result<Self, OpenError> {
        let handler = Handler::from_linked(&linked, &config)?;
        let policy = ReusePolicy::from_config(&config, &handler);
        config.instances.set_limits(policy.instance);
        let mut grants = Grants::from_config(&config, &shared.host_context)?;
        if linked.component().get_export_index(None, inspect::lifecycle::MARKER).is_some() {
            grants.expect_own_file_system();
        }
        let memory_budget = MemoryBudget {
            instances: Arc::clone(&config.instances),
            bytes: config.instance_memory_bytes,
            tenant: Tenant {
                node: Arc::clone(&shared.memory),
                account: Arc::clone(&config.metrics.account),
                limit_bytes: config.memory_bytes,
                overhead_bytes: crate::limits::SANDBOX_OVERHEAD_BYTES + memory.extra_stack_bytes as u64,
                is_task: config.is_task,
            },
            // No client waits for a task, and `parallelism` limits their number.
            wait_max: if config.is_task { config.timeout } else { config.queue_wait },
            waiters_max: if config.is_task { u32::MAX } else { config.max_in_flight },
        };
        let share = GuestShare::new(&shared.executors, config.cpu, config.is_task);
        let after_response = Arc::new(Semaphore::new(after_response_permits(config.max_in_flight, shared.counters.slots)));
        let age_max = config.reuse.as_ref().and_then(|reuse| reuse.max_age.as_ref()).map(|age| age.duration());
        let ProgramConfig { component: name, revision, is_task, timeout, cpu_time, metrics, has_next, spin, redactor, volume, .. } = config;
        let profiles = if is_task { Arc::default() } else { Arc::clone(&metrics.profiles) };
        let log = Arc::new(ProgramLog { component: name, revision, is_task, sink, redactor, failures: FailureLog::default(), profiles });
        let preload = |component| Preload::new(component, age_max, SandboxLog::new(&log, None), Arc::clone(&shared.images.changed));
        let preload = preloadable.map(preload).map(Arc::new).inspect(|preload| shared.images.add(preload));
        let reuse = Arc::new(SandboxPool::new(policy, shared.reuse_idle_timeout, preload.clone(), Arc::clone(&metrics)));
        let volume = volume
            .map(|mounts| Arc::new(ProgramVolume { mounts, pool: Arc::<SandboxPool>::downgrade(&reuse), retired: shared.ending.clone() }));
        Ok(Self {
            handler,
            preload,
            lifecycle,
            grants,
            memory,
            shared,
            metrics,
            timeout,
            cpu_time,
            reuse,
            memory_budget,
            after_response,
            lingering: LingeringSandboxes::default(),
            event_streams: Arc::default(),
            share,
            log,
            has_next,
            spin,
            volume,
        })
    }

    /// Reserved memory of the instance `ordinal` in bytes.
    pub fn held_bytes(&self, ordinal: u32) -> u64 {
        self.memory_budget.held_bytes(ordinal)
    }

    /// Stops the reuse of sandboxes, because another program replaces this one. Ends idle sandboxes, now and later:
    /// they would take memory from the new program.
    pub fn retire(&self) {
        self.shared.ending.cancel();
        while self.reuse.evict_oldest() {}
    }

    /// Removes the secret values of this program from a text of its guest.
    pub fn redact(&self, text: &str) -> String {
        self.log().redactor.redact(text)
    }

    /// Counts a failed health check. Renews the image and ends idle sandboxes, because their state may be the cause.
    pub fn health_check_failed(&self) {
        self.metrics.count(&self.metrics.health_failures);
        if let Some(preload) = &self.preload {
            preload.renew();
        }
        if !self.reuse.policy.keeps_running {
            self.reuse.end_unused_now();
        }
    }

    /// Starts and drops one sandbox, to check that the component starts. Runs its start function, but no export.
    pub async fn probe(self: &Arc<Self>) -> Result<(), SandboxError> {
        let log = SandboxLog::new(&self.log, None);
        let mut sandbox = self.create_sandbox(Reserved { of_instance: None, of_node: self.memory_budget.tenant.probe() }, log.clone())?;
        // The program that this program replaces may still serve.
        sandbox.volume = None;
        let program = Arc::clone(self);
        let start = async move {
            let result = sandbox.instantiate(&program.handler).await.map(drop);
            GuestExit { result, sandbox: Some(sandbox), on_exit: None }
        };
        let guest = GuestTask::new(start, self.meter(&log), &self.share, 0);
        let deadline = self.own_deadline();
        timeout_at(deadline.at, guest).await.unwrap_or_else(|_| Err(self.timeout_error(deadline, &log)))
    }

    /// `resources.timeout` from now.
    pub(crate) fn own_deadline(&self) -> Deadline {
        Deadline::after(self.timeout, TimeoutSetting::Resources)
    }

    /// Creates an empty sandbox that uses the memory of `reservation`.
    pub(crate) fn create_sandbox(&self, reservation: Reserved, log: SandboxLog) -> Result<Sandbox, SandboxError> {
        let slot = self.take_slot()?;
        if let Some(lifecycle) = &self.lifecycle {
            lifecycle.sandbox_created(&log);
            if self.keeps_running() {
                lifecycle.crashes.note_start(self.metrics.guest_faults(), !self.is_on_standby());
            }
        }
        let counters = Arc::clone(&self.shared.counters);
        let mut memory = MemoryLimit::new(self.memory.limit_bytes, reservation, log.clone(), counters, Arc::clone(&self.metrics));
        memory.charge_host_bytes(self.memory.host_bytes)?;
        let mut host = HostState::build(&self.grants, memory, log);
        if let Some(preload) = &self.preload {
            host.set_clock(&preload.clock);
        }
        Ok(Sandbox::new(self.handler.engine(), host, slot, self.preload.as_ref().map(Preload::origin), self.volume.clone()))
    }

    /// Takes a free slot, or evicts the longest idle sandbox of any program.
    fn take_slot(&self) -> Result<Slot, SandboxError> {
        let counters = &self.shared.counters;
        loop {
            if let Some(slot) = counters.take_slots(self.memory.slots, self.memory_budget.tenant.slots_to_leave(counters.slots)) {
                return Ok(slot);
            }
            if !self.shared.idle.evict_oldest(|_| true) {
                counters.count_exhaustion();
                return Err(SandboxError::SlotsExhausted { slots: counters.slots });
            }
        }
    }

    /// Reserves memory for a sandbox, for a request that has `waited` before.
    pub(crate) async fn reserve_memory(
        &self,
        ordinal: u32,
        deadline: Deadline,
        waited: Duration,
        log: &SandboxLog,
    ) -> Result<Reserved, SandboxError> {
        if let Some(reservation) = self.memory_budget.try_reserve(ordinal, &self.metrics) {
            return Ok(reservation);
        }
        let wanted = PlaceWanted { ordinal, wait_max: self.memory_budget.wait_max.min(deadline.remaining() + waited), waited };
        let wait = self.memory_budget.wait(ordinal, Instant::now() + wanted.wait_max.saturating_sub(waited), &self.metrics);
        Box::pin(self.lingering.displace_during(wanted, wait)).await.map_err(|shortage| self.memory_error(shortage, log))
    }

    pub(crate) fn memory_error(&self, shortage: Shortage, log: &SandboxLog) -> SandboxError {
        self.memory_budget.refuse(shortage, &self.metrics, &self.shared.counters, log)
    }

    pub(crate) fn share(&self) -> &Arc<GuestShare> {
        &self.share
    }

    pub(crate) fn log(&self) -> &Arc<ProgramLog> {
        &self.log
    }

    /// A permit to work after the response. None when too many guests of the program have one: the sandbox must end.
    pub(crate) fn acquire_after_response_permit(&self, log: &SandboxLog) -> Option<OwnedSemaphorePermit> {
        let permit = Arc::clone(&self.after_response).try_acquire_owned().ok();
        if permit.is_none() {
            self.shared.counters.count(&self.shared.counters.overruns);
            log.log_failure(AFTER_RESPONSE_LIMIT_REACHED, "");
        }
        permit
    }

    /// Counts and logs a guest that was ended because it worked too long after its response.
    pub(crate) fn report_overrun(&self, limit: Duration, log: &SandboxLog) {
        self.shared.counters.count(&self.shared.counters.overruns);
        log.write_host_line(format!(
            "the component was still running {} ms after its response; the sandbox was terminated",
            limit.as_millis()
        ));
    }

    /// Counts and logs a lingering guest that was ended for a waiting request.
    pub(crate) fn report_displaced(&self, log: &SandboxLog) {
        self.shared.counters.count(&self.shared.counters.overruns);
        log.log_failure(DISPLACED, "");
    }

    /// Counts and logs a guest that computed for too long between requests.
    pub(crate) fn report_idle_cpu_exhausted(&self, limit: Duration, log: &SandboxLog) {
        self.shared.counters.count(&self.shared.counters.cpu_exhausted);
        self.metrics.count(&self.metrics.cpu_exhausted);
        log.write_host_line(format!(
            "CPU time used up: the component computed for {} ms while no request was in its sandbox; it was terminated; raise `resources.cpuTime` of the component",
            limit.as_millis()
        ));
    }

    pub(crate) fn meter(&self, log: &SandboxLog) -> Arc<CpuMeter> {
        CpuMeter::new(self.cpu_time, Arc::clone(&self.metrics), log.clone())
    }

    /// Counts a missed `deadline`, and logs the setting that it comes from.
    pub(crate) fn timeout_error(&self, deadline: Deadline, log: &SandboxLog) -> SandboxError {
        let counters = &self.shared.counters;
        counters.count(&counters.timeouts);
        self.metrics.count(&self.metrics.timeouts);
        let error = SandboxError::Timeout { after: deadline.limit };
        if log.is_task() {
            log.write_host_line(error.task_message());
            return error;
        }
        let setting = deadline.setting.describe();
        let policy = &self.reuse.policy;
        let may_continue = if matches!(self.handler, Handler::Wasi03(_)) {
            policy.keeps_running || policy.shares_calls()
        } else {
            policy.listen.is_some()
        };
        let effect = if may_continue { "the request was abandoned" } else { "the sandbox was terminated" };
        log.write_host_line(format!("{error}; {effect}; the limit is {setting}"));
        error
    }

    /// Counts and logs a request that timed out before it had a sandbox.
    pub(crate) fn queue_timeout_error(&self, after: Duration, log: &SandboxLog) -> SandboxError {
        self.shared.counters.count(&self.shared.counters.timeouts);
        self.metrics.count(&self.metrics.timeouts);
        log.log_failure("a request timed out while it waited for a sandbox to start; raise its timeout, or shorten the start", "");
        SandboxError::Timeout { after }
    }
}

const AFTER_RESPONSE_LIMIT_REACHED: &str =
    "the component was still running after its response, and too many of its sandboxes were doing the same; the sandbox was terminated";

const DISPLACED: &str = "the component was still running after its response, and a request had waited half of `queue.wait` for a sandbox; the sandbox was terminated";

/// The maximum number of guests that work after their response: the limit of concurrent requests, or a part of the
/// node's slots.
fn after_response_permits(max_in_flight: u32, slots: u32) -> usize {
    max_in_flight.min(slots / limits::SLOTS_PER_PERMIT_AFTER_RESPONSE).max(1) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_response_permits_follow_requests_and_slots() {
        let check = |max_in_flight, slots, expected| assert_eq!(after_response_permits(max_in_flight, slots), expected);
        check(100, 1_000, 100);
        check(1_000, 1_000, 125);
        check(1, 1_000, 1);
        check(100, 4, 1);
    }
}
