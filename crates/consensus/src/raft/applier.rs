//! Adapts a state machine to openraft: applies committed entries, publishes the state, answers proposers, builds and
//! installs snapshots.

use std::{
    collections::BTreeMap,
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use antidote::Mutex;
use arc_swap::ArcSwap;
use futures_util::{Stream, TryStreamExt};
use openraft::{
    AsyncRuntime, EntryPayload, RaftSnapshotBuilder,
    alias::{EntryOf, SnapshotOf},
    storage::{EntryResponder, RaftStateMachine},
};
use tokio::sync::{oneshot, watch};

use super::types::{
    CommandResponse, EncodedCommand, RaftLogId, RaftSnapshotMeta, RaftStoredMembership, Types, from_raft_log_id, invalid, to_raft_log_id,
    to_raft_membership,
};
use crate::{
    any_machine::{AnyMachine, AnyResponse, Restore},
    blocking::{BlockingExecutor, yield_now},
    errors::OpenError,
    group::{GroupId, MembershipRecord},
    health::HealthStatus,
    limits::APPLY_ENTRIES_MAX,
    log::LogId,
    machine::Checkpoint,
    settings::Tuning,
    snapshot::{
        SnapshotWriter, Snapshots,
        format::{SnapshotMeta, read_with},
    },
};

pub(crate) struct PublishedState {
    pub(crate) machine: Arc<dyn AnyMachine>,
    /// `None` before the first entry.
    pub(crate) meta: Option<SnapshotMeta>,
}

/// The applied state, readable from any thread.
pub(crate) struct AppliedState {
    published: ArcSwap<PublishedState>,
    pub(crate) applied: watch::Sender<u64>,
    pub(crate) checkpoint: watch::Sender<Option<Checkpoint>>,
    /// The term of the last applied entry and the first entry of that term.
    pub(crate) term: Mutex<(u64, u64)>,
    /// Whether enough bytes were applied since the last snapshot to trigger the next one.
    pub(crate) snapshot_due: watch::Sender<bool>,
    /// Whether the last snapshot of this state could not be written.
    pub(crate) snapshot_failed: watch::Sender<bool>,
    /// Tasks that wait for an index. Woken in order, for deterministic simulations.
    applied_waiters: Mutex<BTreeMap<u64, Vec<oneshot::Sender<()>>>>,
}

impl AppliedState {
    fn new(machine: Arc<dyn AnyMachine>, meta: Option<SnapshotMeta>) -> Self {
        let applied = meta.as_ref().map(|meta| meta.last);
        Self {
            published: ArcSwap::from_pointee(PublishedState { machine, meta }),
            applied: watch::Sender::new(applied.map_or(0, |id| id.index)),
            checkpoint: watch::Sender::new(None),
            term: Mutex::new(applied.map_or((0, 0), |id| (id.term, id.index))),
            snapshot_due: watch::Sender::new(false),
            snapshot_failed: watch::Sender::new(false),
            applied_waiters: Mutex::default(),
        }
    }

    /// The state after the last applied entry.
    pub(crate) fn published(&self) -> Arc<PublishedState> {
        self.published.load_full()
    }

    /// Waits until the entry `index` is applied. Fails after [`Self::close`].
    pub(crate) async fn wait_applied(&self, index: u64) -> Result<(), oneshot::error::RecvError> {
        let reached = {
            let mut waiting = self.applied_waiters.lock();
            if *self.applied.borrow() >= index {
                return Ok(());
            }
            let (reach, reached) = oneshot::channel();
            waiting.entry(index).or_default().push(reach);
            reached
        };
        reached.await
    }

    /// Fails all waiters.
    pub(crate) fn close(&self) {
        self.applied_waiters.lock().clear();
    }

    fn publish(&self, machine: &dyn AnyMachine, meta: SnapshotMeta, started: Option<(u64, u64)>) {
        let last = meta.last;
        self.published.store(Arc::new(PublishedState { machine: machine.share(), meta: Some(meta) }));
        if let Some(started) = started {
            *self.term.lock() = started;
        }
        let mut waiting = self.applied_waiters.lock();
        self.applied.send_replace(last.index);
        let later = waiting.split_off(&(last.index + 1));
        let reached = std::mem::replace(&mut *waiting, later);
        drop(waiting);
        for waiter in reached.into_values().flatten() {
            // The waiter may be gone.
            let _ = waiter.send(());
        }
    }
}

pub(crate) enum SnapshotContent {
    /// In the snapshot store.
    Saved { snapshots: Snapshots, name: String },
    /// From another member: verified and restored, but not in the store yet.
    Received { meta: SnapshotMeta, machine: Box<dyn AnyMachine>, writer: Box<dyn SnapshotWriter> },
}

type SnapshotIn<R> = SnapshotOf<Types<R>, SnapshotContent>;

/// The newest stored snapshot and its name.
type Newest = Arc<Mutex<Option<(SnapshotMeta, String)>>>;

pub(crate) type RaftOf<R> = openraft::Raft<Types<R>, Applier<R>>;

pub(crate) struct Applier<R> {
    group: GroupId,
    tuning: Tuning,
    machine: Box<dyn AnyMachine>,
    applied: Option<LogId>,
    /// Bytes of commands since the last snapshot.
    bytes: u64,
    members: MembershipRecord,
    members_at: Option<LogId>,
    shared: Arc<AppliedState>,
    status: HealthStatus,
    snapshots: Snapshots,
    newest: Newest,
    blocking: BlockingExecutor,
    runtime: std::marker::PhantomData<fn() -> R>,
}

impl<R: AsyncRuntime> Applier<R> {
    /// Starts from the newest intact snapshot, or from `machine` if there is none.
    pub(crate) fn open(
        group: GroupId,
        tuning: Tuning,
        machine: Box<dyn AnyMachine>,
        snapshots: Snapshots,
        status: HealthStatus,
        blocking: BlockingExecutor,
    ) -> Result<Self, OpenError> {
        let found = snapshots.newest(machine.restorer())?;
        let (machine, newest) = match found {
            None => (machine, None),
            Some((meta, restored, name)) => (restored, Some((meta, name))),
        };
        let meta = newest.as_ref().map(|(meta, _)| meta.clone());
        if let Some(meta) = meta.as_ref().filter(|meta| meta.group != group) {
            let source = invalid(format!("the snapshots are of group {}, expected {group}", meta.group));
            return Err(OpenError::Snapshots { source });
        }
        let applied = meta.as_ref().map(|meta| meta.last);
        let shared = Arc::new(AppliedState::new(machine.share(), meta.clone()));
        let (members, members_at) = meta.map_or_else(Default::default, |meta| (meta.members, meta.members_at));
        let newest = Arc::new(Mutex::new(newest));
        let runtime = std::marker::PhantomData;
        Ok(Self { group, tuning, machine, applied, bytes: 0, members, members_at, shared, status, snapshots, newest, blocking, runtime })
    }

    pub(crate) fn shared(&self) -> Arc<AppliedState> {
        self.shared.clone()
    }

    /// Metadata of the current state.
    pub(crate) fn meta(&self) -> Option<SnapshotMeta> {
        let meta = |last| SnapshotMeta { group: self.group, last, members: self.members.clone(), members_at: self.members_at };
        self.applied.map(meta)
    }

    fn apply_one(&mut self, entry: EntryOf<Types<R>>) -> io::Result<CommandResponse> {
        let id = from_raft_log_id(&entry.log_id);
        let response = match entry.payload {
            EntryPayload::Blank => None,
            EntryPayload::Normal(command) => {
                self.bytes += command.0.len() as u64;
                Some(self.apply_command(id.index, &command)?)
            }
            EntryPayload::Membership(membership) => {
                self.members = MembershipRecord::from_raft(&membership);
                self.members_at = Some(id);
                None
            }
        };
        self.applied = Some(id);
        if id.index > 0 && id.index.is_multiple_of(self.tuning.checkpoint_entries) {
            self.take_checkpoint(id.index);
        }
        Ok(CommandResponse::new(response))
    }

    fn apply_command(&mut self, index: u64, command: &EncodedCommand) -> io::Result<AnyResponse> {
        let failed = |what: String| {
            self.status.fail(what.clone());
            io::Error::other(what)
        };
        let machine = &mut self.machine;
        let applied = catch_unwind(AssertUnwindSafe(|| machine.apply_encoded(index, &command.0)));
        let decoded = applied.map_err(|panic| failed(format!("applying entry {index} panicked: {}", reason(panic.as_ref()))))?;
        decoded.map_err(|error| failed(format!("entry {index} does not decode: {error}")))
    }

    /// Hashes a copy of the state in the background.
    fn take_checkpoint(&self, index: u64) {
        let machine = self.machine.share();
        let shared = self.shared.clone();
        let blocking = self.blocking;
        // Detached: the result is published, and a failure only skips this checkpoint.
        drop(R::spawn(async move {
            let Ok(hash) = blocking.run::<R, _>(move || machine.state_hash()).await else { return };
            shared.checkpoint.send_if_modified(|checkpoint| {
                let later = checkpoint.is_none_or(|before| before.index < index);
                if later {
                    *checkpoint = Some(Checkpoint { index, hash });
                }
                later
            });
        }));
    }

    fn is_due(&self) -> bool {
        self.bytes >= self.tuning.snapshot_bytes && self.bytes >= self.machine.estimated_bytes() / 2
    }

    fn publish_snapshot_due(&self) {
        let due = self.is_due();
        self.shared.snapshot_due.send_if_modified(|before| std::mem::replace(before, due) != due);
    }

    fn install(&mut self, meta: SnapshotMeta, machine: Box<dyn AnyMachine>, name: String) {
        self.machine = machine;
        self.applied = Some(meta.last);
        self.members = meta.members.clone();
        self.members_at = meta.members_at;
        self.bytes = 0;
        self.publish_snapshot_due();
        self.shared.publish(self.machine.as_ref(), meta.clone(), Some((meta.last.term, meta.last.index)));
        set_newest(&self.newest, meta, name);
        self.shared.snapshot_failed.send_replace(false);
        self.status.set_snapshot_error(None);
    }
}

impl<R: AsyncRuntime> RaftStateMachine<Types<R>> for Applier<R> {
    type SnapshotData = SnapshotContent;
    type SnapshotBuilder = SnapshotBuilder<R>;

    async fn applied_state(&mut self) -> io::Result<(Option<RaftLogId>, RaftStoredMembership)> {
        Ok((self.applied.map(to_raft_log_id), to_raft_membership(self.members_at, &self.members)?))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types<R>>>> + Unpin + Send,
    {
        let mut responses = Vec::new();
        let mut count = 0;
        let mut started = None;
        while let Some((entry, responder)) = entries.try_next().await? {
            self.status.check()?;
            let before = self.applied.map(|id| id.term);
            let reply = self.apply_one(entry)?;
            started = self.applied.filter(|id| Some(id.term) != before).map(|id| (id.term, id.index)).or(started);
            responses.extend(responder.map(|responder| (responder, reply)));
            count += 1;
            if count % APPLY_ENTRIES_MAX == 0 {
                yield_now().await;
            }
        }
        if let Some(meta) = self.meta() {
            self.shared.publish(self.machine.as_ref(), meta, started);
        }
        self.publish_snapshot_due();
        for (responder, reply) in responses {
            responder.send(reply);
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder<R> {
        let was_due = self.is_due() || *self.shared.snapshot_failed.borrow();
        self.bytes = 0;
        self.publish_snapshot_due();
        SnapshotBuilder {
            meta: self.meta(),
            was_due,
            shared: self.shared.clone(),
            machine: self.machine.share(),
            snapshots: self.snapshots.clone(),
            newest: self.newest.clone(),
            status: self.status.clone(),
            blocking: self.blocking,
            runtime: std::marker::PhantomData,
        }
    }

    async fn install_snapshot(&mut self, _: &RaftSnapshotMeta, content: SnapshotContent) -> io::Result<()> {
        self.status.check()?;
        let own = self.snapshots.clone();
        let restore = self.machine.restorer();
        let installed = self.blocking.run::<R, _>(move || store_snapshot(&own, content, restore)).await.flatten();
        let (meta, machine, name) = installed.inspect_err(|error| self.status.fail(format!("installing a snapshot failed: {error}")))?;
        self.install(meta, machine, name);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotIn<R>>> {
        newest_snapshot::<R>(&self.newest, &self.snapshots)
    }
}

/// Writes a received snapshot to the store and returns its state.
fn store_snapshot(own: &Snapshots, content: SnapshotContent, restore: Restore) -> io::Result<(SnapshotMeta, Box<dyn AnyMachine>, String)> {
    match content {
        SnapshotContent::Received { meta, machine, writer } => {
            let name = own.publish(&meta, writer)?;
            Ok((meta, machine, name))
        }
        SnapshotContent::Saved { snapshots, name } => {
            let (meta, machine) = read_with(snapshots.open(&name)?, restore).map_err(invalid)?;
            let name = own.save(&meta, machine.as_ref())?;
            Ok((meta, machine, name))
        }
    }
}

fn set_newest(newest: &Newest, meta: SnapshotMeta, name: String) {
    let mut newest = newest.lock();
    if newest.as_ref().is_none_or(|(before, _)| before.last <= meta.last) {
        *newest = Some((meta, name));
    }
}

fn last_in(newest: &Newest) -> Option<LogId> {
    newest.lock().as_ref().map(|(meta, _)| meta.last)
}

fn newest_snapshot<R: AsyncRuntime>(newest: &Newest, snapshots: &Snapshots) -> io::Result<Option<SnapshotIn<R>>> {
    let newest = newest.lock().clone();
    let Some((meta, name)) = newest else { return Ok(None) };
    let content = SnapshotContent::Saved { snapshots: snapshots.clone(), name };
    Ok(Some(SnapshotOf::<Types<R>, _> { meta: to_raft_snapshot_meta(&meta)?, snapshot: content }))
}

pub(super) fn to_raft_snapshot_meta(meta: &SnapshotMeta) -> io::Result<RaftSnapshotMeta> {
    Ok(RaftSnapshotMeta {
        last_log_id: Some(to_raft_log_id(meta.last)),
        last_membership: to_raft_membership(meta.members_at, &meta.members)?,
    })
}

/// Writes the state as of its creation, while the log continues.
pub(crate) struct SnapshotBuilder<R> {
    meta: Option<SnapshotMeta>,
    /// Whether the size of the log triggered it, or it repeats a failed one.
    was_due: bool,
    shared: Arc<AppliedState>,
    machine: Arc<dyn AnyMachine>,
    snapshots: Snapshots,
    newest: Newest,
    status: HealthStatus,
    blocking: BlockingExecutor,
    runtime: std::marker::PhantomData<fn() -> R>,
}

impl<R: AsyncRuntime> RaftSnapshotBuilder<Types<R>> for SnapshotBuilder<R> {
    type SnapshotData = SnapshotContent;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotIn<R>> {
        if let Some(meta) = self.meta.clone() {
            let snapshots = self.snapshots.clone();
            let machine = self.machine.clone();
            let of = meta.clone();
            let saved = self.blocking.run::<R, _>(move || snapshots.save(&of, machine.as_ref())).await.flatten();
            self.status.set_snapshot_error(saved.as_ref().err().map(ToString::to_string));
            self.shared.snapshot_failed.send_replace(saved.is_err());
            match saved {
                Ok(name) => {
                    let before = last_in(&self.newest).filter(|before| self.was_due && *before < meta.last);
                    // Both snapshots are kept, and the log reaches back to the older one.
                    self.snapshots.allow_purge(before.map_or(0, |before| before.index));
                    set_newest(&self.newest, meta, name);
                }
                // Usually a full disk. The log still has everything, and the snapshot is tried again.
                Err(error) => tracing::warn!(error = %error, log.applied = meta.last.index, "a snapshot could not be written"),
            }
        }
        let none = || SnapshotContent::Saved { snapshots: self.snapshots.clone(), name: String::new() };
        let newest = newest_snapshot::<R>(&self.newest, &self.snapshots)?;
        Ok(newest.unwrap_or_else(|| SnapshotOf::<Types<R>, _> { meta: Default::default(), snapshot: none() }))
    }
}

fn reason(panic: &(dyn std::any::Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("unknown reason")
}
