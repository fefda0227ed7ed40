//! The state of an attachment, which handles, the gate and the commit task share. It is never locked across a wait.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use storage::{KeyValue, StoreError};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep, timeout},
};

use crate::{
    error::{FileError, Loss},
    files::Files,
    journal::Sequence,
    limits::{Limits, RETRY_PAUSE, STALL_MAX},
};

pub(crate) struct Shared {
    pub(crate) bucket: Arc<dyn KeyValue>,
    pub(crate) limits: Limits,
    state: Mutex<Result<State, Loss>>,
    /// Wakes the commit task.
    pub(crate) work: Notify,
    pub(crate) progress: watch::Sender<Progress>,
}

pub(crate) struct State {
    pub(crate) files: Files,
    /// The rounds that the commit task has begun. A round is a batch or a read of `head`, and each confirms ownership.
    pub(crate) rounds: u64,
    /// What output waits for.
    pub(crate) wanted: Mark,
    /// When the last successful round began.
    pub(crate) confirmed_at: Instant,
    pub(crate) gate_waits: u64,
    pub(crate) gate_wait: Duration,
}

/// A point in the work of the commit task.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Mark {
    pub(crate) batch: Sequence,
    pub(crate) round: u64,
}

#[derive(Default)]
pub(crate) struct Progress {
    pub(crate) reached: Mark,
    pub(crate) loss: Option<Loss>,
}

impl Mark {
    pub(crate) fn covers(self, other: Self) -> bool {
        self.batch >= other.batch && self.round >= other.round
    }
}

impl Shared {
    pub(crate) fn new(bucket: Arc<dyn KeyValue>, files: Files, limits: Limits) -> Self {
        let state =
            State { files, rounds: 0, wanted: Mark::default(), confirmed_at: Instant::now(), gate_waits: 0, gate_wait: Duration::ZERO };
        Self { bucket, limits, state: Mutex::new(Ok(state)), work: Notify::new(), progress: watch::Sender::default() }
    }

    /// Runs `action` unless the Volume is lost, and wakes the commit task if it has added a batch, garbage or a wait.
    pub(crate) fn with<T>(&self, action: impl FnOnce(&mut State) -> T) -> Result<T, Loss> {
        let mut locked = self.lock();
        let state = locked.as_mut().map_err(|loss| loss.clone())?;
        let work = |state: &State| (state.files.journal.last(), state.files.has_garbage(), state.wanted);
        let before = work(state);
        let result = action(state);
        let has_work = before != work(state);
        drop(locked);
        if has_work {
            self.work.notify_one();
        }
        Ok(result)
    }

    /// Runs several operations. After an error the attachment ends, before the commit task can see any of them.
    pub(crate) fn with_all_or_nothing(&self, operations: impl FnOnce(&mut Files) -> Result<(), FileError>) -> Result<(), FileError> {
        let mut locked = self.lock();
        let result = operations(&mut locked.as_mut().map_err(|loss| loss.clone())?.files);
        if result.is_err() {
            *locked = Err(Loss::Released);
        }
        drop(locked);
        self.work.notify_one();
        result
    }

    /// Ends the attachment and discards its cache. The first cause stays.
    pub(crate) fn lose(&self, loss: Loss) -> Loss {
        let mut state = self.lock();
        let loss = state.as_ref().err().cloned().unwrap_or(loss);
        *state = Err(loss.clone());
        drop(state);
        self.progress.send_modify(|progress| progress.loss = Some(loss.clone()));
        self.work.notify_one();
        loss
    }

    fn lock(&self) -> MutexGuard<'_, Result<State, Loss>> {
        // A panic may have left half an operation, which must never be committed.
        self.state.lock().unwrap_or_else(|poisoned| {
            let mut state = PoisonError::into_inner(poisoned);
            *state = Err(Loss::Damaged("a file operation has panicked".to_owned()));
            state
        })
    }
}

/// Repeats `attempt` until the bucket answers, for at most [`STALL_MAX`].
pub(crate) async fn persist<T, F>(mut attempt: impl FnMut() -> F) -> Result<T, Loss>
where
    F: Future<Output = Result<T, StoreError>>,
{
    let mut last_error = None;
    let attempts = async {
        let mut pause = Duration::ZERO;
        loop {
            match attempt().await {
                Ok(answer) => return answer,
                Err(error) => last_error = Some(error.to_string()),
            }
            sleep(pause).await;
            pause = RETRY_PAUSE;
        }
    };
    let answer = timeout(STALL_MAX, attempts).await;
    answer.map_err(|_| Loss::Unavailable(last_error.unwrap_or_else(|| format!("no answer within {} s", STALL_MAX.as_secs()))))
}
