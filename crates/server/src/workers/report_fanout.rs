//! Forwards worker reports to all other servers: each may lead soon, and all derive endpoints. Each server has a queue with the newest
//! report of every node, so that a slow server delays no other. Failed reports are not retried; the next one contains everything.
//! In a large cluster one message has the reports of many nodes.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, PoisonError},
};

use api::{
    node::Report,
    pace::Pace,
    peer::{REPORT_PATH, REPORTS_PATH},
};
use axum::{body::Body, http::Request};
use bytes::Bytes;
use control::views::liveness::pace_of;
use model::{id::NodeId, problem::chain};

use crate::{
    limits::{REPORT_SENDERS_MAX, REPORT_SENT_MAX, REPORTS_BYTES, REPORTS_EVERY},
    peers::{Lane, Peers},
    raft::replica::Replica,
};

pub(crate) struct ReportFanout {
    replica: Replica,
    peers: Arc<Peers>,
    /// The queues that are not empty.
    queues: Mutex<BTreeMap<NodeId, Queue>>,
}

/// The queue of one server.
#[derive(Debug, Default)]
struct Queue {
    /// Nodes with a report, the longest waiting first.
    order: VecDeque<NodeId>,
    reports: BTreeMap<NodeId, Bytes>,
    /// Running tasks that send from this queue.
    senders: usize,
}

impl Queue {
    fn push(&mut self, node: NodeId, report: Bytes) {
        if self.reports.insert(node, report).is_none() {
            self.order.push_back(node);
        }
    }

    fn pop(&mut self) -> Option<Bytes> {
        self.order.pop_front().and_then(|node| self.reports.remove(&node))
    }

    /// The longest waiting reports as a JSON list.
    fn pop_many(&mut self) -> Option<Bytes> {
        let mut list = [b"[", &*self.pop()?].concat();
        while list.len() < REPORTS_BYTES
            && let Some(report) = self.pop()
        {
            list.push(b',');
            list.extend_from_slice(&report);
        }
        list.push(b']');
        Some(list.into())
    }
}

impl ReportFanout {
    pub(crate) fn new(replica: Replica, peers: Arc<Peers>) -> Self {
        Self { replica, peers, queues: Mutex::default() }
    }

    /// Queues `report` for every other server.
    pub(crate) fn send(self: &Arc<Self>, report: &Report) {
        let state = self.replica.state();
        let mut others = state.servers().map(|server| server.id).filter(|server| *server != self.replica.node).peekable();
        if others.peek().is_none() {
            return;
        }
        let body = Bytes::from(serde_json::to_vec(report).expect("a report has string keys only"));
        let senders_max = if pace_of(&state) == Pace::Slow { 1 } else { REPORT_SENDERS_MAX };
        let mut queues = self.queues();
        for server in others {
            let queue = queues.entry(server).or_default();
            queue.push(report.node, body.clone());
            if queue.senders < senders_max {
                queue.senders += 1;
                // The task ends with the queue; each request has a deadline.
                tokio::spawn(self.clone().send_queued(server));
            }
        }
    }

    fn queues(&self) -> std::sync::MutexGuard<'_, BTreeMap<NodeId, Queue>> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The next message for `server`. `None` ends the sender that called.
    fn next(&self, server: NodeId, is_list: bool) -> Option<Bytes> {
        let mut queues = self.queues();
        let queue = queues.get_mut(&server)?;
        let report = if is_list { queue.pop_many() } else { queue.pop() };
        if report.is_none() {
            queue.senders -= 1;
            if queue.senders == 0 {
                queues.remove(&server);
            }
        }
        report
    }

    async fn send_queued(self: Arc<Self>, server: NodeId) {
        loop {
            let is_list = pace_of(&self.replica.state()) == Pace::Slow;
            let Some(report) = self.next(server, is_list) else { return };
            let request = Request::post(if is_list { REPORTS_PATH } else { REPORT_PATH })
                .header("content-type", "application/json")
                .body(Body::from(report));
            let request = request.expect("a constant path is one");
            if let Err(error) = self.peers.request(server.0, Lane::Calls, request, REPORT_SENT_MAX).await {
                tracing::debug!(node.id = server.0, error = %chain(&error), "cannot forward a report");
            }
            if is_list {
                tokio::time::sleep(REPORTS_EVERY).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_keeps_newest_report_of_each_node() {
        let mut queue = Queue::default();
        for (node, report) in [(2, "2a"), (1, "1a"), (2, "2b"), (3, "3a"), (1, "1b")] {
            queue.push(NodeId(node), Bytes::from_static(str::as_bytes(report)));
        }
        let sent: Vec<_> = std::iter::from_fn(|| queue.pop()).collect();
        assert_eq!(sent, ["2b", "1b", "3a"]);
        [(2, "2"), (1, "1")].into_iter().for_each(|(node, report)| queue.push(NodeId(node), report.into()));
        assert_eq!((queue.pop_many(), queue.pop_many()), (Some("[2,1]".into()), None));
    }
}
