//! Adapts a [`LogBackend`] to openraft's log storage. Completes a write only after its flush; the first error fails the
//! member.

use std::{
    fmt::Debug,
    io,
    marker::PhantomData,
    ops::{Bound, RangeBounds},
    sync::Arc,
};

use antidote::Mutex;
use openraft::{
    AsyncRuntime, LogState, RaftLogReader,
    alias::EntryOf,
    storage::{IOFlushed, RaftLogStorage},
};
use tokio::sync::oneshot;

use super::types::{
    RaftLogId, RaftVote, Types, from_raft_entry, from_raft_log_id, from_raft_vote, to_raft_entry, to_raft_log_id, to_raft_vote,
};
use crate::{
    flushes::FlushMonitor,
    health::HealthStatus,
    limits::{MESSAGE_ENTRIES_BYTES_MAX, REPLAY_BYTES_MAX},
    log::{FlushCallback, LogBackend},
};

/// Clones share the log.
pub(crate) struct LogStore<R> {
    /// `None` after shutdown, which releases the directory.
    log: Arc<Mutex<Option<Box<dyn LogBackend>>>>,
    status: HealthStatus,
    pub(crate) flushes: FlushMonitor,
    /// Why the last check for space failed.
    space_error: Arc<Mutex<Option<io::ErrorKind>>>,
    types: PhantomData<fn() -> R>,
}

impl<R> Clone for LogStore<R> {
    fn clone(&self) -> Self {
        Self {
            log: self.log.clone(),
            status: self.status.clone(),
            flushes: self.flushes.clone(),
            space_error: self.space_error.clone(),
            types: PhantomData,
        }
    }
}

impl<R: AsyncRuntime> LogStore<R> {
    pub(crate) fn new(log: Box<dyn LogBackend>, status: HealthStatus) -> Self {
        Self {
            log: Arc::new(Mutex::new(Some(log))),
            status,
            flushes: FlushMonitor::default(),
            space_error: Arc::default(),
            types: PhantomData,
        }
    }

    /// Closes the log. After an error, truncates it to the flushed part: the rest was never acknowledged, and may be
    /// readable without being durable.
    pub(crate) fn close(&self) {
        let Some(mut log) = self.log.lock().take() else { return };
        if self.status.check().is_err()
            && let Err(error) = log.recover()
        {
            tracing::error!(error = %error, "cannot truncate the log to its flushed part; it is rewritten on the next start");
        }
    }

    /// An error if the log is closed, or its disk is stalled, read-only or lacks space for `bytes`.
    ///
    /// Never waits for the log, because a write to a stalled disk may hold it indefinitely. The last result applies meanwhile.
    pub(crate) fn check_writable(&self, bytes: usize) -> io::Result<()> {
        self.flushes.check()?;
        let last_error = || self.space_error.lock();
        let Ok(mut log) = self.log.try_lock() else { return last_error().map_or(Ok(()), |kind| Err(kind.into())) };
        let space = log.as_mut().ok_or_else(closed)?.check_space(bytes);
        *last_error() = space.as_ref().err().map(io::Error::kind);
        space
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.log.lock().as_ref().is_some_and(|log| log.state().last.is_none() && log.state().vote.is_none())
    }

    /// Runs `act` on the open log. An error fails the member: only a restart shows what the disk holds.
    fn with_log<T>(&self, attempt: &str, act: impl FnOnce(&mut dyn LogBackend) -> io::Result<T>) -> io::Result<T> {
        self.status.check()?;
        let mut log = self.log.lock();
        let result = log.as_mut().ok_or_else(closed).and_then(|log| act(log.as_mut()));
        drop(log);
        result.inspect_err(|error| self.status.fail(format!("{attempt} failed: {error}")))
    }

    /// A callback that marks the member as failed on error, then calls `notify`.
    fn flush_callback(&self, notify: impl FnOnce(io::Result<()>) + Send + 'static) -> FlushCallback {
        let status = self.status.clone();
        let flushes = self.flushes.clone();
        flushes.begin();
        FlushCallback::new(move |result| {
            flushes.complete();
            if let Err(error) = &result {
                status.fail(format!("writing to the log failed: {error}"));
            }
            notify(result);
        })
    }

    /// Waits until the write is flushed.
    async fn write_flushed(
        &self,
        attempt: &str,
        write: impl FnOnce(&mut dyn LogBackend, FlushCallback) -> io::Result<()>,
    ) -> io::Result<()> {
        let (notify, notified) = oneshot::channel();
        // The waiter may be gone.
        let flushed = self.flush_callback(|result| drop(notify.send(result)));
        self.with_log(attempt, |log| write(log, flushed))?;
        notified.await.unwrap_or_else(|_| Err(io::Error::other("the log never reported the result of a flush")))
    }

    fn read(&self, start: u64, end: u64, bytes_max: usize) -> io::Result<Vec<EntryOf<Types<R>>>> {
        let entries = self.with_log("reading the log", |log| log.read(start..end, bytes_max))?;
        entries.into_iter().map(to_raft_entry::<R>).collect::<io::Result<_>>().inspect_err(|error| {
            self.status.fail(format!("reading the log from entry {start} failed: {error}"));
        })
    }
}

impl<R: AsyncRuntime> RaftLogReader<Types<R>> for LogStore<R> {
    async fn try_get_log_entries<B: RangeBounds<u64> + Clone + Debug + Send>(&mut self, range: B) -> io::Result<Vec<EntryOf<Types<R>>>> {
        let (mut next, end) = ends(&range);
        let mut entries = Vec::new();
        while next < end {
            let more = self.read(next, end, REPLAY_BYTES_MAX)?;
            let Some(last) = more.last() else { break };
            next = last.log_id.index + 1;
            entries.extend(more);
        }
        Ok(entries)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<EntryOf<Types<R>>>> {
        self.read(start, end, MESSAGE_ENTRIES_BYTES_MAX)
    }

    async fn read_vote(&mut self) -> io::Result<Option<RaftVote>> {
        self.with_log("reading the vote", |log| Ok(log.state().vote)).map(|vote| vote.map(to_raft_vote))
    }
}

impl<R: AsyncRuntime> RaftLogStorage<Types<R>> for LogStore<R> {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types<R>>> {
        let state = self.with_log("reading the log's state", |log| Ok(log.state()))?;
        let id = |id: Option<_>| id.map(to_raft_log_id);
        Ok(LogState { last_purged_log_id: id(state.purged), last_log_id: id(state.last) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &RaftVote) -> io::Result<()> {
        let vote = from_raft_vote(vote);
        self.write_flushed("writing a vote", |log, flushed| log.save_vote(vote, flushed)).await
    }

    async fn save_committed(&mut self, committed: Option<RaftLogId>) -> io::Result<()> {
        let Some(committed) = committed else { return Ok(()) };
        let committed = from_raft_log_id(&committed);
        self.with_log("saving the commit index", |log| {
            let state = log.state();
            // A snapshot may be ahead of the log for a moment; it has its own index.
            if Some(committed) > state.committed && Some(committed) <= state.last { log.save_committed(committed) } else { Ok(()) }
        })
    }

    async fn read_committed(&mut self) -> io::Result<Option<RaftLogId>> {
        let committed = self.with_log("reading the commit index", |log| Ok(log.state().committed))?;
        Ok(committed.map(to_raft_log_id))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types<R>>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<Types<R>>> + Send,
        I::IntoIter: Send,
    {
        let entries = entries.into_iter().map(from_raft_entry::<R>).collect::<io::Result<Vec<_>>>()?;
        let flushed = self.flush_callback(|result| callback.io_completed(result));
        self.with_log("writing to the log", |log| log.append(entries, flushed))
    }

    async fn truncate_after(&mut self, last: Option<RaftLogId>) -> io::Result<()> {
        let last = last.as_ref().map(from_raft_log_id);
        // No need to wait: later writes reach the disk after this one.
        let flushed = self.flush_callback(drop);
        self.with_log("truncating the log", |log| log.truncate_after(last, flushed))
    }

    async fn purge(&mut self, upto: RaftLogId) -> io::Result<()> {
        let upto = from_raft_log_id(&upto);
        let flushed = self.flush_callback(drop);
        self.with_log("purging the log", |log| log.purge(upto, flushed))
    }
}

fn ends(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end + 1,
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

fn closed() -> io::Error {
    io::Error::other("the log is closed")
}
