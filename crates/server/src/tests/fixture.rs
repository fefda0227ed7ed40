//! A control plane in this process, and a fake worker. Tests wait for conditions and never sleep.

use std::{
    collections::BTreeSet,
    future::Future,
    net::{SocketAddr, TcpListener},
    os::unix::net::{UnixListener, UnixStream},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use api::{
    client::{Client, ClientError, JsonLines, NodeClient, Server},
    node::{Assignment, AssignmentPart, AssignmentParts, Phase, Report, ReportedPlacement, Wanted},
    peer::Introduction,
    v1::{AppView, ApplyAnswer, ApplyRequest, ErrorDetail, WatchEvent},
};
use bootstrap::founding::{
    cluster::{self, NewCluster},
    latency_check::Profile,
};
use model::id::{AppId, Digest, Generation, NodeId, Timestamp};
use serde_json::{Value, json};
use state::{
    Applied, Command,
    command::{Change, CommandV1, CreateJoinToken, Join, JoinTokenProof, NodeAddresses, NodeFacts, NodeKeys, NodeRole, PutConfig},
};
use tokio::{task::JoinHandle, time::timeout};
use tokio_util::sync::CancellationToken;
use transport::{Credentials, Role};

use crate::{Config, FOUNDER, RunError, ServerCredentials, Settings, clock, context::ServerContext, run, sockets::ListenerRoutes};

/// Long enough for a slow disk, short enough for a failing test.
const WAIT_MAX: Duration = Duration::from_secs(20);

pub(super) struct ControlPlane {
    pub(super) client: Client,
    pub(super) node: NodeClient,
    pub(super) api: SocketAddr,
    pub(super) metrics: SocketAddr,
    pub(super) peer: SocketAddr,
    data: PathBuf,
    task: JoinHandle<Result<(), RunError>>,
    stop: CancellationToken,
    lifeline: Option<UnixStream>,
}

impl ControlPlane {
    /// Starts a control plane over `data`, as the supervisor does.
    pub(super) async fn start(data: &Path) -> Self {
        Self::start_with(data, settings).await
    }

    pub(super) async fn start_with_schema(data: &Path, schema: u32) -> Self {
        Self::start_with(data, |data| {
            let introduction = Introduction { schema, ..introduction() };
            cluster::create_cluster(data, &introduction, true, clock::now()).expect("a directory of ours");
            Settings { introduction, ..settings(data) }
        })
        .await
    }

    async fn start_with(data: &Path, settings: impl Fn(&Path) -> Settings) -> Self {
        std::fs::create_dir_all(data.join("worker")).expect("a directory of ours");
        let bind = |name: &str| {
            let path = data.join(name);
            let _ = std::fs::remove_file(&path);
            (UnixListener::bind(&path).expect("a socket of ours"), Server::Socket(path))
        };
        let ((api_socket, public), (control, node)) = (bind("api.sock"), bind("control.sock"));
        let tcp = || TcpListener::bind("127.0.0.1:0").expect("a free port");
        let api = tcp();
        let metrics = tcp();
        let peer = tcp();
        let address = |listener: &TcpListener| listener.local_addr().expect("bound");
        let api_address = address(&api);
        let metrics_address = address(&metrics);
        let peer_address = address(&peer);
        let (lifeline, theirs) = UnixStream::pair().expect("a pair");
        theirs.set_nonblocking(true).expect("a socket");
        let config = Config {
            settings: settings(data),
            api,
            api_socket,
            control,
            peer: Some(peer),
            metrics: Some(metrics),
            supervisor_link: theirs,
        };
        let stop = CancellationToken::new();
        let task = tokio::spawn(run(config, stop.clone()));
        let client = Client::new(public);
        let node = NodeClient::new(node);
        let this = Self {
            client,
            node,
            api: api_address,
            metrics: metrics_address,
            peer: peer_address,
            data: data.to_owned(),
            task,
            stop,
            lifeline: Some(lifeline),
        };
        this.until("ready", async |plane| plane.client.ready().await.is_ok_and(|view| view.ready)).await;
        this
    }

    /// Stops it like SIGTERM.
    pub(super) async fn stop(self) {
        self.stop.cancel();
        self.ended().await;
    }

    /// Stops it like an exit of the supervisor.
    pub(super) async fn lose_supervisor(mut self) {
        drop(self.lifeline.take());
        self.ended().await;
    }

    async fn ended(self) {
        within(self.task).await.expect("it does not panic").expect("it ends well");
    }

    /// Aborts it like SIGKILL.
    pub(super) async fn kill(self) {
        self.task.abort();
        let ended = within(self.task).await.expect_err("it was aborted");
        assert!(ended.is_cancelled(), "{ended}");
    }

    /// Waits until `holds`. Each check sends a request, which yields to the server.
    pub(super) async fn until(&self, what: &str, holds: impl AsyncFn(&Self) -> bool) {
        let looking = async {
            while !holds(self).await {
                tokio::task::yield_now().await;
            }
        };
        assert!(timeout(WAIT_MAX, looking).await.is_ok(), "never {what}");
    }

    pub(super) async fn upload(&self, bytes: &[u8]) -> Digest {
        let path = self.data.join("upload.wasm");
        std::fs::write(&path, bytes).expect("a file of ours");
        let digest = Digest::of(bytes);
        self.client.put_artifact(&digest, &path, |_, _| {}).await.expect("a whole upload");
        digest
    }

    pub(super) async fn apply(&self, documents: Vec<Value>) -> Result<ApplyAnswer, ErrorDetail> {
        let request = ApplyRequest {
            defaults: Vec::new(),
            signatures: Vec::new(),
            documents,
            expect: None,
            by: "ana@laptop".into(),
            accept_permissions: false,
        };
        self.client.apply(&request).await.map_err(refusal)
    }

    pub(super) async fn app(&self, name: &str) -> AppView {
        self.client.app(&id(name)).await.expect("the app is there")
    }

    /// Sends a raw HTTP/1.1 request, for input that a normal client never sends.
    pub(super) async fn raw(&self, address: SocketAddr, request: &[u8]) -> String {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let mut stream = tokio::net::TcpStream::connect(address).await.expect("it listens");
        stream.write_all(request).await.expect("it reads");
        let mut answer = Vec::new();
        let _ = within(stream.read_to_end(&mut answer)).await;
        String::from_utf8_lossy(&answer).into_owned()
    }
}

/// The context of a control plane that leads, without listeners and background tasks.
pub(crate) async fn leading_context(data: &Path) -> Arc<ServerContext> {
    let settings = settings(data);
    let credentials = ServerCredentials::read(&settings).expect("it was begun");
    let routes = ListenerRoutes::default();
    let started = crate::start(settings, credentials, &routes, clock::Started::now(), CancellationToken::new());
    let (context, _) = started.await.expect("it starts");
    let mut leadership = context.replica.consensus.leadership();
    within(leadership.wait_for(consensus::Leadership::is_leading)).await.expect("it has a log");
    context
}

/// Writes `count` entries, each of which changes the Config `tick`.
pub(super) async fn write_entries(context: &ServerContext, count: usize) {
    let first = context.state().index().0;
    let numbers: Vec<_> = (0..count).map(|number| first + number as u64).collect();
    for numbers in numbers.chunks(1_000) {
        let put = |number: &u64| {
            let data = [("number".to_owned(), number.to_string())].into();
            let id = "tick".parse().expect("an id");
            Command::user(Timestamp(1), "ann", Change::PutConfig(PutConfig { id, metadata: None, data, expected_version: None }))
        };
        for (_, answer) in context.replica.consensus.propose_batch(numbers.iter().map(put).collect()).await.expect("it leads") {
            answer.expect("it is in order");
        }
    }
}

/// Awaits `future` while the Config `tick` changes without pause.
pub(crate) async fn while_writing<T>(context: &ServerContext, future: impl Future<Output = T>) -> T {
    let writing = async {
        loop {
            write_entries(context, 1).await;
        }
    };
    tokio::select! {
        output = within(future) => output,
        never = writing => never,
    }
}

/// Writes an entry that must succeed.
pub(crate) async fn write(context: &ServerContext, command: Command) -> Applied {
    context.replica.consensus.propose(command).await.expect("it leads").1.expect("it is in order")
}

/// Creates the token that [`join_command`] uses.
pub(crate) async fn create_join_token(context: &ServerContext) {
    let token = CreateJoinToken {
        id: "t".parse().expect("an id"),
        secret_hash: [1; 32],
        role: NodeRole::Server,
        expires_at: Timestamp(9),
        uses: None,
        note: String::new(),
    };
    write(context, Command::user(Timestamp(1), "ann", Change::CreateJoinToken(token))).await;
}

/// Joins a server whose key has the digest `key`.
pub(super) async fn join(context: &ServerContext, name: &str, key: [u8; 32]) -> NodeId {
    match write(context, join_command(name, NodeKeys { server: Some(key), worker: None })).await {
        Applied::Joined { node, .. } => node,
        other => panic!("{other:?}"),
    }
}

/// The entry that adds the server `name`.
pub(crate) fn join_command(name: &str, keys: NodeKeys) -> Command {
    let admission = Some(JoinTokenProof { token: "t".parse().expect("an id"), secret_hash: [1; 32] });
    let node = NodeFacts {
        name: name.into(),
        keys,
        addresses: NodeAddresses::default(),
        locality: Default::default(),
        labels: Default::default(),
        memory_bytes: 1,
        cpu_millis: 1,
        release: "0.1.0".into(),
        schema: state::command::SCHEMA,
    };
    Command::V1(CommandV1::Join(Join { at: Timestamp(1), join_token: admission, node }))
}

/// Creates the cluster in `data` if there is none.
pub(super) fn settings(data: &Path) -> Settings {
    let begun = begin(data);
    Settings {
        node: "one".into(),
        node_id: FOUNDER,
        cluster: begun.cluster,
        group: begun.cluster,
        worker_key: begun.worker_key,
        introduction: introduction(),
        profile: Profile::Lan,
        data: data.to_owned(),
        gateway_port: 8080,
        https_port: None,
        has_remote_clients: false,
        allowed_hosts: Vec::new(),
        artifact_bytes_max: 1 << 30,
        orders_certificates: false,
        watches_machine: false,
        supervisor_pid: std::process::id(),
    }
}

fn introduction() -> Introduction {
    Introduction {
        name: "one".into(),
        peer: None,
        mesh: None,
        api: None,
        zone: None,
        region: None,
        labels: Default::default(),
        memory_bytes: 1024 * 1024 * 1024,
        cpu_millis: 2_000,
        release: String::new(),
        schema: state::command::SCHEMA,
    }
}

fn begin(data: &Path) -> NewCluster {
    let read = |role| Credentials::read(&cluster::identity_dir(data, role));
    match (read(Role::Server), read(Role::Worker)) {
        (Ok(server), Ok(worker)) => {
            NewCluster { cluster: server.identity().cluster, worker_key: Some(Digest(worker.key_digest().to_bytes())) }
        }
        _ => cluster::create_cluster(data, &introduction(), true, clock::now()).expect("a directory of ours"),
    }
}

/// The worker's side of the node protocol, without any guests.
pub(super) struct FakeWorker {
    node: NodeClient,
    parts: JsonLines<AssignmentPart>,
    pub(super) assignment: Assignment,
}

impl FakeWorker {
    pub(super) async fn connect(plane: &ControlPlane) -> Self {
        let parts = plane.node.assignments().await.expect("the control plane listens");
        let assignment = Assignment { generation: Generation(0), node: NodeId(0), programs: Vec::new(), routes: Vec::new() };
        let mut worker = Self { node: plane.node.clone(), parts, assignment };
        worker.next().await;
        worker
    }

    pub(super) async fn next(&mut self) -> &Assignment {
        let mut parts = AssignmentParts::default();
        let part = loop {
            let part = within(self.parts.next()).await.expect("a stream").expect("it goes on");
            if let Some(whole) = parts.add(part) {
                break whole;
            }
        };
        assert!(part.generation >= self.assignment.generation, "generations never decrease");
        assert!(part.since.is_none_or(|since| since == self.assignment.generation), "a change applies to the current generation");
        let changed_apps: BTreeSet<_> = part.apps.iter().map(|app| app.app.clone()).chain(part.gone).collect();
        let Assignment { mut programs, mut routes, .. } = self.assignment.clone();
        programs.retain(|program| part.since.is_some() && !changed_apps.contains(&program.component.app));
        routes.retain(|route| part.since.is_some() && !changed_apps.contains(&route.component.app));
        for app in part.apps {
            programs.extend(app.programs);
            routes.extend(app.routes);
        }
        self.assignment = Assignment { generation: part.generation, node: part.node, programs, routes };
        &self.assignment
    }

    /// Reports the wanted phases until an assignment `holds`.
    pub(super) async fn follow_until(&mut self, holds: impl Fn(&Assignment) -> bool) {
        while !holds(&self.assignment) {
            self.report_as_wanted().await;
            self.next().await;
        }
        self.report_as_wanted().await;
    }

    /// Reports all wanted placements as ready, and the others as stopped.
    pub(super) async fn report_as_wanted(&self) {
        self.report(|wanted| if wanted == Wanted::Run { Phase::Ready } else { Phase::Stopped }).await;
    }

    /// Reports `phase` for each placement.
    pub(super) async fn report(&self, phase: impl Fn(Wanted) -> Phase) {
        let placements = self.assignment.programs.iter().flat_map(|program| &program.placements);
        let placements = placements.map(|one| ReportedPlacement { placement: one.placement, phase: phase(one.wanted) }).collect();
        let Assignment { node, generation, .. } = self.assignment;
        let report = Report {
            node,
            generation,
            pid: std::process::id(),
            sequence: 0,
            placements,
            events: Vec::new(),
            authorities: None,
            introduction: None,
            pace: Default::default(),
            leaving: false,
            precompiling: false,
            failing: Default::default(),
            requests: Default::default(),
            failed_targets: Vec::new(),
            not_preloaded: Default::default(),
        };
        self.node.report(&report).await.expect("a report is taken");
    }

    pub(super) fn node(&self) -> NodeId {
        self.assignment.node
    }
}

/// Reads a watch until the status of the app `holds`.
pub(super) async fn status(lines: &mut JsonLines<WatchEvent>, holds: impl Fn(&AppView) -> bool) -> AppView {
    loop {
        match within(lines.next()).await.expect("a stream").expect("it goes on") {
            WatchEvent::Status { app, .. } if holds(&app) => return *app,
            WatchEvent::Status { .. } => {}
            WatchEvent::Deleted { .. } => panic!("the app is gone"),
        }
    }
}

pub(super) async fn within<T>(future: impl Future<Output = T>) -> T {
    timeout(WAIT_MAX, future).await.expect("it ends in time")
}

/// The error that the server returned.
pub(super) fn refusal(error: ClientError) -> ErrorDetail {
    match error {
        ClientError::Refused { error, .. } => *error,
        other => panic!("no refusal: {other}"),
    }
}

pub(super) fn id(name: &str) -> AppId {
    name.parse().expect("an id")
}

/// A component with an HTTP handler; `salt` changes its digest.
pub(super) fn component(salt: &str) -> Vec<u8> {
    let text = format!(
        r#"(component
            (import "wasi:http/types@0.2.12" (instance))
            (core module $m (func (export "handle")) (@custom "salt" "{salt}"))
            (core instance $c (instantiate $m))
            (func $f (canon lift (core func $c "handle")))
            (instance $i (export "handle" (func $f)))
            (export "wasi:http/incoming-handler@0.2.12" (instance $i)))"#
    );
    wat::parse_str(text).expect("the text above is a component")
}

/// An app in canonical form with the component `web` on one host.
pub(super) fn document(name: &str, digest: &Digest, host: &str, replicas: u32) -> Value {
    let text = format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {name}}}\nspec: {{components: {{web: {{source: \"{digest}\", routes: [{{host: {host}}}]}}}}}}\n"
    );
    let documents = model::manifest::parse(&text, "app.yaml", &Default::default()).expect("a manifest");
    let Some(model::manifest::Document::App(app)) = documents.into_iter().next() else { panic!("one app") };
    let mut value = serde_json::to_value(app).expect("plain data");
    value["kind"] = json!("App");
    // In the canonical form, 1 stands for an omitted scale.
    value["spec"]["components"]["web"]["scale"]["replicas"] = json!(replicas);
    value
}
