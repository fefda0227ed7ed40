//! Startup of a member: directory, snapshots, log, then openraft. Initialization of a new group.

use std::{
    io,
    path::Path,
    sync::{Arc, Mutex},
    time::Duration,
};

use openraft::{AsyncRuntime, Raft, TokioRuntime};
use tokio::sync::watch;

use crate::{
    blocking::BlockingExecutor,
    compaction::compact_log,
    disk_log::DiskLog,
    errors::{InitializeError, OpenError},
    group::{Address, Peer},
    handle::{Consensus, Inner, close_raft},
    health::{Health, HealthStatus},
    identity,
    leadership::{MetricsPublisher, membership_of, publish_metrics},
    limits::{FREE_BYTES_MIN, SELF_ELECTION_MS_MAX},
    log::LogBackend,
    machine::StateMachine,
    membership_change::finish_joint_changes,
    network::Network,
    proposal_tracker::ProposalTracker,
    raft::{Applier, LogStore, MessageHandler, PeerClients, RaftOf},
    settings::{Config, MemberIdentity, Tuning},
    snapshot::{DiskSnapshotStore, SnapshotStore, Snapshots},
    thread::ConsensusThread,
    ticks::pause_ticks_while_alone,
};

/// Directory of the snapshots, inside the data directory.
pub(crate) const SNAPSHOTS: &str = "snapshots";

/// Quarantines the snapshots after entry `upto` in `dir`, so that the member rebuilds its state from an earlier
/// snapshot and its log. Returns false and changes nothing if the log does not reach back far enough. No process may
/// have the directory open.
pub fn roll_back_snapshots<M: StateMachine>(dir: &Path, upto: u64) -> io::Result<bool> {
    let purged = DiskLog::open(dir)?.state().purged;
    let store = DiskSnapshotStore::open(&dir.join(SNAPSHOTS))?;
    Snapshots::new(Arc::new(store)).roll_back::<M>(upto, purged.map(|id| id.index))
}

pub struct Storage {
    /// Log entries and vote.
    pub log: Box<dyn LogBackend>,
    pub snapshots: Arc<dyn SnapshotStore>,
}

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
        let (started, start) = std::sync::mpsc::sync_channel(1);
        let thread = ConsensusThread::start(move |stop| async move {
            let consensus = match Self::start(identity, tuning, storage, machine, network).await {
                Ok(consensus) => consensus,
                Err(error) => return drop(started.send(Err(error))),
            };
            let raft = consensus.0.raft.clone();
            let log = consensus.0.log.clone();
            drop(started.send(Ok(consensus)));
            // An error means that the handle was dropped, which also stops the thread.
            let _ = stop.await;
            close_raft::<M, TokioRuntime>(&raft, &log).await;
        });
        let thread = thread.map_err(|source| OpenError::Thread { source })?;
        let gone = || OpenError::Thread { source: io::Error::other("it panicked") };
        let consensus = start.recv().map_err(|_| gone())??;
        *consensus.0.thread.lock().unwrap_or_else(std::sync::PoisonError::into_inner) = Some(thread);
        Ok(consensus)
    }
}

impl Storage {
    /// Opens log and snapshots in `directory`, which must belong to `identity` or be unused.
    pub fn open(directory: &Path, identity: MemberIdentity) -> Result<Self, OpenError> {
        Self::open_keeping_free(directory, identity, FREE_BYTES_MIN)
    }

    /// Like [`Self::open`], for a log that must leave `free_bytes` of the disk to a more important one.
    pub fn open_keeping_free(directory: &Path, identity: MemberIdentity, free_bytes: u64) -> Result<Self, OpenError> {
        let failed = |source| OpenError::Log { dir: directory.to_owned(), source };
        let log = DiskLog::open(directory).map_err(failed)?.keeping_free(free_bytes);
        identity::claim_directory(directory, identity)?;
        let store = DiskSnapshotStore::open(&directory.join(SNAPSHOTS)).map_err(|source| OpenError::Snapshots { source })?;
        let last = log.state().last.map(|id| id.index);
        tracing::info!(log.directory = %Path::display(directory), log.last = last, "log opened");
        Ok(Self { log: Box::new(log), snapshots: Arc::new(store) })
    }
}

impl<M: StateMachine, R: AsyncRuntime> Consensus<M, R> {
    /// Like [`Self::open`], over any storage and in the caller's runtime.
    pub async fn start(
        identity: MemberIdentity,
        tuning: Tuning,
        storage: Storage,
        machine: M,
        network: Arc<dyn Network>,
    ) -> Result<Self, OpenError> {
        let status = HealthStatus::new();
        let blocking = BlockingExecutor::detect::<R>().await;
        let snapshots = Snapshots::new(storage.snapshots);
        let applier = Applier::<M, R>::open(identity.group, tuning, machine, snapshots.clone(), status.clone(), blocking)?;
        check_log_reaches_state(storage.log.as_ref(), &applier)?;
        let shared = applier.shared();
        let log = LogStore::new(storage.log, status.clone());
        let settings = tuning.raft_config().map_err(|error| OpenError::Settings { reason: error.to_string() })?;
        let senders = PeerClients::<M, R>::new(identity.group, network.clone(), blocking);
        let raft = Raft::new(identity.node_id, Arc::new(settings), senders, log.clone(), applier).await;
        let raft: RaftOf<M, R> = raft.map_err(|error| replay_error(&status, &error.to_string()))?;
        let (leadership_out, leadership) = watch::channel(Default::default());
        let known = raft.with_raft_state(|state| membership_of(state.membership_state.effective())).await;
        let known = known.map_err(|error| replay_error(&status, &error.to_string()))?;
        let (membership_out, membership) = watch::channel(known);
        let published = MetricsPublisher { leadership: leadership_out, membership: membership_out };
        // Stops with openraft.
        drop(R::spawn(publish_metrics::<M, R>(raft.metrics(), shared.clone(), published, status.clone())));
        drop(R::spawn(compact_log::<M, R>(raft.clone(), shared.clone(), tuning.log_entries_kept)));
        drop(R::spawn(pause_ticks_while_alone::<M, R>(raft.clone())));
        let changing: Arc<tokio::sync::Mutex<()>> = Arc::default();
        drop(R::spawn(finish_joint_changes::<M, R>(raft.clone(), changing.clone(), leadership.clone(), membership.clone())));
        let receiver = MessageHandler {
            identity,
            raft: raft.clone(),
            log: log.clone(),
            snapshots,
            status: status.clone(),
            blocking,
            incoming_snapshot: Mutex::default(),
            last_leader_contact: Mutex::default(),
        };
        let inner = Inner {
            identity,
            tuning,
            raft,
            log,
            network,
            shared,
            receiver,
            status,
            leadership,
            membership,
            membership_lock: changing,
            proposals: ProposalTracker::new(),
            thread: Mutex::default(),
        };
        let consensus = Self(Arc::new(inner));
        consensus.elect_single_voter().await;
        Ok(consensus)
    }

    /// Initializes the group with this member as its only voter, which leads on return.
    pub async fn initialize(&self, first: Peer) -> Result<(), InitializeError> {
        let node_id = self.0.identity.node_id;
        if first.id != node_id {
            return Err(InitializeError::WrongMember { node_id, other: first.id });
        }
        if !self.0.log.is_empty() {
            return Err(InitializeError::AlreadyInitialized { node_id });
        }
        let founded = self.0.raft.initialize(std::collections::BTreeMap::from([(node_id, Address(first.address))])).await;
        match founded {
            Ok(()) => {}
            Err(openraft::errors::RaftError::APIError(_)) => return Err(InitializeError::AlreadyInitialized { node_id }),
            Err(openraft::errors::RaftError::Fatal(fatal)) => return Err(InitializeError::Failed { message: fatal.to_string() }),
        }
        if !self.wait_until_leader().await {
            return Err(InitializeError::Failed { message: "it could not elect itself".to_owned() });
        }
        Ok(())
    }

    /// A single voter needs no election timeout.
    async fn elect_single_voter(&self) {
        let alone = {
            let membership = self.0.membership.borrow();
            membership.voters.len() == 1 && membership.is_voter(self.0.identity.node_id)
        };
        // `health` shows errors.
        if alone && self.0.raft.trigger().elect(false).await.is_ok() {
            self.wait_until_leader().await;
        }
    }

    async fn wait_until_leader(&self) -> bool {
        let mut leadership = self.leadership();
        let mut health = self.health();
        let leads = std::pin::pin!(leadership.wait_for(|leadership| leadership.is_leading()));
        let fails = std::pin::pin!(health.wait_for(|health| matches!(health, Health::Failed { .. })));
        let either = async { matches!(futures_util::future::select(leads, fails).await, futures_util::future::Either::Left((Ok(_), _))) };
        R::timeout(Duration::from_millis(SELF_ELECTION_MS_MAX), either).await.unwrap_or(false)
    }
}

/// Checks that the log reaches back to the restored state.
fn check_log_reaches_state<M: StateMachine, R: AsyncRuntime>(log: &dyn LogBackend, applier: &Applier<M, R>) -> Result<(), OpenError> {
    let purged = log.state().purged.map(|id| id.index);
    let applied = applier.meta().map(|meta| meta.last.index);
    match purged {
        Some(purged) if applied.is_none_or(|applied| applied < purged) => {
            Err(OpenError::Gap { found: purged + 1, expected: applied.map_or(0, |applied| applied + 1) })
        }
        _ => Ok(()),
    }
}

fn replay_error(status: &HealthStatus, error: &str) -> OpenError {
    let reason = match status.get() {
        Health::Failed { message } => message,
        _ => error.to_owned(),
    };
    OpenError::Replay { reason }
}
