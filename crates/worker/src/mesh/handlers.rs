//! HTTP handlers for control planes: logs, metrics, traffic, profiles, why, status, and the address of a server.

use std::{convert::Infallible, process, sync::Arc, time::Instant};

use api::{
    mesh::{
        CONTACT_PATH, FIGURES_PATH, FiguresQuery, GatewayWhy, InstanceLoad, LOGS_PATH, METRICS_PATH, PROFILE_PATH, RECALL_PATH,
        STATUS_PATH, SamplingQuery, TRAFFIC_PATH, WHY_PATH, WorkerFigures, WorkerStatus,
    },
    peer::ServerAddress,
    v1::{ComponentTraffic, Details, ErrorBody, ErrorDetail, LogQuery, TrafficQuery, WhyAnswer, WhyQuery, WhyState, WhyStep},
};
use axum::{
    Json, Router,
    body::{Body, Bytes},
    extract::{Query, State},
    http::{Method, StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
    routing::{get, post},
};
use futures_util::{StreamExt, stream};
use logs::{LogFilter, LogStore};
use model::{Code, node_fault::FaultKind, quantity::Millis};
use prometheus_client::registry::Registry;
use tokio::sync::watch;

use crate::{
    assignment::endpoints::Endpoints,
    assignment::state::AgentStatus,
    clock,
    control_plane::connection::ControlPlaneTransport,
    programs::engine::Engine,
    telemetry::{traffic_history::TrafficHistory, usage::UsageReader},
};

/// What the handlers read.
#[derive(Clone)]
pub struct MeshApi {
    pub logs: Arc<LogStore>,
    pub registry: Arc<Registry>,
    pub status: watch::Receiver<AgentStatus>,
    /// Whether the assignment stream is open.
    pub connected: watch::Receiver<bool>,
    /// When the last accepted heartbeat was sent.
    pub last_heartbeat: watch::Receiver<Option<tokio::time::Instant>>,
    pub transport: ControlPlaneTransport,
    /// Whether the gateway accepts connections.
    pub is_open: watch::Receiver<bool>,
    /// Whether the servers refuse this worker as a copy of another machine.
    pub is_duplicate: watch::Receiver<bool>,
    /// Why the servers send no first assignment.
    pub refusal: watch::Receiver<Option<ErrorDetail>>,
    pub gateway: gateway::Handle,
    pub usage: UsageReader,
    pub history: watch::Receiver<TrafficHistory>,
    pub health: watch::Receiver<api::load::NodeHealth>,
    pub endpoints: watch::Receiver<Endpoints>,
    pub started_at: Instant,
}

impl MeshApi {
    /// The routes for control planes.
    pub fn router<E: Engine>(self, engine: Arc<E>) -> Router {
        Router::new()
            .route(PROFILE_PATH, get(profile::<E>).with_state(engine))
            .route(LOGS_PATH, get(logs))
            .route(METRICS_PATH, get(async |State(mesh): State<Self>| mesh.metrics_page()))
            .route(WHY_PATH, get(why))
            .route(STATUS_PATH, get(status))
            .route(CONTACT_PATH, get(contact))
            .route(FIGURES_PATH, get(figures))
            .route(TRAFFIC_PATH, get(traffic))
            .route(RECALL_PATH, post(recall))
            .with_state(self)
    }

    fn metrics_page(&self) -> String {
        let mut page = String::new();
        prometheus_client::encoding::text::encode(&mut page, &self.registry).expect("a String takes any text");
        page
    }

    /// The routes for Prometheus.
    pub fn metrics_router(self) -> Router {
        Router::new().route("/metrics", get(metrics)).with_state(self)
    }
}

async fn profile<E: Engine>(State(engine): State<Arc<E>>, Query(query): Query<SamplingQuery>) -> Response {
    match engine.profile(&query).await {
        Ok(stacks) => Json(stacks).into_response(),
        Err(error) => refusal(StatusCode::SERVICE_UNAVAILABLE, Code::E0405, error.to_string()),
    }
}

async fn logs(State(mesh): State<MeshApi>, Query(query): Query<LogQuery>) -> Response {
    let filter = match LogFilter::try_from(query) {
        Ok(filter) => filter,
        Err(error) => return refusal(StatusCode::BAD_REQUEST, Code::E0408, error.to_string()),
    };
    let Some(chunks) = mesh.logs.query(filter).await else {
        return refusal(StatusCode::SERVICE_UNAVAILABLE, Code::E0405, "too many log queries wait on this node".into());
    };
    let chunks = stream::unfold(chunks, |mut chunks| async move { Some((chunks.recv().await?, chunks)) });
    let body = Body::from_stream(chunks.map(Ok::<Bytes, Infallible>));
    ([(CONTENT_TYPE, "application/x-ndjson")], body).into_response()
}

async fn metrics(State(mesh): State<MeshApi>, headers: http::HeaderMap) -> Response {
    api::metrics_format::negotiate(&headers, mesh.metrics_page()).into_response()
}

async fn why(State(mesh): State<MeshApi>, Query(query): Query<WhyQuery>) -> Response {
    let Some(url) = query.url else {
        return refusal(StatusCode::BAD_REQUEST, Code::E0408, "a worker explains URLs only: set `url`".into());
    };
    let method = query.method.as_deref().map_or(Ok(Method::GET), |method| Method::from_bytes(method.as_bytes()));
    let Ok(method) = method else {
        return refusal(StatusCode::BAD_REQUEST, Code::E0408, "`method` is not a method".into());
    };
    Json(explain(url.clone(), mesh.gateway.why(&method, &url))).into_response()
}

async fn figures(State(mesh): State<MeshApi>, Query(query): Query<FiguresQuery>) -> Json<WorkerFigures> {
    Json((mesh.usage)(&query, &mesh.status.borrow().assignment))
}

async fn traffic(State(mesh): State<MeshApi>, Query(query): Query<TrafficQuery>) -> Json<Vec<ComponentTraffic>> {
    Json(mesh.history.borrow().read(&query, clock::now()))
}

async fn recall(State(mesh): State<MeshApi>, Json(server): Json<ServerAddress>) {
    if let Some(servers) = mesh.transport.servers() {
        servers.add(server);
    }
}

async fn contact(State(mesh): State<MeshApi>) -> Json<Option<Millis>> {
    Json(mesh.last_heartbeat.borrow().map(|at| Millis(u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX))))
}

async fn status(State(mesh): State<MeshApi>) -> Json<WorkerStatus> {
    let assignment = mesh.status.borrow().assignment.clone();
    let instances = assignment.placements().iter().map(|(placement, local)| InstanceLoad {
        placement: *placement,
        component: local.key.component.clone(),
        revision: local.key.revision,
        ordinal: local.ordinal,
        phase: local.state.phase(),
        in_flight: mesh.gateway.in_flight(&local.target()),
    });
    let is_avoided = |node| matches!(&*mesh.endpoints.borrow(), Endpoints::Known(table) if table.is_avoided(node));
    let unreachable =
        (*mesh.connected.borrow() && assignment.node().is_some_and(is_avoided)).then(|| "other gateways do not reach it".to_owned());
    let health = mesh.health.borrow().clone();
    // With a single target, the fault may be the target's.
    let is_isolated =
        *mesh.connected.borrow() && health.reached.is_empty() && health.unreached.iter().filter(|(node, _)| !is_avoided(*node)).count() > 1;
    let faults = [
        (FaultKind::Unreachable, unreachable.filter(|_| health.crash_loop.is_none())),
        (FaultKind::Crashing, health.crash_loop),
        (FaultKind::DiskFull, health.disk_fault),
        (FaultKind::Duplicated, mesh.is_duplicate.borrow().then(|| "another machine runs with its identity".to_owned())),
        (FaultKind::Isolated, is_isolated.then(|| "its gateway reaches no other node".to_owned())),
    ];
    let refused = mesh.refusal.borrow().clone().map(|error| api::v1::NodeFaultView {
        kind: "refused".to_owned(),
        message: format!("it gets no assignment: {}", error.message),
        help: error.help,
    });
    Json(WorkerStatus {
        faults: faults.into_iter().filter_map(|(kind, message)| Some(api::v1::NodeFaultView::new(kind, message?))).chain(refused).collect(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        pid: process::id(),
        uptime: Millis(u64::try_from(mesh.started_at.elapsed().as_millis()).unwrap_or(u64::MAX)),
        generation: assignment.node().map(|_| assignment.generation()),
        connected: *mesh.connected.borrow(),
        open: *mesh.is_open.borrow(),
        instances: instances.collect(),
    })
}

/// Converts the gateway's explanation to the API type.
fn explain(subject: String, walk: gateway::WhyAnswer) -> GatewayWhy {
    let gateway::WhyAnswer { steps, ok: works, mut code, component, revision, withheld_fallback } = walk;
    let verdict = match (works, &component, revision, steps.last()) {
        (true, Some(component), Some(revision), _) => format!("{component} answers it, {revision}"),
        (_, _, _, Some(last)) => last.message.clone(),
        _ => "the gateway has no information about it".to_owned(),
    };
    let steps = steps.into_iter().map(|step| WhyStep {
        name: step.step,
        state: if step.ok { WhyState::Passes } else { WhyState::Blocks },
        text: step.message,
        code: if step.ok { None } else { code.take() },
        help: None,
    });
    GatewayWhy { answer: WhyAnswer { subject, verdict, works, steps: steps.collect(), component }, withheld_fallback }
}

fn refusal(status: StatusCode, code: Code, message: String) -> Response {
    let error = ErrorDetail { code: code.into(), message, help: String::new(), details: Details::default() };
    (status, Json(ErrorBody { error })).into_response()
}
