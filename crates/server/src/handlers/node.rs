//! The node protocol for workers: assignments, the endpoint table, reports. Served on the local socket and on the peer port.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use api::{
    endpoints::EndpointsQuery,
    load::{ComponentLoad, LoadReport},
    node::{
        AssignmentPosition, DUPLICATE_WORKER, KnownServer, RemoteWorkers, Report, ReportAnswer, ScopeQuery, UnchangedReport, WorkerQuery,
    },
    peer::{Certified, Introduction, NodeRole, RenewRequest},
};
use axum::{Extension, body::Body, extract::State, http::StatusCode, response::Response};
use bootstrap::founding::node_facts;
use control::views::{
    history::Resumption,
    liveness::{Role, Via, pace_of},
};
use futures_util::StreamExt;
use model::{
    Code,
    history::LogPosition,
    id::{Digest, Index, NodeId},
    node_fault::FaultKind,
    problem::Problem,
};
use scheduler::ObservedState;
use state::{NodeRecord, Placement};

use crate::{
    api_error::{ApiError, NO_LEADER},
    certificates, clock,
    context::ServerContext,
    extract::{Json, JsonResponse, Query},
    handlers::{history, peer},
    limits::{LOAD_FIGURE_MAX, REPORTED_PLACEMENTS_MAX, TAKES_WORKERS_AFTER},
    liveness,
    raft::quorum_contact,
    warnings,
    workers::remote_workers::ClusterSize,
};

/// The node of the calling worker, from its certificate or the local socket.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Worker(pub(crate) NodeId);

pub(crate) async fn assignments(
    State(context): State<Arc<ServerContext>>,
    Extension(Worker(node)): Extension<Worker>,
    Query(position): Query<AssignmentPosition>,
    Query(ScopeQuery { scope }): Query<ScopeQuery>,
    Query(worker): Query<WorkerQuery>,
) -> Result<Response, ApiError> {
    // This comes first, because the node itself may have joined in a lost history.
    let resumption = history::admit(node, history::decide(&context, node, worker.position()).await)?;
    check_stream(&context, node)?;
    let counted = (node != context.replica.node).then(|| context.remote_workers.count(node));
    let position = AssignmentPosition { since: position.since.filter(|_| resumption == Resumption::Resume), ..position };
    let response = context.assignments.stream(node, position, scope, counted);
    Ok(while_in_contact(context, node, response))
}

pub(crate) async fn endpoints(
    State(context): State<Arc<ServerContext>>,
    Extension(Worker(node)): Extension<Worker>,
    Query(EndpointsQuery { since }): Query<EndpointsQuery>,
    Query(ScopeQuery { scope }): Query<ScopeQuery>,
) -> Result<Response, ApiError> {
    check_stream(&context, node)?;
    if let Some(index) = since {
        // The table can be ahead of the assignment. It needs no timeline, because a checksum covers resumed changes.
        history::admit(node, history::decide(&context, node, Some(LogPosition { timeline: None, index })).await)?;
    }
    let response = context.endpoints.stream(node, since, scope);
    Ok(while_in_contact(context, node, response))
}

/// Answers a worker that looks for a server with fewer workers.
pub(crate) async fn workers(
    State(context): State<Arc<ServerContext>>,
    Extension(Worker(node)): Extension<Worker>,
) -> Result<JsonResponse<RemoteWorkers>, ApiError> {
    check_stream(&context, node)?;
    if Duration::from_millis(context.started.uptime().0) < TAKES_WORKERS_AFTER {
        return Err(ApiError::no_leader("the server that was asked has just started"));
    }
    Ok(JsonResponse(RemoteWorkers { connected: context.remote_workers.connected().try_into().unwrap_or(u32::MAX) }))
}

/// See [`ReportAnswer::move_below`].
fn ask_to_move(context: &ServerContext, node: NodeId) -> Option<u32> {
    context.remote_workers.ask_to_move(node, Instant::now(), || {
        let (state, silent) = (context.state(), context.live.reports().lost);
        // Workers stay with the servers of their region.
        let own = state.node(context.replica.node).map(|node| &node.locality.region);
        let with_servers: BTreeSet<&String> = state.servers().map(|server| &server.locality.region).collect();
        let is_near = |node: &&NodeRecord| Some(&node.locality.region) == own || !with_servers.contains(&node.locality.region);
        let workers = state.nodes().filter(is_near).filter(|node| !node.is_server() && !silent.contains(&node.id)).count();
        ClusterSize { servers: state.servers().filter(is_near).count(), workers }
    })
}

/// Checks that the worker of `node` may follow this server. The local worker always may: it leaves only for a server that accepts its heartbeats.
fn check_stream(context: &ServerContext, node: NodeId) -> Result<(), ApiError> {
    if node == context.replica.node {
        return Ok(());
    }
    quorum_contact::require_contact(context)?;
    let state = context.state();
    match state.node(node) {
        Some(_) => unsupported_worker(&state, node).map_or(Ok(()), |problem| Err(ApiError::of_problem(problem))),
        None => {
            let help = "if the servers were started from data older than this node, join it again with a token and an empty data directory";
            Err(ApiError::new(NO_LEADER, format!("the server that was asked does not know {node}"), help)
                .status(StatusCode::SERVICE_UNAVAILABLE))
        }
    }
}

/// A worker reports its release only once it has an assignment, so the record of its node decides. Reports are always accepted, and
/// they record an upgrade or a downgrade.
fn unsupported_worker(state: &state::State, node: NodeId) -> Option<Problem> {
    control::version_gate::unsupported_gateway(state, state.node(node)?)
}

/// Ends the stream for a remote worker once this server loses contact with the cluster, or the worker turns out to be too old.
fn while_in_contact(context: Arc<ServerContext>, node: NodeId, response: Response) -> Response {
    if node == context.replica.node {
        return response;
    }
    let lost = quorum_contact::contact_lost(context.clone());
    let is_supported = move |_: &_| std::future::ready(unsupported_worker(&context.state(), node).is_none());
    response.map(|body| Body::from_stream(body.into_data_stream().take_while(is_supported).take_until(lost)))
}

pub(crate) async fn load(
    State(context): State<Arc<ServerContext>>,
    Extension(Worker(node)): Extension<Worker>,
    Json(report): Json<LoadReport>,
) -> Result<StatusCode, ApiError> {
    if report.node != node {
        return Err(ApiError::new(Code::E0403, format!("the load report of {} came from {node}", report.node), ""));
    }
    let is_plausible = |load: &ComponentLoad| {
        let figures = [load.in_flight_1s, load.in_flight_10s, load.finished, load.pressure, load.cpu];
        figures.iter().all(|figure| (0.0..=LOAD_FIGURE_MAX).contains(figure))
    };
    let has_rates = report.entered.iter().all(|load| (0.0..=LOAD_FIGURE_MAX).contains(&load.per_second));
    if report.components.len() > REPORTED_PLACEMENTS_MAX || !report.components.iter().all(is_plausible) || !has_rates {
        return Err(ApiError::new(Code::E0405, "a load report has too many components or invalid figures", ""));
    }
    if node != context.replica.node {
        quorum_contact::require_contact(&context)?;
        context.loads.accept(report);
        return Ok(StatusCode::NO_CONTENT);
    }
    context.loads.accept(report);
    // This server may be cut off, or unable to store entries. Its worker then tries another server.
    if context.state().servers().nth(1).is_some() {
        quorum_contact::require_contact(&context)?;
        if liveness::role(&context.replica) == Role::Leaderless {
            return Err(ApiError::no_leader("the server that was asked has no leader"));
        }
    }
    Ok(StatusCode::NO_CONTENT)
}

pub(crate) async fn report(
    State(context): State<Arc<ServerContext>>,
    Extension(Worker(node)): Extension<Worker>,
    Query(worker): Query<WorkerQuery>,
    Json(report): Json<Report>,
) -> Result<JsonResponse<ReportAnswer>, ApiError> {
    if report.node != node {
        let message = format!("the report of {} came from {node}", report.node);
        return Err(ApiError::new(Code::E0403, message, "restart the worker: its assignment belongs to another cluster"));
    }
    if report.placements.len() > REPORTED_PLACEMENTS_MAX {
        return Err(ApiError::new(Code::E0405, format!("a report has more than {REPORTED_PLACEMENTS_MAX} placements"), ""));
    }
    if context.live.is_duplicate(node, worker.process) {
        let message = format!("another machine runs as {node}");
        return Err(ApiError::new(Code::E0421, message, FaultKind::Duplicated.remedy()).status(DUPLICATE_WORKER));
    }
    // In another history the same ids stand for other placements.
    let held = worker.position().unwrap_or(LogPosition { timeline: None, index: Index(report.generation.0) });
    let leaves = report.leaving;
    let authorities = report.authorities.as_ref().map(|held| held.version);
    let contact = quorum_contact::require_contact(&context);
    let has_contact = contact.is_ok();
    match contact {
        Ok(()) => {
            history::admit(node, history::decide(&context, node, Some(held)).await)?;
            context.report_fanout.send(&report);
        }
        // The local worker needs the response to find the other servers. Its report stays here, because its assignment may be outdated.
        Err(_) if node == context.replica.node => {}
        Err(refused) => return Err(refused),
    }
    if context.state().contains(held) {
        peer::introduce_worker(&context.replica, &report);
        context.live.report(Via::Direct, report, clock::now());
    }
    // Without contact no replacement can be placed.
    let state = context.state();
    let may_leave = !leaves || !has_contact || !has_instances_to_replace(&state, &context.live.observed(&state), node);
    Ok(JsonResponse(ReportAnswer { may_leave, ..answer(&context, node, authorities) }))
}

/// Every unusual case asks for the complete report, which has the right error for it.
pub(crate) async fn unchanged(
    State(context): State<Arc<ServerContext>>,
    Extension(Worker(node)): Extension<Worker>,
    Query(worker): Query<WorkerQuery>,
    Json(report): Json<UnchangedReport>,
) -> Result<JsonResponse<ReportAnswer>, ApiError> {
    let (state, now) = (context.state(), clock::now());
    let is_usual = report.node == node
        && !context.live.is_duplicate(node, worker.process)
        && quorum_contact::require_contact(&context).is_ok()
        && worker.position().is_some_and(|held| state.contains(held));
    // The leader reads the attributes of a node from complete reports.
    let is_recorded = |introduction: &Introduction| node_facts::update_from_worker(&state, now, node, introduction).is_none();
    match context.report_fanout.accepted(report).filter(|accepted| is_usual && accepted.introduction.iter().all(is_recorded)) {
        Some(accepted) if context.live.repeat_report(Via::Direct, report, now) => {
            context.report_fanout.repeat(report);
            Ok(JsonResponse(answer(&context, node, accepted.authorities)))
        }
        _ => Err(ApiError::new(Code::E0408, "the server needs the complete report", "").status(StatusCode::CONFLICT)),
    }
}

/// For the worker of `node`, which trusts this version of the `authorities`.
fn answer(context: &ServerContext, node: NodeId, authorities: Option<u64>) -> ReportAnswer {
    let (state, own) = (context.state(), context.identity.current());
    let server = |node: &NodeRecord| {
        let key = Digest(node.keys.server?);
        Some(KnownServer { node: node.id, peer: node.addresses.peer.clone(), key, region: node.locality.region.clone() })
    };
    ReportAnswer {
        servers: state.servers().filter_map(server).collect(),
        complete_to: NodeId(state.index().0),
        closed: warnings::server_sockets(&state),
        authorities: authorities.filter(|held| *held < own.authorities().version()).map(|_| own.authorities().to_list()),
        may_leave: true,
        move_below: ask_to_move(context, node),
        region: state.node(node).map(|node| node.locality.region.clone()).unwrap_or_default(),
        pace: pace_of(&state),
        accepts_unchanged: true,
    }
}

/// Whether `node`, which is about to stop, runs instances that need a replacement first.
fn has_instances_to_replace(state: &state::State, observed: &ObservedState, node: NodeId) -> bool {
    let is_scaled = |placement: &Placement| {
        let component = &placement.instance.component;
        let app = state.app(&component.app).filter(|app| !app.is_deleting && !app.is_retired(placement.revision));
        app.is_some_and(|app| app.scale.contains_key(&component.component))
    };
    observed.leaving.contains(&node) && state.placements_on(node).any(|placement| placement.should_run() && is_scaled(placement))
}

pub(crate) async fn renew(
    State(context): State<Arc<ServerContext>>,
    Extension(Worker(node)): Extension<Worker>,
    Json(request): Json<RenewRequest>,
) -> Result<JsonResponse<Certified>, ApiError> {
    if request.request.role != NodeRole::Worker {
        return Err(ApiError::new(Code::E0421, "a worker renews its own certificate only", "").status(StatusCode::FORBIDDEN));
    }
    certificates::renew_certificate(&context, RenewRequest { node: Some(node), ..request }).await.map(JsonResponse)
}
