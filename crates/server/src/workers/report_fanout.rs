//! Forwards worker reports to all other servers: each may lead soon, and all derive endpoints. Each server has a queue with the newest
//! report of every node, so that a slow server delays no other. Failed reports are not retried; the next one contains everything.
//! In a large cluster one message has the reports of many nodes. An unchanged report is forwarded as its number, and completely to
//! the servers that do not know that number.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use antidote::Mutex;
use api::{
    node::{Report, UnchangedReport},
    pace::Pace,
    peer::{Introduction, REPORT_PATH, REPORTS_PATH, UNCHANGED_PATH},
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
    /// The last report of each worker that has reported to this server.
    accepted: Mutex<BTreeMap<NodeId, Arc<AcceptedReport>>>,
}

/// What a server needs of a report when it is repeated.
pub(crate) struct AcceptedReport {
    id: UnchangedReport,
    body: Bytes,
    pub(crate) introduction: Option<Introduction>,
    /// The version of the authorities that the worker trusts.
    pub(crate) authorities: Option<u64>,
}

enum Message {
    Reports(Bytes),
    Unchanged(Vec<UnchangedReport>),
}

/// The queue of one server.
#[derive(Debug, Default)]
struct Queue {
    /// Nodes with a report, the longest waiting first.
    order: VecDeque<NodeId>,
    reports: BTreeMap<NodeId, Bytes>,
    unchanged: BTreeMap<NodeId, UnchangedReport>,
    /// Running tasks that send from this queue.
    senders: usize,
}

impl Queue {
    fn push(&mut self, node: NodeId, report: Bytes) {
        self.unchanged.remove(&node);
        if self.reports.insert(node, report).is_none() {
            self.order.push_back(node);
        }
    }

    fn pop(&mut self) -> Option<Bytes> {
        self.order.pop_front().and_then(|node| self.reports.remove(&node))
    }

    fn pop_unchanged(&mut self) -> Option<Message> {
        (!self.unchanged.is_empty()).then(|| Message::Unchanged(std::mem::take(&mut self.unchanged).into_values().collect()))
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
        Self { replica, peers, queues: Mutex::default(), accepted: Mutex::default() }
    }

    /// Queues `report` for every other server.
    pub(crate) fn send(self: &Arc<Self>, report: &Report) {
        let (&Report { node, pid, sequence, .. }, state) = (report, self.replica.state());
        let body = Bytes::from(serde_json::to_vec(report).expect("a report has string keys only"));
        let (introduction, authorities) = (report.introduction.clone(), report.authorities.as_ref().map(|held| held.version));
        let mut accepted = self.accepted.lock();
        accepted.insert(
            node,
            Arc::new(AcceptedReport { id: UnchangedReport { node, pid, sequence }, body: body.clone(), introduction, authorities }),
        );
        if accepted.len() > 2 * state.worker_count() {
            accepted.retain(|node, _| state.node(*node).is_some());
        }
        drop(accepted);
        self.queue_for_others(|queue| queue.push(node, body.clone()));
    }

    /// The report that `id` stands for, if it was the last one that its worker has sent to this server.
    pub(crate) fn accepted(&self, id: UnchangedReport) -> Option<Arc<AcceptedReport>> {
        self.accepted.lock().get(&id.node).filter(|accepted| accepted.id == id).cloned()
    }

    /// Tells every other server that a report is still true.
    pub(crate) fn repeat(self: &Arc<Self>, id: UnchangedReport) {
        self.queue_for_others(|queue| _ = queue.unchanged.insert(id.node, id));
    }

    fn queue_for_others(self: &Arc<Self>, add: impl Fn(&mut Queue)) {
        let state = self.replica.state();
        let senders_max = if pace_of(&state) == Pace::Slow { 1 } else { REPORT_SENDERS_MAX };
        let mut queues = self.queues.lock();
        for server in state.servers().map(|server| server.id).filter(|server| *server != self.replica.node) {
            let queue = queues.entry(server).or_default();
            add(queue);
            if queue.senders < senders_max {
                queue.senders += 1;
                // The task ends with the queue; each request has a deadline.
                tokio::spawn(self.clone().send_queued(server));
            }
        }
    }

    /// The next messages for `server`. An empty list ends the sender that called.
    fn next(&self, server: NodeId, is_list: bool) -> Vec<Message> {
        let mut queues = self.queues.lock();
        let Some(queue) = queues.get_mut(&server) else { return Vec::new() };
        let reports = if is_list { queue.pop_many() } else { queue.pop() };
        let messages: Vec<Message> = reports.map(Message::Reports).into_iter().chain(queue.pop_unchanged()).collect();
        if messages.is_empty() {
            queue.senders -= 1;
            if queue.senders == 0 {
                queues.remove(&server);
            }
        }
        messages
    }

    async fn send_queued(self: Arc<Self>, server: NodeId) {
        loop {
            let is_list = pace_of(&self.replica.state()) == Pace::Slow;
            let messages = self.next(server, is_list);
            if messages.is_empty() {
                return;
            }
            for message in messages {
                match message {
                    Message::Reports(body) => self.send_reports(server, if is_list { REPORTS_PATH } else { REPORT_PATH }, body).await,
                    Message::Unchanged(ids) => self.send_unchanged(server, ids).await,
                }
            }
            if is_list {
                tokio::time::sleep(REPORTS_EVERY).await;
            }
        }
    }

    async fn send_reports(&self, server: NodeId, path: &str, body: Bytes) {
        if let Err(error) = self.peers.request(server.0, Lane::Calls, post(path, body), REPORT_SENT_MAX).await {
            tracing::debug!(node.id = server.0, error = %chain(&error), "cannot forward a report");
        }
    }

    /// A server that has restarted or missed a report gets it completely.
    async fn send_unchanged(&self, server: NodeId, mut ids: Vec<UnchangedReport>) {
        let request = post(UNCHANGED_PATH, serde_json::to_vec(&ids).expect("a report has string keys only").into());
        if let Ok(unknown) = self.peers.request_json::<BTreeSet<NodeId>>(server.0, Lane::Calls, request, REPORT_SENT_MAX).await {
            ids.retain(|id| unknown.contains(&id.node));
        }
        let complete: Vec<_> = ids.into_iter().filter_map(|id| self.accepted(id)).collect();
        // The queue exists while this sender runs.
        let mut queues = self.queues.lock();
        let Some(queue) = queues.get_mut(&server) else { return };
        for report in complete {
            if !queue.reports.contains_key(&report.id.node) {
                queue.push(report.id.node, report.body.clone());
            }
        }
    }
}

fn post(path: &str, json: Bytes) -> Request<Body> {
    Request::post(path).header("content-type", "application/json").body(Body::from(json)).expect("a constant path is one")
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
