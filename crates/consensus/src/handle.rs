//! [`Consensus`]: the handle to one member of a Raft group.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use crate::{
    any_machine::{downcast_machine, downcast_response},
    any_member::AnyMember,
    errors::{InitializeError, MembershipError, OpenError, ProposeError, ReadError, TransferError},
    group::{Leadership, Membership, Peer, ReplicationProgress},
    health::Health,
    log_guard::{Acknowledgments, LogFault},
    machine::{Checkpoint, StateMachine},
    network::Network,
    propose::encode,
    settings::{Config, MemberIdentity, Tuning},
    start::{MemberParts, Runtime, Storage, start_on_thread},
};

/// The handle to one member. Clones share the member; dropping the last one closes it.
#[derive(Clone)]
pub struct Consensus<M: StateMachine> {
    pub(crate) member: Arc<dyn AnyMember>,
    rewrite: Option<Rewrite<M>>,
}

/// See [`Consensus::with_rewrite`].
type Rewrite<M> = Arc<dyn Fn(&M, <M as StateMachine>::Command) -> <M as StateMachine>::Command + Send + Sync>;

impl<M: StateMachine> Consensus<M> {
    /// Opens the log on disk, restores the state from `machine` (the empty state), and joins the group on a dedicated
    /// thread. Blocks while it reads. On return a single voter leads.
    pub fn open(config: Config, machine: M, network: Arc<dyn Network>) -> Result<Self, OpenError> {
        let storage = Storage::open(&config.dir, config.identity)?;
        Self::open_with(config.identity, config.profile.into(), storage, machine, network)
    }

    /// Like [`Self::open`], with other settings.
    pub fn open_with(
        identity: MemberIdentity,
        tuning: Tuning,
        storage: Storage,
        machine: M,
        network: Arc<dyn Network>,
    ) -> Result<Self, OpenError> {
        let member = start_on_thread(MemberParts { identity, tuning, storage, machine: Box::new(machine), network })?;
        Ok(Self { member, rewrite: None })
    }

    /// Like [`Self::open_with`], in the caller's tokio runtime.
    pub async fn start(
        identity: MemberIdentity,
        tuning: Tuning,
        storage: Storage,
        machine: M,
        network: Arc<dyn Network>,
    ) -> Result<Self, OpenError> {
        Self::start_in(Runtime::tokio(), identity, tuning, storage, machine, network).await
    }

    /// Like [`Self::start`], for a caller that runs in `runtime`.
    pub async fn start_in(
        runtime: Runtime,
        identity: MemberIdentity,
        tuning: Tuning,
        storage: Storage,
        machine: M,
        network: Arc<dyn Network>,
    ) -> Result<Self, OpenError> {
        let member = runtime.start(MemberParts { identity, tuning, storage, machine: Box::new(machine), network }).await?;
        Ok(Self { member, rewrite: None })
    }

    /// This handle and its clones pass each proposed command through `rewrite`, with the current state.
    #[must_use]
    pub fn with_rewrite(mut self, rewrite: impl Fn(&M, M::Command) -> M::Command + Send + Sync + 'static) -> Self {
        self.rewrite = Some(Arc::new(rewrite));
        self
    }

    /// Replicates and applies `command`. On return a majority has it on disk, and [`Self::state`] shows it at the
    /// returned index. If the caller cancels, the command may still be applied.
    pub async fn propose(&self, command: M::Command) -> Result<(u64, M::Response), ProposeError> {
        let mut responses = self.propose_batch(vec![command]).await?;
        responses.pop().ok_or(ProposeError::Unknown)
    }

    /// Replicates `commands` in order with one flush. They are rejected together; if leadership is lost meanwhile
    /// ([`ProposeError::Unknown`]), a prefix may be accepted.
    pub async fn propose_batch(&self, commands: Vec<M::Command>) -> Result<Vec<(u64, M::Response)>, ProposeError> {
        self.write(commands, None).await
    }

    /// Like [`Self::propose_batch`], but only while `leadership` is still current. For commands that depend on
    /// [`Self::state`]: after another leader's term that state may lack acknowledged writes.
    pub async fn propose_under(&self, leadership: &Leadership, commands: Vec<M::Command>) -> Result<Vec<(u64, M::Response)>, ProposeError> {
        self.write(commands, Some(leadership.clone())).await
    }

    /// Encodes in the caller's task, so that the consensus thread only writes.
    async fn write(&self, commands: Vec<M::Command>, under: Option<Leadership>) -> Result<Vec<(u64, M::Response)>, ProposeError> {
        let encoded = |command: M::Command| match &self.rewrite {
            Some(rewrite) => encode(&rewrite(&self.state(), command)),
            None => encode(&command),
        };
        let commands = commands.into_iter().map(encoded).collect::<Result<_, _>>()?;
        let responses = self.member.write(commands, under).await?;
        Ok(responses.into_iter().map(|(index, response)| (index, downcast_response::<M>(response))).collect())
    }

    /// The state after the last applied entry. Lock-free.
    pub fn state(&self) -> Arc<M> {
        downcast_machine(self.member.shared().published().machine.clone())
    }

    /// The index of the last applied entry. [`Self::state`] is at least as new.
    pub fn applied_index(&self) -> watch::Receiver<u64> {
        self.member.shared().applied.subscribe()
    }

    /// The leader, as this member knows it.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.member.leadership().clone()
    }

    /// The members, as this member knows them.
    pub fn membership(&self) -> watch::Receiver<Membership> {
        self.member.membership().clone()
    }

    /// The hash of the state at the newest multiple of [`crate::limits::CHECKPOINT_ENTRIES`]. If two members differ at
    /// the same index, their states diverged and at least one of them must [`Self::halt`].
    pub fn checkpoints(&self) -> watch::Receiver<Option<Checkpoint>> {
        self.member.shared().checkpoint.subscribe()
    }

    pub fn identity(&self) -> MemberIdentity {
        self.member.identity()
    }

    pub fn health(&self) -> watch::Receiver<Health> {
        self.member.status().subscribe()
    }

    /// Why the last snapshot failed; `None` if it succeeded. Until one succeeds the log grows.
    pub fn snapshot_error(&self) -> Option<String> {
        self.member.status().snapshot_error()
    }

    /// Waits for a permanent failure of the log and returns the reason. The process should then exit and be restarted.
    /// Also returns after a shutdown.
    pub async fn wait_failed(&self) -> String {
        let mut health = self.health();
        let ended = health.wait_for(|health| matches!(health, Health::Failed { .. } | Health::Stopped)).await.map(|health| health.clone());
        match ended {
            Ok(Health::Failed { message }) => message,
            Ok(_) | Err(_) => "shut down".to_owned(),
        }
    }

    /// Stops this member permanently: it writes, applies and answers nothing more, and [`Self::wait_failed`] returns
    /// `reason`.
    pub fn halt(&self, reason: String) {
        self.member.status().fail(reason);
    }

    /// Handles a message of the member `from`, which the transport has authenticated. Rejects messages for another
    /// group or member.
    pub fn handle_message(&self, from: u64, message: Bytes) -> BoxFuture<'static, io::Result<Bytes>> {
        let member = self.member.clone();
        Box::pin(async move { member.handle_message(from, message).await })
    }

    /// Initializes the group with this member as its only voter, which leads on return.
    pub async fn initialize(&self, first: Peer) -> Result<(), InitializeError> {
        self.member.initialize(first).await
    }

    /// After this returns, [`Self::state`] contains every write that was acknowledged before the call. Returns the
    /// confirmed index.
    ///
    /// The leader confirms its leadership with a majority. Other members request the index from the leader and wait
    /// until they have applied it.
    pub async fn read_barrier(&self, within: Duration) -> Result<u64, ReadError> {
        self.member.read_barrier(within).await
    }

    /// Time since this member last knew that its group has a working leader: for a follower, since the leader's last
    /// message; for the leader, since a majority responded. `None` if never. [`Self::leadership`] does not show this:
    /// an isolated member keeps the leader it knew, possibly itself.
    pub fn last_quorum_contact(&self) -> Option<Duration> {
        self.member.last_quorum_contact()
    }

    /// Replication progress of every member, in order of id. Empty unless this member leads.
    pub fn progress(&self) -> Vec<ReplicationProgress> {
        self.member.progress()
    }

    /// The voters after the last complete change. One that is being added makes up for no loss yet.
    pub fn committed_voters(&self) -> Vec<u64> {
        self.member.committed_voters()
    }

    /// The current term. Also grows while there is no leader: each election starts a new one.
    pub fn term(&self) -> u64 {
        self.member.term()
    }

    /// A member without a response for longer counts as unresponsive. The timeout is longer after a recent stall.
    pub fn response_timeout(&self) -> Duration {
        self.member.response_timeout()
    }

    /// Whether this member has recently stalled, or has seen another member stall.
    pub fn has_recent_stall(&self) -> bool {
        self.member.has_recent_stall()
    }

    /// What each member has acknowledged. Save it outside the log's directory, and pass it to the next start in [`Storage`].
    pub fn acknowledgments(&self) -> Acknowledgments {
        self.member.acknowledgments()
    }

    /// Whether this member cannot vote yet, because it still compares its log with the records of the other members.
    pub fn is_comparing_log(&self) -> bool {
        self.member.is_comparing_log()
    }

    /// The cause of a failure after which this member must not be started again.
    pub fn log_fault(&self) -> Option<LogFault> {
        self.member.status().fault()
    }

    /// Adds `peer` without a vote. Does not wait until it has caught up; see [`Self::progress`]. No effect if it is a
    /// member with the same address.
    pub async fn add_learner(&self, peer: Peer) -> Result<(), MembershipError> {
        self.member.add_learner(peer).await
    }

    /// Gives the learner `id` a vote. Rejected while it lags or does not respond, and when the new set of voters would
    /// have no quorum.
    pub async fn promote(&self, id: u64) -> Result<(), MembershipError> {
        self.member.promote(id).await
    }

    /// Takes the vote of `id`; it stays as a learner. A leader that is to lose its own vote transfers leadership and
    /// returns [`MembershipError::NotLeader`]; repeat the call at the new leader.
    pub async fn demote(&self, id: u64) -> Result<(), MembershipError> {
        self.member.demote(id).await
    }

    /// Removes `id` from the group. A leader that is to remove itself transfers leadership and returns
    /// [`MembershipError::NotLeader`]; repeat the call at the new leader.
    pub async fn remove(&self, id: u64) -> Result<(), MembershipError> {
        self.member.remove(id).await
    }

    /// Transfers leadership to `to`, or to the most up-to-date voter. Returns when another member leads. This member
    /// rejects proposals meanwhile; if no member takes over within `within`, an election follows. The target must
    /// answer first.
    pub async fn transfer_leadership(&self, to: Option<u64>, within: Duration) -> Result<(), TransferError> {
        self.member.transfer_leadership(to, within).await
    }

    /// Transfers leadership to one of `candidates`, provided that the candidates that can write their log are a majority without this
    /// member. Otherwise a new leader could not write its first entry, and reads would stop too.
    pub async fn transfer_to_writable(&self, candidates: Vec<u64>, within: Duration) -> Result<(), TransferError> {
        self.member.transfer_to_writable(candidates, within).await
    }

    /// Detects a stalled disk, and transfers leadership while the log is not writable. Never returns. Runs in one task of the caller,
    /// because a stalled disk can block the consensus thread.
    pub async fn monitor_disk(self) {
        self.member.monitor_disk().await;
    }

    /// An error of kind `TimedOut` while [`Self::monitor_disk`] finds the disk stalled.
    pub fn check_stall(&self) -> io::Result<()> {
        self.member.check_stall()
    }

    /// Waits until [`Self::check_stall`] fails, and returns its error.
    pub async fn wait_stalled(&self) -> io::Error {
        let mut health = self.health();
        loop {
            if let Err(error) = self.check_stall() {
                return error;
            }
            // The sender is in the member, so this does not fail.
            let _ = health.changed().await;
        }
    }

    /// Takes a snapshot and returns the index of its last entry once it is on disk. `None` on failure; the log has the
    /// reason.
    pub async fn snapshot(&self) -> Option<u64> {
        self.member.snapshot().await
    }

    /// Waits briefly for proposals in flight, then closes the log and releases its directory. Later proposals return
    /// `Stopped`. A log that does not close in time stays open until the process exits.
    pub async fn shutdown(&self) {
        self.member.shutdown().await;
    }
}
