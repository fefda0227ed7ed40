//! The pause after a change that goes to all workers. Writing to thousands of them takes a while, and a server that never runs out of
//! changes must still have time for heartbeats and plans.

use std::{
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use api::pace::{broadcast_pause_max, broadcast_window};
use tokio::time::{Instant, sleep, sleep_until};

use crate::limits::{BROADCAST_CHECK_EVERY, BROADCAST_PAUSE_FACTOR};

/// Counts the streams that have taken the last change.
#[derive(Debug, Default)]
pub(crate) struct Broadcast(AtomicUsize);

impl Broadcast {
    pub(crate) fn note_taken(&self) {
        self.0.fetch_add(1, Relaxed);
    }

    /// Calls `wake`, which wakes `streams`, and returns when the next change may follow.
    pub(crate) async fn send(&self, streams: usize, wake: impl FnOnce()) {
        let (begin, window, longest) = (Instant::now(), broadcast_window(streams), broadcast_pause_max(streams));
        self.0.store(0, Relaxed);
        wake();
        let mut took = Duration::ZERO;
        // A few workers that read slowly do not delay the others.
        while longest > window && self.0.load(Relaxed) < streams * 9 / 10 && took * BROADCAST_PAUSE_FACTOR < longest {
            sleep(BROADCAST_CHECK_EVERY).await;
            took = begin.elapsed();
        }
        let pause = (took * BROADCAST_PAUSE_FACTOR).clamp(window, longest);
        // Timers count in milliseconds.
        if pause >= Duration::from_millis(1) {
            sleep_until(begin + pause).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn pauses_longer_when_the_streams_take_long() {
        let pause = async |streams: usize, taken_after_ms: u64| {
            let (broadcast, begin) = (Broadcast::default(), Instant::now());
            let take = async {
                sleep(Duration::from_millis(taken_after_ms)).await;
                (0..streams).for_each(|_| broadcast.note_taken());
                std::future::pending().await
            };
            tokio::select! {
                biased;
                () = broadcast.send(streams, || ()) => begin.elapsed().as_millis(),
                never = take => never,
            }
        };
        assert_eq!(pause(3, 500).await, 0);
        assert_eq!(pause(40, 500).await, 6);
        assert_eq!(pause(2_000, 15).await, 250);
        assert_eq!(pause(2_000, 195).await, 1_200);
        assert_eq!(pause(2_000, 60_000).await, 2_000);
    }
}
