//! The log on disk, over the write-ahead log crate `raft-log`. The only module that uses that crate. Never acknowledges
//! unsynced data.
//!
//! Two checksums protect each value: the crate's covers the record, ours the frame. The length of a frame is stored
//! twice, the second time inverted. Otherwise a damaged length could point past the end of the file, look like a torn
//! write, and be truncated.

mod codec;
mod files;

use std::{
    fs, io,
    ops::Range,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use codeq::OffsetSize;
use raft_log::{RaftLog, api::raft_log_writer::RaftLogWriter, codeq};

use self::{
    codec::{Crc, FlushNotifier, LogTypes, StoredFrame, StoredLogId, StoredVote},
    files::{UnwrittenTail, check_empty_files, check_first_file, name_damaged_file, rewrite_and_sync, truncate_files},
};
use crate::{
    limits::{CACHE_BYTES_MAX, FILE_BYTES_MAX, FREE_BYTES_MIN, READ_BUFFER_BYTES},
    log::{Entry, FlushCallback, LogBackend, LogId, LogState, Vote},
};

/// A log in one directory. Holds a lock on the directory.
pub struct DiskLog {
    directory: PathBuf,
    /// File size at which a new file begins.
    file_bytes_max: usize,
    /// Free bytes of the disk below which entries are refused.
    free_bytes_min: u64,
    /// `None` after an error, until `recover` succeeds.
    log: Option<RaftLog<LogTypes>>,
    /// State after the last successful write.
    state: LogState,
    /// End of the synced part, in bytes from the start of the first file.
    flushed: Arc<AtomicU64>,
}

impl DiskLog {
    /// Opens the log in `directory` and creates the directory if necessary. Truncates a torn last record, which was
    /// never acknowledged.
    ///
    /// # Errors
    /// Another process holds the lock, or a file is damaged or missing; the error names it.
    pub fn open(directory: &Path) -> io::Result<Self> {
        Self::open_with(directory, FILE_BYTES_MAX)
    }

    /// Like [`Self::open`], with another file size. Existing files keep theirs.
    ///
    /// # Errors
    /// See [`Self::open`].
    pub fn open_with(directory: &Path, file_bytes_max: usize) -> io::Result<Self> {
        fs::create_dir_all(directory)?;
        let log = open(directory, file_bytes_max)?;
        // An earlier process may have written without fsync, or its fsync may have failed. The data that is read now
        // must survive a power cut.
        let end = rewrite_and_sync(directory)?;
        let state = state_of(&log);
        Ok(Self {
            directory: directory.to_owned(),
            file_bytes_max,
            free_bytes_min: FREE_BYTES_MIN,
            log: Some(log),
            state,
            flushed: Arc::new(AtomicU64::new(end)),
        })
    }

    /// Refuses entries while the disk has fewer free bytes.
    pub(crate) fn keeping_free(self, free_bytes_min: u64) -> Self {
        Self { free_bytes_min, ..self }
    }

    /// Runs `write`, then flushes. After an error the log stays closed until `recover`.
    fn write(
        &mut self,
        flushed: FlushCallback,
        write: impl FnOnce(&mut RaftLog<LogTypes>) -> io::Result<codeq::Segment<Crc>>,
    ) -> io::Result<()> {
        let log = self.log.as_mut().ok_or_else(closed)?;
        let reached = self.flushed.clone();
        let result = write(log).and_then(|segment| {
            let end = segment.end().0;
            let then = FlushCallback::new(move |result| {
                if result.is_ok() {
                    reached.fetch_max(end, Ordering::AcqRel);
                }
                flushed.complete(result);
            });
            log.flush(true, Some(FlushNotifier(then)))
        });
        match &result {
            Ok(()) => self.state = state_of(log),
            Err(_) => self.log = None,
        }
        result
    }
}

impl LogBackend for DiskLog {
    fn state(&self) -> LogState {
        self.state
    }

    fn append(&mut self, entries: Vec<Entry>, flushed: FlushCallback) -> io::Result<()> {
        self.write(flushed, |log| log.append(entries.into_iter().map(|entry| (StoredLogId(entry.id), StoredFrame(entry.payload)))))
    }

    fn save_vote(&mut self, vote: Vote, flushed: FlushCallback) -> io::Result<()> {
        self.write(flushed, |log| log.save_vote(StoredVote(vote)))
    }

    fn save_committed(&mut self, committed: LogId) -> io::Result<()> {
        let log = self.log.as_mut().ok_or_else(closed)?;
        log.commit(StoredLogId(committed))?;
        self.state = state_of(log);
        Ok(())
    }

    fn truncate_after(&mut self, last: Option<LogId>, flushed: FlushCallback) -> io::Result<()> {
        let keep = last.map_or(0, |last| last.index + 1);
        if self.state.last.is_none_or(|end| end.index < keep) {
            flushed.complete(Ok(()));
            return Ok(());
        }
        self.write(flushed, |log| log.truncate(keep))
    }

    fn purge(&mut self, upto: LogId, flushed: FlushCallback) -> io::Result<()> {
        self.write(flushed, |log| log.purge(StoredLogId(upto)))
    }

    fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let log = self.log.as_ref().ok_or_else(closed)?;
        let mut entries = Vec::new();
        let mut bytes = 0;
        for read in log.read(range.start, range.end) {
            let (StoredLogId(id), StoredFrame(payload)) = read?;
            bytes += payload.len();
            if !entries.is_empty() && bytes > bytes_max {
                break;
            }
            entries.push(Entry { id, payload });
        }
        Ok(entries)
    }

    fn check_space(&mut self, bytes: usize) -> io::Result<()> {
        let disk = rustix::fs::statvfs(&self.directory)?;
        if disk.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY) {
            return Err(io::ErrorKind::ReadOnlyFilesystem.into());
        }
        let needed = bytes as u64 + self.free_bytes_min;
        if disk.f_bavail.saturating_mul(disk.f_frsize) < needed { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn recover(&mut self) -> io::Result<()> {
        // Joins the crate's flush thread and releases the directory lock before the files change.
        self.log = None;
        truncate_files(&self.directory, self.flushed.load(Ordering::Acquire))?;
        let log = open(&self.directory, self.file_bytes_max)?;
        self.state = state_of(&log);
        self.log = Some(log);
        Ok(())
    }
}

fn open(directory: &Path, file_bytes_max: usize) -> io::Result<RaftLog<LogTypes>> {
    let text = directory.to_str().ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "the log's path is not UTF-8"))?;
    let mut config = raft_log::Config::new(text);
    // Writes that arrive during a flush are batched already; waiting for more would only add latency.
    config.wal.flush_batch_wait = Some(Duration::ZERO);
    config.wal.chunk_max_size = Some(file_bytes_max);
    config.wal.read_buffer_size = Some(READ_BUFFER_BYTES);
    config.log_cache_capacity = Some(CACHE_BYTES_MAX);
    config.log_cache_max_items = Some(usize::MAX);
    check_empty_files(directory)?;
    let config = Arc::new(config);
    let log = match RaftLog::open(config.clone()) {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => open_without_unwritten_tail(directory, config, error),
        opened => opened,
    };
    let log = log.map_err(|error| name_damaged_file(directory, error))?;
    check_first_file(directory, first_missing_entry(&log))?;
    Ok(log)
}

/// Opens a log that was rejected as `damaged` if its only damage is an unwritten tail. Otherwise leaves the files
/// unchanged.
fn open_without_unwritten_tail(directory: &Path, config: Arc<raft_log::Config>, damaged: io::Error) -> io::Result<RaftLog<LogTypes>> {
    let Some(unwritten) = UnwrittenTail::find(directory)? else { return Err(damaged) };
    unwritten.cut()?;
    let Ok(log) = RaftLog::open(config) else {
        unwritten.restore()?;
        return Err(damaged);
    };
    tracing::warn!(
        file = %unwritten.path.display(),
        from.bytes = unwritten.from,
        "truncated the last record of the log: it was written only in part, as after a power cut, and never acknowledged"
    );
    Ok(log)
}

/// The first entry, if it is missing. The crate detects every other gap.
fn first_missing_entry(log: &RaftLog<LogTypes>) -> Option<u64> {
    let state = log.log_state();
    let first = state.purged().map_or(0, |StoredLogId(purged)| purged.index + 1);
    let wanted = state.last().is_some_and(|StoredLogId(last)| last.index >= first);
    (wanted && log.read(first, first + 1).next().is_none()).then_some(first)
}

fn state_of(log: &RaftLog<LogTypes>) -> LogState {
    let state = log.log_state();
    let place = |place: Option<&StoredLogId>| place.map(|place| place.0);
    LogState {
        last: place(state.last()).max(place(state.purged())),
        purged: place(state.purged()),
        committed: place(state.committed()),
        vote: state.vote().map(|vote| vote.0),
    }
}

fn closed() -> io::Error {
    io::Error::other("the log is closed after an error")
}
