//! Client of the control plane: receives assignments, sends reports, fetches artifacts. Owns the requests and their
//! retries. Without a control plane assignments stop changing, and traffic goes on.

pub(crate) mod address_record;
pub(crate) mod certificate_renewal;
pub(crate) mod connection;
pub(crate) mod fallback;
pub(crate) mod heartbeat;
pub(crate) mod json_lines;
mod link_targets;
mod reports;
pub(crate) mod server_move;
pub(crate) mod servers;
pub(crate) mod socket;
pub(crate) mod store_transport;

use std::{
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use api::{
    limits::{ARTIFACT_BYTES_MAX, JSON_BYTES_MAX},
    load::{NodeHealth, ProcessId},
    node::{AssignmentPart, AssignmentParts, AssignmentPosition, HISTORY_LOST, RENEW_PATH, Scope, WorkerQuery},
    pace::Pace,
    peer::{Certified, Introduction, RenewRequest},
    rate::{RATE_PATH, RateLevels, RateReport},
    v1::{ErrorBody, ErrorDetail},
};
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use model::{backoff::Backoff, id::Digest};
use serde::{Serialize, de::DeserializeOwned};
use sha2::Digest as _;
use tokio::{
    io::AsyncWriteExt,
    sync::{mpsc, oneshot, watch},
    task::JoinSet,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;
use transport::Dialer;

use crate::{
    assignment::{endpoints::Endpoints, history::HeldPosition},
    control_plane::{
        connection::{ControlPlaneResponse, ControlPlaneTransport, ServerHandle},
        fallback::Peers,
        json_lines::JsonLines,
        server_move::{follow_nearest, move_below},
        servers::Server,
    },
    limits::{CONTROL_WAIT_MAX, DOWNLOAD_QUEUE_MAX, retry_backoff},
    worker_identity::WorkerIdentity,
};

/// A request to the control plane failed.
#[derive(Debug, thiserror::Error)]
pub enum ControlPlaneError {
    /// No server accepts the connection, or it broke.
    #[error("cannot reach the control plane at {at}")]
    Unreachable { at: String, source: io::Error },
    /// The response has an error status.
    #[error("the control plane answered {status} to {what}: {text}")]
    Refused { what: String, status: StatusCode, text: String },
    /// The response broke off or cannot be parsed.
    #[error("the connection to the control plane broke during {what}")]
    Interrupted { what: String, source: io::Error },
    /// The artifact has another digest, or is too large.
    #[error("artifact {digest} does not match its digest or is too large")]
    DigestMismatch { digest: Digest },
    /// The artifact cannot be written.
    #[error("cannot write the artifact to {path}")]
    Write { path: PathBuf, source: io::Error },
}

/// The file in which the worker of a server keeps the other servers.
const PEERS_FILE: &str = "peers.json";

/// The name of the assignment stream in errors.
const STREAM: &str = "the assignment stream";

/// What a stream of assignments has delivered so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StreamProgress {
    /// No complete assignment.
    Nothing,
    /// An assignment older than the one of this node.
    Rejected,
    /// A newer assignment.
    Applied,
}

#[derive(Debug, Clone, Copy)]
enum StreamEnd {
    /// The server ended it, or its assignment was rejected.
    Closed,
    /// The worker follows another server now.
    Moved,
}

/// The client of the control plane. Cheap to clone.
#[derive(Debug, Clone)]
pub struct ControlPlaneClient {
    transport: ControlPlaneTransport,
    identity: WorkerIdentity,
    scope: Scope,
    /// Numbers the files that are being downloaded.
    fetches: Arc<AtomicU64>,
    egress_deny_list: watch::Sender<Vec<String>>,
    pace: watch::Sender<Pace>,
    drain_state: watch::Sender<DrainState>,
    endpoints: watch::Receiver<Endpoints>,
    /// On a node with a control plane: the other servers, from the answer to the last report.
    peers: Peers,
    /// The last request to move: the number of workers that the next server must be below.
    moves: watch::Sender<Option<u32>>,
    history_lost: CancellationToken,
    process: watch::Sender<ProcessId>,
    /// The servers refuse its reports, because another machine has the identity of this node.
    is_duplicate: watch::Sender<bool>,
    refusal: watch::Sender<Option<ErrorDetail>>,
    last_heartbeat: watch::Sender<Option<Instant>>,
}

/// Whether the node is about to stop, and waits until other nodes have replaced its instances.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum DrainState {
    #[default]
    Running,
    Draining,
    Drained,
}

/// An assignment, or a change of one, and the channel for its rejection.
#[derive(Debug)]
pub struct AssignmentOffer {
    pub part: AssignmentPart,
    /// Signalled when the assignment is rejected: the stream then starts over with a complete one. Dropped when it is
    /// accepted.
    pub rejected: oneshot::Sender<()>,
}

impl ControlPlaneClient {
    /// Uses the control plane behind `transport`, and updates the trusted authorities in `identity`. `endpoints` shows
    /// whether it has an endpoint table.
    pub fn new(transport: ControlPlaneTransport, identity: WorkerIdentity, scope: Scope, endpoints: watch::Receiver<Endpoints>) -> Self {
        let peers = Peers::read(identity.directories.identity().join(PEERS_FILE), identity.identity());
        Self {
            transport,
            identity,
            scope,
            fetches: Arc::default(),
            egress_deny_list: watch::Sender::default(),
            pace: watch::Sender::default(),
            drain_state: watch::Sender::default(),
            endpoints,
            peers,
            moves: watch::Sender::default(),
            history_lost: CancellationToken::new(),
            process: watch::Sender::new(address_record::new_process()),
            is_duplicate: watch::Sender::default(),
            refusal: watch::Sender::default(),
            last_heartbeat: watch::Sender::default(),
        }
    }

    pub fn scope(&self) -> Scope {
        self.scope
    }

    pub fn transport(&self) -> &ControlPlaneTransport {
        &self.transport
    }

    /// Cancelled when the leader has confirmed that the cluster has lost log entries that this worker has followed.
    pub fn history_lost(&self) -> CancellationToken {
        self.history_lost.clone()
    }

    pub fn process(&self) -> ProcessId {
        *self.process.borrow()
    }

    /// Starts the tasks that follow the servers, the history of the cluster and the address of this node.
    pub fn spawn_upkeep(
        &self,
        introduction: watch::Receiver<Option<Introduction>>,
        health: watch::Sender<NodeHealth>,
        tasks: &mut JoinSet<()>,
    ) {
        // The end of a task drains and ends the worker.
        tasks.spawn(self.history_lost().cancelled_owned());
        tasks.spawn(self.clone().move_when_asked());
        tasks.spawn(self.clone().stay_near());
        tasks.spawn(self.peers.save_changes());
        tasks.spawn(address_record::follow(self.identity.directories.worker(), introduction, self.process.clone(), health));
    }

    pub fn is_duplicate(&self) -> watch::Receiver<bool> {
        self.is_duplicate.subscribe()
    }

    /// Why the servers refuse to send this worker its first assignment.
    pub fn refusal(&self) -> watch::Receiver<Option<ErrorDetail>> {
        self.refusal.subscribe()
    }

    /// When the last accepted heartbeat was sent. Only servers in contact with a majority accept heartbeats.
    pub fn last_heartbeat(&self) -> watch::Receiver<Option<Instant>> {
        self.last_heartbeat.subscribe()
    }

    /// Connects to servers.
    pub fn dialer(&self) -> Dialer {
        self.identity.dialer(CONTROL_WAIT_MAX / 2)
    }

    /// The servers that this worker does not follow, in its order.
    pub fn other_servers(&self) -> Vec<Server> {
        let Some(servers) = self.transport.servers() else { return self.peers.listed() };
        let current = servers.connection().ok();
        let is_other = |server: &Server| current.as_ref().is_none_or(|current| current.server.address != server.address);
        servers.listed().into_iter().filter(is_other).collect()
    }

    /// Carries out the moves that follow from answers to reports, until the worker ends.
    pub async fn move_when_asked(self) {
        let mut moves = self.moves.subscribe();
        moves.mark_changed();
        while moves.changed().await.is_ok() {
            let asked = *moves.borrow_and_update();
            if let (Some(limit), Some(servers)) = (asked, self.transport.servers()) {
                move_below(limit, servers, &self.dialer()).await;
            }
        }
    }

    /// Keeps a worker without a control plane at the nearest server, until it ends.
    pub async fn stay_near(self) {
        match self.transport.servers() {
            Some(servers) => follow_nearest(servers, || self.dialer()).await,
            None => std::future::pending().await,
        }
    }

    /// The addresses that no guest may reach, from the answer to the last report.
    pub fn egress_deny_list(&self) -> watch::Receiver<Vec<String>> {
        self.egress_deny_list.subscribe()
    }

    /// The pace that the answer to the last report has offered.
    pub fn pace(&self) -> watch::Receiver<Pace> {
        self.pace.subscribe()
    }

    /// Reports that this node is about to stop, and waits until other nodes have replaced its instances. Returns at
    /// once without a control plane.
    pub async fn drain_node(&self) {
        self.drain_state.send_if_modified(|leaving| {
            *leaving == DrainState::Running && {
                *leaving = DrainState::Draining;
                true
            }
        });
        // The sender lives as long as `self`.
        let _ = self.drain_state.subscribe().wait_for(|leaving| *leaving == DrainState::Drained).await;
    }

    /// Forwards every assignment to `offers` and reconnects for ever; ends when the receiver is gone. `connected` shows
    /// whether a stream is open.
    pub async fn stream_assignments(&self, offers: mpsc::Sender<AssignmentOffer>, connected: watch::Sender<bool>, held: HeldPosition) {
        let mut backoff = retry_backoff();
        // Not from the disk: a new process needs the secrets of a complete assignment.
        let mut position = AssignmentPosition::default();
        while !offers.is_closed() {
            let ended = self.stream_once(&offers, &connected, &held, &mut position, &mut backoff).await;
            if let Err(ControlPlaneError::Refused { text, .. }) = &ended
                && held.resuming_at(&position).is_none()
                // The local control plane refuses during every start.
                && self.transport.servers().is_some()
                && let Ok(ErrorBody { error }) = serde_json::from_str(text)
                && self.refusal.send_replace(Some(error.clone())).as_ref() != Some(&error)
            {
                tracing::warn!(reason = error.message, help = error.help, "this worker gets no assignment; its gateway is closed");
            }
            if !matches!(ended, Ok(StreamEnd::Moved)) && connected.send_replace(false) {
                tracing::warn!(
                    error = ended.err().map(tracing::field::display),
                    "lost the connection to the control plane; traffic continues"
                );
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    /// Reads one stream, and switches to another server when it delivered nothing: the server may lag or be
    /// partitioned.
    async fn stream_once(
        &self,
        offers: &mpsc::Sender<AssignmentOffer>,
        connected: &watch::Sender<bool>,
        held: &HeldPosition,
        position: &mut AssignmentPosition,
        backoff: &mut Backoff,
    ) -> Result<StreamEnd, ControlPlaneError> {
        // `checked` stands for all apps, so it does not apply to a partial assignment.
        let asked = AssignmentPosition { checked: position.checked.filter(|_| self.scope == Scope::Cluster), ..*position };
        let path = WorkerQuery::new(self.process(), held.resuming_at(position)).append_to(&asked.path());
        let (lines, server) = self.open_stream(STREAM, &path).await?;
        connected.send_replace(true);
        self.refusal.send_replace(None);
        let mut progress = StreamProgress::Nothing;
        let Some(ended) = server.while_followed(forward_parts(self, lines, offers, &mut progress, position, backoff)).await else {
            return Ok(StreamEnd::Moved);
        };
        if progress != StreamProgress::Applied || ended.is_err() {
            server.try_next_server();
        }
        ended.map(|()| StreamEnd::Closed)
    }

    /// Opens a stream of JSON lines, named `what` in errors; also returns the server that sends it.
    pub async fn open_stream(&self, what: &str, path: &str) -> Result<(JsonLines<Incoming>, ServerHandle), ControlPlaneError> {
        let answer = self.request(Method::GET, &self.scope.append_to(path), Bytes::new()).await?;
        if answer.response.status() == HISTORY_LOST && !self.history_lost.is_cancelled() {
            tracing::warn!("the cluster has returned to an older state; the worker restarts with a new assignment");
            self.history_lost.cancel();
        }
        let body = expect_success(what, answer.response).await?.into_body();
        Ok((JsonLines::new(body), answer.server))
    }

    /// Asks for a new certificate.
    pub async fn renew(&self, request: &RenewRequest) -> Result<Certified, ControlPlaneError> {
        self.exchange("a new certificate", RENEW_PATH, request).await
    }

    /// Reports what clients have spent under rate limits.
    pub async fn share_rates(&self, report: &RateReport) -> Result<RateLevels, ControlPlaneError> {
        self.exchange("the rate limit counters", RATE_PATH, report).await
    }

    async fn exchange<A: DeserializeOwned>(&self, what: &str, path: &str, question: &impl Serialize) -> Result<A, ControlPlaneError> {
        let broken = |source: io::Error| ControlPlaneError::Interrupted { what: what.into(), source };
        let question = serde_json::to_vec(question).map_err(|error| broken(error.into()))?;
        let ControlPlaneResponse { response, server: _connection } = self.request(Method::POST, path, question.into()).await?;
        let body = Limited::new(expect_success(what, response).await?.into_body(), JSON_BYTES_MAX).collect();
        let body = timeout(CONTROL_WAIT_MAX, body).await.map_err(|_| broken(io::ErrorKind::TimedOut.into()))?;
        let body = body.map_err(|error| broken(io::Error::other(error)))?.to_bytes();
        serde_json::from_slice(&body).map_err(|error| broken(error.into()))
    }

    /// Downloads the artifact `digest` to `path`, completely or not at all, and checks its digest. Two calls may fetch
    /// the same artifact at once.
    pub async fn fetch(&self, digest: Digest, path: &Path) -> Result<(), ControlPlaneError> {
        let aside = path.with_extension(format!("{}.part", self.fetches.fetch_add(1, Ordering::Relaxed)));
        let fetched = self.download(digest, &aside).await;
        if fetched.is_err() {
            // The download may have failed before it created the file.
            let _ = tokio::fs::remove_file(&aside).await;
        }
        fetched?;
        tokio::fs::rename(&aside, path).await.map_err(|source| ControlPlaneError::Write { path: path.to_owned(), source })
    }

    async fn download(&self, digest: Digest, aside: &Path) -> Result<(), ControlPlaneError> {
        let what = format!("artifact {digest}");
        let answer = self.request(Method::GET, &format!("/node/v1/artifacts/{digest}"), Bytes::new()).await?;
        let mut body = expect_success(&what, answer.response).await?.into_body();
        let write = |source| ControlPlaneError::Write { path: aside.to_owned(), source };
        let mut file = tokio::fs::File::create(aside).await.map_err(write)?;
        let mut hash = sha2::Sha256::new();
        let mut bytes = 0;
        loop {
            let frame = timeout(if bytes == 0 { DOWNLOAD_QUEUE_MAX } else { CONTROL_WAIT_MAX }, body.frame()).await.unwrap_or(None);
            let Some(frame) = frame else { break };
            let frame = frame.map_err(|error| ControlPlaneError::Interrupted { what: what.clone(), source: io::Error::other(error) })?;
            let Ok(data) = frame.into_data() else { continue };
            bytes += data.len() as u64;
            if bytes > ARTIFACT_BYTES_MAX {
                return Err(ControlPlaneError::DigestMismatch { digest });
            }
            hash.update(&data);
            file.write_all(&data).await.map_err(write)?;
        }
        file.flush().await.map_err(write)?;
        if <[u8; 32]>::from(hash.finalize()) != digest.0 {
            return Err(ControlPlaneError::DigestMismatch { digest });
        }
        Ok(())
    }

    async fn request(&self, method: Method, path: &str, body: Bytes) -> Result<ControlPlaneResponse, ControlPlaneError> {
        let unreachable = |source: io::Error| ControlPlaneError::Unreachable { at: self.transport.to_string(), source };
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(http::header::HOST, "localhost")
            .header(http::header::CONTENT_TYPE, "application/json")
            .body(Full::new(body))
            .map_err(|error| unreachable(io::Error::other(error)))?;
        let answer = timeout(CONTROL_WAIT_MAX, self.transport.send(request)).await;
        answer.map_err(|_| unreachable(io::ErrorKind::TimedOut.into()))?.map_err(unreachable)
    }
}

/// Forwards the parts of a stream until it ends or one is rejected.
async fn forward_parts(
    control: &ControlPlaneClient,
    mut lines: JsonLines<Incoming>,
    offers: &mpsc::Sender<AssignmentOffer>,
    progress: &mut StreamProgress,
    position: &mut AssignmentPosition,
    backoff: &mut Backoff,
) -> Result<(), ControlPlaneError> {
    let mut parts = AssignmentParts::default();
    while let Some(part) = lines.next().await.map_err(|source| ControlPlaneError::Interrupted { what: STREAM.into(), source })? {
        let Some(part) = parts.add(part) else { continue };
        let mut next = *position;
        next.advance(&part);
        if part.checked.is_some() {
            *position = next;
            continue;
        }
        if control.scope == Scope::Own {
            link_targets::wait_for_endpoints(&part, control.endpoints.clone()).await;
        }
        let is_change = part.since.is_some();
        // The stream may end before it is known whether the agent has taken the part.
        let before = std::mem::take(position);
        let (rejected, is_rejected) = oneshot::channel();
        if offers.send(AssignmentOffer { part, rejected }).await.is_err() {
            return Ok(());
        }
        if is_rejected.await.is_ok() {
            // After the complete assignment of a server that lags, the next one can still resume.
            *position = if is_change { AssignmentPosition::default() } else { before };
            *progress = StreamProgress::Rejected;
            return Ok(());
        }
        (*progress, *position) = (StreamProgress::Applied, next);
        backoff.reset();
    }
    Ok(())
}

async fn expect_success(what: &str, response: Response<Incoming>) -> Result<Response<Incoming>, ControlPlaneError> {
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let body = http_body_util::Limited::new(response.into_body(), 4096).collect();
    let text = match timeout(CONTROL_WAIT_MAX, body).await {
        Ok(Ok(body)) => String::from_utf8_lossy(&body.to_bytes()).into_owned(),
        _ => String::new(),
    };
    Err(ControlPlaneError::Refused { what: what.to_owned(), status, text })
}
