//! The routes for other servers, for workers and for metrics. Certificates decide who may call them: see [`peer::PeerCaller::may_call`].

use std::sync::Arc;

use axum::{handler::Handler, http::Method, routing::MethodRouter};
use control::admission::endpoint_policy::EndpointPolicy;

use super::method_router;
use crate::{
    context::ServerContext,
    handlers::{artifacts, history, join, metrics, node, peer, raft, rate, snapshot, storage_protocol},
};

pub(super) struct Route {
    pub(super) path: &'static str,
    pub(super) handler: MethodRouter<Arc<ServerContext>>,
    /// Internal routes have no policy: they need neither a token nor forwarding.
    pub(super) policy: Option<EndpointPolicy>,
    pub(super) has_deadline: bool,
    /// Who is served while the state of this server differs from the state of the majority.
    pub(super) while_diverged: Callers,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Callers {
    None,
    OwnNode,
    All,
}

impl Route {
    fn without_deadline(self) -> Self {
        Self { has_deadline: false, ..self }
    }

    fn while_diverged(self, while_diverged: Callers) -> Self {
        Self { while_diverged, ..self }
    }
}

pub(super) fn peer_routes() -> Vec<Route> {
    const ARTIFACT: &str = "/peer/v1/artifacts/{digest}";
    debug_assert!(ARTIFACT.starts_with(api::peer::ARTIFACTS_PATH));
    vec![
        route(Method::POST, api::peer::JOIN_PATH, join::join),
        route(Method::POST, api::peer::RENEW_PATH, peer::renew),
        route(Method::POST, api::rate::PEER_RATE_PATH, rate::charge),
        // The local supervisor needs the group ID to ask other servers whether the node was removed.
        route(Method::POST, api::peer::STANDING_PATH, peer::standing).while_diverged(Callers::OwnNode),
        // No deadline: the last part of a snapshot is answered after it was restored, and the sender has its own deadline.
        route(Method::POST, api::peer::CONSENSUS_PATH, raft::control).while_diverged(Callers::All).without_deadline(),
        route(Method::POST, api::peer::STORAGE_CONSENSUS_PATH, raft::storage).without_deadline(),
        route(Method::POST, api::peer::STORAGE_PROPOSE_PATH, storage_protocol::propose),
        route(Method::POST, crate::stores::forwarded_reads::PATH, storage_protocol::read_as_leader),
        route(Method::POST, api::peer::STORAGE_PULL_PATH, storage_protocol::pull_as_leader),
        route(Method::POST, api::peer::STORAGE_WATCH_PATH, storage_protocol::watch_as_leader),
        route(Method::POST, api::peer::STORAGE_REMOVE_PATH, storage_protocol::remove),
        route(Method::POST, api::peer::STORAGE_TRANSFER_PATH, storage_protocol::transfer),
        route(Method::POST, crate::raft::tolerance::PATH, storage_protocol::tolerance),
        route(Method::GET, api::peer::CLUSTER_KEY_PATH, peer::cluster_key),
        route(Method::POST, api::key_export::PEER_PATH, snapshot::key_export::merge),
        route(Method::POST, api::peer::REPORT_PATH, peer::report),
        route(Method::POST, api::peer::REPORTS_PATH, peer::reports),
        route(Method::POST, api::peer::UNCHANGED_PATH, peer::unchanged),
        route(Method::POST, api::peer::LOADS_PATH, peer::loads),
        route(Method::POST, api::peer::MEMBER_PATH, peer::member),
        route(Method::POST, bootstrap::founding::discovery::PATH, peer::addresses),
        route(Method::POST, history::PATH, history::contains),
        route(Method::POST, api::peer::ATTEST_PATH, peer::report_state_hash).while_diverged(Callers::All),
        route(Method::GET, ARTIFACT, artifacts::send_to_server),
        route(Method::POST, ARTIFACT, artifacts::fetch),
    ]
}

pub(super) fn node_routes() -> Vec<Route> {
    vec![
        route(Method::GET, api::node::ASSIGNMENTS_PATH, node::assignments),
        route(Method::GET, api::endpoints::ENDPOINTS_PATH, node::endpoints),
        route(Method::POST, api::node::REPORT_PATH, node::report),
        route(Method::POST, api::node::UNCHANGED_PATH, node::unchanged),
        route(Method::GET, api::node::WORKERS_PATH, node::workers),
        route(Method::POST, api::load::LOAD_PATH, node::load),
        route(Method::POST, api::rate::RATE_PATH, rate::report),
        route(Method::POST, api::node::RENEW_PATH, node::renew),
        route(Method::POST, api::node::STORE_WRITE_PATH, storage_protocol::write),
        route(Method::POST, api::node::PULL_PATH, storage_protocol::pull),
        route(Method::POST, api::node::WATCH_MESSAGES_PATH, storage_protocol::watch_messages),
        route(Method::POST, api::node::STORE_READ_PATH, storage_protocol::read),
        route(Method::POST, api::node::STORE_LOCAL_READ_PATH, storage_protocol::read_local),
        route(Method::GET, "/node/v1/artifacts/{digest}", artifacts::send_to_worker),
    ]
}

pub(super) fn metrics_routes() -> Vec<Route> {
    vec![route(Method::GET, "/metrics", metrics::read).while_diverged(Callers::All)]
}

fn route<T: 'static>(method: Method, path: &'static str, handler: impl Handler<T, Arc<ServerContext>>) -> Route {
    Route { path, handler: method_router(&method, handler), policy: None, has_deadline: true, while_diverged: Callers::None }
}
