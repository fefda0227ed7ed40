//! Threads for the connections of other servers. A runtime runs its tasks in turn, and thousands of workers can keep a heartbeat of the
//! leader waiting for seconds. While workers are few, nothing moves and no thread exists.

use std::sync::{Arc, OnceLock};

use tokio::runtime::{Builder, Runtime};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

/// One for consensus, while the other parses forwarded reports.
const THREADS: usize = 2;

/// Clones share the threads, which end with the last one.
#[derive(Debug, Clone, Default)]
pub(super) struct PriorityThreads(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    runtime: OnceLock<Option<Runtime>>,
    started: CancellationToken,
}

impl PriorityThreads {
    /// Starts the threads, unless they run. Every future of [`Self::run`] moves there.
    pub(super) fn start(&self) {
        self.0.runtime.get_or_init(|| {
            let runtime = Builder::new_multi_thread().worker_threads(THREADS).thread_name("servers").enable_all().build();
            runtime.inspect_err(|error| tracing::warn!(error = %error, "cannot start threads for the connections of servers")).ok()
        });
        self.0.started.cancel();
    }

    /// Runs `future` in the calling task until the threads start, and then on them, as the tasks that it spawns.
    pub(super) async fn run(self, future: impl Future<Output = ()> + Send + 'static) {
        let mut future = Box::pin(future);
        if self.0.started.run_until_cancelled(&mut future).await.is_some() {
            return;
        }
        match self.0.runtime.get().and_then(Option::as_ref) {
            // A panic was reported when it happened.
            Some(runtime) => drop(AbortOnDropHandle::new(runtime.spawn(future)).await),
            None => future.await,
        }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        // Waiting for them is not allowed in a task.
        if let Some(runtime) = self.runtime.take().flatten() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn a_running_future_moves_when_the_threads_start() {
        let threads = PriorityThreads::default();
        let ((ask, mut questions), (tell, mut names)) = (mpsc::channel(1), mpsc::channel(1));
        let running = tokio::spawn(threads.clone().run(async move {
            while questions.recv().await.is_some() {
                tell.send(std::thread::current().name().map(str::to_owned)).await.expect("the test listens");
            }
        }));
        let mut has_moved = async || {
            ask.send(()).await.expect("the future runs");
            names.recv().await.expect("it answers").as_deref() == Some("servers")
        };
        assert!(!has_moved().await);
        threads.start();
        // The first answer may precede the move.
        assert!(has_moved().await || has_moved().await);
        drop(ask);
        running.await.expect("it ends with the future");
    }
}
