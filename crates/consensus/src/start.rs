//! Startup of a member: directory, snapshots, log, then openraft. Initialization of a new group.

use std::{io, path::Path, sync::Arc, time::Duration};

use antidote::Mutex;
use futures_util::future::BoxFuture;
use openraft::{AsyncRuntime, Raft};
use openraft_rt_tokio::TokioRuntime;
use tokio::sync::{Semaphore, watch};

use crate::{
    any_machine::AnyMachine,
    any_member::AnyMember,
    blocking::BlockingExecutor,
    compaction::compact_log,
    disk_log::DiskLog,
    errors::{InitializeError, OpenError},
    group::{Address, Peer, Timing},
    health::{Health, HealthStatus},
    identity,
    leadership::{MetricsPublisher, membership_of, publish_metrics},
    limits::{FREE_BYTES_MIN, LARGE_PROPOSALS_BYTES_MAX, SELF_ELECTION_MS_MAX},
    log::LogBackend,
    log_guard::Acknowledgments,
    machine::StateMachine,
    member::{Member, close_raft},
    membership_change::finish_joint_changes,
    network::Network,
    observations::Observations,
    proposal_tracker::ProposalTracker,
    raft::{Applier, LogChecker, LogStore, MessageHandler, PeerClients, RaftOf},
    settings::{MemberIdentity, Tuning},
    snapshot::{DiskSnapshotStore, SnapshotStore, Snapshots},
    thread::ConsensusThread,
    ticks,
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
    /// The last saved result of [`crate::Consensus::acknowledgments`].
    pub acknowledgments: Acknowledgments,
}

/// Everything that a member starts from.
pub(crate) struct MemberParts {
    pub(crate) identity: MemberIdentity,
    pub(crate) tuning: Tuning,
    pub(crate) storage: Storage,
    /// The empty state.
    pub(crate) machine: Box<dyn AnyMachine>,
    pub(crate) network: Arc<dyn Network>,
}

/// The async runtime of a member, with openraft compiled for it.
#[derive(Clone, Copy)]
pub struct Runtime(fn(MemberParts) -> Starting);

type Starting = BoxFuture<'static, Result<Arc<dyn AnyMember>, OpenError>>;

impl Runtime {
    // Inlined, it would compile openraft in the caller's crate.
    #[inline(never)]
    pub fn tokio() -> Self {
        Self::of::<TokioRuntime>()
    }

    /// Compiles openraft into the calling crate: call it from one function that is neither generic nor inlined.
    pub fn of<R: AsyncRuntime>() -> Self {
        Self(|parts| Box::pin(async { Ok(Arc::new(Member::<R>::start(parts).await?) as Arc<dyn AnyMember>) }))
    }

    pub(crate) fn start(self, parts: MemberParts) -> Starting {
        self.0(parts)
    }
}

/// Starts a member on a dedicated thread, and blocks until it runs.
pub(crate) fn start_on_thread(parts: MemberParts) -> Result<Arc<dyn AnyMember>, OpenError> {
    let (started, start) = std::sync::mpsc::sync_channel(1);
    let thread = ConsensusThread::start(move |stop| async move {
        let member = match Member::<TokioRuntime>::start(parts).await {
            Ok(member) => member,
            Err(error) => return drop(started.send(Err(error))),
        };
        let raft = member.raft.clone();
        let log = member.log.clone();
        drop(started.send(Ok(member)));
        // An error means that the handle was dropped, which also stops the thread.
        let _ = stop.await;
        close_raft(&raft, &log).await;
    });
    let thread = thread.map_err(|source| OpenError::Thread { source })?;
    let gone = || OpenError::Thread { source: io::Error::other("it panicked") };
    let mut member = start.recv().map_err(|_| gone())??;
    member.thread = Mutex::new(Some(thread));
    Ok(Arc::new(member))
}

impl Storage {
    pub fn new(log: Box<dyn LogBackend>, snapshots: Arc<dyn SnapshotStore>) -> Self {
        Self { log, snapshots, acknowledgments: Acknowledgments::default() }
    }

    /// Opens log and snapshots in `directory`, which must belong to `identity` or be unused.
    pub fn open(directory: &Path, identity: MemberIdentity) -> Result<Self, OpenError> {
        Self::open_keeping_free(directory, identity, FREE_BYTES_MIN)
    }

    /// Like [`Self::open`], for a log and snapshots that must leave `free_bytes` of the disk to a more important one.
    pub fn open_keeping_free(directory: &Path, identity: MemberIdentity, free_bytes: u64) -> Result<Self, OpenError> {
        let failed = |source| OpenError::Log { dir: directory.to_owned(), source };
        let log = DiskLog::open(directory).map_err(failed)?.keeping_free(free_bytes);
        identity::claim_directory(directory, identity)?;
        let store = DiskSnapshotStore::open(&directory.join(SNAPSHOTS)).map_err(|source| OpenError::Snapshots { source })?;
        let store = store.keeping_free(free_bytes);
        let last = log.state().last.map(|id| id.index);
        tracing::info!(log.directory = %Path::display(directory), log.last = last, "log opened");
        Ok(Self::new(Box::new(log), Arc::new(store)))
    }
}

impl<R: AsyncRuntime> Member<R> {
    async fn start(parts: MemberParts) -> Result<Self, OpenError> {
        let MemberParts { identity, tuning, storage, machine, network } = parts;
        let restore = machine.restorer();
        let status = HealthStatus::new();
        let blocking = BlockingExecutor::detect::<R>().await;
        let snapshots = Snapshots::new(storage.snapshots).with_headroom(tuning.snapshot_bytes);
        let applier = Applier::<R>::open(identity.group, tuning, machine, snapshots.clone(), status.clone(), blocking)?;
        check_log_reaches_state(storage.log.as_ref(), &applier)?;
        let shared = applier.shared();
        let saved = storage.acknowledgments;
        let observations = Arc::new(Observations::new(identity.node_id, tuning.timing, saved.clone(), storage.log.state().vote));
        let log = LogStore::new(storage.log, status.clone());
        let settings = tuning.raft_config().map_err(|error| OpenError::Settings { reason: error.to_string() })?;
        let senders = PeerClients::<R>::new(identity.group, tuning.timing, network.clone(), observations.clone(), blocking);
        let raft = Raft::new(identity.node_id, Arc::new(settings), senders, log.clone(), applier).await;
        let raft: RaftOf<R> = raft.map_err(|error| replay_error(&status, &error.to_string()))?;
        let (leadership_out, leadership) = watch::channel(Default::default());
        let known = raft.with_raft_state(|state| state.membership_state.effective().clone()).await;
        let known = known.map_err(|error| replay_error(&status, &error.to_string()))?;
        observations.set_membership(&known);
        let checker = Arc::new(LogChecker {
            identity,
            raft: raft.clone(),
            observations: observations.clone(),
            applied: shared.clone(),
            network: network.clone(),
            status: status.clone(),
        });
        let (membership_out, membership) = watch::channel(membership_of(&known));
        let published = MetricsPublisher { leadership: Arc::new(leadership_out), membership: membership_out };
        let leadership_out = Arc::downgrade(&published.leadership);
        // Stops with openraft.
        drop(R::spawn(publish_metrics::<R>(raft.metrics(), shared.clone(), published, status.clone(), observations.clone())));
        drop(R::spawn(compact_log::<R>(raft.clone(), shared.clone(), snapshots.clone(), status.clone(), tuning, blocking)));
        let changing: Arc<tokio::sync::Mutex<()>> = Arc::default();
        drop(R::spawn(finish_joint_changes::<R>(raft.clone(), changing.clone(), leadership.clone(), membership.clone())));
        let receiver = MessageHandler {
            identity,
            raft: raft.clone(),
            log: log.clone(),
            snapshots,
            status: status.clone(),
            blocking,
            restore,
            incoming_parts: Mutex::default(),
            incoming_snapshot: Mutex::default(),
            checker,
            leadership: leadership_out,
        };
        let member = Self {
            identity,
            raft,
            log,
            network,
            shared,
            observations,
            receiver,
            status,
            leadership,
            membership,
            membership_lock: changing,
            proposals: ProposalTracker::new(),
            large_proposals: Arc::new(Semaphore::new(LARGE_PROPOSALS_BYTES_MAX)),
            thread: Mutex::default(),
        };
        member.start_elections(&saved, tuning.timing).await;
        Ok(member)
    }

    /// Does nothing if the log is older than the `saved` record. `health` then shows the fault.
    async fn start_elections(&self, saved: &Acknowledgments, timing: Timing) {
        if self.receiver.checker.check_record(saved).await.is_ok() {
            self.elect_single_voter().await;
            drop(R::spawn(ticks::run(self.receiver.checker.clone(), timing)));
        }
    }

    pub(crate) async fn initialize(&self, first: Peer) -> Result<(), InitializeError> {
        let node_id = self.identity.node_id;
        if first.id != node_id {
            return Err(InitializeError::WrongMember { node_id, other: first.id });
        }
        if !self.log.is_empty() {
            return Err(InitializeError::AlreadyInitialized { node_id });
        }
        let founded = self.raft.initialize(std::collections::BTreeMap::from([(node_id, Address(first.address))])).await;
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
            let membership = self.membership.borrow();
            membership.voters.len() == 1 && membership.is_voter(self.identity.node_id)
        };
        // `health` shows errors.
        if alone && self.raft.trigger().elect(false).await.is_ok() {
            self.wait_until_leader().await;
        }
    }

    async fn wait_until_leader(&self) -> bool {
        let mut leadership = self.leadership.clone();
        let mut health = self.status.subscribe();
        let leads = std::pin::pin!(leadership.wait_for(|leadership| leadership.is_leading()));
        let fails = std::pin::pin!(health.wait_for(|health| matches!(health, Health::Failed { .. })));
        let either = async { matches!(futures_util::future::select(leads, fails).await, futures_util::future::Either::Left((Ok(_), _))) };
        R::timeout(Duration::from_millis(SELF_ELECTION_MS_MAX), either).await.unwrap_or(false)
    }
}

/// Checks that the log reaches back to the restored state.
fn check_log_reaches_state<R: AsyncRuntime>(log: &dyn LogBackend, applier: &Applier<R>) -> Result<(), OpenError> {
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
