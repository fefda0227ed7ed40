//! A sandbox: a wasmtime store with its limits and its slot. Classifies failures of the guest.

use std::{sync::Arc, time::Instant};

use wasmtime::{
    Engine, PoolConcurrencyLimitError, Store, Trap, UpdateDeadline, WasmBacktrace,
    component::{Instance, InstancePre},
};
use wasmtime_wasi::I32Exit;

use crate::{
    capabilities::host_state::HostState,
    epoch_ticker,
    error::SandboxError,
    handler::{Handler, HandlerInstance},
    host_limit, limits,
    metrics::{Counters, Slot},
    preload::state::Origin,
    volumes::turn::ProgramVolume,
};

/// A running sandbox. Dropping it releases all its memory.
pub(crate) struct Sandbox {
    // Dropped before the slot: a free slot must have room in the pool.
    pub(crate) store: Store<HostState>,
    slot: Slot,
    /// None unless its program asks to be preloaded.
    origin: Option<Origin>,
    /// The Volume that it mounts when it is instantiated.
    pub(crate) volume: Option<Arc<ProgramVolume>>,
    /// Its place among the `reuse.sandboxes` of an instance. Dropped after the store, so that its connections are closed before a
    /// successor opens its own.
    pub(crate) place: Option<Box<dyn Send + Sync>>,
}

impl Sandbox {
    /// Creates an empty sandbox.
    pub(crate) fn new(engine: &Engine, host: HostState, slot: Slot, origin: Option<Origin>, volume: Option<Arc<ProgramVolume>>) -> Self {
        let call_bytes = match volume {
            Some(_) => limits::HOST_CALL_WITH_VOLUME_BYTES_MAX,
            None if host.has_buckets() => limits::HOST_CALL_WITH_BUCKETS_BYTES_MAX,
            None => limits::HOST_CALL_BYTES_MAX,
        };
        let mut store = Store::new(engine, host);
        store.limiter_async(|host| &mut host.memory);
        store.set_hostcall_fuel(call_bytes);
        store.set_max_component_handles(limits::HANDLES_MAX);
        store.set_epoch_deadline(1);
        store.epoch_deadline_callback(|store| {
            let log = store.data().log();
            log.update_position(|| WasmBacktrace::capture(&store));
            if log.is_profiled() && epoch_ticker::take_sample() {
                log.add_sample(&WasmBacktrace::capture(&store));
            }
            Ok(UpdateDeadline::Yield(1))
        });
        Self { store, slot, origin, volume, place: None }
    }

    /// Instantiates the component, from the image of its program if there is one.
    pub(crate) async fn instantiate(&mut self, handler: &Handler) -> Result<HandlerInstance, SandboxError> {
        if let Some(volume) = self.volume.take() {
            let turn = Box::pin(volume.take_turn()).await?;
            self.store.data_mut().mount(turn);
        }
        let begin = Instant::now();
        let handler = self.origin.as_ref().and_then(|origin| origin.handler.as_deref()).unwrap_or(handler);
        let started = handler.instantiate(&mut self.store).await;
        self.count_start(begin, started)
    }

    /// Instantiates a component with an HTTP handler or a port, and also returns its other exports.
    pub(crate) async fn instantiate_with_exports(
        &mut self,
        linked: &InstancePre<HostState>,
        has_port: bool,
    ) -> Result<(Instance, HandlerInstance), SandboxError> {
        let begin = Instant::now();
        let started = linked.instantiate_async(&mut self.store).await;
        let handler_of = if has_port { HandlerInstance::command } else { HandlerInstance::http };
        let started = started.and_then(|exports| Ok((exports, handler_of(&mut self.store, &exports)?)));
        self.count_start(begin, started)
    }

    fn count_start<T>(&self, begin: Instant, started: wasmtime::Result<T>) -> Result<T, SandboxError> {
        match started {
            Ok(instance) => {
                self.slot.counters().count_instantiation(begin.elapsed());
                let metrics = self.store.data().memory.metrics();
                metrics.count(&metrics.instantiations);
                Ok(instance)
            }
            Err(error) => Err(self.start_failure(&error)),
        }
    }

    pub(crate) fn counters(&self) -> &Arc<Counters> {
        self.slot.counters()
    }

    /// Counts a reusable sandbox that was replaced.
    pub(crate) fn count_recycled(&self) {
        let counters = self.slot.counters();
        let metrics = self.store.data().memory.metrics();
        counters.count(&counters.recycled);
        metrics.count(&metrics.recycled);
    }

    /// Classifies, counts and logs a failed guest call.
    pub(crate) fn failure(&self, error: &wasmtime::Error) -> SandboxError {
        let counters = self.slot.counters();
        let host = self.store.data();
        if let Some(failure) = host.memory.node_failure(error) {
            return failure;
        }
        // The Volume has ended the sandbox.
        if let Some(failure) = error.downcast_ref::<SandboxError>() {
            host.log().log_failure(&failure.to_string(), "");
            return failure.clone();
        }
        let log = host.log();
        let subject = log.subject();
        let metrics = host.memory.metrics();
        counters.count(&counters.traps);
        metrics.count(&metrics.traps);
        if let Some(origin) = &self.origin {
            origin.crashed();
        }
        if let Some(I32Exit(code)) = error.downcast_ref() {
            log.log_failure(&format!("{subject} exited with code {code}"), "");
            return SandboxError::Exit { code: *code };
        }
        let backtrace = error.downcast_ref::<WasmBacktrace>().map(crate::backtrace::text).unwrap_or_default();
        // The table was cleared at the memory limit, so a missing resource is a consequence of that.
        if !host.is_table_cleared()
            && let Some(reason) = host_limit::reached_limit(error)
        {
            counters.count(&counters.host_limits);
            log.log_failure(&format!("{subject} reached a host limit that is not configurable: {reason}"), &backtrace);
            return SandboxError::HostLimit { reason };
        }
        let message = match error.downcast_ref::<Trap>() {
            Some(trap) => trap.to_string(),
            None => log.redact(&error.root_cause().to_string()),
        };
        if let Some(denied) = host.memory.denied() {
            log.log_failure(&format!("{subject} failed after it was denied memory: {message}"), &backtrace);
            return denied.into();
        }
        log.log_failure(&format!("{subject} trapped: {message}"), &backtrace);
        SandboxError::Trap { message, backtrace }
    }

    /// A failing start function counts as a guest failure; other errors concern the slot.
    fn start_failure(&self, error: &wasmtime::Error) -> SandboxError {
        let counters = self.slot.counters();
        if error.is::<PoolConcurrencyLimitError>() {
            counters.count_exhaustion();
            return SandboxError::SlotsExhausted { slots: counters.slots };
        }
        if let Some(failure) = self.store.data().memory.node_failure(error) {
            return failure;
        }
        counters.count(&counters.start_failures);
        if error.is::<WasmBacktrace>() || self.store.data().memory.denied().is_some() || host_limit::reached_limit(error).is_some() {
            return self.failure(error);
        }
        let log = self.store.data().log();
        let reason = log.redact(&format!("{error:#}"));
        log.write_host_line(format!("a sandbox did not start: {reason}"));
        SandboxError::Start { reason }
    }
}
