//! Ends the uploads that a guest has answered and no longer reads. Each would keep its client's connection and buffers, which no limit of
//! the sandbox counts, for as long as the guest keeps its socket.

use std::sync::{Weak, atomic::AtomicBool};

use tokio::time::Instant;

use super::{limits::ANSWERED_UPLOAD_STALL_MAX, pipe::Pipe};

/// The HTTP/1.1 connections that the host may still write to.
#[derive(Default)]
pub(super) struct Uploads(Vec<Upload>);

struct Upload {
    to_guest: Pipe,
    /// Alive while the connection has a request, or can get one.
    users: Weak<AtomicBool>,
    read_bytes: u64,
    last_progress: Instant,
}

impl Uploads {
    pub(super) fn watch(&mut self, to_guest: Pipe, users: Weak<AtomicBool>, now: Instant) {
        self.0.push(Upload { to_guest, users, read_bytes: 0, last_progress: now });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn end_stalled(&mut self, now: Instant) {
        self.0.retain_mut(|upload| {
            let read_bytes = upload.to_guest.read_bytes();
            if read_bytes > upload.read_bytes || upload.users.strong_count() > 0 || !upload.to_guest.is_full() {
                (upload.read_bytes, upload.last_progress) = (read_bytes, now);
            } else if now >= upload.last_progress + ANSWERED_UPLOAD_STALL_MAX {
                upload.to_guest.close_reader();
            }
            upload.to_guest.is_open()
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::io::AsyncWriteExt as _;

    use super::{
        super::{limits::PIPE_BYTES_MAX, pipe},
        *,
    };

    #[tokio::test]
    async fn only_an_answered_upload_that_blocks_is_ended() {
        for (bytes, is_answered, stays) in [(PIPE_BYTES_MAX, true, false), (PIPE_BYTES_MAX, false, true), (1, true, true)] {
            let (_reader, mut writer) = pipe::one_way();
            writer.write_all(&vec![0; bytes]).await.unwrap();
            let (mut uploads, now, request) = (Uploads::default(), Instant::now(), Arc::default());
            uploads.watch(writer.0.clone(), if is_answered { Weak::new() } else { Arc::downgrade(&request) }, now);
            uploads.end_stalled(now + ANSWERED_UPLOAD_STALL_MAX / 2);
            assert!(writer.0.is_open());
            uploads.end_stalled(now + ANSWERED_UPLOAD_STALL_MAX);
            assert_eq!((writer.0.is_open(), uploads.is_empty()), (stays, !stays), "{bytes} {is_answered}");
        }
    }
}
