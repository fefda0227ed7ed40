//! An attached Volume.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use storage::KeyValue;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::{
    attach::{Grant, take_over},
    cache::Lender,
    commit,
    error::Loss,
    files::Files,
    format::InodeId,
    gate::{Output, Passage, Ticket},
    handle::Handle,
    limits::Limits,
    shared::Shared,
};

/// Cheap to clone. Dropping the last clone discards the uncommitted changes, as a crash would; [`Volume::release`] commits them.
#[derive(Clone)]
pub struct Volume {
    shared: Arc<Shared>,
    _commit_task: Arc<AbortOnDropHandle<()>>,
}

/// Takes back the memory that was lent to the cache of a Volume.
pub struct Borrower(Weak<Shared>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    /// As counted against `max_bytes`.
    pub used_bytes: u64,
    pub max_bytes: u64,
    pub inodes: u64,
    /// Of file contents that wait for their batch.
    pub uncommitted_bytes: u64,
    pub cached_bytes: u64,
    /// How often output has waited at the gate, and for how long in total.
    pub gate_waits: u64,
    pub gate_wait: Duration,
}

impl Volume {
    /// Takes the Volume in `bucket` over, without the consent of its previous owner. Must be called within a tokio runtime.
    pub async fn attach(bucket: Arc<dyn KeyValue>, grant: Grant, limits: Limits) -> Result<Self, Loss> {
        let (ownership, tree) = take_over(&*bucket, grant).await?;
        let files = Files::new(tree, ownership.head.next_inode, grant.max_bytes, &limits);
        let shared = Arc::new(Shared::new(bucket, files, limits));
        let task = tokio::spawn(commit::run(Arc::clone(&shared), ownership));
        Ok(Self { shared, _commit_task: Arc::new(AbortOnDropHandle::new(task)) })
    }

    pub fn root(&self) -> Handle {
        Handle::new(&self.shared, InodeId::ROOT)
    }

    /// Call this when `output` has been produced, and hold the output until the ticket has passed.
    pub fn ticket(&self, output: Output) -> Result<Ticket, Loss> {
        self.shared.ticket(output)
    }

    pub fn has_passed(&self, ticket: Ticket) -> bool {
        self.shared.has_passed(ticket)
    }

    /// Waits until the changes before `ticket` are committed. After an error, they may or may not be stored.
    pub fn pass(&self, ticket: Ticket) -> Passage {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move {
            let begin = Instant::now();
            shared.pass(ticket).await?;
            let _ = shared.with(|state| (state.gate_waits, state.gate_wait) = (state.gate_waits + 1, state.gate_wait + begin.elapsed()));
            Ok(())
        })
    }

    /// Commits all changes so far, and confirms ownership.
    pub async fn commit(&self) -> Result<(), Loss> {
        self.pass(self.ticket(Output::Message)?).await
    }

    /// Makes the next commit wait until the blocks of deleted files are gone. Otherwise they are deleted when no output waits, or by the
    /// next owner.
    pub fn collect_garbage(&self) {
        let _ = self.shared.with(|state| while state.files.collect_garbage() {});
    }

    /// Commits all changes so far, and ends the attachment. Later operations fail.
    pub async fn release(&self) -> Result<(), Loss> {
        let committed = self.commit().await;
        self.shared.lose(Loss::Released);
        committed
    }

    /// Why the attachment has ended, if it has.
    pub fn loss(&self) -> Option<Loss> {
        self.shared.progress.borrow().loss.clone()
    }

    /// Waits until the attachment ends. An idle owner learns of a takeover only with its next output or change.
    pub fn lost(&self) -> impl Future<Output = Loss> + Send + use<> {
        let mut progress = self.shared.progress.subscribe();
        async move {
            let ended = progress.wait_for(|progress| progress.loss.is_some()).await;
            ended.ok().and_then(|progress| progress.loss.clone()).unwrap_or(Loss::Released)
        }
    }

    /// Lets the cache grow beyond [`Limits::cache_blocks`], for as long as `lender` gives it memory.
    pub fn borrow_from(&self, lender: Lender) -> Borrower {
        let _ = self.shared.with(|state| state.files.cache.lender = Some(lender));
        Borrower(Arc::downgrade(&self.shared))
    }

    /// Follows a change of `maxBytes`.
    pub fn set_max_bytes(&self, max_bytes: u64) {
        let _ = self.shared.with(|state| state.files.max_bytes = max_bytes);
    }

    /// Removes the locks that SQLite's dot-file locking leaves if its program is killed. No program may be using the Volume.
    pub fn remove_lock_directories(&self) -> Result<(), Loss> {
        self.shared.with(|state| state.files.remove_lock_directories())
    }

    pub fn usage(&self) -> Result<Usage, Loss> {
        self.shared.with(|state| {
            let Files { tree, cache, journal, max_bytes, .. } = &state.files;
            Usage {
                used_bytes: state.files.used_bytes(),
                max_bytes: *max_bytes,
                inodes: tree.inodes().len() as u64 - 1,
                uncommitted_bytes: journal.unsent_bytes(),
                cached_bytes: cache.bytes(),
                gate_waits: state.gate_waits,
                gate_wait: state.gate_wait,
            }
        })
    }
}

impl Borrower {
    /// Returns one loan to the lender. False if the cache has none.
    pub fn shrink(&self) -> bool {
        let shrink = |shared: Arc<Shared>| shared.with(|state| state.files.cache.shrink(state.files.journal.committed)).ok();
        self.0.upgrade().and_then(shrink).unwrap_or(false)
    }

    pub fn is_gone(&self) -> bool {
        self.0.strong_count() == 0
    }
}
