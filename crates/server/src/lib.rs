//! The control plane of a node: the public API, the node protocol, the write queue, the leader loop, the artifact store.
//!
//! Runs the I/O around the replicated state. Decisions are pure functions in `state`, `scheduler` and `control`; `bootstrap` creates a
//! group. Never runs guests and is not on the path of their traffic.
//!
//! Start with [`run`], then `context.rs` (the parts), `routes.rs` (endpoints), `batch.rs` (writes) and `leader.rs` (scheduling).

mod acme;
mod api_error;
mod artifact_replication;
mod artifacts;
mod audit;
mod authentication;
mod authority;
mod batch;
mod certificates;
mod clock;
mod context;
mod credentials;
mod cron;
mod current_state;
mod dashboard;
mod deadline;
mod error;
mod extract;
mod forward;
mod handlers;
mod https_support;
mod issuer_keys;
mod jobs;
mod leader;
mod leading;
mod limits;
mod listener;
mod liveness;
mod load;
mod metrics;
mod peers;
mod raft;
mod renewal;
mod retention;
mod routes;
mod settings;
mod sockets;
mod stores;
mod streams;
mod warnings;
mod watch;
mod workers;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use ::state::command::NodeKeys;
use bootstrap::founding::{
    cluster::FoundingAuthority,
    first_entry::{self, FirstServer},
    initial_join_token,
    membership_check::Group,
    replicated_state::ReplicatedState,
};
use consensus::Consensus;
use control::membership::joining::RateLimitedCounter;
use control::views::{app_cache::AppCache, live_reports::LiveReports};
use futures_util::future::BoxFuture;
use model::{id::Index, problem::chain};
use tokio::{io::AsyncReadExt, net::UnixStream, sync::mpsc, task::JoinSet, time::timeout};
use tokio_util::sync::CancellationToken;
use transport::{Dialer, LiveCredentials, SystemClock};

use crate::{
    artifact_replication::ArtifactReplicator,
    artifacts::ArtifactStore,
    batch::WriteQueue,
    context::{ServerContext, Sources},
    credentials::ServerCredentials,
    leader::LeaderLoop,
    limits::{
        CONNECT_MAX, DRAIN_MAX, LOG_COMPARISON_WAIT_MAX, START_ERROR_SERVED_FOR, TASKS_WAIT_MAX, TRANSFER_MAX, WATERMARK_LAST_WRITE_MAX,
        WRITES_WAITING_MAX,
    },
    listener::{allowed_hosts::AllowedHosts, token_slots::TokenSlots},
    load::LoadForwarder,
    metrics::Metrics,
    peers::Peers,
    raft::{
        consensus_network::PeerNetwork, divergence::DivergenceDetector, log_watermark::WatermarkFile, members::MembershipController,
        replica::Replica,
    },
    stores::{databases::Databases, lifecycle::StorageSettings, member::StorageMember, service::StoreService},
    workers::{assignments::AssignmentStreams, endpoints::EndpointStreams, report_fanout::ReportFanout, worker_client::WorkerClient},
};
pub use crate::{
    error::RunError,
    limits::ARTIFACTS_BYTES_MAX,
    settings::{Config, Settings},
};

/// The id of the first node of a cluster.
pub const FOUNDER: model::id::NodeId = state::FOUNDER;

/// Serves until `stop`, or until the supervisor exits and closes its link; then drains requests for at most 30 s.
///
/// Boxed and never inlined: the code of an `async fn` is generated in the crate that polls it, with the optimization level of that crate.
///
/// # Errors
/// It cannot start, or its log fails.
#[inline(never)]
pub fn run(config: Config, stop: CancellationToken) -> BoxFuture<'static, Result<(), RunError>> {
    Box::pin(run_until_stopped(config, stop))
}

async fn run_until_stopped(config: Config, stop: CancellationToken) -> Result<(), RunError> {
    let started = clock::Started::now();
    let Config { settings, api, api_socket, control, peer, metrics, supervisor_link } = config;
    let io = |attempt: &str| {
        let attempt = attempt.to_owned();
        move |source| RunError::Io { attempt, source }
    };
    let mut tasks = JoinSet::new();
    let supervisor_link = UnixStream::from_std(supervisor_link).map_err(io("use the socket of the supervisor"))?;
    let node_stopping = CancellationToken::new();
    tasks.spawn(watch_supervisor(supervisor_link, node_stopping.clone(), stop.clone()));

    let hosts = AllowedHosts::for_listener(&api, &settings.allowed_hosts).map_err(io("read the address of the API"))?;
    let identity = ServerCredentials::read(&settings)?;
    let routes = sockets::ListenerRoutes::default();
    let mut servers = JoinSet::new();
    let sockets = sockets::Sockets { api, api_socket, control, peer, metrics };
    let gone = CancellationToken::new();
    let _gone = gone.clone().drop_guard();
    routes.serve(&mut servers, sockets, (&hosts, &identity), (&stop, &gone)).map_err(io("listen"))?;

    let started = tokio::select! {
        biased;
        () = stop.cancelled() => return Ok(()),
        started = start(settings, identity, &routes, started, stop.clone()) => started,
    };
    let outcome = match started {
        Ok((context, writes)) => {
            routes.install_routes(&context);
            let transferred = CancellationToken::new();
            tasks.spawn(transfer_before_shutdown(context.clone(), node_stopping.clone(), transferred.clone()));
            let outcome = tokio::select! {
                biased;
                () = stop.cancelled() => Ok(()),
                error = wait_for_log_failure(&context) => Err(error),
                error = run_tasks(&context, writes, &mut tasks) => Err(error),
                Some(ended) = servers.join_next() => Err(RunError::task_ended(ended)),
            };
            // Tasks end when the process stops, possibly before the first branch sees it.
            let outcome = outcome.or_else(|error| match error {
                RunError::TaskEnded { .. } if stop.is_cancelled() => Ok(()),
                error => Err(error),
            });
            // The transfer of leadership needs a running log.
            if node_stopping.is_cancelled() {
                transferred.cancelled().await;
            }
            transfer_leadership(&context).await;
            stop.cancel();
            gone.cancel();
            drain_requests(servers).await;
            close_logs(&context).await;
            outcome
        }
        Err(error) => {
            if matches!(error, RunError::Log(_)) {
                // The supervisor restarts this process in a loop. In between, commands get this error.
                routes.install_start_error(&error);
                stop.run_until_cancelled(tokio::time::sleep(START_ERROR_SERVED_FOR)).await;
            }
            stop.cancel();
            Err(error)
        }
    };
    if timeout(TASKS_WAIT_MAX, tasks.shutdown()).await.is_err() {
        tracing::warn!(waited.ms = TASKS_WAIT_MAX.as_millis(), "a task of the control plane does not stop; it is abandoned");
    }
    outcome
}

async fn close_logs(context: &ServerContext) {
    raft::watermark_updates::refresh(context);
    let saved = timeout(WATERMARK_LAST_WRITE_MAX, context.watermark.save());
    let _ = tokio::join!(saved, context.replica.consensus.shutdown(), context.stores.member.close());
}

/// Returns the error once the log failed or this server halted.
async fn wait_for_log_failure(context: &ServerContext) -> RunError {
    let message = context.watermark.wait_failed(&context.replica, Group::Control, &context.replica.consensus).await;
    if let Some(problem) = context.watermark.barred() {
        // The storage log must not vote while open requests finish.
        context.stores.member.open_log().inspect(|log| log.halt(message));
        let _ = timeout(WATERMARK_LAST_WRITE_MAX, context.watermark.save()).await;
        return RunError::Barred(problem);
    }
    match context.divergence.halted() {
        Some(_) => RunError::Diverged { message },
        None => RunError::LogFailed { message },
    }
}

/// Starts the background tasks once the state agrees with the majority, and returns when one of them ends. None should: without the write
/// queue or the leader loop, the server would keep its place in the group and do nothing.
async fn run_tasks(context: &Arc<ServerContext>, writes: mpsc::Receiver<batch::QueuedWrite>, tasks: &mut JoinSet<()>) -> RunError {
    tasks.spawn(context.divergence.clone().run());
    while context.divergence.is_diverged() {
        // Removed servers must lose access here too.
        context.peers.update_members(&context.state());
        transfer_leadership(context).await;
        // Another server may be able to lead after the next attempt.
        let _ = timeout(TRANSFER_MAX, context.divergence.resolved()).await;
    }
    let replica = &context.replica;
    let data = &context.settings.data;
    tasks.spawn(context.batch_writer().run(writes));
    let leader_loop = LeaderLoop {
        replica: replica.clone(),
        live: context.live.clone(),
        loads: context.loads.clone(),
        storage: context.stores.member.clone(),
        metrics: context.metrics.clone(),
    };
    tasks.spawn(leader_loop.run());
    tasks.spawn(liveness::run(replica.clone(), context.live.clone()));
    tasks.spawn(context.assignments.clone().run());
    tasks.spawn(context.endpoints.clone().run());
    tasks.spawn(context.loads.clone().run());
    tasks.spawn(context.membership.clone().run());
    tasks.spawn(replica.consensus.clone().monitor_disk());
    tasks.spawn(audit::run(replica.clone(), data.clone()));
    tasks.spawn(retention::run(replica.clone(), context.artifacts.local.clone()));
    tasks.spawn(context.artifacts.clone().run());
    tasks.spawn(renewal::run(context.clone()));
    tasks.spawn(authority::run(context.clone()));
    tasks.spawn(acme::run(context.clone()));
    tasks.spawn(cron::run(context.clone()));
    tasks.spawn(jobs::run(context.clone()));
    tasks.spawn(workers::recall::run(context.clone()));
    tasks.spawn(raft::watermark_updates::run(context.clone()));
    tasks.spawn(raft::own_clone::run(context.clone()));
    let storage = StorageSettings {
        data: data.clone(),
        control_group: context.settings.group,
        profile: context.settings.profile.into(),
        watermark: context.watermark.clone(),
    };
    tasks.spawn(stores::lifecycle::run(context.stores.member.clone(), storage));
    tasks.spawn(stores::ledger::run(context.stores.member.clone()));
    tasks.spawn(stores::events::run(context.stores.clone()));
    tasks.spawn(stores::upkeep::run(context.stores.member.clone()));
    let probe = raft::startup_probe::run(replica.clone(), data.clone(), context.settings.profile);
    tasks.spawn(async move {
        probe.await;
        // This task ends after one run; the end of a task stops the control plane.
        std::future::pending::<()>().await;
    });
    tracing::info!(node.name = context.settings.node, log.index = context.state().index().0, "the control plane is ready");
    tasks.join_next().await.map_or_else(|| unreachable!("tasks were spawned"), RunError::task_ended)
}

/// Replays the log, and creates the cluster on its first start.
async fn start(
    settings: Settings,
    credentials: ServerCredentials,
    routes: &sockets::ListenerRoutes,
    started: clock::Started,
    stop: CancellationToken,
) -> Result<(Arc<ServerContext>, mpsc::Receiver<batch::QueuedWrite>), RunError> {
    let store = open_artifacts(&settings)?;
    let ServerCredentials { identity, known, key: cluster_key } = credentials;
    let dialer = Dialer { credentials: identity.clone(), members: known, clock: Arc::new(SystemClock), connect_max: CONNECT_MAX };
    let peers = Arc::new(Peers::new(dialer));
    let watermark = Arc::new(WatermarkFile::open(&settings.data));
    let (diverged_at, consensus) = open_log(&settings, peers.clone(), &watermark).await?;
    peers.update_members(&consensus.state().0);

    let replica = Replica { node: settings.node_id, consensus, stop };
    let metrics = Metrics::default();
    let live = Arc::new(LiveReports::new(settings.node_id, started.at));
    let apps = Arc::<AppCache>::default();
    let artifacts = Arc::new(ArtifactReplicator::new(store, replica.clone(), peers.clone()));
    let membership =
        MembershipController::new(replica.clone(), live.clone(), peers.clone(), artifacts.clone(), metrics.clone(), settings.profile);
    let (writes, waiting) = mpsc::channel(WRITES_WAITING_MAX);
    let member = Arc::new(StorageMember::new(replica.clone(), peers.clone(), apps.clone(), Databases::new(cluster_key.clone())));
    let stores = Arc::new(StoreService { member, metrics: metrics.clone() });
    let sources = Sources { apps: apps.clone(), cluster_key: cluster_key.clone(), artifacts: artifacts.clone() };
    let context = Arc::new(ServerContext {
        started,
        identity,
        cluster_key,
        write_queue: WriteQueue(writes),
        membership: Arc::new(membership),
        watermark,
        senders: Default::default(),
        divergence: Arc::new(DivergenceDetector::new(replica.clone(), peers.clone(), metrics.clone(), &settings, diverged_at)),
        worker_client: WorkerClient::new(settings.data.join("worker").join("mesh.sock"), settings.node_id, peers.clone(), live.clone()),
        endpoints: Arc::new(EndpointStreams::new(replica.clone(), live.clone(), apps.clone(), metrics.clone())),
        loads: Arc::new(LoadForwarder::new(replica.clone(), live.clone(), peers.clone(), metrics.clone())),
        report_fanout: Arc::new(ReportFanout::new(replica.clone(), peers.clone())),
        remote_workers: workers::remote_workers::RemoteWorkerCount::default(),
        assignments: Arc::new(AssignmentStreams::new(replica.clone(), sources)),
        downloads: workers::downloads::Downloads::default(),
        upload_slots: TokenSlots::new(artifacts::limits::UPLOADS_MAX),
        stream_slots: TokenSlots::new(listener::limits::STREAMS_MAX),
        rates: Default::default(),
        logins: Default::default(),
        rejected_joins: RateLimitedCounter::default(),
        rejected_writes: RateLimitedCounter::default(),
        store_client: stores.client(),
        stores,
        node_autoscaler_seen: Default::default(),
        settings,
        metrics,
        replica,
        live,
        apps,
        artifacts,
        peers,
    });
    // The other members may need this one to elect a leader.
    routes.install_peer_routes(&context);
    if let Err(error) = write_first_entry(&context).await {
        context.replica.consensus.shutdown().await;
        return Err(error);
    }
    wait_for_log_comparison(&context.replica).await;
    Ok((context, waiting))
}

/// A server that is ready can vote, so that the next server may be stopped at once.
async fn wait_for_log_comparison(replica: &Replica) {
    let compared = async {
        while replica.consensus.is_comparing_log() {
            tokio::time::sleep(LOG_COMPARISON_WAIT_MAX / 100).await;
        }
    };
    let _ = timeout(LOG_COMPARISON_WAIT_MAX, compared).await;
}

fn open_artifacts(settings: &Settings) -> Result<ArtifactStore, RunError> {
    let directory = settings.data.join("control/artifacts");
    ArtifactStore::open(&directory, artifacts::StoreLimits::with_bytes(settings.artifact_bytes_max))
        .map_err(|source| RunError::Io { attempt: format!("use {}", directory.display()), source })
}

/// Opens the log. Also returns the checkpoint at which the state had diverged, if it had.
async fn open_log(
    settings: &Settings,
    peers: Arc<Peers>,
    watermark: &WatermarkFile,
) -> Result<(Option<Index>, Consensus<ReplicatedState>), RunError> {
    if let Some(problem) = watermark.barred() {
        return Err(RunError::Barred(problem));
    }
    let acknowledgments = watermark.latest().acknowledgments;
    let identity = consensus::MemberIdentity { group: consensus::GroupId(settings.group.to_bytes()), node_id: settings.node_id.0 };
    let tuning = consensus::Profile::from(settings.profile).into();
    let network = Arc::new(PeerNetwork::new(Group::Control, peers));
    let settings = settings.clone();
    let opened = tokio::task::spawn_blocking(move || {
        let unreadable = |source| RunError::Io { attempt: "check for a diverged state".to_owned(), source };
        let diverged_at = raft::divergence::rewind_diverged_log(&settings).map_err(unreadable)?;
        let storage = consensus::Storage { acknowledgments, ..consensus::Storage::open(&settings.data.join("control/log"), identity)? };
        let consensus = Consensus::open_with(identity, tuning, storage, ReplicatedState::default(), network)?;
        let timeline = model::history::TimelineId(u64::from_le_bytes(transport::random()));
        Ok::<_, RunError>((diverged_at, consensus.with_rewrite(move |state, command| state.0.on_timeline(timeline, command))))
    });
    opened.await.expect("opening the log does not panic")
}

/// Writes the first entry if this server creates the group.
async fn write_first_entry(context: &ServerContext) -> Result<(), RunError> {
    let file = context.settings.data.join("control/founding.json");
    let founding =
        FoundingAuthority::read(&file).map_err(|source| RunError::Io { attempt: "read control/founding.json".to_owned(), source })?;
    let keys = node_keys(&context.settings, &context.identity)?;
    let first = FirstServer {
        name: &context.settings.node,
        node: context.replica.node,
        cluster: context.settings.cluster,
        introduction: &context.settings.introduction,
        keys,
        group: context.settings.group,
        data: &context.settings.data,
    };
    first_entry::write_recovery(&context.replica.consensus, &first, |saved| {
        control::admission::revocation::of(saved, &context.cluster_key)
    })
    .await?;
    let Some(founding) = founding else { return Ok(()) };
    if context.replica.node == FOUNDER {
        first_entry::write_founding(&context.replica.consensus, &first, &founding).await?;
        initial_join_token::write_to_log(&context.replica.consensus, &first).await?;
    } else {
        tracing::warn!("this node joined another cluster; the plan to create one here is dropped");
    }
    std::fs::remove_file(file).map_err(|source| RunError::Io { attempt: "remove control/founding.json".to_owned(), source })
}

fn node_keys(settings: &Settings, server: &LiveCredentials) -> Result<NodeKeys, RunError> {
    let worker = settings.worker_key.map(|key| key.0);
    Ok(NodeKeys { server: Some(server.current().key_digest().to_bytes()), worker })
}

/// Transfers leadership before a stop, which avoids an election.
async fn transfer_leadership(context: &ServerContext) {
    let of_storage = async {
        if let Some(log) = context.stores.member.open_log() {
            transfer_leadership_of(&log).await;
        }
    };
    tokio::join!(transfer_leadership_of(&context.replica.consensus), of_storage);
}

async fn transfer_leadership_of<M: consensus::StateMachine>(group: &Consensus<M>) {
    if !group.leadership().borrow().is_leading() {
        return;
    }
    match group.transfer_leadership(None, TRANSFER_MAX).await {
        Ok(()) => tracing::info!("leadership transferred"),
        Err(consensus::TransferError::NoCandidate) => {}
        Err(error) => tracing::warn!(error = %chain(&error), "cannot transfer leadership; the other servers will elect a leader"),
    }
}

/// Transfers leadership as soon as the node begins to stop: its worker may need a while, and this server stays available as long.
async fn transfer_before_shutdown(context: Arc<ServerContext>, node_stopping: CancellationToken, transferred: CancellationToken) {
    node_stopping.cancelled().await;
    transfer_leadership(&context).await;
    transferred.cancel();
    // The end of a task stops the control plane.
    std::future::pending::<()>().await;
}

async fn drain_requests(mut servers: JoinSet<()>) {
    let all = async { while servers.join_next().await.is_some() {} };
    if timeout(DRAIN_MAX, all).await.is_err() {
        tracing::warn!(waited.ms = DRAIN_MAX.as_millis(), "open requests did not finish in time; they are aborted");
    }
}

/// Any byte from the supervisor announces that the node stops. A closed link means that the supervisor exited.
async fn watch_supervisor(mut supervisor_link: UnixStream, node_stopping: CancellationToken, stop: CancellationToken) {
    let mut byte = [0];
    while supervisor_link.read(&mut byte).await.is_ok_and(|count| count > 0) {
        node_stopping.cancel();
    }
    if !stop.is_cancelled() {
        tracing::warn!("the supervisor exited; stopping");
    }
    stop.cancel();
}
