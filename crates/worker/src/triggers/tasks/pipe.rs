//! The output of a run on its way to its reader. It stays until it is acknowledged, or until the reader is dropped, which is always reported.

use std::{collections::VecDeque, sync::Arc};

use antidote::{Mutex, MutexGuard};
use api::v1::{LogStream, OutputChunk, OutputPosition};
use data_encoding::{BASE64, HEXLOWER};
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};

use crate::limits::{RUN_OUTPUT_BYTES, RUN_OUTPUT_BYTES_MAX, RUN_OUTPUT_CHUNK_BYTES, RUN_READER_STALL_MAX};

/// What a chunk takes beside its data, in memory and in an answer.
const CHUNK_OVERHEAD_BYTES: usize = 160;

/// Shared by the slots of one run on this node.
pub(super) struct Pipe {
    source: String,
    buffer: Mutex<Buffer>,
    shrunk: Notify,
}

struct Buffer {
    chunks: VecDeque<Chunk>,
    /// The number of the first one.
    first: u64,
    bytes: usize,
    /// The last read, or when output began to wait.
    waits_since: Instant,
    is_closed: bool,
    lost: Option<String>,
}

struct Chunk {
    attempt: Arc<str>,
    stream: LogStream,
    data: Vec<u8>,
    continues: bool,
    /// Nothing is added to what the reader may have.
    is_sent: bool,
}

impl Pipe {
    pub(super) fn new() -> Self {
        let buffer = Buffer { chunks: VecDeque::new(), first: 1, bytes: 0, waits_since: Instant::now(), is_closed: false, lost: None };
        Self { source: HEXLOWER.encode(&transport::random::<8>()), buffer: Mutex::new(buffer), shrunk: Notify::new() }
    }

    pub(super) fn write(&self, attempt: &Arc<str>, stream: LogStream, data: &[u8], continues: bool) {
        let buffer = &mut *self.lock();
        if buffer.is_closed {
            return;
        }
        if buffer.chunks.is_empty() {
            buffer.waits_since = Instant::now();
        }
        buffer.bytes += data.len();
        match buffer.chunks.back_mut() {
            Some(last)
                if !last.is_sent && (&last.attempt, last.stream) == (attempt, stream) && last.data.len() < RUN_OUTPUT_CHUNK_BYTES =>
            {
                last.data.extend_from_slice(data);
                last.continues = continues;
            }
            _ => {
                buffer.chunks.push_back(Chunk { attempt: attempt.clone(), stream, data: data.to_vec(), continues, is_sent: false });
                buffer.bytes += CHUNK_OVERHEAD_BYTES;
            }
        }
    }

    pub(super) fn has_room(&self) -> bool {
        self.lock().bytes < RUN_OUTPUT_BYTES
    }

    /// Forgets what is `acknowledged`, and returns the next chunks until they have `bytes`.
    pub(super) fn read(&self, acknowledged: &[OutputPosition], bytes: usize) -> Vec<OutputChunk> {
        let buffer = &mut *self.lock();
        buffer.waits_since = Instant::now();
        let last = acknowledged.iter().find(|position| position.source == self.source).map_or(0, |position| position.number);
        while let Some(chunk) = buffer.chunks.pop_front_if(|chunk| chunk.is_sent && buffer.first <= last) {
            buffer.first += 1;
            buffer.bytes -= chunk.data.len() + CHUNK_OVERHEAD_BYTES;
        }
        self.shrunk.notify_waiters();
        let (mut chunks, mut size) = (Vec::new(), 0);
        for (number, chunk) in (buffer.first..).zip(&mut buffer.chunks) {
            chunk.is_sent = true;
            chunks.push(OutputChunk {
                position: OutputPosition { source: self.source.clone(), number },
                attempt: chunk.attempt.to_string(),
                stream: chunk.stream,
                data_base64: BASE64.encode(&chunk.data),
                continues: chunk.continues,
            });
            size += chunk.data.len() + CHUNK_OVERHEAD_BYTES;
            if size >= bytes {
                break;
            }
        }
        chunks
    }

    /// Waits until the reader has all that was written so far, or is gone.
    pub(super) async fn flush(&self) {
        let mut end = None;
        loop {
            let shrunk = self.shrunk.notified();
            let stalls_at = {
                let buffer = self.lock();
                if buffer.is_closed || buffer.first >= *end.get_or_insert(buffer.first + buffer.chunks.len() as u64) {
                    return;
                }
                buffer.waits_since + RUN_READER_STALL_MAX
            };
            let _ = timeout_at(stalls_at, shrunk).await;
        }
    }

    /// The reader has left.
    pub(super) fn close(&self) {
        self.discard(&mut self.lock());
    }

    /// What the reader lacks, if it was dropped.
    pub(super) fn lost(&self) -> Option<String> {
        self.lock().lost.clone()
    }

    /// Drops a reader that has stalled.
    fn lock(&self) -> MutexGuard<'_, Buffer> {
        let mut buffer = self.buffer.lock();
        let why = match () {
            () if buffer.bytes > RUN_OUTPUT_BYTES_MAX => "a task has not waited for the reader",
            () if buffer.bytes > 0 && buffer.waits_since.elapsed() >= RUN_READER_STALL_MAX => "the reader read nothing for a minute",
            () => return buffer,
        };
        buffer.lost = Some(format!("everything after the last line that was shown: {why}"));
        self.discard(&mut buffer);
        buffer
    }

    fn discard(&self, buffer: &mut Buffer) {
        (buffer.chunks, buffer.bytes, buffer.is_closed) = (VecDeque::new(), 0, true);
        self.shrunk.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(pipe: &Pipe, data: &[u8]) {
        pipe.write(&"1.0.1".into(), LogStream::Stdout, data, false);
    }

    #[tokio::test(start_paused = true)]
    async fn output_comes_again_until_it_is_acknowledged() {
        let pipe = Pipe::new();
        // A task may be silent for long.
        tokio::time::sleep(2 * RUN_READER_STALL_MAX).await;
        write(&pipe, b"a\n");
        let first = pipe.read(&[], 1_000);
        write(&pipe, b"b\n");
        let both = pipe.read(&[OutputPosition { source: "another".to_owned(), number: 9 }], 1_000);
        assert_eq!((both.len(), &both[0]), (2, &first[0]));
        assert_eq!(pipe.read(std::slice::from_ref(&both[0].position), 1_000), both[1..]);
        tokio::join!(pipe.flush(), async { pipe.read(std::slice::from_ref(&both[1].position), 1_000) });
        assert_eq!(pipe.lost(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_task_waits_a_minute_for_a_stalled_reader() {
        let (pipe, begin) = (Pipe::new(), Instant::now());
        write(&pipe, &vec![0; RUN_OUTPUT_BYTES]);
        assert!(!pipe.has_room());
        pipe.flush().await;
        assert_eq!(begin.elapsed(), RUN_READER_STALL_MAX);
        assert!(pipe.has_room() && pipe.lost().is_some());
    }
}
