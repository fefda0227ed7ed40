//! Wakes the streams of workers. Writing to thousands of them takes a while, and heartbeats must not wait for that.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::poll_fn,
    sync::{Mutex, MutexGuard, PoisonError},
    task::Poll,
    time::Duration,
};

use api::pace::{broadcast_pause_max, broadcast_window};
use model::id::NodeId;
use tokio::{sync::watch, task::yield_now, time::Instant};

use crate::limits::{BROADCAST_PAUSE_FACTOR, WOKEN_AT_ONCE_MAX};

/// The streams of one kind, by node.
#[derive(Debug, Default)]
pub(crate) struct Broadcast(Mutex<BTreeMap<NodeId, watch::Sender<()>>>);

impl Broadcast {
    pub(crate) fn subscribe(&self, node: NodeId) -> watch::Receiver<()> {
        self.streams().entry(node).or_default().subscribe()
    }

    /// Also those that have left since the last broadcast to all.
    pub(crate) fn nodes(&self) -> usize {
        self.streams().len()
    }

    /// Wakes the streams of `nodes`, or all. Returns the pause until the next change may follow.
    pub(crate) async fn wake(&self, nodes: Option<&BTreeSet<NodeId>>) -> Duration {
        let streams: Vec<_> = {
            let mut streams = self.streams();
            match nodes {
                Some(nodes) => nodes.iter().filter_map(|node| streams.get(node)).cloned().collect(),
                None => {
                    streams.retain(|_, stream| !stream.is_closed());
                    streams.values().cloned().collect()
                }
            }
        };
        let begin = Instant::now();
        for (number, stream) in streams.iter().enumerate() {
            if number > 0 && number % WOKEN_AT_ONCE_MAX == 0 {
                // These write before the next ones wake, and after the requests that have come.
                queue_last().await;
                yield_now().await;
            }
            stream.send_replace(());
        }
        pause(streams.len(), begin.elapsed())
    }

    fn streams(&self) -> MutexGuard<'_, BTreeMap<NodeId, watch::Sender<()>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Lets the tasks run that are ready on this thread. After `yield_now` alone, which looks for requests, a task is ahead of them.
async fn queue_last() {
    let mut is_queued = false;
    poll_fn(|context| {
        if std::mem::replace(&mut is_queued, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// The pause after a broadcast to `streams` that `took` this long.
fn pause(streams: usize, took: Duration) -> Duration {
    (took * BROADCAST_PAUSE_FACTOR).clamp(broadcast_window(streams), broadcast_pause_max(streams)).saturating_sub(took)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_longer_when_the_streams_take_long() {
        for (streams, took_ms, expected_ms) in
            [(3, 0, 0), (40, 1, 5), (40, 500, 0), (2_000, 20, 230), (2_000, 200, 600), (2_000, 900, 1_100)]
        {
            assert_eq!(pause(streams, Duration::from_millis(took_ms)).as_millis(), expected_ms, "{streams} streams in {took_ms} ms");
        }
    }

    #[tokio::test]
    async fn wakes_the_named_streams_or_all_and_forgets_closed_ones() {
        let broadcast = Broadcast::default();
        let mut streams: Vec<_> = (0..100).map(|node| broadcast.subscribe(NodeId(node))).collect();
        let woken = |streams: &[watch::Receiver<()>]| streams.iter().filter(|stream| stream.has_changed().expect("it is open")).count();
        broadcast.wake(Some(&[NodeId(7), NodeId(700)].into())).await;
        assert_eq!(woken(&streams), 1);
        streams.truncate(90);
        broadcast.wake(None).await;
        assert_eq!((woken(&streams), broadcast.nodes()), (90, 90));
    }
}
