//! Write timeout of HTTP/2 streams. On HTTP/1 a stalled client blocks its socket, which `guarded_io.rs` detects; on
//! HTTP/2 the socket stays active while the window of one stream is closed, and a component would wait forever. Must
//! never know what a body contains.

use std::{
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::Poll,
    time::Duration,
};

use tokio::time::Instant;

tokio::task_local! {
    /// Set in the task of an HTTP/2 stream.
    static PROGRESS: Arc<WriteProgress>;
}

/// When the stream last received a frame without polling for the next one.
#[derive(Debug)]
struct WriteProgress {
    started: Instant,
    /// Milliseconds after `started`, plus one; zero while the stream waits for the component.
    last_frame_ms: AtomicU64,
}

impl WriteProgress {
    fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// How long the client has read nothing.
    fn stalled_for(&self) -> Duration {
        match self.last_frame_ms.load(Ordering::Relaxed) {
            0 => Duration::ZERO,
            last_frame => Duration::from_millis(self.now_ms().saturating_sub(last_frame - 1)),
        }
    }
}

/// Runs one stream, and drops it when its client reads nothing for `limit`.
pub(crate) async fn enforce(stream: impl Future, limit: Duration) {
    let progress = Arc::new(WriteProgress { started: Instant::now(), last_frame_ms: AtomicU64::new(0) });
    let stalled = async {
        loop {
            tokio::time::sleep(limit.saturating_sub(progress.stalled_for()).max(Duration::from_millis(1))).await;
            if progress.stalled_for() >= limit {
                return;
            }
        }
    };
    tokio::select! {
        biased;
        _ = PROGRESS.scope(progress.clone(), stream) => {}
        () = stalled => {}
    }
}

/// Records the result of polling a response body: a frame to send, or nothing yet.
pub(crate) fn record_poll<T>(polled: &Poll<Option<T>>) {
    let _ = PROGRESS.try_with(|progress| {
        let last_frame = if matches!(polled, Poll::Ready(Some(_))) { progress.now_ms() + 1 } else { 0 };
        progress.last_frame_ms.store(last_frame, Ordering::Relaxed);
    });
}
