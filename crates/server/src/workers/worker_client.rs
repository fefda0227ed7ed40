//! Queries workers for logs, metrics and other figures: the local one over its socket, the others over the peer connections.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use antidote::Mutex;
use api::{
    client::{ClientError, Server, full},
    mesh::{CronCall, CronProgress, RECALL_PATH, STATUS_PATH, WorkerStatus},
    node::INGRESS_LABEL,
    peer::ServerAddress,
    tasks::{OUTPUT_PATH, OutputOrder, TASKS_PATH, TaskOrder, TaskReport},
    v1::{ErrorBody, NodeState, RunOutput},
};
use axum::{
    body::Body,
    http::{Method, Request, StatusCode, header::CONTENT_TYPE},
};
use bytes::Bytes;
use control::views::live_reports::LiveReports;
use http_body_util::{BodyExt, Limited};
use model::{
    Code,
    id::{Name, NodeId},
    problem::chain,
};
use state::State;
use tokio::time::{Instant, timeout};

use crate::{
    api_error::ApiError,
    clock,
    limits::{GATEWAY_STATUS_WAIT_MAX, SAMPLE_KEPT_FOR, SAMPLES_KEPT_MAX, WORKER_ANSWER_BYTES_MAX, WORKER_ANSWER_MAX},
    peers::{Lane, Peers},
};

#[derive(Debug, Clone)]
pub(crate) struct WorkerClient {
    /// The local worker.
    own: Server,
    node: NodeId,
    peers: Arc<Peers>,
    /// Whether the local gateway was reachable once; it stays so.
    gateway_was_open: Arc<AtomicBool>,
    live: Arc<LiveReports>,
    samples: Arc<Mutex<BTreeMap<Option<Name>, Sample>>>,
}

/// The workers that were last chosen for a namespace, or for all.
#[derive(Debug)]
struct Sample {
    at: Instant,
    nodes: Vec<NodeId>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WorkerNode {
    pub(crate) id: NodeId,
    pub(crate) name: String,
}

impl WorkerClient {
    /// `socket` belongs to the worker of `node`, which is this one.
    pub(crate) fn new(socket: PathBuf, node: NodeId, peers: Arc<Peers>, live: Arc<LiveReports>) -> Self {
        Self { own: Server::Socket(socket), node, peers, gateway_was_open: Arc::default(), live, samples: Arc::default() }
    }

    /// All reachable workers, the local one first.
    pub(crate) fn workers(&self, state: &State) -> Vec<WorkerNode> {
        self.reachable(state).collect()
    }

    /// The first of [`Self::workers`] that has ingress and is not silent. If all are silent, the first: its error says more than a guess.
    pub(crate) fn nearest(&self, state: &State) -> Option<WorkerNode> {
        let (reports, now) = (self.live.reports(), clock::now());
        let gateways = || self.with_ingress(state);
        gateways().find(|worker| reports.node_state(worker.id, now) != NodeState::Silent).or_else(|| gateways().next())
    }

    /// Those of [`Self::workers`] that have ingress.
    pub(crate) fn gateways(&self, state: &State) -> Vec<WorkerNode> {
        self.with_ingress(state).collect()
    }

    fn with_ingress(&self, state: &State) -> impl Iterator<Item = WorkerNode> {
        let has_ingress = |id| state.node(id).is_some_and(|node| node.labels.get(INGRESS_LABEL).is_none_or(|value| value != "false"));
        self.reachable(state).filter(move |worker| has_ingress(worker.id))
    }

    fn reachable(&self, state: &State) -> impl Iterator<Item = WorkerNode> {
        let others = state.nodes().filter(|node| node.id != self.node && !node.addresses.mesh.is_empty());
        let workers = state.node(self.node).into_iter().chain(others).filter(|node| node.is_worker());
        workers.map(|node| WorkerNode { id: node.id, name: node.name.clone() })
    }

    /// The nodes that `choose` returned for `namespace` a short time ago, or else returns now.
    pub(crate) fn sample(&self, namespace: Option<&Name>, choose: impl FnOnce() -> Vec<NodeId>) -> Vec<NodeId> {
        let mut samples = self.samples.lock();
        samples.retain(|_, sample| sample.at.elapsed() < SAMPLE_KEPT_FOR);
        if samples.len() >= SAMPLES_KEPT_MAX {
            samples.pop_last();
        }
        samples.entry(namespace.cloned()).or_insert_with(|| Sample { at: Instant::now(), nodes: choose() }).nodes.clone()
    }

    /// Whether the local worker reports that its gateway is not reachable yet.
    pub(crate) async fn is_gateway_closed(&self) -> bool {
        if self.gateway_was_open.load(Ordering::Relaxed) {
            return false;
        }
        let own = WorkerNode { id: self.node, name: "this server".to_owned() };
        let Ok(Ok(status)) = timeout(GATEWAY_STATUS_WAIT_MAX, self.read(&own, STATUS_PATH, "")).await else { return false };
        let Ok(status) = serde_json::from_slice::<WorkerStatus>(&status) else { return false };
        self.gateway_was_open.store(status.open, Ordering::Relaxed);
        !status.open
    }

    /// Reads a short answer completely.
    pub(crate) async fn read(&self, worker: &WorkerNode, path: &str, query: &str) -> Result<Bytes, ApiError> {
        whole(worker, self.stream(worker, path, query).await?).await
    }

    /// Starts the call of a cron trigger, or asks for its result.
    pub(crate) async fn call_cron(&self, worker: &WorkerNode, call: &CronCall) -> Result<CronProgress, ApiError> {
        let answer = whole(worker, self.send(worker, Method::POST, call.target(), Bytes::new()).await?).await?;
        serde_json::from_slice(&answer).map_err(|error| unavailable(worker, &error.to_string()))
    }

    /// Gives a worker the tasks of Jobs, and waits a moment for news of them.
    pub(crate) async fn order_tasks(&self, worker: &WorkerNode, order: &TaskOrder) -> Result<TaskReport, ApiError> {
        let json = serde_json::to_vec(order).expect("wire types have string keys only");
        let answer = whole(worker, self.send(worker, Method::POST, TASKS_PATH.to_owned(), json.into()).await?).await?;
        serde_json::from_slice(&answer).map_err(|error| unavailable(worker, &error.to_string()))
    }

    /// Passes on what the reader of a run has acknowledged, and returns what follows.
    pub(crate) async fn read_output(&self, worker: &WorkerNode, order: &OutputOrder) -> Result<RunOutput, ApiError> {
        let json = serde_json::to_vec(order).expect("wire types have string keys only");
        let answer = whole(worker, self.send(worker, Method::POST, OUTPUT_PATH.to_owned(), json.into()).await?).await?;
        serde_json::from_slice(&answer).map_err(|error| unavailable(worker, &error.to_string()))
    }

    /// Tells a worker where `server` listens.
    pub(crate) async fn recall(&self, worker: &WorkerNode, server: &ServerAddress) -> Result<(), ApiError> {
        let json = serde_json::to_vec(server).expect("wire types have string keys only");
        self.send(worker, Method::POST, RECALL_PATH.to_owned(), json.into()).await.map(drop)
    }

    /// Returns the answer as a stream.
    pub(crate) async fn stream(&self, worker: &WorkerNode, path: &str, query: &str) -> Result<Body, ApiError> {
        self.send(worker, Method::GET, if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") }, Bytes::new()).await
    }

    async fn send(&self, worker: &WorkerNode, method: Method, uri: String, json: Bytes) -> Result<Body, ApiError> {
        let builder = Request::builder().method(method).uri(uri).header(CONTENT_TYPE, "application/json");
        let wrong = |error| ApiError::new(Code::E0408, format!("cannot forward the query: {error}"), "");
        let late = |_| unavailable(worker, "no answer in time");
        let (status, body) = if worker.id == self.node {
            let request = builder.body(full(json)).map_err(wrong)?;
            let unreached = |error: ClientError| unavailable(worker, &chain(&error));
            let (head, body) = timeout(WORKER_ANSWER_MAX, self.own.send(request)).await.map_err(late)?.map_err(unreached)?.into_parts();
            (head.status, Body::new(body))
        } else {
            let request = builder.body(Body::from(json)).map_err(wrong)?;
            let answer = self.peers.request(worker.id.0, Lane::Mesh, request, WORKER_ANSWER_MAX).await;
            let (head, body) = answer.map_err(|error| unavailable(worker, &chain(&error)))?.into_parts();
            (head.status, Body::new(body))
        };
        if status.is_success() {
            return Ok(body);
        }
        Err(match serde_json::from_slice::<ErrorBody>(&whole(worker, body).await?) {
            Ok(ErrorBody { error }) => ApiError::from(error).status(status),
            Err(_) => {
                ApiError::new(Code::E0407, format!("the worker of {} answered {status}", worker.name), "").status(StatusCode::BAD_GATEWAY)
            }
        })
    }
}

async fn whole(worker: &WorkerNode, body: Body) -> Result<Bytes, ApiError> {
    let late = |_| unavailable(worker, "no answer in time");
    let whole = timeout(WORKER_ANSWER_MAX, Limited::new(body, WORKER_ANSWER_BYTES_MAX).collect()).await.map_err(late)?;
    Ok(whole.map_err(|error| unavailable(worker, &error.to_string()))?.to_bytes())
}

fn unavailable(worker: &WorkerNode, why: &str) -> ApiError {
    let message = format!("the worker of node {} does not answer: {why}", worker.name);
    ApiError::new(Code::E0407, message, "the worker is restarted automatically; try again in a moment")
}
