//! What a program stores for its start check and for `reuse.keepRunning`.

use std::{
    collections::BTreeSet,
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use antidote::Mutex;
use tokio::{sync::watch, time::Instant};

use super::crashes::Crashes;
use crate::logs::SandboxLog;

/// Tells the language runtime that the host keeps waking it.
pub(crate) const KEEP_RUNNING_VARIABLE: &str = "SHOAL_KEEP_RUNNING";

/// Tells the language runtime that `wasi:cli/run` must serve on `PORT`. Otherwise that export runs a Job.
pub(crate) const LISTEN_VARIABLE: &str = "SHOAL_LISTEN";

/// Exists only for a component that answers wake requests.
#[derive(Default)]
pub(crate) struct Lifecycle {
    pub(super) has_links: bool,
    /// The ordinals of the instances that keep running.
    pub(super) running: OnceLock<watch::Sender<BTreeSet<u32>>>,
    /// Until then the sandbox of the start check stays, so that it can serve without another start.
    pub(super) checked_until: Mutex<Option<Instant>>,
    pub(crate) crashes: Crashes,
    is_checking: AtomicBool,
    /// The log of the newest sandbox of the start check.
    checked: Mutex<Option<SandboxLog>>,
}

impl Lifecycle {
    pub(crate) fn new(has_links: bool) -> Self {
        Self { has_links, ..Self::default() }
    }

    /// A program has no clients during its start check, so every new sandbox belongs to the check.
    pub(crate) fn sandbox_created(&self, log: &SandboxLog) {
        if self.is_checking.load(Relaxed) {
            log.begin_start_record();
            *self.checked.lock() = Some(log.clone());
        }
    }

    pub(super) fn begin_check(&self) {
        self.is_checking.store(true, Relaxed);
    }

    pub(super) fn end_check(&self) -> Option<SandboxLog> {
        self.is_checking.store(false, Relaxed);
        self.checked.lock().take()
    }
}
