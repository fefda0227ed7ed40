//! Explains why a URL, an app or a request does not work: from a gateway, from the state, and from the logs.

use std::{sync::Arc, time::Duration};

use api::{
    mesh::{GatewayWhy, LOGS_PATH, WHY_PATH},
    v1::{Coverage, LogEntry, WhyAnswer, WhyQuery, WhyState, WhyStep},
};
use axum::{
    Extension,
    extract::{RawQuery, State},
};
use bytes::Bytes;
use control::admission::{caller::Caller, principal};
use control::views::{
    state_view::StateView,
    triggers,
    why::{self, WhySubject, data::UsedData, edge, links},
};
use model::{
    Code,
    id::{Name, NodeId},
};
use tokio::time::timeout;

use super::{why_site, why_volume};
use crate::{
    api_error::ApiError,
    clock,
    context::ServerContext,
    extract::{JsonResponse, Query},
    limits::{ABSENT_NAMED_MAX, HOST_LOOKUP_MAX, RECENT_REQUESTS_WAIT_MAX, STORAGE_BARRIER_MAX, WORKER_ANSWER_MAX},
    workers::{
        worker_client::WorkerNode,
        worker_selection::{Scope, SelectedWorkers},
    },
};

pub(crate) async fn why(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Query(parameters): Query<WhyQuery>,
    RawQuery(query): RawQuery,
) -> Result<JsonResponse<WhyAnswer>, ApiError> {
    if caller.principal.namespace.is_some() && parameters.app.is_none() {
        return Err(principal::cluster_scope_denied(&caller.principal, "the app behind a URL or a request", "ask about an app").into());
    }
    match (&parameters.url, &parameters.app, &parameters.request) {
        (Some(url), None, None) => {
            let worker = gateway_worker(&context)?;
            let answer = context.worker_client.read(&worker, WHY_PATH, query.as_deref().unwrap_or_default()).await?;
            let unread = |error| ApiError::new(Code::E0407, format!("the worker's answer cannot be read: {error}"), "");
            let GatewayWhy { mut answer, withheld_fallback } = serde_json::from_slice(&answer).map_err(unread)?;
            for step in answer.steps.iter_mut().filter(|step| step.name == "endpoints") {
                step.text = with_node_names(&step.text, |node| context.peers.name(node.0));
            }
            let state_view = context.state_view();
            if let Some(component) = answer.component.clone() {
                if let Some(request) = withheld_fallback {
                    why_site::add_for_url(&context, &state_view, &mut answer, &component, request).await;
                }
                add_observations(&context, &state_view, &mut answer, &component.into()).await;
            }
            add_issuer(&context, &state_view, &mut answer, url).await;
            // A route may use a host of this form.
            let is_routed = answer.steps.iter().any(|step| step.name == "host" && step.state == WhyState::Passes);
            if let (false, Some(link)) = (is_routed, links::link_name(url)) {
                let namespace = parameters.namespace.clone().unwrap_or_else(Name::default_namespace);
                answer = links::of_link(&state_view, url, &link, &namespace);
            }
            Ok(JsonResponse(answer))
        }
        (None, Some(subject), None) => {
            let may = |namespace: &Name| principal::check_namespace(&caller.principal, namespace);
            let state_view = context.state_view();
            let (mut answer, subject) = why::of_app(&state_view, subject, may)?;
            why_site::add_for_app(&context, &state_view, &mut answer, &subject).await;
            triggers::explain(&mut answer, &context.state(), &subject, clock::now());
            add_observations(&context, &state_view, &mut answer, &subject).await;
            Ok(JsonResponse(answer))
        }
        (None, None, Some(request)) => {
            let (entries, coverage) = query_logs(&context, Scope::All, &why::log_query(request)?, 2 * WORKER_ANSWER_MAX).await;
            let mut answer = why::of_request(request, &entries);
            if let Some(coverage) = coverage {
                add_coverage(&mut answer, &coverage, format!("`shoal logs --request {request} --access --node NAME` asks another node"));
            }
            Ok(JsonResponse(answer))
        }
        _ => Err(ApiError::new(Code::E0408, "ask about exactly one of `url`, `app` and `request`", "")),
    }
}

/// Adds the orders of the certificate for the host of `url`, and after a failed one where that host leads.
async fn add_issuer(context: &ServerContext, state_view: &StateView, answer: &mut WhyAnswer, url: &str) {
    let authority = url.split_once("://").map_or(url, |(_, rest)| rest).split(['/', '?', ':']).next().unwrap_or_default();
    let host = authority.trim_end_matches('.').to_ascii_lowercase();
    let obstacle = (!context.settings.orders_certificates).then_some("`shoal dev` orders no certificates");
    if !edge::add_issuer(answer, state_view, &host, obstacle) {
        return;
    }
    let found = timeout(HOST_LOOKUP_MAX, tokio::net::lookup_host((host.as_str(), 80))).await;
    let addresses: Vec<String> = found.into_iter().flatten().flatten().map(|address| address.ip().to_string()).collect();
    let addresses = if addresses.is_empty() { "no address".to_owned() } else { addresses.join(", ") };
    for step in answer.steps.iter_mut().filter(|step| step.name == "issuer") {
        step.text.push_str(&format!("; on the server, `{host}` resolves to {addresses}"));
    }
}

/// Replaces the ids of nodes in `text`: a gateway does not know their names.
fn with_node_names(text: &str, name: impl Fn(NodeId) -> String) -> String {
    let named = |word: &str| match word.parse::<NodeId>() {
        // A number alone is an id too.
        Ok(node) if word.starts_with("node-") => name(node),
        _ => word.to_owned(),
    };
    text.split(' ').map(named).collect::<Vec<_>>().join(" ")
}

/// Adds to `answer` the results of the latest requests, from the logs of the workers, and the state of the targets and data in use.
async fn add_observations(context: &ServerContext, state_view: &StateView, answer: &mut WhyAnswer, subject: &WhySubject) {
    why::upstreams::add_targets(answer, state_view, subject);
    let serving = state_view.state.app(&subject.app).and_then(|record| record.serving);
    let Some(serving) = serving else { return };
    let load = context.loads.reports.current_of(|app| *app == subject.app, clock::now());
    why_volume::add_loans(answer, &state_view.state, subject);
    why::links::add_missing_targets(answer, state_view, subject);
    why::nodes::add_faults(answer, state_view, subject);
    why::capacity::add_memory(answer, state_view, subject, &load.memory_peaks);
    why::capacity::add_waiting_requests(answer, state_view, subject, &load.totals);
    why::preload::add_plain_starts(answer, state_view, subject);
    why::regions::add_regions(answer, state_view, subject, &load);
    let (entries, coverage) = query_logs(context, Scope::App(&subject.app), &subject.log_query(), RECENT_REQUESTS_WAIT_MAX).await;
    why::recent_requests::add_failed_requests(answer, subject, serving, &entries);
    why::logged_limits::add_reached_limits(answer, serving, &entries);
    if let Some(coverage) = coverage {
        let (name, within) = (&subject.app.name, subject.app.namespace.within());
        add_coverage(
            answer,
            &coverage,
            format!("`shoal logs {name}{within} --status failed --all-nodes` lists the failed requests of all nodes"),
        );
    }
    let Some(used) = UsedData::of(state_view, subject) else { return };
    let state = context.state();
    let summary = context.stores.member.summary(&state, &used.ids(&state), STORAGE_BARRIER_MAX).await;
    used.explain(answer, &state, summary.as_ref().map(|summary| summary as &dyn storage::Contents), clock::now());
}

/// Says that requests may have failed at the gateways of other nodes.
fn add_coverage(answer: &mut WhyAnswer, coverage: &Coverage, help: String) {
    let text = format!("only the requests through {coverage} were checked");
    answer.verdict.push_str(&format!("; {text}"));
    answer.steps.push(WhyStep { name: "coverage".to_owned(), state: WhyState::Warns, text, code: None, help: Some(help) });
}

/// Queries the logs of the workers that answer within `patience`: any gateway may have received the request.
async fn query_logs(context: &ServerContext, scope: Scope<'_>, query: &str, patience: Duration) -> (Vec<LogEntry>, Option<Coverage>) {
    let selected = SelectedWorkers::new(context, &context.state(), scope);
    let answers = selected.ask(patience, |worker| read_log(context, worker, query, patience)).await;
    let answers: Vec<_> = answers.into_iter().map(Option::flatten).collect();
    let coverage = selected.coverage(answers.iter().map(Option::is_some));
    let lines = answers.iter().flatten().flat_map(|lines| lines.split(|byte| *byte == b'\n'));
    let named = if selected.is_large() { ABSENT_NAMED_MAX } else { usize::MAX };
    let silent = selected.workers.iter().zip(&answers).filter(|(_, answer)| answer.is_none()).take(named);
    let absent = silent.map(|(worker, _)| LogEntry::Absent { node: worker.name.clone(), reason: "its worker does not answer".to_owned() });
    (lines.filter_map(|line| serde_json::from_slice(line).ok()).chain(absent).collect(), coverage)
}

async fn read_log(context: &ServerContext, worker: &WorkerNode, query: &str, patience: Duration) -> Option<Bytes> {
    timeout(patience, context.worker_client.read(worker, LOGS_PATH, query)).await.ok()?.ok()
}

/// The worker whose gateway is asked about a URL, preferably the local one. All gateways with ingress have the same routes.
fn gateway_worker(context: &ServerContext) -> Result<WorkerNode, ApiError> {
    let nearest = context.worker_client.nearest(&context.state());
    nearest.ok_or_else(|| ApiError::new(Code::E0402, "no node of the cluster has a gateway", "join a worker, without --no-ingress"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_have_node_names() {
        let text = "3 ready: .1 (0 of 9 in flight), node-7 (1 of 9 in flight from here), node-10 (0 of 9 in flight from here)";
        let named = with_node_names(text, |node| if node == NodeId(7) { "b".to_owned() } else { "node-7".to_owned() });
        let expected = "3 ready: .1 (0 of 9 in flight), b (1 of 9 in flight from here), node-7 (0 of 9 in flight from here)";
        assert_eq!(named, expected);
    }
}
