//! Saves what the servers have acknowledged in both Raft groups, and why this server is barred if it is. `bootstrap::founding` evaluates
//! the file before the next start.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, Mutex, OnceLock, PoisonError},
};

use bootstrap::founding::{
    log_watermark::{BarReason, LogWatermark},
    membership_check::{Group, MembershipProblem},
    node_facts::server_addresses,
};
use consensus::{Consensus, StateMachine};
use tokio::time::{Instant, sleep};

use crate::{
    context::ServerContext,
    limits::{WATERMARK_CHECK_EVERY, WATERMARK_WRITE_PAUSE},
    raft::replica::Replica,
};

#[derive(Debug)]
pub(crate) struct WatermarkFile {
    data: PathBuf,
    latest: Mutex<LogWatermark>,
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
        LogWatermark { barred: self.barred.get().cloned(), ..self.latest.lock().unwrap_or_else(PoisonError::into_inner).clone() }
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
            let _writing = file.writing.lock().unwrap_or_else(PoisonError::into_inner);
            file.latest().write(&file.data).inspect_err(|error| tracing::warn!(error = %error, "cannot save the index of the log"))
        });
        matches!(written.await, Ok(Ok(())))
    }
}

/// Takes over the current records of both groups. The record of a closed storage log stays.
pub(crate) fn refresh(context: &ServerContext) -> LogWatermark {
    let own = context.replica.node;
    let mut latest = context.watermark.latest.lock().unwrap_or_else(PoisonError::into_inner);
    latest.set_control(own, context.replica.consensus.acknowledgments());
    if let (Ok(log), Some(group)) = (context.stores.member.consensus(), context.replica.consensus.state().0.storage_group()) {
        latest.set_storage(own, group.generation, log.acknowledgments());
    }
    latest.clone()
}

fn refresh_addresses(context: &ServerContext) {
    let (own, others): (Vec<_>, _) = server_addresses(&context.state()).into_iter().partition(|server| server.node == context.replica.node);
    let mut latest = context.watermark.latest.lock().unwrap_or_else(PoisonError::into_inner);
    latest.address = own.into_iter().next().map(|server| server.peer);
    latest.servers = others;
}

/// Saves changes until the process stops. Changed servers and the first change after a quiet period are saved at once.
pub(crate) async fn run(context: Arc<ServerContext>) {
    let mut applied = context.replica.consensus.applied_index();
    applied.mark_changed();
    let mut saved = None;
    let mut servers = Vec::new();
    let mut next_write = Instant::now();
    loop {
        if applied.borrow_and_update().has_changed() {
            refresh_addresses(&context);
        }
        let latest = refresh(&context);
        if saved.as_ref() != Some(&latest) && (Instant::now() >= next_write || latest.servers != servers) {
            servers.clone_from(&latest.servers);
            saved = context.watermark.save().await.then_some(latest);
            next_write = Instant::now() + WATERMARK_WRITE_PAUSE;
        }
        if context.replica.stop.run_until_cancelled(sleep(WATERMARK_CHECK_EVERY)).await.is_none() {
            return;
        }
    }
}
