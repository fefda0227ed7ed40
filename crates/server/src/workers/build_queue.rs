//! Builds large assignment parts one at a time on a blocking thread, so that they do not delay heartbeats.
//!
//! The thread takes the waiting builds in batches. A busy runtime may need 100 ms to schedule a task, so returning to the runtime
//! after each build would keep the workers of a failed server waiting for minutes.

use tokio::sync::{mpsc, oneshot};

use crate::limits::BUILD_BATCH_MAX;

type Build = Box<dyn FnOnce() + Send>;

#[derive(Debug)]
pub(super) struct BuildQueue(mpsc::Sender<Build>);

impl BuildQueue {
    /// Spawns a task that ends when the queue is dropped.
    pub(super) fn start() -> Self {
        let (sender, mut receiver) = mpsc::channel::<Build>(BUILD_BATCH_MAX);
        tokio::spawn(async move {
            let mut waiting = Vec::new();
            while receiver.recv_many(&mut waiting, BUILD_BATCH_MAX).await > 0 {
                let batch = std::mem::take(&mut waiting);
                // After a panic, the remaining builds of the batch are dropped, and their workers reconnect.
                let _ = tokio::task::spawn_blocking(move || batch.into_iter().for_each(|build| build())).await;
            }
        });
        Self(sender)
    }

    /// Runs `build` in its turn, unless the caller has stopped waiting. Returns `None` after a panic, or while the runtime shuts down.
    pub(super) async fn run<T: Send + 'static>(&self, build: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let (sender, result) = oneshot::channel();
        let queued: Build = Box::new(move || {
            if !sender.is_closed() {
                let _ = sender.send(build());
            }
        });
        self.0.send(queued).await.ok()?;
        result.await.ok()
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::mpsc::channel, time::Duration};

    use futures_util::{FutureExt, future::join_all};

    use super::*;

    #[tokio::test]
    async fn waiting_builds_finish_in_order_while_the_runtime_is_busy() {
        let (queue, (sender, finished)) = (BuildQueue::start(), channel());
        let mut builds = Vec::new();
        for number in 0..8 {
            let sender = sender.clone();
            builds.push(Box::pin(queue.run(move || sender.send(number).unwrap())));
            assert!(builds[number].as_mut().now_or_never().is_none());
        }
        builds.remove(0).await.unwrap();
        for number in 0..8 {
            // This blocks the only thread of the runtime.
            assert_eq!(finished.recv_timeout(Duration::from_secs(60)), Ok(number));
        }
    }

    #[tokio::test]
    async fn callers_of_a_full_queue_wait_for_their_own_results() {
        let (queue, numbers) = (BuildQueue::start(), 0..3 * BUILD_BATCH_MAX);
        let results = join_all(numbers.clone().map(|number| queue.run(move || number))).await;
        assert_eq!(results, numbers.map(Some).collect::<Vec<_>>());
    }

    #[tokio::test]
    async fn skips_the_build_of_a_closed_stream() {
        let (queue, (sender, finished)) = (BuildQueue::start(), channel());
        assert!(queue.run(move || sender.send(())).now_or_never().is_none());
        assert_eq!(queue.run(|| 7).await, Some(7));
        assert!(finished.try_recv().is_err());
    }

    #[tokio::test]
    async fn continues_after_a_panic() {
        let queue = BuildQueue::start();
        assert_eq!(queue.run::<()>(|| panic!("the build fails")).await, None);
        assert_eq!(queue.run(|| 7).await, Some(7));
    }
}
