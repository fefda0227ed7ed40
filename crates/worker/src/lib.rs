//! The node agent: runs what the control plane assigns, publishes the routing table of its own gateway, reports status, and stores logs.
//!
//! It connects the gateway and the runtime in one process, and connects nodes to each other. The control plane decides where instances
//! run; the worker keeps serving when the control plane is unavailable. Start with [`run`], then `agent/mod.rs` (the main loop),
//! `assignment/next_step.rs` (the pure decision) and `requests/instance_service.rs` (a request reaches its instance).
//! `assignment/endpoints.rs` has the instances of other nodes, `mesh/client.rs` sends requests to them, and `mesh/server.rs` receives
//! theirs.

// Proving that the gateway's service stack is `Send` descends through more than 128 nested types.
#![recursion_limit = "256"]

mod agent;
mod assignment;
mod clock;
mod control_plane;
mod directories;
mod event_buffer;
#[cfg(test)]
mod fixtures;
mod gateway_task;
mod limits;
mod memory_capacity;
mod mesh;
mod programs;
mod requests;
mod run_error;
mod settings;
pub mod supervisor_link;
mod telemetry;
#[cfg(test)]
mod tests;
mod triggers;
mod upstream;
mod worker_identity;
mod worker_metrics;

use std::{io, net::TcpListener, sync::Arc, time::Instant};

use api::{
    load::NodeHealth,
    node::{AssignmentPart, Scope},
    store_client::StoreClient,
};
use control_plane::{ControlPlaneClient, address_record, connection::ControlPlaneTransport};
use futures_util::future::LocalBoxFuture;
use model::id::Generation;
use prometheus_client::registry::Registry;
use tokio::{
    net::UnixStream,
    sync::{mpsc, watch},
    task::JoinSet,
    time::timeout,
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use triggers::{
    consumer::ConsumerContext,
    tasks::{ProgramRunner, Tasks},
};

pub use agent::listener_gate;
pub use assignment::secret_handoff;
pub use directories::Directories;
pub use logs::LogRate;
pub use run_error::RunError;
pub use settings::{Config, PrivacyExceptions, Settings};
pub use telemetry::otlp::settings::{Collector, CollectorHeaders, InvalidCollector, LogExportSettings, OtlpSettings, Ratio, TraceSettings};

use agent::{
    Agent,
    listener_gate::ListenerGate,
    readiness::{GatewayOpening, StartCondition},
};
use assignment::{
    busy_instances::BusyInstances,
    endpoints::Endpoints,
    secret_handoff::SecretHandoff,
    secrets::{RouteCertificates, SecretStore},
    state::AgentStatus,
};
use event_buffer::EventBuffer;
use gateway_task::{Listeners, bind_gateway, run_gateway};
pub use limits::{CRASH_LOOP_ENDS_AFTER, INSTANCE_DRAIN_MAX, UNLOAD_AFTER};
use limits::{FINISH_WAIT_MAX, HOP_CONNECT_MAX};
use logs::{LogConfig, LogStore};
use mesh::{client::MeshClient, endpoint_watcher::EndpointWatcher, handlers::MeshApi, server::MeshServer};
use programs::{Programs, engine::Engine, prepare::Jobs};
use requests::{
    broadcasts::Broadcaster,
    instance_service::{InstanceService, RequestHandler},
    issuers::Issuers,
    links::GatewayLinks,
    routing_table::GatewayFeed,
    sandbox_engine::SandboxEngine,
};
use supervisor_link::SupervisorLink;
use telemetry::{
    component_metrics::ComponentMetrics,
    exporters::Exporters,
    housekeeping::Housekeeping,
    load::LoadReporter,
    metrics::{ProcessMetrics, ProgramMetrics, SandboxMetrics},
    traffic_history::TrafficHistory,
    usage::{UsageReader, UsageSources},
};
use worker_identity::WorkerIdentity;
use worker_metrics::WorkerMetrics;

/// Serves until `stop` or until the supervisor is gone; then drains for 30 s at most.
///
/// Boxed and never inlined: the code of an `async fn` is generated in the crate that polls it, with the optimization level of that crate.
#[inline(never)]
pub fn run(config: Config, stop: CancellationToken) -> LocalBoxFuture<'static, Result<(), RunError>> {
    Box::pin(run_sandboxes(config, stop))
}

async fn run_sandboxes(config: Config, stop: CancellationToken) -> Result<(), RunError> {
    let directories = Directories::new(&config.settings.data);
    let logs = LogConfig::new(directories.logs(), config.settings.node.clone(), config.settings.guest_log);
    let logs = LogConfig { exported: config.settings.otlp.exported_logs(), ..logs };
    let logs = Arc::new(LogStore::start(logs).map_err(|source| RunError::Io { attempt: "open the logs", source })?);
    let settings = runtime::Settings {
        restricted_sockets: config.settings.cluster_sockets.clone(),
        blocked_ports: config.settings.closed_ports.clone(),
        memory_bytes: config.memory.total_bytes(),
        ..runtime::Settings::for_size(procfs::size_factor())
    };
    let engine = SandboxEngine::start(&settings, &directories, logs.clone(), config.settings.privacy_exceptions.public_localhost)?;
    let runtime = engine.runtime().clone();
    let _capacity = AbortOnDropHandle::new(tokio::spawn(memory_capacity::follow(config.memory.clone(), runtime.clone())));
    let mut registry = Registry::with_prefix("shoal");
    registry.register_collector(Box::new(SandboxMetrics { runtime: runtime.clone() }));
    registry.register_collector(Box::new(engine.upstreams().clone()));
    serve(config, Arc::new(engine), logs, registry, stop).await?;
    if timeout(FINISH_WAIT_MAX, runtime.shutdown()).await.is_err() {
        tracing::warn!(waited.ms = FINISH_WAIT_MAX.as_millis(), "guests that still run after their responses are stopped");
    }
    Ok(())
}

/// Runs the worker with any engine; tests pass a stub.
async fn serve<E>(
    config: Config,
    engine: Arc<E>,
    logs: Arc<LogStore>,
    mut registry: Registry,
    stop: CancellationToken,
) -> Result<(), RunError>
where
    E: Engine<Program: RequestHandler>,
{
    let Config { settings, http, https, mesh_socket, mesh, metrics, supervisor, secret_handoff, memory } = config;
    let io = |attempt| move |source| RunError::Io { attempt, source };
    let started_at = Instant::now();
    let directories = Directories::new(&settings.data);
    let identity = WorkerIdentity::read(&directories).map_err(|message| RunError::Identity { message })?;
    let endpoints = watch::Sender::new(Endpoints::default());
    let transport = identity.control_plane_transport(&settings.servers, &directories);
    let control_plane = ControlPlaneClient::new(transport.clone(), identity.clone(), scope(http.as_ref()), endpoints.subscribe());
    let mut tasks = JoinSet::new();
    let stores = start_store_client(&transport, &*engine);
    let (supervisor, link) =
        SupervisorLink::new(UnixStream::from_std(supervisor).map_err(io("use the socket to the supervisor"))?, stop.clone());
    tasks.spawn(link);
    tasks.spawn(follow_egress_deny_list(settings.closed.clone(), control_plane.egress_deny_list(), engine.clone()));
    let mesh_socket = tokio::net::UnixListener::from_std(mesh_socket).map_err(io("listen for the control plane"))?;

    let gate = ListenerGate::new(http.iter().chain(&https)).map_err(io("share the gateway's sockets"))?;
    let counts = register_metrics(&mut registry, &engine, &logs, &identity);
    let events = counts.events.clone();
    let jobs = Arc::new(Jobs::new(engine.clone(), control_plane.clone(), supervisor.clone(), directories.clone(), counts));
    let programs = register_programs(&mut registry, Programs::new(jobs.clone()));
    let certificates = watch::Sender::new(Arc::default());
    let (tls, merge) = requests::tls::config(https, settings.advertise_https, (&supervisor, certificates.subscribe()), &mut tasks).await?;
    let traffic = gateway::Metrics::register(&mut registry);
    let exporters = Exporters::start(&settings.otlp, &settings.node, logs.clone(), &mut registry);
    let (mesh_client, spans) = (MeshClient::new(identity.dialer(HOP_CONNECT_MAX)), exporters.spans.clone());
    let service = InstanceService::new(programs.clone(), mesh_client.clone(), spans.clone());
    let (server, gateway) = bind_gateway(Listeners { http, tls }, &settings, &memory, service, logs.clone(), (traffic.clone(), spans))?;
    tasks.spawn(memory_capacity::pause_uploads(memory, engine.clone(), gateway.clone()));
    let broadcaster = Broadcaster::new(gateway.clone(), mesh_client.clone(), &mut registry);
    let (is_private, spans) = (settings.is_dev(), exporters.spans.clone());
    engine.set_links(Arc::new(GatewayLinks { gateway: server.links(), endpoints: endpoints.subscribe(), broadcaster, is_private, spans }));
    let consumers = ConsumerContext::new((transport, stores.clone()), server.links(), programs.clone(), logs.clone(), &mut registry);
    let usage = UsageSources::new(&settings.node, (traffic.clone(), gateway.clone()), engine.clone(), programs.clone(), logs.clone());

    let worker =
        Worker { settings, directories, identity, control_plane, supervisor, engine, logs, events, jobs, programs, gateway, traffic };
    let saved_assignment = watch::Sender::new(None);
    let (endpoints, health) = worker.follow_endpoints(mesh_client, endpoints, saved_assignment.subscribe(), &mut tasks);
    let agent = worker.start_agent(saved_assignment, certificates, endpoints, health, secret_handoff, &mut tasks);
    assignment::backends::follow(&stores, agent.status.clone());
    let is_duplicate = worker.control_plane.is_duplicate();
    let consumers_ended =
        triggers::spawn(agent.status.clone(), is_duplicate, consumers, (worker.supervisor.clone(), stop.clone()), &mut tasks);
    let opened = watch::Sender::new(false);
    let api = worker.mesh_api(&agent, registry, usage.start(agent.status.clone(), &mut tasks), opened.subscribe(), started_at);
    let (cron, job_tasks) = (triggers::cron_calls::CronCalls::new(server.links()), worker.start_job_tasks(&agent, stores, &mut tasks));
    let router = api.clone().router(worker.engine.clone()).merge(cron.router()).merge(job_tasks.router());
    tasks.spawn(mesh::server::serve_socket(mesh_socket, router.clone()));
    let port = MeshServer::new(&worker.identity, router, server.mesh(), stop.clone());
    let hops = port.gateway_connections();
    listen_for_nodes(&mut tasks, (mesh, port), (metrics, api)).map_err(io("listen for other machines"))?;

    let opening = worker.open_gateway(&agent, gate, merge, opened, started_at, &mut tasks);
    let rest = async { tokio::join!(hops.wait_until_closed(), consumers_ended.cancelled(), cron.finish(), job_tasks.finish()) };
    let result = worker.until_drained(run_gateway(server, opening, &mut tasks, stop), rest).await;
    tasks.shutdown().await;
    exporters.finish().await;
    worker.finish(result)
}

/// Without a listener for clients, a worker needs no routes.
fn scope(http: Option<&TcpListener>) -> Scope {
    if http.is_some() { Scope::Cluster } else { Scope::Own }
}

fn register_programs<E: Engine<Program: RequestHandler>>(registry: &mut Registry, programs: Programs<E>) -> Arc<Programs<E>> {
    let programs = Arc::new(programs);
    registry.register_collector(Box::new(ProgramMetrics { programs: programs.clone() }));
    programs
}

fn start_store_client(transport: &ControlPlaneTransport, engine: &impl Engine) -> StoreClient {
    let stores = StoreClient::new(Arc::new(transport.clone()));
    engine.set_stores(stores.clone());
    stores
}

/// What the tasks of a worker share.
struct Worker<E: Engine> {
    settings: Settings,
    directories: Directories,
    identity: WorkerIdentity,
    control_plane: ControlPlaneClient,
    supervisor: SupervisorLink,
    engine: Arc<E>,
    logs: Arc<LogStore>,
    events: Arc<EventBuffer>,
    jobs: Arc<Jobs<E>>,
    programs: Arc<Programs<E>>,
    gateway: gateway::Handle,
    traffic: gateway::Metrics,
}

/// The agent's state for other tasks.
struct AgentHandle {
    status: watch::Receiver<AgentStatus>,
    /// Whether the assignment stream is open.
    connected: watch::Receiver<bool>,
    /// An earlier worker of this node left an assignment.
    is_resuming: bool,
    history: watch::Receiver<TrafficHistory>,
    busy: BusyInstances,
    endpoints: watch::Receiver<Endpoints>,
    health: watch::Receiver<NodeHealth>,
}

impl<E: Engine> Worker<E> {
    /// Follows the endpoint table, and reports the load of this node to the autoscaler and its rates to the leader.
    fn follow_endpoints(
        &self,
        mesh_client: MeshClient,
        endpoints: watch::Sender<Endpoints>,
        assignment: watch::Receiver<Option<assignment::state::AssignmentState>>,
        tasks: &mut JoinSet<()>,
    ) -> (watch::Receiver<Endpoints>, watch::Sender<NodeHealth>) {
        let (far_regions, regions) = watch::channel(Default::default());
        let (client, gateway, pace) = (mesh_client.clone(), self.gateway.clone(), self.control_plane.pace());
        let reader = EndpointWatcher { identity: self.identity.clone(), gateway: gateway.clone(), mesh_client, endpoints, far_regions };
        let path = self.directories.endpoints();
        reader.load(&path);
        let endpoints = reader.endpoints.subscribe();
        tasks.spawn(mesh::endpoint_watcher::persist(path, endpoints.clone(), assignment, self.identity.clone()));
        let node = self.identity.identity().node;
        let process = self.control_plane.process();
        let address = self.settings.introduction.as_ref().and_then(|introduction| introduction.mesh.clone());
        let health = watch::Sender::new(NodeHealth {
            crash_loop: self.settings.crash_loop.clone(),
            process: Some(process),
            first_process: address.as_ref().map(|address| address_record::first_process(&self.directories.worker(), address, process)),
            address,
            ..telemetry::node_health::of_disk(&self.directories.logs())
        });
        let prober = mesh::probes::Prober { client: client.clone(), gateway: gateway.clone(), pace: pace.clone(), health: health.clone() };
        tasks.spawn(prober.run(node, endpoints.clone()));
        tasks.spawn(mesh::region_probes::RegionProber { client, gateway, pace, regions: regions.clone() }.run());
        tasks.spawn(reader.follow(self.control_plane.clone()));
        let (engine, programs) = (self.engine.clone(), self.programs.clone());
        let loads = LoadReporter { node, health: health.subscribe(), regions, gateway: self.gateway.clone(), engine, programs };
        tasks.spawn(loads.run(self.control_plane.clone()));
        self.gateway.set_node(node);
        tasks.spawn(requests::rate_sharing::run(self.gateway.clone(), self.control_plane.clone(), endpoints.clone()));
        (endpoints, health)
    }

    /// Waits for the end of `gateway`, and then for the `rest` of the work. A lost history shortens the wait.
    async fn until_drained(&self, gateway: impl Future<Output = Result<(), RunError>>, rest: impl Future) -> Result<(), RunError> {
        let drained = async {
            let result = gateway.await;
            rest.await;
            self.programs.stop_all().await;
            result
        };
        let given_up = async {
            self.control_plane.history_lost().cancelled_owned().await;
            tokio::time::sleep(assignment::history::DRAIN_MAX).await;
        };
        tokio::select! {
            result = drained => result,
            () = given_up => Err(RunError::HistoryLost),
        }
    }

    /// The result of the worker after its tasks have ended with `result`. Leaves nothing of a lost history to the next worker.
    fn finish(&self, result: Result<(), RunError>) -> Result<(), RunError> {
        if !self.control_plane.history_lost().is_cancelled() {
            return result;
        }
        self.identity.rewind_members();
        assignment::history::delete_saved_state(&self.directories)?;
        Err(RunError::HistoryLost)
    }

    /// The future opens the gateway once the node can serve. The supervisor then learns that the worker is ready.
    fn open_gateway(
        &self,
        agent: &AgentHandle,
        gate: ListenerGate,
        certificates: requests::tls::MergeProgress,
        opened: watch::Sender<bool>,
        started_at: Instant,
        tasks: &mut JoinSet<()>,
    ) -> impl Future<Output = ()> + use<E> {
        let status = agent.status.clone();
        tasks.spawn(agent::readiness::report_when_ready(self.supervisor.clone(), status.clone(), opened.subscribe(), started_at));
        let opening =
            GatewayOpening { status, refusal: self.control_plane.refusal(), gate, opened, events: self.events.clone(), started_at };
        let opening = opening.open_when_ready(self.start_condition(agent));
        agent::secret_wait::after(opening, self.gateway.clone(), agent.status.clone(), certificates)
    }

    fn mesh_api(
        &self,
        agent: &AgentHandle,
        registry: Registry,
        usage: UsageReader,
        is_open: watch::Receiver<bool>,
        started_at: Instant,
    ) -> MeshApi {
        MeshApi {
            logs: self.logs.clone(),
            registry: Arc::new(registry),
            status: agent.status.clone(),
            connected: agent.connected.clone(),
            transport: self.control_plane.transport().clone(),
            is_open,
            last_heartbeat: self.control_plane.last_heartbeat(),
            is_duplicate: self.control_plane.is_duplicate(),
            refusal: self.control_plane.refusal(),
            gateway: self.gateway.clone(),
            usage,
            history: agent.history.clone(),
            health: agent.health.clone(),
            endpoints: agent.endpoints.clone(),
            started_at,
        }
    }

    /// Runs the tasks of Jobs. A node that is about to stop starts no further one.
    fn start_job_tasks(&self, agent: &AgentHandle, stores: StoreClient, tasks: &mut JoinSet<()>) -> Arc<Tasks<ProgramRunner<E>>> {
        let (stopping, supervisor) = (CancellationToken::new(), self.supervisor.clone());
        let runner = Arc::new(ProgramRunner { programs: self.programs.clone(), stores, logs: self.logs.clone() });
        let job_tasks = Tasks::new(runner, agent.status.clone(), agent.busy.clone(), stopping.clone());
        tasks.spawn(async move {
            supervisor.wait_for_stop().await;
            stopping.cancel();
            std::future::pending().await
        });
        job_tasks
    }

    fn start_condition(&self, agent: &AgentHandle) -> StartCondition {
        if agent.is_resuming {
            return StartCondition::Resumed;
        }
        StartCondition::FirstStart(agent.endpoints.clone())
    }

    fn gateway_feed(&self) -> GatewayFeed {
        let engine = self.engine.clone();
        let filter = move |socket| if engine.is_blocked(socket) { Err("a socket of the cluster itself") } else { Ok(()) };
        let issuers = Issuers::new(self.directories.issuers(), Arc::new(filter));
        GatewayFeed::new(issuers, !self.settings.trusted_proxies.is_empty(), self.settings.privacy_exceptions)
    }

    /// Starts the agent and the tasks around it.
    fn start_agent(
        &self,
        saved_assignment: watch::Sender<Option<assignment::state::AssignmentState>>,
        certificates: watch::Sender<Arc<RouteCertificates>>,
        endpoints: watch::Receiver<Endpoints>,
        health: watch::Sender<NodeHealth>,
        handoff: Option<SecretHandoff>,
        tasks: &mut JoinSet<()>,
    ) -> AgentHandle {
        let status_sender = watch::Sender::new(AgentStatus::default());
        let status = status_sender.subscribe();
        let saved_generation = watch::Sender::new(Generation::default());
        let saved_secrets = watch::Sender::new(Arc::default());
        let reported = saved_generation.subscribe();
        let (stall, stalled_since) = watch::channel(None);
        tasks.spawn(assignment::persistence::persist(
            self.directories.assignment(),
            saved_assignment.subscribe(),
            saved_generation,
            self.control_plane.pace(),
            stall,
        ));
        let previous_secrets = start_secret_handoff(handoff, saved_secrets.subscribe(), tasks);
        // After a restart with ingress, an assignment without routes must not open the gateway.
        let is_usable = |saved: &AssignmentPart| {
            self.control_plane.scope() == Scope::Own || !saved.cluster.as_ref().is_some_and(|cluster| cluster.is_partial)
        };
        let saved = assignment::persistence::load_or_log(&self.directories.assignment()).filter(is_usable);
        let is_resuming = saved.is_some();
        let held = assignment::history::HeldPosition::new(saved.as_ref(), saved_assignment.subscribe());

        let busy = BusyInstances::default();
        let agent = Agent {
            busy: busy.clone(),
            jobs: self.jobs.clone(),
            programs: self.programs.clone(),
            gateway: self.gateway.clone(),
            feed: self.gateway_feed(),
            drain_max: self.settings.drain_max,
            status: status_sender,
            saved_assignment,
            saved_secrets,
            certificates,
            endpoints: endpoints.clone(),
            failed_writes: watch::Sender::default(),
        };
        let failed_writes = agent.failed_writes.clone();
        tasks.spawn(telemetry::node_health::follow(self.directories.logs(), failed_writes, stalled_since, status.clone(), health.clone()));
        let (offer, offers) = mpsc::channel(4);
        tasks.spawn(agent.run((saved, previous_secrets), offers, CancellationToken::new()));
        let connect = watch::Sender::new(false);
        let connected = connect.subscribe();
        let control_plane = self.control_plane.clone();
        tasks.spawn(async move { control_plane.stream_assignments(offer, connect, held).await });
        let control_plane = self.control_plane.clone();
        let reports = status.clone();
        let events = self.events.clone();
        let introduction = self.supervisor.introduction(self.settings.introduction.clone());
        self.control_plane.spawn_upkeep(introduction.clone(), health.clone(), tasks);
        tasks.spawn(async move { control_plane.send_reports(reports, reported, &events, introduction).await });

        tasks.spawn(drain_on_stop(self.control_plane.clone(), self.supervisor.clone()));
        tasks.spawn(programs::needed_code::report_changes(status.clone(), self.supervisor.clone(), self.jobs.sites.clone()));
        tasks.spawn(programs::idle::unload(self.programs.clone(), self.settings.unload_after));
        tasks.spawn(self.identity.clone().renew_periodically(self.control_plane.clone()));
        let history = self.start_housekeeping(&status, tasks);
        AgentHandle { status, connected, is_resuming, history, busy, endpoints, health: health.subscribe() }
    }

    fn start_housekeeping(&self, status: &watch::Receiver<AgentStatus>, tasks: &mut JoinSet<()>) -> watch::Receiver<TrafficHistory> {
        let (samples, history) = watch::channel(TrafficHistory::default());
        let housekeeping = Housekeeping {
            history: samples,
            status: status.clone(),
            logs: self.logs.clone(),
            engine: self.engine.clone(),
            traffic: self.traffic.clone(),
            events: self.events.clone(),
        };
        tasks.spawn(housekeeping.run());
        history
    }
}

/// Reports a stop of the node, and waits until other nodes have replaced its instances. Never returns: the worker
/// treats the end of a task as a failure.
async fn drain_on_stop(control_plane: ControlPlaneClient, supervisor: SupervisorLink) {
    supervisor.wait_for_stop().await;
    control_plane.drain_node().await;
    supervisor.report_may_stop().await;
    std::future::pending().await
}

/// Applies the egress deny list: the addresses known at the start, and those from the control plane.
async fn follow_egress_deny_list<E: Engine>(known: Vec<String>, mut named: watch::Receiver<Vec<String>>, engine: Arc<E>) {
    loop {
        let named_now = named.borrow_and_update().clone();
        engine.set_egress_deny_list(&[known.as_slice(), named_now.as_slice()].concat());
        if named.changed().await.is_err() {
            return;
        }
    }
}

/// Sends new secret values to the supervisor; returns those of the previous worker.
fn start_secret_handoff(
    handoff: Option<SecretHandoff>,
    updates: watch::Receiver<Arc<SecretStore>>,
    tasks: &mut JoinSet<()>,
) -> SecretStore {
    let Some(SecretHandoff { previous, supervisor }) = handoff else { return SecretStore::default() };
    tasks.spawn(assignment::secret_handoff::send_updates(supervisor, updates));
    assignment::secret_handoff::read(previous)
}

/// Serves other nodes and Prometheus, where the worker has a listener for them.
fn listen_for_nodes<S: gateway::BackendService>(
    tasks: &mut JoinSet<()>,
    (mesh, port): (Option<TcpListener>, MeshServer<S>),
    (metrics, api): (Option<TcpListener>, MeshApi),
) -> io::Result<()> {
    if let Some(mesh) = mesh {
        tasks.spawn(port.serve(tokio::net::TcpListener::from_std(mesh)?));
    }
    if let Some(metrics) = metrics {
        tasks.spawn(mesh::server::serve_metrics(tokio::net::TcpListener::from_std(metrics)?, api));
    }
    Ok(())
}

/// Registers the metrics of the worker beside those of the gateway.
fn register_metrics<E: Engine>(
    registry: &mut Registry,
    engine: &Arc<E>,
    logs: &Arc<LogStore>,
    standing: &WorkerIdentity,
) -> Arc<WorkerMetrics> {
    registry.register_collector(Box::new(ProcessMetrics { logs: logs.clone(), identity: standing.clone() }));
    registry.register_collector(Box::new(ComponentMetrics { engine: engine.clone(), logs: logs.clone() }));
    Arc::new(WorkerMetrics::register(registry))
}
