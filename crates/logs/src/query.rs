//! Log queries. Owns the order of lines and the response stream; must never read a file that is being written.

use std::{
    collections::VecDeque,
    io::{BufRead, BufReader, Read},
    sync::Arc,
    time::Duration,
};

use api::{limits::KEEP_ALIVE, v1::LogEntry};
use bytes::Bytes;
use model::id::Timestamp;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    time::{Instant, sleep, timeout, timeout_at},
};

use crate::{
    filter::LogFilter,
    follow_buffer::{FollowEvent, Follower},
    limits::{QUERY_BYTES_MAX, QUERY_SLOT_HOLD_MAX, QUERY_SLOT_POLL_INTERVAL, QUERY_SLOT_WAIT_MAX},
    rotating_file::FileSnapshot,
    store::LogStore,
    writer::Snapshot,
};

/// Chunks queued for a slow reader: few, to limit memory.
const CHUNKS_WAITING_MAX: usize = 4;

/// A chunk is sent when it exceeds this size.
const CHUNK_BYTES: usize = 32 << 10;

impl LogStore {
    /// Streams the selected lines as NDJSON: existing ones in order of time, then new ones if the query follows. `None`
    /// when too many queries run.
    pub async fn query(self: &Arc<Self>, filter: LogFilter) -> Option<mpsc::Receiver<Bytes>> {
        let slot = timeout(QUERY_SLOT_WAIT_MAX, self.query_slots.clone().acquire_owned()).await.ok()?.ok()?;
        let filter = Arc::new(filter);
        let snapshot = self.snapshot(filter.clone()).await?;
        // Reserved for the report of dropped lines.
        let (chunks, answer) = mpsc::channel(CHUNKS_WAITING_MAX + 1);
        // Ends when the reader drops the receiver or the store is dropped.
        tokio::spawn(async move { stream(snapshot, filter, slot, chunks).await });
        Some(answer)
    }
}

async fn stream(snapshot: Snapshot, filter: Arc<LogFilter>, slot: OwnedSemaphorePermit, chunks: mpsc::Sender<Bytes>) -> Option<()> {
    let Snapshot { files, follower } = snapshot;
    let dropped_report = chunks.clone().reserve_owned().await.ok()?;
    let select = filter.clone();
    let mut past = tokio::task::spawn_blocking(move || read(files, &select)).await.ok()?.into_iter();
    tokio::select! {
        taken = send(&mut past, &chunks) => taken?,
        () = slot_expired(slot.semaphore()) => {
            let dropped = LogEntry::Dropped { lines: past.len() as u64, component: None, access: false };
            dropped_report.send((serde_json::to_string(&dropped).ok()? + "\n").into());
            return None;
        }
    }
    drop((dropped_report, slot));
    if filter.follow { follow(follower, &filter, chunks, KEEP_ALIVE).await } else { Some(()) }
}

/// Sends `lines` as fast as they are read. If the future is dropped, `lines` contains the unsent ones.
async fn send(lines: &mut std::vec::IntoIter<String>, chunks: &mpsc::Sender<Bytes>) -> Option<()> {
    while lines.len() > 0 {
        let room = chunks.reserve().await.ok()?;
        let mut chunk = Vec::new();
        while chunk.len() < CHUNK_BYTES
            && let Some(line) = lines.next()
        {
            chunk.extend_from_slice(line.as_bytes());
            chunk.push(b'\n');
        }
        room.send(chunk.into());
    }
    Some(())
}

/// Ready when a query has held its slot for its maximum time and no other slot is free. Slow readers may continue until
/// then.
async fn slot_expired(slots: &Semaphore) {
    sleep(QUERY_SLOT_HOLD_MAX).await;
    while slots.available_permits() > 0 {
        sleep(QUERY_SLOT_POLL_INTERVAL).await;
    }
}

/// Sends new lines, and an empty one when it has sent nothing for `keep_alive`, also while other components log.
async fn follow(mut follower: Follower, filter: &LogFilter, chunks: mpsc::Sender<Bytes>, keep_alive: Duration) -> Option<()> {
    let mut sent_at = Instant::now();
    loop {
        let next = tokio::select! {
            next = timeout_at(sent_at + keep_alive, follower.next()) => next,
            () = chunks.closed() => return None,
        };
        let mut line = match next {
            Err(_) => Vec::new(),
            // Encoding the flood of another component would make this follower miss its own lines.
            Ok(Some(FollowEvent::Entry(entry))) if matches!(&*entry, LogEntry::Line(line) if !filter.selects_component(Some(&line.component))) =>
            {
                continue;
            }
            Ok(Some(FollowEvent::Entry(entry))) => {
                let text = serde_json::to_string(&*entry).ok()?;
                if !filter.selects(&entry, &text) {
                    continue;
                }
                text.into_bytes()
            }
            Ok(Some(FollowEvent::Missed(lines))) => {
                serde_json::to_vec(&LogEntry::Dropped { lines, component: None, access: false }).ok()?
            }
            Ok(None) => return None,
        };
        line.push(b'\n');
        chunks.send(line.into()).await.ok()?;
        sent_at = Instant::now();
    }
}

/// Reads the selected lines of `files` in order of time; only the newest if they exceed the limits.
fn read(files: Vec<FileSnapshot>, filter: &LogFilter) -> Vec<String> {
    let mut lines: Vec<(Timestamp, String)> = Vec::new();
    for frozen in files {
        lines.extend(read_file(frozen, filter));
        lines.sort_by_key(|(at, _)| *at);
        // After each file, so that at most one file exceeds the limit in memory.
        let mut kept_bytes = 0;
        let kept = lines.iter().rev().take(filter.tail).take_while(|(_, line)| {
            kept_bytes += line.len();
            kept_bytes <= QUERY_BYTES_MAX
        });
        let first = lines.len() - kept.count();
        lines.drain(..first);
    }
    lines.into_iter().map(|(_, line)| line).collect()
}

fn read_file(frozen: FileSnapshot, filter: &LogFilter) -> VecDeque<(Timestamp, String)> {
    let mut lines = VecDeque::new();
    let mut bytes = 0;
    let mut last_at = Timestamp(0);
    for line in BufReader::new(frozen.file.take(frozen.bytes)).lines() {
        let Ok(line) = line else { break };
        // A line torn by a crash is skipped without an error.
        let Ok(entry) = serde_json::from_str::<LogEntry>(&line) else { continue };
        last_at = match &entry {
            LogEntry::Line(line) => line.at.0,
            LogEntry::Access(line) => line.at.0,
            LogEntry::Dropped { .. } | LogEntry::Absent { .. } => last_at,
        };
        if filter.selects(&entry, &line) {
            bytes += line.len();
            lines.push_back((last_at, line));
        }
        while lines.len() > filter.tail || bytes > QUERY_BYTES_MAX {
            bytes -= lines.pop_front().map_or(0, |(_, line)| line.len());
        }
    }
    lines
}

#[cfg(test)]
mod tests;
