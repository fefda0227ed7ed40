//! Wakes the streams of workers. Writing to thousands of them takes a while, and heartbeats must not wait for that.

use std::{collections::BTreeMap, future::poll_fn, task::Poll, time::Duration};

use antidote::{Mutex, MutexGuard};
use api::{
    node::Scope,
    pace::{broadcast_pause_max, broadcast_window},
};
use control::views::scope::{Audience, Recipients};
use model::id::NodeId;
use tokio::{sync::watch, task::yield_now, time::Instant};

use crate::limits::{BROADCAST_PAUSE_FACTOR, WOKEN_AT_ONCE_MAX};

/// The streams of one kind, by node.
#[derive(Debug, Default)]
pub(crate) struct Broadcast {
    cluster: Streams,
    own: Streams,
}

#[derive(Debug, Default)]
struct Streams(Mutex<BTreeMap<NodeId, watch::Sender<()>>>);

impl Broadcast {
    pub(crate) fn subscribe(&self, node: NodeId, scope: Scope) -> watch::Receiver<()> {
        let streams = if scope == Scope::Own { &self.own } else { &self.cluster };
        streams.lock().entry(node).or_default().subscribe()
    }

    /// Also those that have left since the last broadcast to all.
    pub(crate) fn nodes(&self) -> usize {
        self.cluster.lock().len() + self.own.lock().len()
    }

    /// Wakes the streams of `audience`. Returns the pause until the next change may follow.
    pub(crate) async fn wake(&self, audience: &Audience) -> Duration {
        let streams = [self.cluster.of(&audience.cluster), self.own.of(&audience.own)].concat();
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
}

impl Streams {
    fn of(&self, recipients: &Recipients) -> Vec<watch::Sender<()>> {
        let mut streams = self.lock();
        match recipients {
            Recipients::Nodes(nodes) => nodes.iter().filter_map(|node| streams.get(node)).cloned().collect(),
            Recipients::All => {
                streams.retain(|_, stream| !stream.is_closed());
                streams.values().cloned().collect()
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, watch::Sender<()>>> {
        self.0.lock()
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
        let mut streams: Vec<_> =
            (0..100).map(|node| broadcast.subscribe(NodeId(node), if node < 10 { Scope::Own } else { Scope::Cluster })).collect();
        let woken = |streams: &[watch::Receiver<()>]| streams.iter().filter(|stream| stream.has_changed().expect("it is open")).count();
        let own = || Recipients::Nodes([NodeId(7), NodeId(70), NodeId(700)].into());
        broadcast.wake(&Audience { own: own(), ..Audience::default() }).await;
        assert_eq!(woken(&streams), 1);
        streams.truncate(90);
        broadcast.wake(&Audience { cluster: Recipients::All, own: own() }).await;
        assert_eq!((woken(&streams), broadcast.nodes()), (81, 90));
    }
}
