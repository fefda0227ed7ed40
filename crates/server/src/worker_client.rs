//! Queries workers for logs, metrics and other figures: the local one over its socket, the others over the peer connections.

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use api::{
    client::{ClientError, Server, full},
    mesh::{CronCall, CronProgress, STATUS_PATH, WorkerStatus},
    tasks::{TASKS_PATH, TaskOrder, TaskReport},
    v1::ErrorBody,
};
use axum::{
    body::Body,
    http::{Method, Request, StatusCode, header::CONTENT_TYPE},
};
use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use model::{Code, id::NodeId, problem::chain};
use state::State;
use tokio::time::timeout;

use crate::{
    api_error::ApiError,
    limits::{GATEWAY_STATUS_WAIT_MAX, WORKER_ANSWER_BYTES_MAX, WORKER_ANSWER_MAX},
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
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WorkerNode {
    pub(crate) id: NodeId,
    pub(crate) name: String,
}

impl WorkerClient {
    /// `socket` belongs to the worker of `node`, which is this one.
    pub(crate) fn new(socket: PathBuf, node: NodeId, peers: Arc<Peers>) -> Self {
        Self { own: Server::Socket(socket), node, peers, gateway_was_open: Arc::default() }
    }

    /// All reachable workers, the local one first.
    pub(crate) fn workers(&self, state: &State) -> Vec<WorkerNode> {
        let reached = state.nodes().filter(|node| node.is_worker() && (node.id == self.node || !node.addresses.mesh.is_empty()));
        let mut workers: Vec<_> = reached.map(|node| WorkerNode { id: node.id, name: node.name.clone() }).collect();
        workers.sort_by_key(|worker| (worker.id != self.node, worker.id));
        workers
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
