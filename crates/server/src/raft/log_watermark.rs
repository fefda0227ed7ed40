//! Saves what the servers have acknowledged in both Raft groups, and why this server is barred if it is. `bootstrap::founding` evaluates
//! the file before the next start.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
};

use antidote::Mutex;
use bootstrap::founding::{
    log_watermark::{BarReason, LogWatermark},
    membership_check::{Group, MembershipProblem},
};
use consensus::{Consensus, StateMachine};

use crate::raft::replica::Replica;

#[derive(Debug)]
pub(crate) struct WatermarkFile {
    data: PathBuf,
    pub(super) latest: Mutex<LogWatermark>,
    barred: OnceLock<BarReason>,
    /// Held during a write.
    writing: Mutex<()>,
}

impl WatermarkFile {
    pub(crate) fn open(data: &Path) -> Self {
        let latest = LogWatermark::read(data).ok().flatten().unwrap_or_default();
        let barred = latest.barred.clone().map(OnceLock::from).unwrap_or_default();
        Self { data: data.to_owned(), latest: Mutex::new(latest), barred, writing: Mutex::default() }
    }

    pub(crate) fn latest(&self) -> LogWatermark {
        LogWatermark { barred: self.barred.get().cloned(), ..self.latest.lock().clone() }
    }

    pub(crate) fn barred(&self) -> Option<MembershipProblem> {
        self.barred.get().cloned().map(MembershipProblem::from)
    }

    /// Stops this server. The supervisor finds `reason` in the file, and stops the node.
    pub(crate) fn bar(&self, replica: &Replica, reason: BarReason) {
        replica.consensus.halt(MembershipProblem::from(self.barred.get_or_init(|| reason).clone()).to_string());
    }

    /// Waits until `log` fails, and bars this server if no restart can repair the failure. Returns the cause.
    pub(crate) async fn wait_failed<M: StateMachine>(&self, replica: &Replica, group: Group, log: &Consensus<M>) -> String {
        let cause = log.wait_failed().await;
        if let Some(fault) = log.log_fault() {
            self.bar(replica, BarReason::Log { message: group.describe_log(fault) });
        }
        cause
    }

    /// Returns whether the file was written.
    pub(crate) async fn save(self: &Arc<Self>) -> bool {
        let file = self.clone();
        let written = tokio::task::spawn_blocking(move || {
            let _writing = file.writing.lock();
            file.latest().write(&file.data).inspect_err(|error| tracing::warn!(error = %error, "cannot save the index of the log"))
        });
        matches!(written.await, Ok(Ok(())))
    }
}
