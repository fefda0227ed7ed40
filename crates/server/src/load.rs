//! Forwards the load reports of workers to the leader, whose autoscaler needs them. Groups reports of a short interval.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use api::{
    load::LoadReport,
    peer::{LOADS_PATH, QUIET_NODES_HEADER},
};
use axum::{body::Body, http::Request};
use consensus::Leadership;
use control::views::load::LoadReports;
use model::{id::NodeId, problem::chain};
use tokio::sync::Notify;

use crate::{
    clock,
    limits::{LOADS_EVERY, LOADS_SENT_MAX},
    metrics::Metrics,
    peers::{Lane, Peers},
    replica::Replica,
};

pub(crate) struct LoadForwarder {
    /// The latest reports; complete on the leader.
    pub(crate) reports: LoadReports,
    replica: Replica,
    peers: Arc<Peers>,
    metrics: Metrics,
    /// The newest report of each node that was not sent yet.
    unsent: Mutex<BTreeMap<NodeId, LoadReport>>,
    news: Notify,
}

impl LoadForwarder {
    pub(crate) fn new(replica: Replica, peers: Arc<Peers>, metrics: Metrics) -> Self {
        Self { reports: LoadReports::default(), replica, peers, metrics, unsent: Mutex::default(), news: Notify::new() }
    }

    /// Accepts the report of a worker. Also stores it here, because this server may lead soon.
    pub(crate) fn accept(&self, report: LoadReport) {
        self.metrics.load_reports.inc();
        self.reports.report(report.clone(), clock::now());
        if self.replica.consensus.leadership().borrow().is_leading() {
            return;
        }
        self.unsent.lock().unwrap_or_else(PoisonError::into_inner).insert(report.node, report);
        self.news.notify_one();
    }

    /// Sends queued reports to the leader until the process stops.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            tokio::select! {
                biased;
                () = self.replica.stop.cancelled() => return,
                () = self.news.notified() => {}
            }
            let reports = self.take_unsent();
            let leadership = self.replica.consensus.leadership().borrow().clone();
            // Without a leader nothing is scaled, and new reports follow soon.
            if let Leadership::Following { leader, .. } = leadership {
                self.send(leader.id, &reports).await;
            }
            tokio::time::sleep(LOADS_EVERY).await;
        }
    }

    fn take_unsent(&self) -> Vec<LoadReport> {
        let mut reports = self.unsent.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::take(&mut *reports).into_values().collect()
    }

    async fn send(&self, leader: u64, reports: &[LoadReport]) {
        let body = serde_json::to_vec(reports).expect("load reports have string keys only");
        let request = Request::post(LOADS_PATH).header("content-type", "application/json").body(Body::from(body));
        let request = request.expect("a constant path is one");
        match self.peers.request(leader, Lane::Calls, request, LOADS_SENT_MAX).await {
            Ok(response) => {
                let quiet = response.headers().get(QUIET_NODES_HEADER).and_then(|ids| ids.to_str().ok()).unwrap_or_default();
                self.reports.set_known_quiet(quiet.split(',').filter_map(|id| id.parse().ok().map(NodeId)).collect(), clock::now());
            }
            Err(error) => tracing::debug!(node.id = leader, error = %chain(&error), "cannot send load reports to the leader"),
        }
    }
}
