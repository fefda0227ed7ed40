//! [`Member`]: one running member of a Raft group, for any state machine.

use std::{io, sync::Arc, time::Duration};

use antidote::Mutex;
use bytes::Bytes;
use openraft::AsyncRuntime;
use tokio::sync::{Semaphore, watch};

use crate::{
    group::{Leadership, Membership},
    health::HealthStatus,
    limits::{CLOSE_MS_MAX, SHUTDOWN_MS_MAX},
    network::Network,
    observations::Observations,
    proposal_tracker::ProposalTracker,
    raft::{AppliedState, LogStore, MessageHandler, RaftOf},
    settings::MemberIdentity,
    thread::ConsensusThread,
};

/// Its operations are in a file per topic, and [`crate::Consensus`] documents them.
pub(crate) struct Member<R: AsyncRuntime> {
    pub(crate) identity: MemberIdentity,
    pub(crate) raft: RaftOf<R>,
    pub(crate) log: LogStore<R>,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) shared: Arc<AppliedState>,
    pub(crate) observations: Arc<Observations<R>>,
    pub(crate) receiver: MessageHandler<R>,
    pub(crate) status: HealthStatus,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) membership: watch::Receiver<Membership>,
    /// Held during a membership change.
    pub(crate) membership_lock: Arc<tokio::sync::Mutex<()>>,
    pub(crate) proposals: ProposalTracker,
    /// A permit for each byte of large proposals that may wait for a majority.
    pub(crate) large_proposals: Arc<Semaphore>,
    /// The dedicated thread, if it has one.
    pub(crate) thread: Mutex<Option<ConsensusThread>>,
}

impl<R: AsyncRuntime> Member<R> {
    pub(crate) async fn handle_message(&self, from: u64, message: Bytes) -> io::Result<Bytes> {
        let response = self.receiver.receive(from, &message).await?;
        // A member that failed meanwhile must not answer.
        self.status.check()?;
        Ok(response)
    }

    pub(crate) async fn shutdown(&self) {
        self.proposals.close();
        self.large_proposals.close();
        // Proposals that are still in flight return `Unknown`.
        let _ = R::timeout(Duration::from_millis(SHUTDOWN_MS_MAX), self.proposals.wait_idle()).await;
        self.status.stop();
        let thread = self.thread.lock().take();
        match thread {
            Some(thread) => {
                if R::timeout(Duration::from_millis(CLOSE_MS_MAX), thread.stop()).await.is_err() {
                    // All acknowledged data is on disk, and waiting longer would keep the next process from the
                    // directory.
                    tracing::error!("consensus did not shut down in time; it stops with the process");
                }
            }
            None => close_raft(&self.raft, &self.log).await,
        }
    }
}

/// Shuts openraft down, then closes the log.
pub(crate) async fn close_raft<R: AsyncRuntime>(raft: &RaftOf<R>, log: &LogStore<R>) {
    if let Err(error) = raft.shutdown().await {
        tracing::warn!(error = %error, "consensus shutdown failed");
    }
    log.close();
}
