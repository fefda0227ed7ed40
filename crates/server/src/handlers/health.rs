//! Liveness and readiness.

use std::sync::Arc;

use api::v1::{NodeState, ReadyView};
use axum::{
    extract::State,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use consensus::{Health, Leadership};

use crate::{clock, context::ServerContext, extract::JsonResponse};

/// Reported while there is no leader; only stale reads are answered then.
const NO_LEADER_WARNING: &str = "there is no leader; writes and linearizable reads wait until a majority of the servers is connected";

pub(crate) async fn alive() -> &'static str {
    "alive\n"
}

pub(crate) async fn ready(State(context): State<Arc<ServerContext>>) -> Response {
    // The state may not list this server yet.
    let mut worker = context.state().node(context.replica.node).map(|node| context.live.reports().worker_state(node, clock::now()));
    if worker == Some(NodeState::Ready) && context.worker_client.is_gateway_closed().await {
        worker = Some(NodeState::Unknown);
    }
    let view =
        readiness(&context.replica.consensus.health().borrow(), context.replica.stop.is_cancelled(), worker, context.started.uptime());
    let unsaved = context
        .replica
        .consensus
        .snapshot_error()
        .map(|error| format!("cannot write a snapshot; the log grows until one succeeds: {error}"));
    let is_leaderless = matches!(context.membership.contacted_leadership(), Leadership::Unknown);
    let leaderless = is_leaderless.then(|| NO_LEADER_WARNING.to_owned());
    let mut view = ReadyView { trouble: leaderless.into_iter().chain(unsaved).collect(), ..view };
    if context.divergence.is_diverged() {
        view.waits_for.push("its state to match the majority's state (E0618)".to_owned());
        view.ready = false;
    }
    let status = if view.ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, JsonResponse(view)).into_response()
}

fn readiness(log: &Health, stopping: bool, worker: Option<NodeState>, uptime: model::quantity::Millis) -> ReadyView {
    let mut waits_for = match log {
        Health::Working => Vec::new(),
        Health::Refusing { message } | Health::Failed { message } => vec![format!("the log to be writable: {message}")],
        Health::Stopped => vec!["a restart: the log is closed".to_owned()],
    };
    if stopping {
        waits_for.push("a restart: the control plane is stopping".to_owned());
    }
    ReadyView { ready: waits_for.is_empty(), waits_for, trouble: Vec::new(), worker, uptime }
}

#[cfg(test)]
mod tests {
    use model::quantity::Millis;

    use super::*;

    #[test]
    fn readiness_reports_what_it_waits_for() {
        let check = |log: Health, stopping, ready| {
            let view = readiness(&log, stopping, Some(NodeState::Silent), Millis(1));
            assert_eq!(view.ready, ready, "{log:?}");
            assert_eq!(view.waits_for.is_empty(), ready, "{log:?}");
        };
        check(Health::Working, false, true);
        check(Health::Working, true, false);
        check(Health::Refusing { message: "no space".into() }, false, false);
        check(Health::Failed { message: "broken".into() }, false, false);
        check(Health::Stopped, false, false);
    }
}
