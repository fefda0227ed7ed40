//! Exactly one sandbox uses a Volume at a time, because file locks exist only in the memory of a guest.
//!
//! The pool of a program has a single sandbox. The turn also covers what no pool sees: the program that a reload has replaced, and tasks.

use std::{
    future::poll_fn,
    pin::{Pin, pin},
    sync::{Arc, Weak},
    task::Poll,
};

use antidote::Mutex;
use futures_util::{FutureExt as _, future::BoxFuture};
use tokio::{
    sync::OwnedMutexGuard,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;
use volume::{FileError, Handle, OpenOptions, STAGING, Volume};

use super::VolumeMounts;
use crate::{error::SandboxError, limits};

#[derive(Default)]
pub(super) struct Turns {
    lock: Arc<tokio::sync::Mutex<()>>,
    holder: Mutex<Option<Holder>>,
}

/// The Volume of a program, and what a successor needs to end that program's sandbox.
pub(crate) struct ProgramVolume {
    pub(crate) mounts: VolumeMounts,
    pub(crate) pool: Weak<dyn Pool>,
    /// Cancelled when the program is retired.
    pub(crate) retired: CancellationToken,
}

/// The sandboxes of a program.
pub(crate) trait Pool: Send + Sync {
    /// Unless requests are queued, ends each sandbox as soon as it has no client. Returns whether it has done so.
    fn end_unless_queued(&self) -> bool;
}

#[derive(Clone)]
struct Holder {
    pool: Weak<dyn Pool>,
    retired: CancellationToken,
    stop: CancellationToken,
}

/// The right of one sandbox to use the Volume.
pub(crate) struct Turn {
    /// The open directory and the path of each mount.
    pub(crate) mounts: Vec<(Handle, String)>,
    pub(crate) program: Arc<ProgramVolume>,
    stop: CancellationToken,
    _lock: OwnedMutexGuard<()>,
}

/// Resolves when a running sandbox must end.
pub(crate) type Interruption = BoxFuture<'static, SandboxError>;

impl ProgramVolume {
    pub(crate) fn volume(&self) -> &Volume {
        &self.mounts.shared.volume
    }

    /// Waits until no other sandbox uses the Volume, and opens the mounts.
    pub(crate) async fn take_turn(self: Arc<Self>) -> Result<Turn, SandboxError> {
        let turns = Arc::clone(&self.mounts.shared.turns);
        let mut wait = pin!(Arc::clone(&turns.lock).lock_owned());
        let begin = Instant::now();
        let lock = loop {
            match timeout(limits::VOLUME_TURN_INTERVAL, &mut wait).await {
                Ok(lock) => break lock,
                Err(_) => turns.press_holder(&self.pool, begin),
            }
        };
        let mounts = self.open_mounts().await.map_err(|error| match error {
            FileError::Lost(loss) => SandboxError::VolumeLost { reason: loss.to_string(), has_begun: false },
            error => SandboxError::Start {
                reason: format!("a directory of the Volume `{}` cannot be mounted: {error}", self.mounts.shared.name),
            },
        })?;
        let stop = CancellationToken::new();
        *turns.holder.lock() = Some(Holder { pool: self.pool.clone(), retired: self.retired.clone(), stop: stop.clone() });
        Ok(Turn { mounts, program: self, stop, _lock: lock })
    }

    async fn open_mounts(&self) -> Result<Vec<(Handle, String)>, FileError> {
        self.volume().remove_lock_directories()?;
        let root = self.volume().root();
        // An interrupted upload would keep its space.
        root.remove_tree(STAGING).await?;
        let mut mounts = Vec::new();
        for (directory, path) in &self.mounts.paths {
            match root.create_directory(directory.as_str()).await {
                Ok(()) | Err(FileError::Exists) => {}
                Err(error) => return Err(error),
            }
            mounts.push((root.open(directory.as_str(), OpenOptions { directory: true, ..OpenOptions::default() }).await?, path.clone()));
        }
        Ok(mounts)
    }
}

impl Turns {
    /// Ends the sandbox of another program once that program has no queued requests. An endless response gets a limited time.
    fn press_holder(&self, waiter: &Weak<dyn Pool>, waits_since: Instant) {
        let Some(holder) = self.holder.lock().clone().filter(|holder| !holder.pool.ptr_eq(waiter)) else { return };
        let is_ending = holder.pool.upgrade().is_some_and(|pool| pool.end_unless_queued());
        if is_ending && holder.retired.is_cancelled() && waits_since.elapsed() >= limits::VOLUME_HANDOVER_MAX {
            holder.stop.cancel();
        }
    }
}

impl Turn {
    pub(crate) fn interruption(&self) -> Interruption {
        let (lost, stop) = (self.program.volume().lost(), self.stop.clone());
        let replaced = SandboxError::Ended { reason: "its successor needs the Volume" };
        async move { stop.run_until_cancelled(lost).await.map_or(replaced, SandboxError::from) }.boxed()
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        *self.program.mounts.shared.turns.holder.lock() = None;
    }
}

/// Runs the guest in `work` until it ends, or until `interruption`.
pub(crate) fn unless_interrupted<T>(
    mut interruption: Option<Interruption>,
    mut work: Pin<&mut impl Future<Output = T>>,
) -> impl Future<Output = wasmtime::Result<T>> {
    poll_fn(move |context| match work.as_mut().poll(context) {
        Poll::Ready(ended) => Poll::Ready(Ok(ended)),
        Poll::Pending => interruption.as_mut().map_or(Poll::Pending, |stop| stop.poll_unpin(context).map(|error| Err(error.into()))),
    })
}
