//! Resource usage of nodes, apps and instances, collected from workers, from procfs and from other servers. Returns counters; clients
//! compute rates.

use std::{collections::BTreeMap, sync::Arc};

use api::{
    mesh::{FIGURES_PATH, WorkerFigures},
    v1::{NodeUsage, ProcessUsage, TopKind, TopQuery, TopView, WorkerUsage},
};
use axum::{Extension, extract::State, http::Method};
use control::admission::{caller::Caller, principal};
use control::views::state_view::StateView;
use futures_util::future::{join, join_all};
use model::Code;
use state::NodeRecord;

use crate::{
    api_error::ApiError,
    clock,
    context::ServerContext,
    extract::{JsonResponse, Query},
    forward::request_on_behalf_of,
    limits::WORKER_ANSWER_MAX,
    listener::request_source::RequestSource,
    peers::Lane,
    workers::{
        worker_client::WorkerNode,
        worker_selection::{Scope, SelectedWorkers},
    },
};

/// Requests the process usage of another server. Releases that answer with all nodes include their own.
const PROCESSES_PATH: &str = "/v1/top?kind=nodes&consistency=stale";

pub(crate) async fn top(
    State(context): State<Arc<ServerContext>>,
    (Extension(caller), Extension(source)): (Extension<Caller>, Extension<RequestSource>),
    Query(parameters): Query<TopQuery>,
) -> Result<JsonResponse<TopView>, ApiError> {
    if parameters.kind == TopKind::Nodes && caller.principal.namespace.is_some() {
        let help = "`shoal top apps` shows what its own apps use; `shoal get nodes` shows which nodes there are";
        return Err(principal::cluster_scope_denied(&caller.principal, "the load of a node", help).into());
    }
    let parameters = TopQuery { namespace: principal::listed_namespace(&caller.principal, parameters.namespace)?, ..parameters };
    if let Some(app) = &parameters.app {
        principal::check_namespace(&caller.principal, &app.namespace)?;
    }
    let mut view = TopView {
        at: clock::now().into(),
        nodes: Vec::new(),
        components: Vec::new(),
        instances: Vec::new(),
        coverage: None,
        read_at: BTreeMap::new(),
    };
    match parameters.kind {
        // Another hop would loop.
        TopKind::Nodes if source == RequestSource::Server => view.nodes = local_usage(&context),
        TopKind::Nodes => add_nodes(&context, &caller, &select_workers(&context, &parameters)?, &mut view).await,
        TopKind::Apps => add_figures(&context, &parameters, "components=true", &mut view).await?,
        TopKind::Instances => add_figures(&context, &parameters, "instances=true", &mut view).await?,
    }
    parameters.filter(&mut view);
    Ok(JsonResponse(view))
}

fn select_workers(context: &ServerContext, parameters: &TopQuery) -> Result<SelectedWorkers, ApiError> {
    let scope = match (&parameters.node, &parameters.app) {
        (Some(node), _) => return SelectedWorkers::named(context, &context.state(), node),
        _ if parameters.all_nodes => Scope::All,
        (None, Some(app)) => Scope::App(app),
        (None, None) => Scope::Busiest(parameters.namespace.as_ref()),
    };
    Ok(SelectedWorkers::new(context, &context.state(), scope))
}

fn with_namespace(what: &str, parameters: &TopQuery) -> String {
    parameters.namespace.as_ref().map_or_else(|| what.to_owned(), |namespace| format!("{what}&namespace={namespace}"))
}

async fn query_worker(context: &ServerContext, worker: &WorkerNode, query: &str) -> Result<WorkerFigures, ApiError> {
    let figures = context.worker_client.read(worker, FIGURES_PATH, query).await?;
    serde_json::from_slice(&figures)
        .map_err(|error| ApiError::new(Code::E0407, format!("cannot parse the usage of the worker: {error}"), ""))
}

/// Queries the workers for `what` and adds the answers that arrive to `view`.
///
/// # Errors
/// No worker answered.
async fn add_figures(context: &ServerContext, parameters: &TopQuery, what: &str, view: &mut TopView) -> Result<(), ApiError> {
    let (selected, query) = (select_workers(context, parameters)?, with_namespace(what, parameters));
    let answers = selected.ask(WORKER_ANSWER_MAX, |worker| query_worker(context, worker, &query)).await;
    describe_answers(&selected, &answers, view);
    let (figures, mut errors): (Vec<_>, Vec<_>) = answers.into_iter().flatten().partition(Result::is_ok);
    if let (true, Some(Err(error))) = (figures.is_empty(), errors.pop()) {
        return Err(error);
    }
    for figures in figures.into_iter().flatten() {
        view.at = view.at.max(figures.at);
        match parameters.kind {
            TopKind::Instances => view.instances.extend(figures.instances),
            _ => view.components.extend(figures.components),
        }
    }
    Ok(())
}

/// Notes which workers of a large cluster have answered, and when.
fn describe_answers(selected: &SelectedWorkers, answers: &[Option<Result<WorkerFigures, ApiError>>], view: &mut TopView) {
    view.coverage = selected.coverage(answers.iter().map(|answer| matches!(answer, Some(Ok(_)))));
    if selected.is_large() {
        let times = selected
            .workers
            .iter()
            .zip(answers)
            .filter_map(|(worker, answer)| Some((worker.name.clone(), answer.as_ref()?.as_ref().ok()?.at)));
        view.read_at = times.collect();
    }
}

/// The processes of one node, as far as they are known.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Processes {
    control_plane: Option<ProcessUsage>,
    worker: Option<ProcessUsage>,
}

impl Processes {
    fn local(context: &ServerContext) -> Self {
        let worker = context.live.reports().last.get(&context.replica.node).and_then(|seen| process_usage(seen.pid));
        Self { control_plane: process_usage(std::process::id()), worker }
    }

    /// Queries `server`, which alone can read them; empty if it does not answer.
    async fn fetch(context: &ServerContext, caller: &Caller, server: &NodeRecord) -> Self {
        let ask = async {
            let request = request_on_behalf_of(caller, Method::GET, PROCESSES_PATH)?;
            context.peers.request_json::<TopView>(server.id.0, Lane::Calls, request, WORKER_ANSWER_MAX).await
        };
        match ask.await {
            Ok(view) => Self::from_view(&view, &server.name),
            Err(error) => {
                tracing::debug!(server = server.name, error = error.message(), "a server did not report its process usage");
                Self::default()
            }
        }
    }

    fn from_view(view: &TopView, name: &str) -> Self {
        let own = view.nodes.iter().find(|usage| usage.node == name);
        own.map(|own| Self { control_plane: own.control_plane, worker: own.worker }).unwrap_or_default()
    }
}

/// The usage of this node only, for another server.
fn local_usage(context: &ServerContext) -> Vec<NodeUsage> {
    let state_view = context.state_view();
    let processes = Processes::local(context);
    state_view.state.node(context.replica.node).map(|node| node_usage(&state_view, node, processes, None)).into_iter().collect()
}

/// Adds the usage of all nodes. Nodes without an answer are included with the known values: users look when something is wrong.
async fn add_nodes(context: &ServerContext, caller: &Caller, selected: &SelectedWorkers, view: &mut TopView) {
    let state = context.state();
    let here = Processes::local(context);
    let serving = selected.ask(WORKER_ANSWER_MAX, |worker| query_worker(context, worker, ""));
    let others = state.servers().filter(|server| server.id != context.replica.node);
    let processes = join_all(others.map(|server| async { (server.id, Processes::fetch(context, caller, server).await) }));
    let (serving, processes) = join(serving, processes).await;
    describe_answers(selected, &serving, view);
    let mut serving: BTreeMap<_, _> =
        selected.workers.iter().zip(serving).map(|(worker, answer)| (worker.id, answer.and_then(Result::ok))).collect();
    let mut processes: BTreeMap<_, _> = processes.into_iter().collect();
    processes.insert(context.replica.node, here);
    let state_view = context.state_view();
    let usage_of = |node: &NodeRecord| {
        let figures = serving.remove(&node.id).flatten();
        let mut processes = processes.remove(&node.id).unwrap_or_default();
        // The worker reports its own process, for nodes where no server can read it.
        processes.worker = processes.worker.or_else(|| figures.as_ref()?.process);
        node_usage(&state_view, node, processes, figures.map(|figures| figures.worker))
    };
    view.nodes = state_view.state.nodes().map(usage_of).collect();
}

fn node_usage(state_view: &StateView, node: &NodeRecord, processes: Processes, serving: Option<WorkerUsage>) -> NodeUsage {
    let Processes { control_plane, worker } = processes;
    NodeUsage { node: node.name.clone(), state: state_view.reports.worker_state(node, state_view.now), control_plane, worker, serving }
}

fn process_usage(pid: u32) -> Option<ProcessUsage> {
    let usage = procfs::process_usage(pid)?;
    // Hundredths of a second fit into 64 bits for 500,000 years.
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
    let cpu_micros = (usage.cpu_seconds * 1e6) as u64;
    Some(ProcessUsage { pid, cpu_micros, resident_bytes: usage.resident_bytes, anonymous_bytes: usage.anonymous_bytes })
}

#[cfg(test)]
mod tests {
    use api::v1::{ApiRole, Principal};
    use state::command::NodeKeys;

    use super::*;
    use crate::tests::fixture;

    /// Goal: a server without an answer has empty values and causes no error; a forwarded request returns only the local node.
    #[tokio::test(flavor = "multi_thread")]
    async fn server_reports_only_its_own_processes() {
        let directory = tempfile::tempdir().expect("a directory");
        let context = fixture::leading_context(directory.path()).await;
        fixture::create_join_token(&context).await;
        fixture::write(&context, fixture::join_command("two", NodeKeys { server: Some([3; 32]), worker: None })).await;
        context.peers.update_members(&context.state());
        let principal = Principal { name: "ann".into(), role: ApiRole::Viewer, namespace: None };
        let caller = Caller { principal, by_token: false, token: None, source_address: String::new(), idempotency_key: None };
        let mut view: TopView = serde_json::from_str(r#"{"at": "2026-01-01T00:00:00.000Z"}"#).expect("an empty view");
        add_nodes(&context, &caller, &SelectedWorkers::new(&context, &context.state(), Scope::All), &mut view).await;
        let all = view.nodes;
        let known: Vec<_> = all.iter().map(|usage| (usage.node.as_str(), usage.control_plane.is_some())).collect();
        assert_eq!(known, [("one", true), ("two", false)]);
        let own = local_usage(&context);
        assert_eq!(own.iter().map(|usage| usage.node.as_str()).collect::<Vec<_>>(), ["one"]);
        assert_eq!(own[0].control_plane.map(|process| process.pid), Some(std::process::id()));
        context.replica.consensus.shutdown().await;
    }

    #[test]
    fn reads_processes_of_answering_server() {
        let process = |pid: u32| serde_json::json!({"pid": pid, "cpuMicros": 1, "residentBytes": 2, "anonymousBytes": 1});
        let view = serde_json::json!({"at": "2026-01-01T00:00:00.000Z", "nodes": [
            {"node": "one", "state": "ready"},
            {"node": "two", "state": "ready", "controlPlane": process(7), "worker": process(8)},
        ]});
        let view: TopView = serde_json::from_value(view).expect("the shape of the API");
        let pids = |name: &str| {
            let Processes { control_plane, worker } = Processes::from_view(&view, name);
            (control_plane.map(|process| process.pid), worker.map(|process| process.pid))
        };
        assert_eq!(pids("two"), (Some(7), Some(8)));
        assert_eq!((pids("one"), pids("three")), ((None, None), (None, None)));
    }
}
