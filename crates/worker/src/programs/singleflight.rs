//! Concurrent calls with the same key share one run, which goes on when its callers are cancelled. Uses a `std` mutex
//! that is never held across an await.

use std::{
    collections::HashMap,
    hash::Hash,
    sync::{Arc, Weak},
};

use antidote::Mutex;
use tokio::{sync::watch, task::JoinSet};

/// Runs by key. Dropping this aborts them.
#[derive(Debug)]
pub struct SingleFlight<K, V> {
    runs: Arc<Mutex<Runs<K, V>>>,
}

#[derive(Debug)]
struct Runs<K, V> {
    results: HashMap<K, watch::Receiver<Option<V>>>,
    tasks: JoinSet<()>,
}

/// Removes a run when it ends or panics.
struct RemoveOnDrop<K: Eq + Hash, V>(Weak<Mutex<Runs<K, V>>>, K);

impl<K: Eq + Hash, V> Drop for RemoveOnDrop<K, V> {
    fn drop(&mut self) {
        if let Some(runs) = self.0.upgrade() {
            runs.lock().results.remove(&self.1);
        }
    }
}

impl<K, V> Default for SingleFlight<K, V> {
    fn default() -> Self {
        Self { runs: Arc::new(Mutex::new(Runs { results: HashMap::new(), tasks: JoinSet::new() })) }
    }
}

impl<K: Clone + Eq + Hash + Send + 'static, V: Clone + Send + Sync + 'static> SingleFlight<K, V> {
    /// The result of `work`, or of the run for `key` that has already started; none when that run panicked.
    pub async fn run<W>(&self, key: K, work: impl FnOnce() -> W) -> Option<V>
    where
        W: Future<Output = V> + Send + 'static,
    {
        let mut result = self.join_or_start(key, work);
        result.wait_for(Option::is_some).await.ok()?.clone()
    }

    fn join_or_start<W>(&self, key: K, work: impl FnOnce() -> W) -> watch::Receiver<Option<V>>
    where
        W: Future<Output = V> + Send + 'static,
    {
        let mut runs = self.runs.lock();
        // Ended tasks are removed here, so that the set stays as small as the number of concurrent runs.
        while runs.tasks.try_join_next().is_some() {}
        if let Some(result) = runs.results.get(&key) {
            return result.clone();
        }
        let (sender, result) = watch::channel(None);
        runs.results.insert(key.clone(), result.clone());
        let ended = RemoveOnDrop(Arc::downgrade(&self.runs), key);
        let work = work();
        runs.tasks.spawn(async move {
            let result = work.await;
            drop(ended);
            sender.send_replace(Some(result));
        });
        result
    }

    /// The number of runs.
    pub fn len(&self) -> usize {
        self.runs.lock().results.len()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn concurrent_calls_share_one_run_that_survives_cancellation() {
        let shared: SingleFlight<u8, u32> = SingleFlight::default();
        let runs = Arc::new(AtomicU32::new(0));
        let (go, gone) = oneshot::channel::<()>();
        let count = |runs: &Arc<AtomicU32>, wait: Option<oneshot::Receiver<()>>| {
            let runs = runs.clone();
            move || async move {
                if let Some(wait) = wait {
                    wait.await.unwrap();
                }
                runs.fetch_add(1, Ordering::Relaxed) + 1
            }
        };
        let mut first = Box::pin(shared.run(1, count(&runs, Some(gone))));
        assert!(futures_util::poll!(&mut first).is_pending());
        let mut second = Box::pin(shared.run(1, count(&runs, None)));
        assert!(futures_util::poll!(&mut second).is_pending());
        drop(first);
        go.send(()).unwrap();
        assert_eq!(second.await, Some(1));
        assert_eq!(shared.len(), 0);
        assert_eq!(shared.run(1, count(&runs, None)).await, Some(2), "a finished run is started again");
    }

    #[tokio::test]
    async fn panicked_run_returns_none_and_can_be_repeated() {
        let shared: SingleFlight<u8, u32> = SingleFlight::default();
        assert_eq!(shared.run(1, || async { panic!("on purpose") }).await, None);
        assert_eq!(shared.run(1, || async { 7 }).await, Some(7));
    }
}
