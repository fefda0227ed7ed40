//! The recent traffic of components: the sum of the histories that the workers keep.

use std::{collections::BTreeMap, sync::Arc};

use api::{
    client,
    mesh::TRAFFIC_PATH,
    time::Time,
    v1::{ComponentTraffic, TrafficInterval, TrafficQuery, TrafficView},
};
use axum::{Extension, extract::State};
use control::{
    admission::{caller::Caller, principal},
    views::regions::region_traffic,
};
use model::id::{AppId, ComponentId, Timestamp};
use tokio::time::timeout;

use crate::{
    api_error::ApiError,
    clock,
    context::ServerContext,
    extract::{JsonResponse, Query},
    limits::TRAFFIC_ANSWER_MAX,
    workers::{
        worker_client::WorkerNode,
        worker_selection::{Scope, SelectedWorkers},
    },
};

/// A worker that begins to count this soon after its node has joined has not run before.
const FIRST_START_MAX_MS: u64 = 3_000;

pub(crate) async fn traffic(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Query(query): Query<TrafficQuery>,
) -> Result<JsonResponse<TrafficView>, ApiError> {
    let state = context.state();
    let query = TrafficQuery { namespace: principal::listed_namespace(&caller.principal, query.namespace)?, ..query };
    if let Some(app) = &query.app {
        principal::check_namespace(&caller.principal, &app.namespace)?;
        state.app(app).ok_or_else(|| ApiError::not_found(&format!("app `{app}`")))?;
    }
    let selected = SelectedWorkers::new(&context, &state, query.app.as_ref().map_or(Scope::Busiest(query.namespace.as_ref()), Scope::App));
    let regions = query.app.as_ref().map_or_else(Vec::new, |app| {
        region_traffic(&state, &context.live.observed(&state), &context.loads.reports.current_of(|one| one == app, clock::now()), app)
    });
    let created_at = query.app.as_ref().and_then(|app| state.app(app)).map(|record| record.created_at);
    let restarted_nodes = restarted_nodes(&context, &selected, created_at);
    let query = client::append("", &query);
    let answers = selected.ask(TRAFFIC_ANSWER_MAX, |worker| query_worker(&context, worker, query.trim_start_matches('?'))).await;
    let answers: Vec<_> = answers.into_iter().map(Option::flatten).collect();
    let coverage = selected.coverage(answers.iter().map(Option::is_some));
    let missing_nodes =
        selected.workers.iter().zip(&answers).filter(|(_, answer)| answer.is_none()).map(|(worker, _)| worker.name.clone()).collect();
    let components = sum(answers.into_iter().flatten().flatten(), |app| state.app(app).map(|record| record.created_at));
    Ok(JsonResponse(TrafficView {
        at: clock::now().into(),
        interval_ms: TrafficInterval::LENGTH_MS,
        components,
        missing_nodes,
        restarted_nodes,
        coverage,
        regions,
    }))
}

/// The nodes that may have had requests in the period of the answer before their worker began to count. `created_at` is the creation of
/// the app that is asked about.
fn restarted_nodes(context: &ServerContext, selected: &SelectedWorkers, created_at: Option<Timestamp>) -> Vec<String> {
    let (state, reports) = (context.state(), context.live.reports());
    let period_ms = if created_at.is_some() { TrafficQuery::HISTORY_MS } else { TrafficQuery::OVERVIEW_MS };
    let start = clock::now().0.saturating_sub(period_ms).max(created_at.map_or(0, |at| at.0));
    let has_restarted = |worker: &&WorkerNode| {
        let since = reports.last.get(&worker.id).and_then(|seen| seen.requests.since);
        let joined_at = state.node(worker.id).map_or(0, |node| node.joined_at.0);
        since.is_some_and(|since| since.millis() > start.max(joined_at + FIRST_START_MAX_MS))
    };
    selected.workers.iter().filter(has_restarted).map(|worker| worker.name.clone()).collect()
}

/// `None` if the worker does not answer in time, or does not know the path.
async fn query_worker(context: &ServerContext, worker: &WorkerNode, query: &str) -> Option<Vec<ComponentTraffic>> {
    let answer = timeout(TRAFFIC_ANSWER_MAX, context.worker_client.read(worker, TRAFFIC_PATH, query)).await.ok()?.ok()?;
    serde_json::from_slice(&answer).ok()
}

/// Adds up the intervals of all nodes, without those of deleted apps and of earlier apps with the same name.
fn sum(parts: impl Iterator<Item = ComponentTraffic>, created_at: impl Fn(&AppId) -> Option<Timestamp>) -> Vec<ComponentTraffic> {
    let mut sums: BTreeMap<ComponentId, BTreeMap<Time, TrafficInterval>> = BTreeMap::new();
    for ComponentTraffic { component, intervals } in parts {
        let Some(created_at) = created_at(&component.app) else { continue };
        let sum = sums.entry(component).or_default();
        // A sample reaches up to half an interval beyond the one that it is counted in.
        for interval in intervals.into_iter().filter(|interval| created_at.millis_since(interval.at.0) < TrafficInterval::LENGTH_MS * 3 / 2)
        {
            sum.entry(interval.at).and_modify(|sum| sum.add(&interval)).or_insert(interval);
        }
    }
    let sums = sums.into_iter().filter(|(_, sum)| !sum.is_empty());
    sums.map(|(component, sum)| ComponentTraffic { component, intervals: sum.into_values().collect() }).collect()
}

#[cfg(test)]
mod tests {
    use api::v1::{ApiRole, Principal};
    use serde_json::{Value, json};

    use super::*;
    use crate::tests::fixture;

    #[test]
    fn sums_nodes_and_drops_earlier_apps() {
        let interval = |second: u32, requests: u64, latency: Value| {
            let at = format!("1970-01-01T00:00:{second}.000Z");
            json!({"at": at, "requests": requests, "errors": 1, "durationMicros": 10, "latency": latency})
        };
        let bucket = |above: u64, count: u64| json!({"aboveMicros": above, "count": count});
        let parts = json!([
            {"component": "hello/web", "intervals": [interval(10, 7, json!([])), interval(40, 2, json!([bucket(50, 2)]))]},
            {"component": "gone/web", "intervals": [interval(40, 1, json!([]))]},
            {"component": "hello/web", "intervals": [interval(40, 4, json!([bucket(0, 1), bucket(50, 3)]))]},
        ]);
        let parts: Vec<ComponentTraffic> = serde_json::from_value(parts).expect("the shape of the API");
        let found = sum(parts.into_iter(), |app| (app.name.as_str() == "hello").then_some(Timestamp(30_000)));
        let latency = [bucket(0, 1), bucket(50, 5)];
        let expected = json!({"at": "1970-01-01T00:00:40.000Z", "requests": 6, "errors": 2, "durationMicros": 20, "latency": latency});
        assert_eq!(json!(found), json!([{"component": "hello/web", "intervals": [expected]}]));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn checks_the_namespace_and_names_workers_without_an_answer() {
        let directory = tempfile::tempdir().expect("a directory");
        let context = fixture::leading_context(directory.path()).await;
        let ask = async |query: Value| {
            let principal = Principal { name: "ann".into(), role: ApiRole::Viewer, namespace: Some("team".parse().expect("a name")) };
            let caller = Caller { principal, by_token: true, token: None, source_address: String::new(), idempotency_key: None };
            let query = serde_json::from_value(query).expect("a query");
            let answer = traffic(State(context.clone()), Extension(caller), Query(query)).await;
            answer.map(|view| view.0.missing_nodes).map_err(|error| error.message().to_owned())
        };
        for foreign in [json!({"app": "hello"}), json!({"namespace": "default"}), json!({"app": "hello", "namespace": "team"})] {
            assert_eq!(ask(foreign).await, Err("the token of ann is for namespace `team`, not for `default`".into()));
        }
        assert!(ask(json!({"app": "team/hello"})).await.is_err_and(|message| message.contains("app `team/hello`")));
        assert_eq!(ask(json!({})).await, Ok(vec!["one".to_owned()]));
        context.replica.consensus.shutdown().await;
    }
}
