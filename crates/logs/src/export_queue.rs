//! Lines that wait on disk for an exporter, in one file per batch.
//!
//! The writer thread appends to `open.ndjson`, which becomes `SEQUENCE-LINES.ndjson` when it is full or the exporter asks for it. The
//! file is deleted after its export, so the directory is the whole state and survives a restart. Every line is counted once: as
//! pending, sent or dropped.

use std::{
    collections::VecDeque,
    fs::{self, File},
    io::{self, BufWriter, Write as _},
    ops::Range,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    time::Instant,
};

use antidote::Mutex;
use api::v1::LogEntry;
use tokio::sync::Notify;

use crate::limits::{EXPORT_BATCH_BYTES, EXPORT_BATCH_LINES_MAX, EXPORT_BYTES_MIN, EXPORT_DISK_RESERVE_BYTES, EXPORT_REFUSED_BATCHES_MAX};

const OPEN_FILE: &str = "open.ndjson";

/// A bounded queue with one consumer per stage. When it is full or the disk reaches its reserve, the oldest batch of the latest stage
/// is dropped.
#[derive(Debug)]
pub struct ExportQueue {
    directory: PathBuf,
    bytes_max: u64,
    disk_reserve_bytes: u64,
    files: Mutex<Files>,
    written: [Notify; ExportStage::ALL.len()],
    /// Mirrors `Files::closed`, whose lock is held during disk access.
    has_closed: [AtomicBool; ExportStage::ALL.len()],
    /// The pending lines that are in the open file.
    open_lines: AtomicU64,
    pending: AtomicU64,
    sent: AtomicU64,
    dropped: [AtomicU64; DropReason::ALL.len()],
}

/// Batches wait only for batches of the same stage. After a restart, every batch is fresh.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ExportStage {
    /// No line was refused.
    #[default]
    Fresh,
    /// The remaining lines were part of a refused request.
    Search,
    /// The remaining lines were refused alone.
    Retry,
}

/// What remains to be sent of a refused batch.
#[derive(Debug, Clone)]
pub struct RefusedParts {
    /// Indexes of the readable entries.
    pub parts: Vec<Range<usize>>,
    /// The earliest time of the next attempt.
    pub retry_at: Instant,
}

/// Why a line will not reach the collector.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DropReason {
    /// The queue has reached its size limit or the disk reserve.
    QueueFull,
    /// The line could not be written or read back.
    Disk,
    /// The collector has refused the line alone, or has reported it as rejected in a successful response.
    Refused,
}

/// A batch that was taken from the queue. Pass it to [`ExportQueue::finish`], [`ExportQueue::put_back`] or [`ExportQueue::set_aside`].
#[derive(Debug, Default)]
pub struct ExportBatch {
    sequence: u64,
    lines: u64,
    /// The lines that are already counted as sent or dropped.
    settled: u64,
    bytes: u64,
    stage: ExportStage,
    refused: Option<RefusedParts>,
}

/// Numbers of lines.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ExportCounts {
    /// In the queue, or being sent.
    pub pending: u64,
    /// Accepted by the collector since the process started.
    pub sent: u64,
    /// Lost since the process started.
    pub dropped: u64,
}

#[derive(Debug, Default)]
struct Files {
    /// By stage, oldest first.
    closed: [VecDeque<ExportBatch>; ExportStage::ALL.len()],
    open: ExportBatch,
    writer: Option<BufWriter<File>>,
}

impl ExportQueue {
    /// Continues with the batches that an earlier process left in `directory`.
    pub(crate) fn open(directory: PathBuf, bytes_max: u64) -> Self {
        let entries = fs::read_dir(&directory).into_iter().flatten().flatten();
        let mut closed: Vec<_> = entries.filter_map(|entry| ExportBatch::from_file(&entry.path())).collect();
        closed.sort_unstable_by_key(|batch| batch.sequence);
        let rest = fs::read(directory.join(OPEN_FILE)).unwrap_or_default();
        let sequence = closed.last().map_or(0, |batch| batch.sequence + 1);
        let open = ExportBatch { sequence, lines: split_lines(&rest).count() as u64, bytes: rest.len() as u64, ..ExportBatch::default() };
        let queue = Self {
            directory,
            bytes_max,
            disk_reserve_bytes: EXPORT_DISK_RESERVE_BYTES,
            pending: AtomicU64::new(closed.iter().map(|batch| batch.lines).sum::<u64>() + open.lines),
            files: Mutex::new(Files { closed: [closed.into(), VecDeque::new(), VecDeque::new()], open, writer: None }),
            written: Default::default(),
            has_closed: Default::default(),
            open_lines: AtomicU64::new(0),
            sent: AtomicU64::new(0),
            dropped: Default::default(),
        };
        queue.close_batch(&mut queue.files.lock());
        queue.publish(&queue.files.lock());
        queue
    }

    /// Does not block.
    pub fn counts(&self) -> ExportCounts {
        let dropped = DropReason::ALL.into_iter().map(|reason| self.dropped(reason)).sum();
        ExportCounts { pending: self.pending.load(Relaxed), sent: self.sent.load(Relaxed), dropped }
    }

    /// The lines that were lost for `reason` since the process started. Does not block.
    pub fn dropped(&self, reason: DropReason) -> u64 {
        self.dropped[reason as usize].load(Relaxed)
    }

    /// Whether lines of `stage` wait to be taken. Does not block.
    pub fn has_lines(&self, stage: ExportStage) -> bool {
        stage == ExportStage::Fresh && self.open_lines.load(Relaxed) > 0 || self.has_closed[stage as usize].load(Relaxed)
    }

    /// Waits until `stage` has at least one line.
    pub async fn wait_for_lines(&self, stage: ExportStage) {
        while !self.has_lines(stage) {
            self.written[stage as usize].notified().await;
        }
    }

    /// Waits until `stage` has a batch that takes no further lines.
    pub async fn wait_for_closed_batch(&self, stage: ExportStage) {
        while !self.has_closed[stage as usize].load(Relaxed) {
            self.written[stage as usize].notified().await;
        }
    }

    /// The oldest batch of `stage` and its readable entries. Blocks on the disk.
    ///
    /// # Errors
    /// The file of the batch exists but cannot be read. The batch stays in the queue.
    pub fn take(&self, stage: ExportStage) -> io::Result<Option<(ExportBatch, Vec<LogEntry>)>> {
        let mut files = self.files.lock();
        if stage == ExportStage::Fresh && files.closed[stage as usize].is_empty() {
            self.close_batch(&mut files);
        }
        let Some(batch) = files.closed[stage as usize].pop_front() else { return Ok(None) };
        self.publish(&files);
        drop(files);
        match fs::read(self.path(&batch)) {
            Ok(bytes) => Ok(Some((batch, split_lines(&bytes).filter_map(|line| serde_json::from_slice(line).ok()).collect()))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Some((batch, Vec::new()))),
            Err(error) => {
                self.put_back(batch);
                Err(error)
            }
        }
    }

    /// Returns `batch` to the front of its stage. Blocks on the disk.
    pub fn put_back(&self, batch: ExportBatch) {
        let mut files = self.files.lock();
        files.closed[batch.stage as usize].push_front(batch);
        self.publish(&files);
    }

    /// Moves `batch` to the end of the next stage. Blocks on the disk.
    pub fn set_aside(&self, batch: ExportBatch, refused: RefusedParts) {
        let stage = if batch.stage == ExportStage::Fresh { ExportStage::Search } else { ExportStage::Retry };
        let mut files = self.files.lock();
        let batches = &mut files.closed[stage as usize];
        batches.push_back(ExportBatch { stage, refused: Some(refused), ..batch });
        if batches.len() > EXPORT_REFUSED_BATCHES_MAX
            && let Some(oldest) = batches.pop_front()
        {
            self.remove(oldest, DropReason::QueueFull);
        }
        self.publish(&files);
        self.written[stage as usize].notify_one();
    }

    /// Counts further lines of `batch` as sent or refused. They stay in its file, so a restart before [`Self::finish`] sends them again.
    pub fn settle(&self, batch: &mut ExportBatch, sent: u64, refused: u64) {
        let lines = (sent + refused).min(batch.lines - batch.settled);
        batch.settled += lines;
        self.sent.fetch_add(sent, Relaxed);
        self.dropped[DropReason::Refused as usize].fetch_add(refused, Relaxed);
        self.pending.fetch_sub(lines, Relaxed);
    }

    /// Deletes `batch` after all its readable lines were settled. Blocks on the disk.
    pub fn finish(&self, batch: ExportBatch) {
        self.remove(batch, DropReason::Disk);
    }

    fn remove(&self, batch: ExportBatch, reason: DropReason) {
        // If the file remains, the next process sends it again.
        let _ = fs::remove_file(self.path(&batch));
        self.dropped[reason as usize].fetch_add(batch.lines - batch.settled, Relaxed);
        self.pending.fetch_sub(batch.lines - batch.settled, Relaxed);
    }

    /// Appends one or more lines of JSON, buffered until [`Self::flush`].
    pub(crate) fn append(&self, lines: &[u8]) {
        let mut files = self.files.lock();
        for line in split_lines(lines) {
            if self.write_line(&mut files, line).is_err() {
                self.dropped[DropReason::Disk as usize].fetch_add(1, Relaxed);
                // No further line may follow a partly written line.
                self.close_batch(&mut files);
                continue;
            }
            self.open_lines.fetch_add(1, Relaxed);
            self.pending.fetch_add(1, Relaxed);
            files.open.lines += 1;
            files.open.bytes += line.len() as u64 + 1;
            if files.open.lines >= EXPORT_BATCH_LINES_MAX || files.open.bytes >= EXPORT_BATCH_BYTES {
                self.close_batch(&mut files);
            }
        }
    }

    /// Writes buffered lines to the kernel, and wakes the exporter.
    pub(crate) fn flush(&self) {
        if let Some(writer) = &mut self.files.lock().writer {
            // Lines that never reach the file are counted when their batch is finished.
            let _ = writer.flush();
        }
        if self.pending.load(Relaxed) > 0 {
            self.written[ExportStage::Fresh as usize].notify_one();
        }
    }

    fn write_line(&self, files: &mut Files, line: &[u8]) -> io::Result<()> {
        if files.writer.is_none() {
            fs::create_dir_all(&self.directory)?;
            files.writer = Some(BufWriter::with_capacity(32 << 10, File::create(self.directory.join(OPEN_FILE))?));
        }
        let writer = files.writer.as_mut().expect("it was opened above");
        writer.write_all(line)?;
        writer.write_all(b"\n")
    }

    fn close_batch(&self, files: &mut Files) {
        // Dropping the writer flushes it.
        files.writer = None;
        if files.open.lines == 0 {
            return;
        }
        let next = ExportBatch { sequence: files.open.sequence + 1, ..ExportBatch::default() };
        let batch = std::mem::replace(&mut files.open, next);
        match fs::rename(self.directory.join(OPEN_FILE), self.path(&batch)) {
            Ok(()) => files.closed[ExportStage::Fresh as usize].push_back(batch),
            Err(_) => self.remove(batch, DropReason::Disk),
        }
        let mut queued: u64 = files.closed.iter().flatten().map(|batch| batch.bytes).sum();
        let free = procfs::free_disk_bytes(&self.directory).unwrap_or(u64::MAX);
        let capacity = queued.saturating_add(free).saturating_sub(self.disk_reserve_bytes).max(EXPORT_BYTES_MIN).min(self.bytes_max);
        while queued > capacity
            && let Some(oldest) = files.closed.iter_mut().rev().find_map(VecDeque::pop_front)
        {
            queued -= oldest.bytes;
            self.remove(oldest, DropReason::QueueFull);
        }
        self.publish(files);
        self.open_lines.store(0, Relaxed);
    }

    fn publish(&self, files: &Files) {
        for (has_closed, batches) in self.has_closed.iter().zip(&files.closed) {
            has_closed.store(!batches.is_empty(), Relaxed);
        }
    }

    fn path(&self, batch: &ExportBatch) -> PathBuf {
        self.directory.join(format!("{}-{}.ndjson", batch.sequence, batch.lines))
    }
}

impl DropReason {
    /// Every reason.
    pub const ALL: [Self; 3] = [Self::QueueFull, Self::Disk, Self::Refused];

    /// The value of the metric label.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::QueueFull => "queue_full",
            Self::Disk => "disk",
            Self::Refused => "refused",
        }
    }
}

impl ExportStage {
    /// Every stage, in order.
    pub const ALL: [Self; 3] = [Self::Fresh, Self::Search, Self::Retry];
}

impl ExportBatch {
    /// What the previous stage has left. A fresh batch is sent in full.
    pub fn refused(&self) -> Option<&RefusedParts> {
        self.refused.as_ref()
    }

    /// A number for the first line. Counting up from it gives the lines of consecutive batches increasing numbers.
    pub fn position(&self) -> u64 {
        self.sequence * EXPORT_BATCH_LINES_MAX
    }

    fn from_file(path: &Path) -> Option<Self> {
        let (sequence, lines) = path.file_name()?.to_str()?.strip_suffix(".ndjson")?.split_once('-')?;
        Some(Self { sequence: sequence.parse().ok()?, lines: lines.parse().ok()?, bytes: path.metadata().ok()?.len(), ..Self::default() })
    }
}

fn split_lines(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    bytes.split(|byte| *byte == b'\n').filter(|line| !line.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{limits::EXPORT_BYTES_MAX, tests::line};

    fn append(queue: &ExportQueue, numbers: Range<u64>) {
        for number in numbers {
            queue.append(&serde_json::to_vec(&LogEntry::Line(line("shop/web", number, None, "text"))).unwrap());
        }
        queue.flush();
    }

    #[track_caller]
    fn check_export(queue: &ExportQueue, expected: Range<u64>, dropped: u64) {
        let mut numbers = Vec::new();
        let sent_before = queue.counts().sent;
        while let Some((mut batch, entries)) = queue.take(ExportStage::Fresh).unwrap() {
            queue.settle(&mut batch, entries.len() as u64, 0);
            queue.finish(batch);
            numbers.extend(entries.iter().filter_map(|entry| if let LogEntry::Line(line) = entry { Some(line.at.0.0) } else { None }));
        }
        assert_eq!(numbers, Vec::from_iter(expected));
        assert_eq!(queue.counts(), ExportCounts { pending: 0, sent: sent_before + numbers.len() as u64, dropped });
        assert_eq!(fs::read_dir(&queue.directory).unwrap().count(), 0);
    }

    #[test]
    fn unfinished_batches_survive_a_failed_attempt_and_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let queue = ExportQueue::open(directory.path().to_owned(), EXPORT_BYTES_MAX);
        append(&queue, 0..10);
        queue.put_back(queue.take(ExportStage::Fresh).unwrap().unwrap().0);
        append(&queue, 10..20);
        check_export(&queue, 0..20, 0);

        append(&queue, 20..10_500);
        queue.append(b"{\"torn by a crash");
        assert!(queue.take(ExportStage::Fresh).unwrap().is_some());
        drop(queue);
        let queue = ExportQueue::open(directory.path().to_owned(), EXPORT_BYTES_MAX);
        append(&queue, 10_500..10_600);
        check_export(&queue, 20..10_600, 1);
    }

    #[test]
    fn a_full_queue_drops_and_counts_the_oldest_lines() {
        let directory = tempfile::tempdir().unwrap();
        // Holds two batches.
        let queue = ExportQueue::open(directory.path().to_owned(), 300_000);
        append(&queue, 0..1_000);
        let (mut partly_sent, _) = queue.take(ExportStage::Fresh).unwrap().unwrap();
        queue.settle(&mut partly_sent, 100, 1);
        queue.put_back(partly_sent);
        append(&queue, 1_000..5_000);
        check_export(&queue, 3_000..5_000, 2_900);
        assert_eq!(DropReason::ALL.map(|reason| queue.dropped(reason)), [2_899, 0, 1]);
    }

    #[test]
    fn fresh_batches_pass_refused_batches_and_displace_them_from_a_full_queue() {
        let directory = tempfile::tempdir().unwrap();
        // Holds two batches.
        let queue = ExportQueue::open(directory.path().to_owned(), 300_000);
        append(&queue, 0..2_000);
        for (stage, waiting) in [
            (ExportStage::Fresh, [true, true, false]),
            (ExportStage::Search, [true, false, true]),
            (ExportStage::Fresh, [false, true, true]),
        ] {
            queue.set_aside(queue.take(stage).unwrap().unwrap().0, RefusedParts { parts: Vec::new(), retry_at: Instant::now() });
            assert_eq!(ExportStage::ALL.map(|stage| queue.has_lines(stage)), waiting);
        }
        append(&queue, 2_000..4_000);
        assert_eq!(ExportStage::ALL.map(|stage| queue.has_lines(stage)), [true, false, false]);
        check_export(&queue, 2_000..4_000, 2_000);
        assert_eq!(queue.dropped(DropReason::QueueFull), 2_000);
    }

    #[test]
    fn a_disk_within_its_reserve_shrinks_the_queue() {
        let directory = tempfile::tempdir().unwrap();
        let queue = ExportQueue { disk_reserve_bytes: u64::MAX, ..ExportQueue::open(directory.path().to_owned(), EXPORT_BYTES_MAX) };
        append(&queue, 0..30_000);
        let bytes: u64 = fs::read_dir(directory.path()).unwrap().map(|file| file.unwrap().metadata().unwrap().len()).sum();
        assert!((EXPORT_BYTES_MIN / 2..=EXPORT_BYTES_MIN).contains(&bytes), "{bytes}");
        let dropped = queue.counts().dropped;
        check_export(&queue, dropped..30_000, dropped);
    }

    #[test]
    fn counts_lines_that_the_disk_loses_and_recovers() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("queue");
        fs::write(&path, "not a directory").unwrap();
        let queue = ExportQueue::open(path.clone(), EXPORT_BYTES_MAX);
        append(&queue, 0..5);
        fs::remove_file(&path).unwrap();
        append(&queue, 5..1_005);
        fs::remove_dir_all(&path).unwrap();
        append(&queue, 1_005..1_010);
        check_export(&queue, 1_005..1_010, 1_005);
        assert_eq!(queue.dropped(DropReason::Disk), 1_005);
    }
}
