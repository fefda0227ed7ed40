//! Runs a whole worker with a stub of the control plane, of the supervisor and of the engine. The gateway and
//! everything else is real.

use std::{
    collections::HashSet,
    convert::Infallible,
    net::SocketAddr,
    os::unix::net::UnixListener,
    path::Path,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

use antidote::Mutex;
use api::{
    endpoints::{ENDPOINTS_PATH, EndpointUpdate},
    load::{LOAD_PATH, LoadReport},
    node::{AssignedProgram, Assignment, AssignmentPart, Phase, Report, ReportAnswer, Wanted},
};
use axum::{
    Json, Router,
    body::Body,
    extract::State,
    response::IntoResponse,
    routing::{get, post},
};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use gateway::{CallError, CallErrorKind, LocalRequest, Retry};
use http::{Response, StatusCode};
use http_body_util::{BodyExt, Full, StreamBody, combinators::UnsyncBoxBody};
use hyper::{
    body::{Frame, Incoming},
    client::conn::http1,
};
use hyper_util::rt::TokioIo;
use model::{
    health::HttpCheck,
    id::{ComponentId, Digest, NodeId, PlacementId},
};
use runtime::{ComponentMetricsSnapshot, RequestUsage};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio_util::task::AbortOnDropHandle;
use transport::{Authority, Clock, ClusterId, Credentials, IssueParams, KeyPair, NODE_LIFETIME, NodeIdentity, Role, SystemClock};

use super::*;
use crate::{
    assignment::secrets::SecretValues,
    fixtures::{assignment, place, route},
    programs::engine::{CheckOutcome, JobError, RetryPolicy},
    supervisor_link::{ToSupervisor, ToWorker},
};

mod health;
mod moving;
mod nodes;
mod unloading;
mod values;

const DEADLINE: Duration = Duration::from_secs(20);

/// Responds with its name and revision. `/endless` never ends the response, `/echo` returns the request body.
struct Echo {
    name: String,
    /// Requests in flight.
    busy: watch::Sender<usize>,
}

/// One request in flight.
struct Busy(watch::Sender<usize>);

impl Busy {
    fn begin(busy: &watch::Sender<usize>) -> Self {
        busy.send_modify(|count| *count += 1);
        Self(busy.clone())
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}

impl RequestHandler for Echo {
    type Body = UnsyncBoxBody<Bytes, CallError>;

    async fn handle_request(
        self: Arc<Self>,
        asked: LocalRequest,
        _: u32,
        _: Option<Arc<RequestUsage>>,
    ) -> Result<Response<Self::Body>, CallError> {
        let busy = Busy::begin(&self.busy);
        let name = Bytes::from(self.name.clone());
        let broken = |error: gateway::BodyError| CallError {
            kind: CallErrorKind::Failed,
            code: model::Code::E0510,
            message: error.to_string(),
            retry: Retry::No,
        };
        let (parts, body) = asked.request.into_parts();
        if let Some(target) = parts.headers.get("x-target") {
            body.transfer().set_target(target.to_str().unwrap().into());
        }
        Ok(Response::new(match parts.uri.path() {
            "/endless" => {
                let frames = stream::iter([Ok(Frame::data(name))]).chain(stream::pending());
                // The request body stays open as long as the response.
                let held = (busy, body);
                StreamBody::new(frames.inspect(move |_| _ = &held)).boxed_unsync()
            }
            "/echo" => body.map_err(broken).boxed_unsync(),
            _ => Full::new(name).map_err(|never: Infallible| match never {}).boxed_unsync(),
        }))
    }
}

/// Has the code that was compiled; starts every program except `broken/web`.
#[derive(Default)]
struct StubEngine {
    code: Mutex<HashSet<Digest>>,
    opened: AtomicU64,
    forgotten: Mutex<Vec<String>>,
    busy: watch::Sender<usize>,
    closed: watch::Sender<Vec<String>>,
    /// All health checks fail.
    unhealthy: AtomicBool,
}

impl Engine for StubEngine {
    type Code = Digest;
    type Program = Echo;

    fn codes_max(&self) -> usize {
        2
    }

    fn has_code(&self, digest: Digest) -> bool {
        self.code.lock().contains(&digest)
    }

    fn sandboxes(&self) -> (u32, u32) {
        (0, 8)
    }

    async fn open(&self, digest: Digest, _: bool) -> Result<Digest, JobError> {
        self.opened.fetch_add(1, Ordering::Relaxed);
        if self.has_code(digest) { Ok(digest) } else { Err(JobError::new(RetryPolicy::Recompile, model::Code::E0302, "it is gone")) }
    }

    fn program(&self, _: &Digest, assigned: &AssignedProgram, secrets: &SecretValues) -> Result<Arc<Echo>, JobError> {
        let secrets: String = secrets.iter().map(|(name, value)| format!(" {name}={}", value.reveal())).collect();
        let name = format!("{} {}{secrets}", assigned.component, assigned.revision);
        Ok(Arc::new(Echo { name, busy: self.busy.clone() }))
    }

    fn held_bytes(&self, _: &Echo, ordinal: u32) -> u64 {
        u64::from(ordinal) << 16
    }

    fn set_egress_deny_list(&self, places: &[String]) {
        self.closed.send_replace(places.to_vec());
    }

    fn forget_component(&self, component: &ComponentId) {
        self.forgotten.lock().push(component.to_string());
    }

    async fn probe(&self, program: &Arc<Echo>) -> Result<(), JobError> {
        if program.name.starts_with("broken/web") {
            Err(JobError::new(RetryPolicy::Never, model::Code::E0303, "it does not start"))
        } else {
            Ok(())
        }
    }

    async fn check(&self, _: &Arc<Echo>, _: u32, _: &HttpCheck) -> CheckOutcome {
        if self.unhealthy.load(Ordering::Relaxed) {
            CheckOutcome::Failed { how: "which answered 503".into() }
        } else {
            CheckOutcome::Passed
        }
    }

    fn counters(&self) -> Vec<(ComponentId, ComponentMetricsSnapshot)> {
        let counted = ComponentMetricsSnapshot { cpu_nanos: 5_000_000, memory_peak_bytes: 1 << 16, ..ComponentMetricsSnapshot::default() };
        vec![("hello/web".parse().unwrap(), counted)]
    }
}

/// A stub of the control plane: sends assignments and records the newest report. It has an endpoint stream once it has
/// a table.
struct ControlPlaneStub {
    assign: watch::Sender<Option<AssignmentPart>>,
    endpoints: watch::Sender<Option<EndpointUpdate>>,
    reports: watch::Receiver<Option<Report>>,
    loads: watch::Receiver<Option<LoadReport>>,
    _serving: AbortOnDropHandle<()>,
}

#[derive(Clone)]
struct ControlState {
    assigned: watch::Receiver<Option<AssignmentPart>>,
    endpoints: watch::Receiver<Option<EndpointUpdate>>,
    report: watch::Sender<Option<Report>>,
    load: watch::Sender<Option<LoadReport>>,
}

impl ControlPlaneStub {
    fn listen(directory: &Path) -> Self {
        Self::listen_with(directory, Some(EndpointUpdate { whole: true, ..EndpointUpdate::default() }))
    }

    /// The same, with an endpoint stream that starts with `table`.
    fn listen_with(directory: &Path, table: Option<EndpointUpdate>) -> Self {
        let (assign, assigned) = watch::channel(None);
        let (endpoint_sender, endpoints) = watch::channel(table);
        let (report, reports) = watch::channel(None);
        let (load, loads) = watch::channel(None);
        let router = Router::new()
            .route("/node/v1/assignments", get(assignments))
            .route(ENDPOINTS_PATH, get(endpoint_updates))
            .route("/node/v1/report", post(take_report))
            .route(LOAD_PATH, post(take_load))
            .route("/node/v1/artifacts/{digest}", get(artifact))
            .with_state(ControlState { assigned, endpoints, report, load });
        let listener = tokio::net::UnixListener::bind(directory.join("control.sock")).unwrap();
        let serving = tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
        Self { assign, endpoints: endpoint_sender, reports, loads, _serving: AbortOnDropHandle::new(serving) }
    }

    async fn wait_for_phase(&mut self, placement: u64, wanted: Phase) {
        let found = |report: &Option<Report>| {
            report
                .as_ref()
                .is_some_and(|report| report.placements.iter().any(|seen| seen.placement == PlacementId(placement) && seen.phase == wanted))
        };
        let reports = self.reports.clone();
        if timeout(DEADLINE, self.reports.wait_for(found)).await.is_err() {
            panic!("placement {placement} is never {wanted:?}: {:?}", reports.borrow());
        }
    }
}

async fn assignments(State(state): State<ControlState>) -> Body {
    lines(state.assigned)
}

async fn endpoint_updates(State(state): State<ControlState>) -> Response<Body> {
    Response::new(lines(state.endpoints))
}

/// Sends each value as a line, beginning with the current one.
fn lines<T: Clone + serde::Serialize + Send + Sync + 'static>(values: watch::Receiver<Option<T>>) -> Body {
    let lines = stream::unfold((values, true), |(mut values, first)| async move {
        if !first {
            values.changed().await.ok()?;
        }
        let line = match values.borrow_and_update().clone() {
            Some(value) => format!("{}\n", serde_json::to_string(&value).unwrap()),
            None => "\n".to_owned(),
        };
        Some((Ok::<String, Infallible>(line), (values, false)))
    });
    Body::from_stream(lines)
}

async fn take_load(State(state): State<ControlState>, Json(load): Json<LoadReport>) -> StatusCode {
    state.load.send_replace(Some(load));
    StatusCode::NO_CONTENT
}

async fn take_report(State(state): State<ControlState>, Json(report): Json<Report>) -> Json<ReportAnswer> {
    state.report.send_replace(Some(report));
    Json(ReportAnswer { closed: vec!["10.0.0.9:7070".into()], ..ReportAnswer::default() })
}

async fn artifact(axum::extract::Path(digest): axum::extract::Path<String>) -> Response<Body> {
    let known = ["hello/web", "broken/web"].into_iter().find(|name| Digest::of(name.as_bytes()).to_string() == digest);
    match known {
        Some(name) => Response::new(Body::from(name)),
        None => StatusCode::NOT_FOUND.into_response(),
    }
}

/// A worker with its engine and a supervisor stub.
struct WorkerFixture {
    address: SocketAddr,
    stop: CancellationToken,
    worker: AbortOnDropHandle<Result<(), RunError>>,
    /// Whether the worker has reported that it serves.
    listens: watch::Receiver<bool>,
    _supervisor: AbortOnDropHandle<()>,
}

impl WorkerFixture {
    async fn start(directory: &Path, engine: Arc<StubEngine>) -> Self {
        Self::start_with(directory, engine, None).await
    }

    /// The same, with a mesh port for other nodes.
    async fn start_with(directory: &Path, engine: Arc<StubEngine>, mesh: Option<TcpListener>) -> Self {
        for name in ["worker/incoming", "worker/logs", "code"] {
            std::fs::create_dir_all(directory.join(name)).unwrap();
        }
        identify(directory);
        let http = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = http.local_addr().unwrap();
        let _ = std::fs::remove_file(directory.join("worker/mesh.sock"));
        let mesh_socket = UnixListener::bind(directory.join("worker/mesh.sock")).unwrap();
        mesh_socket.set_nonblocking(true).unwrap();
        mesh.iter().for_each(|mesh| mesh.set_nonblocking(true).unwrap());
        let (theirs, ours) = std::os::unix::net::UnixStream::pair().unwrap();
        theirs.set_nonblocking(true).unwrap();
        ours.set_nonblocking(true).unwrap();
        let settings = Settings {
            node: "one".into(),
            servers: Vec::new(),
            introduction: None,
            data: directory.to_owned(),
            trusted_proxies: Vec::new(),
            cluster_sockets: Vec::new(),
            advertise_https: None,
            privacy_exceptions: Default::default(),
            closed_ports: Vec::new(),
            closed: vec!["own.test:7071".into()],
            guest_log: LogRate::standard(),
            otlp: crate::OtlpSettings::default(),
            drain_max: Duration::from_millis(100),
            unload_after: UNLOAD_AFTER,
            crash_loop: None,
        };
        let logs = Arc::new(LogStore::start(LogConfig::new(directory.join("worker/logs"), "one".into(), LogRate::standard())).unwrap());
        let stop = CancellationToken::new();
        let memory = procfs::MemoryGauge::open().into();
        let config = Config {
            settings,
            memory,
            http: Some(http),
            https: None,
            mesh_socket,
            mesh,
            metrics: None,
            supervisor: theirs,
            secret_handoff: None,
        };
        let (listening, listens) = watch::channel(false);
        let supervisor = tokio::spawn(supervise(UnixStream::from_std(ours).unwrap(), engine.clone(), listening));
        let worker = tokio::spawn(serve(config, engine, logs, Registry::default(), stop.clone()));
        let mut this =
            Self { address, stop, worker: AbortOnDropHandle::new(worker), listens, _supervisor: AbortOnDropHandle::new(supervisor) };
        // A new worker has nothing to serve yet.
        if directory.join("worker/assignment.json").exists() {
            this.listening().await;
        }
        this
    }

    async fn listening(&mut self) {
        timeout(DEADLINE, self.listens.wait_for(|listens| *listens)).await.expect("the worker listens").unwrap();
    }

    /// The response to `path`, and the task that drives its connection.
    async fn ask(&self, host: &str, path: &str) -> (Response<Incoming>, AbortOnDropHandle<hyper::Result<()>>) {
        let request = http::Request::get(path).header("host", host).body(Full::<Bytes>::default()).unwrap();
        self.send(request).await
    }

    async fn send<B>(&self, request: http::Request<B>) -> (Response<Incoming>, AbortOnDropHandle<hyper::Result<()>>)
    where
        B: http_body::Body<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Send + 'static,
    {
        let stream = tokio::net::TcpStream::connect(self.address).await.unwrap();
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
        let driver = AbortOnDropHandle::new(tokio::spawn(connection));
        (timeout(DEADLINE, sender.send_request(request)).await.expect("an answer in time").unwrap(), driver)
    }

    async fn get(&self, host: &str) -> (StatusCode, String) {
        let (response, _driver) = self.ask(host, "/").await;
        let status = response.status();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        (status, String::from_utf8(body.to_vec()).unwrap())
    }

    async fn end(self) {
        self.stop.cancel();
        timeout(DEADLINE, self.worker).await.expect("the drain ends").unwrap().unwrap();
    }
}

/// Writes a key and a certificate of a new cluster for the worker in `directory`, unless it has them.
pub(crate) fn identify(directory: &Path) {
    if !directory.join("worker/identity").exists() {
        let authority = Authority::create(ClusterId::random(), SystemClock.now()).unwrap();
        join(directory, &authority, 1);
    }
}

/// Makes the worker in `directory` node `number` of the cluster of `authority`; returns the digest of its key.
fn join(directory: &Path, authority: &Authority, number: u64) -> Digest {
    let key = KeyPair::generate();
    let identity = NodeIdentity { cluster: authority.cluster(), node: NodeId(number), role: Role::Worker };
    let issue = IssueParams { identity, key: &key.public(), names: &[], now: SystemClock.now(), lifetime: NODE_LIFETIME };
    let certificate = authority.issue(&issue).unwrap();
    let credentials = Credentials::new(key, &certificate, authority.certificate().clone()).unwrap();
    credentials.write(&directory.join("worker/identity")).unwrap();
    Digest(credentials.key_digest().to_bytes())
}

/// Confirms every compile request of the worker.
async fn supervise(lifeline: UnixStream, engine: Arc<StubEngine>, listening: watch::Sender<bool>) {
    let (reader, mut writer) = lifeline.into_split();
    let mut lines = BufReader::new(reader).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        match serde_json::from_str(&line).unwrap() {
            ToSupervisor::Listening {} => {
                listening.send_replace(true);
            }
            ToSupervisor::Needs { .. } | ToSupervisor::MayStop {} => {}
            ToSupervisor::Compile { digest } => {
                engine.code.lock().insert(digest);
                let answer = serde_json::to_string(&ToWorker::Compiled { digest, millis: 1 }).unwrap();
                writer.write_all(format!("{answer}\n").as_bytes()).await.unwrap();
            }
        }
    }
}

fn serving(generation: u64, programs: Vec<AssignedProgram>, revision: u64) -> Assignment {
    Assignment { routes: vec![route("hello.localhost", "hello/web", revision)], ..assignment(generation, programs) }
}

#[tokio::test(flavor = "multi_thread")]
async fn serves_assignment_and_switches_to_new_revision() {
    let directory = tempfile::tempdir().unwrap();
    let mut control = ControlPlaneStub::listen(directory.path());
    let worker = WorkerFixture::start(directory.path(), Arc::default()).await;
    control.assign.send_replace(Some(serving(1, vec![place("hello/web", 1, 1, Wanted::Run)], 1).into()));
    control.wait_for_phase(1, Phase::Ready).await;
    assert_eq!(worker.get("hello.localhost").await, (StatusCode::OK, "hello/web r1".into()));
    assert_eq!(worker.get("other.localhost").await.0, StatusCode::NOT_FOUND);
    assert!(!directory.path().join("worker/incoming").read_dir().unwrap().any(|_| true), "artifacts are removed after compilation");

    let both = vec![place("hello/web", 1, 1, Wanted::Run), place("hello/web", 2, 2, Wanted::Run)];
    control.assign.send_replace(Some(serving(2, both, 1).into()));
    control.wait_for_phase(2, Phase::Ready).await;
    assert_eq!(worker.get("hello.localhost").await.1, "hello/web r1", "the new revision has no traffic yet");
    let both = vec![place("hello/web", 1, 1, Wanted::Stop), place("hello/web", 2, 2, Wanted::Run)];
    control.assign.send_replace(Some(serving(3, both, 2).into()));
    control.wait_for_phase(1, Phase::Stopped).await;
    assert_eq!(worker.get("hello.localhost").await.1, "hello/web r2");
    worker.end().await;
}

/// Goal: the code is compiled before an instance is placed, and no report mentions it.
#[tokio::test(flavor = "multi_thread")]
async fn precompiles_code_without_placement() {
    let directory = tempfile::tempdir().unwrap();
    let mut control = ControlPlaneStub::listen(directory.path());
    let engine: Arc<StubEngine> = Arc::default();
    let worker = WorkerFixture::start(directory.path(), engine.clone()).await;
    let mut part = AssignmentPart::from(serving(1, Vec::new(), 1));
    let digest = Digest::of(b"hello/web");
    part.apps[0].prepare = vec![Digest::of(b"absent/web"), digest];
    control.assign.send_replace(Some(part));
    let prepared = async {
        while !engine.has_code(digest) {
            tokio::task::yield_now().await;
        }
    };
    timeout(DEADLINE, prepared).await.expect("the code is made");
    let report = timeout(DEADLINE, control.reports.wait_for(Option::is_some)).await.expect("a report").unwrap().clone().unwrap();
    assert!(report.placements.is_empty() && report.events.iter().all(|event| event.component.is_none()), "{report:?}");
    worker.end().await;
}

/// Goal: a client that never disconnects does not keep an old revision running, and notices that its response is
/// incomplete.
#[tokio::test(flavor = "multi_thread")]
async fn endless_response_is_cut_when_instance_stops() {
    let directory = tempfile::tempdir().unwrap();
    let mut control = ControlPlaneStub::listen(directory.path());
    let worker = WorkerFixture::start(directory.path(), Arc::default()).await;
    control.assign.send_replace(Some(serving(1, vec![place("hello/web", 1, 1, Wanted::Run)], 1).into()));
    control.wait_for_phase(1, Phase::Ready).await;
    let (mut response, _driver) = worker.ask("hello.localhost", "/endless").await;
    let first = timeout(DEADLINE, response.frame()).await.expect("a frame").unwrap().unwrap();
    assert_eq!(first.into_data().unwrap(), "hello/web r1");
    control.assign.send_replace(Some(serving(2, vec![place("hello/web", 1, 1, Wanted::Stop)], 1).into()));
    control.wait_for_phase(1, Phase::Stopped).await;
    assert!(timeout(DEADLINE, response.frame()).await.expect("an end").expect("no whole body").is_err());
    worker.end().await;
}

/// Goal: a new node reports ready only after its first assignment with components, and serves a client that connected
/// earlier.
#[tokio::test(flavor = "multi_thread")]
async fn new_worker_listens_once_it_has_its_assignment_and_the_endpoints() {
    let directory = tempfile::tempdir().unwrap();
    let mut control = ControlPlaneStub::listen_with(directory.path(), None);
    let mut worker = WorkerFixture::start(directory.path(), Arc::default()).await;
    control.assign.send_replace(Some(assignment(1, Vec::new()).into()));
    timeout(DEADLINE, control.reports.wait_for(Option::is_some)).await.expect("it reports").unwrap();
    let mut early = tokio::net::TcpStream::connect(worker.address).await.unwrap();
    early.write_all(b"GET / HTTP/1.1\r\nhost: hello.localhost\r\nconnection: close\r\n\r\n").await.unwrap();
    control.assign.send_replace(Some(serving(2, vec![place("hello/web", 1, 1, Wanted::Run)], 1).into()));
    control.wait_for_phase(1, Phase::Ready).await;
    control.endpoints.send_replace(Some(EndpointUpdate { whole: true, ..EndpointUpdate::default() }));
    worker.listening().await;
    let mut answer = String::new();
    timeout(DEADLINE, early.read_to_string(&mut answer)).await.expect("an answer in time").unwrap();
    assert!(answer.starts_with("HTTP/1.1 200") && answer.contains("hello/web r1"), "{answer}");
    assert_eq!(worker.get("hello.localhost").await, (StatusCode::OK, "hello/web r1".into()));
    worker.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_failed_component_and_serves_the_others() {
    let directory = tempfile::tempdir().unwrap();
    let mut control = ControlPlaneStub::listen(directory.path());
    let worker = WorkerFixture::start(directory.path(), Arc::default()).await;
    let programs =
        vec![place("hello/web", 1, 1, Wanted::Run), place("broken/web", 1, 2, Wanted::Run), place("absent/web", 1, 3, Wanted::Run)];
    control.assign.send_replace(Some(serving(1, programs, 1).into()));
    control.wait_for_phase(1, Phase::Ready).await;
    control.wait_for_phase(2, Phase::Failed { code: "E0303".into(), message: "it does not start".into() }).await;
    let message = format!("artifact {} is not in the cluster", Digest::of(b"absent/web"));
    control.wait_for_phase(3, Phase::Failed { code: "E0206".into(), message }).await;
    assert_eq!(worker.get("hello.localhost").await.0, StatusCode::OK);
    worker.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restarted_worker_serves_without_control_plane() {
    let directory = tempfile::tempdir().unwrap();
    let engine: Arc<StubEngine> = Arc::default();
    let mut control = ControlPlaneStub::listen(directory.path());
    let worker = WorkerFixture::start(directory.path(), engine.clone()).await;
    control.assign.send_replace(Some(serving(7, vec![place("hello/web", 1, 1, Wanted::Run)], 1).into()));
    control.wait_for_phase(1, Phase::Ready).await;
    let saved = directory.path().join("worker/assignment.json");
    timeout(DEADLINE, async {
        while !saved.exists() {
            tokio::task::yield_now().await;
        }
    })
    .await
    .expect("the assignment is kept");
    worker.end().await;
    drop(control);
    std::fs::remove_file(directory.path().join("control.sock")).unwrap();

    let worker = WorkerFixture::start(directory.path(), engine).await;
    assert_eq!(worker.get("hello.localhost").await, (StatusCode::OK, "hello/web r1".into()));

    let mut control = ControlPlaneStub::listen(directory.path());
    control.assign.send_replace(Some(serving(6, Vec::new(), 1).into()));
    control.wait_for_phase(1, Phase::Ready).await;
    assert_eq!(worker.get("hello.localhost").await.0, StatusCode::OK, "an older assignment changes nothing");
    control.assign.send_replace(Some(Assignment { routes: Vec::new(), ..assignment(8, Vec::new()) }.into()));
    control.wait_for_phase(1, Phase::Stopped).await;
    assert_eq!(worker.get("hello.localhost").await.0, StatusCode::NOT_FOUND);
    worker.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_exits_when_supervisor_is_gone() {
    let directory = tempfile::tempdir().unwrap();
    let worker = WorkerFixture::start(directory.path(), Arc::default()).await;
    worker._supervisor.abort();
    timeout(DEADLINE, worker.worker).await.expect("the worker ends").unwrap().unwrap();
}

/// Goal: guests cannot reach the addresses in the answer to a report, nor those known at the start.
#[tokio::test(flavor = "multi_thread")]
async fn egress_deny_list_has_control_plane_addresses() {
    let directory = tempfile::tempdir().unwrap();
    let engine = Arc::<StubEngine>::default();
    let mut closed = engine.closed.subscribe();
    let control = ControlPlaneStub::listen(directory.path());
    let worker = WorkerFixture::start(directory.path(), engine).await;
    control.assign.send_replace(Some(serving(7, vec![place("hello/web", 1, 1, Wanted::Run)], 1).into()));
    let both = ["own.test:7071", "10.0.0.9:7070"];
    timeout(DEADLINE, closed.wait_for(|closed| *closed == both)).await.expect("the deny list is applied").unwrap();
    worker.end().await;
}
