//! Forwards the load reports of workers to all other servers: they are the heartbeats, and each server may lead soon. Groups the reports
//! of a short interval, for each server on its own, so that one that hangs delays no other.

use std::{collections::BTreeMap, sync::Arc};

use antidote::Mutex;
use api::{
    load::{LoadReport, ProcessId},
    peer::LOADS_PATH,
};
use axum::{body::Body, http::Request};
use consensus::Leadership;
use control::views::{live_reports::LiveReports, liveness::Via, load::LoadReports};
use model::{id::NodeId, problem::chain};
use tokio::{
    sync::Notify,
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    clock,
    limits::{LOADS_EMPTY_AFTER, LOADS_EVERY, LOADS_SENT_MAX, LOADS_TO_FOLLOWER_EVERY},
    metrics::Metrics,
    peers::{Lane, Peers},
    raft::replica::Replica,
};

pub(crate) struct LoadForwarder {
    /// The latest report of every node.
    pub(crate) reports: LoadReports,
    replica: Replica,
    live: Arc<LiveReports>,
    peers: Arc<Peers>,
    metrics: Metrics,
    /// By the server that they are for.
    outboxes: Mutex<BTreeMap<NodeId, Arc<Outbox>>>,
}

/// Every server must see all processes that report for a node.
type Reporter = (NodeId, Option<ProcessId>);

#[derive(Debug, Default)]
struct Outbox {
    /// The newest report of each worker that was not sent yet.
    unsent: Mutex<BTreeMap<Reporter, Arc<LoadReport>>>,
    news: Notify,
}

impl LoadForwarder {
    pub(crate) fn new(replica: Replica, live: Arc<LiveReports>, peers: Arc<Peers>, metrics: Metrics) -> Self {
        Self { reports: LoadReports::default(), replica, live, peers, metrics, outboxes: Mutex::default() }
    }

    /// Accepts the report of a worker.
    pub(crate) fn accept(&self, report: LoadReport) {
        self.metrics.load_reports.inc();
        let shared = Arc::new(report.clone());
        for outbox in self.outboxes.lock().values() {
            outbox.unsent.lock().insert((report.node, report.health.process), shared.clone());
            outbox.news.notify_one();
        }
        self.receive(Via::Direct, vec![report]);
    }

    pub(crate) fn receive(&self, via: Via, reports: Vec<LoadReport>) {
        let now = clock::now();
        self.live.record_load_reports(via, &reports, now);
        let counted = reports.into_iter().filter(|report| !self.live.is_duplicate(report.node, report.health.process));
        counted.for_each(|report| self.reports.report(report, now));
    }

    /// Keeps a sender for every other server until the process stops.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut senders = JoinSet::new();
        let mut clock = clock::ClockWatch::start();
        loop {
            if let Some(step) = clock.check() {
                self.reports.follow_clock(&step);
            }
            let state = self.replica.state();
            for server in state.servers().map(|server| server.id).filter(|server| *server != self.replica.node) {
                self.outboxes.lock().entry(server).or_insert_with(|| {
                    let outbox = Arc::<Outbox>::default();
                    senders.spawn(self.clone().forward_to(server, outbox.clone()));
                    outbox
                });
            }
            tokio::select! {
                biased;
                () = self.replica.stop.cancelled() => return,
                Some(ended) = senders.join_next() => match ended {
                    Ok(server) => drop(self.outboxes.lock().remove(&server)),
                    Err(_) => return,
                },
                () = sleep(LOADS_EMPTY_AFTER) => {}
            }
        }
    }

    /// Returns `server` once it is removed.
    async fn forward_to(self: Arc<Self>, server: NodeId, outbox: Arc<Outbox>) -> NodeId {
        while self.replica.state().node(server).is_some() {
            let reports = std::mem::take(&mut *outbox.unsent.lock());
            self.send(server, reports.values().map(Arc::as_ref).collect()).await;
            let leads =
                matches!(&*self.replica.consensus.leadership().borrow(), Leadership::Following { leader, .. } if leader.id == server.0);
            let pause = if leads { LOADS_EVERY } else { LOADS_TO_FOLLOWER_EVERY };
            sleep(pause).await;
            // Without news an empty list shows that this server listens.
            let _ = timeout(LOADS_EMPTY_AFTER - pause, outbox.news.notified()).await;
        }
        server
    }

    async fn send(&self, server: NodeId, reports: Vec<&LoadReport>) {
        let body = serde_json::to_vec(&reports).expect("load reports have string keys only");
        let request = Request::post(LOADS_PATH).header("content-type", "application/json").body(Body::from(body));
        let request = request.expect("a constant path is one");
        if let Err(error) = self.peers.request(server.0, Lane::Calls, request, LOADS_SENT_MAX).await {
            tracing::debug!(node.id = server.0, error = %chain(&error), "cannot forward load reports");
        }
    }
}
