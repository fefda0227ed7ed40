//! `wasi:clocks`: wall clock and monotonic clock.

pub(super) mod linker;

use std::sync::Arc;

use wasmtime_wasi::{
    WasiCtxBuilder,
    clocks::{HostMonotonicClock, MonotonicClock, WasiClocksCtx},
};

use super::{capability::Capability, host_context::HostContext};
use crate::{error::OpenError, logs::SandboxLog, program_config::ProgramConfig};

pub(super) struct Clocks;

/// A monotonic clock with the same origin in several sandboxes. Otherwise each sandbox has its own origin.
#[derive(Clone, Default)]
pub(crate) struct SharedClock(Arc<MonotonicClock>);

impl SharedClock {
    pub(super) fn context(&self) -> WasiClocksCtx {
        // Only this builder can set a clock.
        std::mem::take(WasiCtxBuilder::new().monotonic_clock(self.clone()).build().clocks())
    }
}

impl HostMonotonicClock for SharedClock {
    fn resolution(&self) -> u64 {
        self.0.resolution()
    }

    fn now(&self) -> u64 {
        self.0.now()
    }
}

impl Capability for Clocks {
    type Grant = ();
    /// Created at the first use of a clock.
    type State = Option<WasiClocksCtx>;

    fn grant(_: &ProgramConfig, _: &HostContext) -> Result<(), OpenError> {
        Ok(())
    }

    fn build((): &(), _: &SandboxLog) -> Option<WasiClocksCtx> {
        None
    }
}
