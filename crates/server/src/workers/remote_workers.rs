//! The workers of other nodes that follow this server. Counts them, and asks some to move while there are too many.

use std::{collections::BTreeMap, sync::Arc, time::Instant};

use antidote::Mutex;
use model::id::NodeId;

use crate::limits::SHED_EVERY;

/// Clones share the count.
#[derive(Debug, Default, Clone)]
pub(crate) struct RemoteWorkerCount(Arc<Mutex<Following>>);

#[derive(Debug, Default)]
struct Following {
    /// Open assignment streams. A worker that reconnects may have two for a while.
    streams: BTreeMap<NodeId, usize>,
    last_check: Option<Instant>,
}

/// Counts its worker until it is dropped.
#[derive(Debug)]
pub(crate) struct CountedStream(RemoteWorkerCount, NodeId);

/// What the servers of a cluster share.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ClusterSize {
    /// Also those that are down: a worker moves only to a server that answers.
    pub(crate) servers: usize,
    /// The workers without a control plane that are not silent.
    pub(crate) workers: usize,
}

impl RemoteWorkerCount {
    pub(crate) fn count(&self, node: NodeId) -> CountedStream {
        *self.0.lock().streams.entry(node).or_default() += 1;
        CountedStream(self.clone(), node)
    }

    pub(crate) fn connected(&self) -> usize {
        self.0.lock().streams.len()
    }

    /// Whether `node` should move: then the number of workers that its next server must be below. Asks one worker per [`SHED_EVERY`].
    pub(crate) fn ask_to_move(&self, node: NodeId, now: Instant, size: impl FnOnce() -> ClusterSize) -> Option<u32> {
        let mut following = self.0.lock();
        if !following.streams.contains_key(&node) || following.last_check.is_some_and(|last| now < last + SHED_EVERY) {
            return None;
        }
        following.last_check = Some(now);
        let connected = following.streams.len();
        drop(following);
        exceeded_share(connected, size()).and_then(|share| share.try_into().ok())
    }
}

impl Drop for CountedStream {
    fn drop(&mut self) {
        let mut following = self.0.0.lock();
        let streams = following.streams.entry(self.1).or_insert(1);
        *streams -= 1;
        if *streams == 0 {
            following.streams.remove(&self.1);
        }
    }
}

/// The share of a server, rounded up, if `connected` is more than a tenth above it. Workers move only from above the share to below it,
/// so moves end. The margin is less than what the loss of one of seven servers adds to the others, so one that returns gets workers back.
fn exceeded_share(connected: usize, size: ClusterSize) -> Option<usize> {
    let share = size.workers.max(connected).div_ceil(size.servers.max(1));
    (connected > share + share / 10).then_some(share)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `before` has the workers of each server that is up.
    fn check(servers: usize, before: &[usize], expected: &[usize]) {
        let size = ClusterSize { servers, workers: before.iter().sum() };
        let mut counts = before.to_vec();
        for turn in 0..size.workers * servers {
            let from = turn % counts.len();
            let to = (0..counts.len()).min_by_key(|server| counts[*server]).expect("a server");
            if exceeded_share(counts[from], size).is_some_and(|share| counts[to] < share) {
                counts[from] -= 1;
                counts[to] += 1;
            }
        }
        assert_eq!(counts, expected, "from {before:?}");
    }

    #[test]
    fn shedding_fills_empty_servers_and_ends() {
        check(1, &[40], &[40]);
        check(3, &[1, 0, 0], &[1, 0, 0]);
        check(3, &[3, 0, 0], &[1, 1, 1]);
        check(3, &[40, 0, 0], &[15, 13, 12]);
        check(3, &[20, 20, 0], &[15, 15, 10]);
        check(3, &[15, 14, 11], &[15, 14, 11]);
        check(5, &[10, 10, 10, 10, 0], &[8; 5]);
        // One server is down.
        check(3, &[22, 18], &[22, 18]);
        check(3, &[40, 0], &[26, 14]);
    }

    #[test]
    fn counts_each_worker_once_and_asks_one_at_a_time() {
        let workers = RemoteWorkerCount::default();
        let [first, again, _second] = [1, 1, 2].map(|node| workers.count(NodeId(node)));
        let begin = Instant::now();
        let ask = |node, at| workers.ask_to_move(NodeId(node), at, || ClusterSize { servers: 3, workers: 3 });
        assert_eq!([ask(3, begin), ask(1, begin), ask(2, begin), ask(2, begin + SHED_EVERY)], [None, Some(1), None, Some(1)]);
        drop(first);
        assert_eq!(workers.connected(), 2);
        drop(again);
        assert_eq!(workers.connected(), 1);
    }
}
