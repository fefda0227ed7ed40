//! The table of all endpoints, from which the router and the OpenAPI document are built; with deadlines and request metrics.

use std::sync::Arc;

use api::{
    openapi::{self, Content, Operation, Shape, shape},
    peer::{ATTEST_PATH, CONSENSUS_PATH, FORWARD_PATH, STANDING_PATH},
    v1,
};
use axum::{
    Extension, Router,
    body::Body,
    extract::{MatchedPath, Request, State},
    http::{Method, StatusCode},
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse, Response},
    routing::{MethodRouter, delete, get, head, patch, post, put},
};
use control::admission::principal::{KEYS_PATH, MESSAGES_PATH};
use http_body_util::Limited;
use model::Code;
use tower::ServiceExt;
use transport::Caller;

use crate::{
    api_error::ApiError,
    authentication,
    context::ServerContext,
    deadline::Handler,
    extract::JsonResponse,
    forward,
    handlers::{
        apply, apps, artifacts, authority, capacity, cluster, events, health, history, jobs, join, login, logs, members, metrics, node,
        nodes, peer, queues, raft, rate, snapshot, storage_protocol, stores, tokens, top, traffic, triggers, unknown_data, values, votes,
        watch, why,
    },
    listener::limits::ANONYMOUS_BODY_BYTES_MAX,
};

#[cfg(test)]
mod tests;

pub(crate) struct Endpoint {
    /// The OpenAPI operation.
    pub(crate) operation: Operation,
    handler: MethodRouter<Arc<ServerContext>>,
}

impl Endpoint {
    fn new(method: Method, path: &'static str, summary: &'static str, handler: MethodRouter<Arc<ServerContext>>) -> Self {
        let operation = Operation { method, path, summary, query: None, request: Content::Nothing, answer: Content::Nothing };
        Self { operation, handler }
    }

    fn query(mut self, shape: Shape) -> Self {
        self.operation.query = Some(shape);
        self
    }

    fn request(mut self, content: Content) -> Self {
        self.operation.request = content;
        self
    }

    fn response(mut self, content: Content) -> Self {
        self.operation.answer = content;
        self
    }
}

/// The endpoints for users.
pub(crate) fn public_endpoints() -> Vec<Endpoint> {
    let mut endpoints = app_endpoints();
    endpoints.extend(job_endpoints());
    endpoints.extend(write_endpoints());
    endpoints.extend(cluster_endpoints());
    endpoints.extend(member_endpoints());
    endpoints.extend(value_endpoints());
    endpoints.extend(store_endpoints());
    endpoints.extend(unknown_data_endpoints());
    endpoints.extend(queue_endpoints());
    endpoints
}

fn app_endpoints() -> Vec<Endpoint> {
    const APP: &str = "/v1/namespaces/{namespace}/apps/{app}";
    const REVISIONS: &str = "/v1/namespaces/{namespace}/apps/{app}/revisions";
    const UNDO: &str = "/v1/namespaces/{namespace}/apps/{app}/undo";
    const TRIGGERS: &str = "/v1/namespaces/{namespace}/apps/{app}/triggers";
    const ROLLOUT: &str = "/v1/namespaces/{namespace}/apps/{app}/rollout";
    const SCALE: &str = "/v1/namespaces/{namespace}/apps/{app}/scale";
    const WATCH: &str = "/v1/namespaces/{namespace}/apps/{app}/watch";
    vec![
        Endpoint::new(Method::GET, "/v1/apps", "List apps in pages: pass `next` as `after` for the next one", get(apps::list))
            .query(shape::<apps::Page>())
            .response(Content::List(shape::<v1::AppView>())),
        Endpoint::new(Method::GET, APP, "Read an app", get(apps::read)).response(Content::Json(shape::<v1::AppView>())),
        Endpoint::new(Method::DELETE, APP, "Delete an app", delete(apps::delete))
            .query(shape::<apps::By>())
            .response(Content::Json(shape::<v1::DeleteAnswer>())),
        Endpoint::new(Method::GET, REVISIONS, "List an app's revisions, the newest first", get(apps::revisions))
            .response(Content::List(shape::<v1::RevisionView>())),
        Endpoint::new(Method::POST, UNDO, "Go back to an earlier revision", post(apps::undo))
            .query(shape::<v1::DataCheck>())
            .request(Content::Json(shape::<v1::UndoRequest>()))
            .response(Content::Json(shape::<v1::ObjectAnswer>())),
        Endpoint::new(Method::POST, ROLLOUT, "Promote, pause, resume or abort a release", post(apps::steer))
            .request(Content::Json(shape::<v1::SteerRequest>()))
            .response(Content::Json(shape::<v1::Steered>())),
        Endpoint::new(Method::GET, TRIGGERS, "List an app's cron triggers with their last runs", get(triggers::list))
            .response(Content::List(shape::<v1::TriggerView>())),
        Endpoint::new(Method::POST, TRIGGERS, "Run a cron trigger now", post(triggers::run))
            .request(Content::Json(shape::<v1::TriggerRequest>()))
            .response(Content::Json(shape::<v1::Triggered>())),
        Endpoint::new(Method::POST, SCALE, "Scale components", post(apps::scale))
            .request(Content::Json(shape::<v1::ScaleRequest>()))
            .response(Content::Json(shape::<v1::ObjectAnswer>())),
        Endpoint::new(Method::GET, WATCH, "Watch an app's status", get(apps::watch)).response(Content::Lines(shape::<v1::WatchEvent>())),
    ]
}

fn job_endpoints() -> Vec<Endpoint> {
    const JOB: &str = "/v1/namespaces/{namespace}/jobs/{job}";
    const RUNS: &str = "/v1/namespaces/{namespace}/jobs/{job}/runs";
    const DETACH: &str = "/v1/namespaces/{namespace}/jobs/{job}/detach";
    const CANCEL: &str = "/v1/namespaces/{namespace}/jobs/{job}/cancel";
    vec![
        Endpoint::new(Method::GET, "/v1/jobs", "List Jobs in pages: pass `next` as `after` for the next one", get(apps::list_jobs))
            .query(shape::<apps::Page>())
            .response(Content::List(shape::<v1::AppView>())),
        Endpoint::new(Method::GET, JOB, "Read a Job with its runs; use the app endpoints to watch and delete it", get(jobs::read))
            .response(Content::Json(shape::<v1::AppView>())),
        Endpoint::new(Method::POST, RUNS, "Start a run of a Job", post(jobs::run))
            .query(shape::<v1::RunQuery>())
            .request(Content::Json(shape::<v1::RunRequest>()))
            .response(Content::Json(shape::<v1::RunView>())),
        Endpoint::new(
            Method::POST,
            control::admission::request_target::RUN_OUTPUT_PATH,
            "Acknowledge and read output of an attached run",
            post(jobs::output),
        )
        .request(Content::Json(shape::<v1::OutputRequest>()))
        .response(Content::Json(shape::<v1::RunOutput>())),
        Endpoint::new(Method::POST, DETACH, "Detach a run from its reader", post(jobs::detach))
            .request(Content::Json(shape::<v1::CancelRequest>()))
            .response(Content::Json(shape::<v1::RunView>())),
        Endpoint::new(Method::POST, CANCEL, "Cancel a run of a Job", post(jobs::cancel))
            .request(Content::Json(shape::<v1::CancelRequest>()))
            .response(Content::Json(shape::<v1::RunView>())),
    ]
}

fn write_endpoints() -> Vec<Endpoint> {
    const ARTIFACT: &str = "/v1/artifacts/{digest}";
    vec![
        Endpoint::new(Method::HEAD, ARTIFACT, "Whether an artifact is stored", head(artifacts::head)),
        Endpoint::new(Method::PUT, ARTIFACT, "Store an artifact", put(artifacts::put)).request(Content::Bytes),
        Endpoint::new(Method::POST, "/v1/plan", "Preview an apply", post(apply::plan))
            .request(Content::Json(shape::<v1::PlanRequest>()))
            .response(Content::Json(shape::<v1::PlanAnswer>())),
        Endpoint::new(Method::POST, "/v1/apply", "Apply documents: all of them or none", post(apply::apply))
            .query(shape::<v1::DataCheck>())
            .request(Content::Json(shape::<v1::ApplyRequest>()))
            .response(Content::Json(shape::<v1::ApplyAnswer>())),
    ]
}

fn cluster_endpoints() -> Vec<Endpoint> {
    vec![
        Endpoint::new(Method::GET, "/v1/instances", "List instances; with `limit` in pages", get(cluster::instances))
            .query(shape::<v1::InstanceQuery>())
            .response(Content::List(shape::<v1::InstanceView>())),
        Endpoint::new(Method::GET, "/v1/nodes", "List nodes; with `limit` in pages", get(cluster::nodes))
            .query(shape::<v1::NodeQuery>())
            .response(Content::List(shape::<v1::NodeView>())),
        Endpoint::new(Method::GET, "/v1/capacity", "How many nodes are missing, and which ones are not needed", get(capacity::read))
            .query(shape::<capacity::Reader>())
            .response(Content::Json(shape::<v1::CapacityView>())),
        Endpoint::new(Method::GET, "/v1/events", "List events; with `watch` a stream of lines, one EventView each", get(events::events))
            .query(shape::<v1::EventQuery>())
            .response(Content::List(shape::<v1::EventView>())),
        Endpoint::new(Method::GET, "/v1/watch", "Watch objects after the position of a list: server-sent events", get(watch::watch))
            .query(shape::<v1::ObjectQuery>())
            .response(Content::Events(shape::<v1::ObjectEvent>())),
        Endpoint::new(Method::GET, "/v1/logs", "Log lines; with `follow` a stream that does not end", get(logs::logs))
            .query(shape::<v1::LogQuery>())
            .response(Content::Lines(shape::<v1::LogEntry>())),
        Endpoint::new(
            Method::GET,
            "/v1/top",
            "Resource usage as counters since the start of each process; a rate needs two readings",
            get(top::top),
        )
        .query(shape::<v1::TopQuery>())
        .response(Content::Json(shape::<v1::TopView>())),
        Endpoint::new(Method::GET, "/v1/traffic", "Requests, errors and latency of components in the last minutes", get(traffic::traffic))
            .query(shape::<v1::TrafficQuery>())
            .response(Content::Json(shape::<v1::TrafficView>())),
        Endpoint::new(Method::GET, "/v1/why", "Explain why an app, a URL or a request fails", get(why::why))
            .query(shape::<v1::WhyQuery>())
            .response(Content::Json(shape::<v1::WhyAnswer>())),
        Endpoint::new(Method::GET, "/v1/version", "Version and limits", get(cluster::version))
            .response(Content::Json(shape::<v1::VersionView>())),
        Endpoint::new(Method::GET, "/healthz", "The process is alive", get(health::alive)).response(Content::Text),
        Endpoint::new(Method::GET, "/readyz", "Whether reads and writes are answered; a 503 lists what is missing", get(health::ready))
            .response(Content::Json(shape::<v1::ReadyView>())),
        Endpoint::new(Method::GET, "/openapi.json", "This description", get(openapi_document)).response(Content::Text),
    ]
}

fn member_endpoints() -> Vec<Endpoint> {
    const JOIN_TOKEN: &str = "/v1/join-tokens/{id}";
    const TOKEN: &str = "/v1/tokens/{id}";
    vec![
        Endpoint::new(Method::GET, "/v1/cluster", "The group of servers that holds the state", get(members::cluster))
            .response(Content::Json(shape::<v1::ClusterView>())),
        Endpoint::new(
            Method::GET,
            "/v1/authority",
            "The CA that signs node certificates, and the status of its rotation",
            get(authority::read),
        )
        .response(Content::Json(shape::<v1::AuthorityView>())),
        Endpoint::new(Method::POST, "/v1/authority/rotate", "Rotate the CA", post(authority::rotate))
            .response(Content::Json(shape::<v1::AuthorityView>())),
        Endpoint::new(Method::POST, "/v1/members/{name}/promote", "Promote a server to voter", post(votes::promote))
            .response(Content::Json(shape::<v1::MemberAnswer>())),
        Endpoint::new(Method::POST, "/v1/members/{name}/demote", "Demote a server to non-voter", post(votes::demote))
            .response(Content::Json(shape::<v1::MemberAnswer>())),
        Endpoint::new(Method::POST, "/v1/cluster/spread", "Spread the votes over regions and zones", post(votes::spread))
            .response(Content::Json(shape::<v1::MemberAnswer>())),
        Endpoint::new(Method::DELETE, "/v1/members/{name}", "Remove a server", delete(members::remove))
            .query(shape::<members::Removal>())
            .response(Content::Json(shape::<v1::MemberAnswer>())),
        Endpoint::new(Method::DELETE, "/v1/nodes/{name}", "Remove a node with everything on it", delete(members::remove_node))
            .query(shape::<members::Removal>())
            .response(Content::Json(shape::<v1::MemberAnswer>())),
        Endpoint::new(Method::PUT, "/v1/nodes/{name}/availability", "Cordon, drain or uncordon a node", put(nodes::set_availability))
            .request(Content::Json(shape::<v1::AvailabilityRequest>()))
            .response(Content::Json(shape::<v1::MemberAnswer>())),
        Endpoint::new(Method::POST, "/v1/leader", "Transfer leadership", post(votes::transfer))
            .request(Content::Json(shape::<v1::TransferRequest>()))
            .response(Content::Json(shape::<v1::MemberAnswer>())),
        Endpoint::new(Method::POST, "/v1/join-tokens", "Create a join token", post(tokens::create_join_token))
            .request(Content::Json(shape::<v1::JoinTokenRequest>()))
            .response(Content::Json(shape::<v1::NewJoinToken>())),
        Endpoint::new(Method::GET, "/v1/join-tokens", "List join tokens", get(tokens::join_tokens))
            .response(Content::List(shape::<v1::JoinTokenView>())),
        Endpoint::new(Method::DELETE, JOIN_TOKEN, "Revoke a join token", delete(tokens::revoke_join_token))
            .response(Content::Json(shape::<v1::WriteAnswer>())),
        Endpoint::new(Method::POST, "/v1/tokens", "Create an API token", post(tokens::create_api_token))
            .request(Content::Json(shape::<v1::ApiTokenRequest>()))
            .response(Content::Json(shape::<v1::NewApiToken>())),
        Endpoint::new(Method::GET, "/v1/tokens", "List API tokens", get(tokens::api_tokens))
            .response(Content::List(shape::<v1::ApiTokenView>())),
        Endpoint::new(Method::DELETE, TOKEN, "Revoke an API token", delete(tokens::revoke_api_token))
            .response(Content::Json(shape::<v1::WriteAnswer>())),
        Endpoint::new(Method::GET, v1::LOGIN_PATH, "List the identity providers for the device flow", get(login::providers))
            .response(Content::List(shape::<v1::LoginProvider>())),
        Endpoint::new(Method::POST, v1::LOGIN_PATH, "Exchange an ID token for an API token", post(login::exchange))
            .request(Content::Json(shape::<v1::LoginRequest>()))
            .response(Content::Json(shape::<v1::LoginAnswer>())),
        Endpoint::new(Method::GET, "/v1/whoami", "The authenticated caller", get(tokens::whoami))
            .response(Content::Json(shape::<v1::Principal>())),
    ]
}

fn value_endpoints() -> Vec<Endpoint> {
    const CONFIG: &str = "/v1/namespaces/{namespace}/configs/{name}";
    const NAMESPACE: &str = "/v1/namespaces/{name}";
    const SECRET: &str = "/v1/namespaces/{namespace}/secrets/{name}";
    vec![
        Endpoint::new(Method::GET, "/v1/configs", "List configs", get(values::configs))
            .query(shape::<apps::Selection>())
            .response(Content::List(shape::<v1::ConfigView>())),
        Endpoint::new(Method::GET, CONFIG, "Read a config", get(values::config)).response(Content::Json(shape::<v1::ConfigView>())),
        Endpoint::new(Method::PUT, CONFIG, "Replace a config", put(values::put_config))
            .request(Content::Json(shape::<v1::ConfigRequest>()))
            .response(Content::Json(shape::<v1::WriteAnswer>())),
        Endpoint::new(Method::DELETE, CONFIG, "Delete a config", delete(values::delete_config))
            .query(shape::<values::Expectation>())
            .response(Content::Json(shape::<v1::WriteAnswer>())),
        Endpoint::new(Method::GET, "/v1/secrets", "List secrets without their values", get(values::secrets))
            .query(shape::<apps::Selection>())
            .response(Content::List(shape::<v1::SecretView>())),
        Endpoint::new(Method::PUT, SECRET, "Set all values of a secret: a new version", put(values::put_secret))
            .request(Content::Json(shape::<v1::SecretRequest>()))
            .response(Content::Json(shape::<v1::WriteAnswer>())),
        Endpoint::new(Method::PATCH, SECRET, "Set and remove some values of a secret: a new version", patch(values::patch_secret))
            .request(Content::Json(shape::<v1::SecretPatch>()))
            .response(Content::Json(shape::<v1::WriteAnswer>())),
        Endpoint::new(Method::DELETE, SECRET, "Delete a secret with all its versions", delete(values::delete_secret))
            .query(shape::<values::Expectation>())
            .response(Content::Json(shape::<v1::WriteAnswer>())),
        Endpoint::new(Method::GET, "/v1/settings", "Read the Cluster object", get(values::settings))
            .response(Content::Json(shape::<v1::SettingsView>())),
        Endpoint::new(Method::GET, "/v1/namespaces", "List namespaces with quotas", get(values::namespaces))
            .response(Content::List(shape::<v1::NamespaceView>())),
        Endpoint::new(Method::GET, NAMESPACE, "Read the quotas of a namespace", get(values::namespace))
            .response(Content::Json(shape::<v1::NamespaceView>())),
        Endpoint::new(Method::DELETE, NAMESPACE, "Remove the quotas of a namespace", delete(values::delete_namespace))
            .query(shape::<values::Expectation>())
            .response(Content::Json(shape::<v1::WriteAnswer>())),
        Endpoint::new(Method::GET, "/v1/snapshot", "The whole state as one file", get(snapshot::save))
            .query(shape::<v1::SnapshotQuery>())
            .response(Content::Bytes),
        Endpoint::new(Method::POST, "/v1/snapshot/saved", "Reset the age of the last backup on this server", post(snapshot::note_saved)),
        Endpoint::new(Method::GET, api::key_export::PATH, "Whether the cluster key has been exported", get(snapshot::key_export::status))
            .response(Content::Json(shape::<api::key_export::KeyStatus>())),
        Endpoint::new(
            Method::POST,
            api::key_export::PATH,
            "Record that the cluster key has been exported",
            post(snapshot::key_export::record),
        ),
        Endpoint::new(Method::GET, "/v1/audit", "The audit log of requested changes, the oldest first", get(values::audit))
            .query(shape::<v1::AuditQuery>())
            .response(Content::List(shape::<v1::AuditView>())),
    ]
}

/// Keys take no POST: a foreign web page can send one to the local API without a preflight.
fn store_endpoints() -> Vec<Endpoint> {
    const STORE: &str = "/v1/namespaces/{namespace}/stores/{name}";
    const KEY: &str = "/v1/namespaces/{namespace}/stores/{name}/buckets/{bucket}/keys/{*key}";
    vec![
        Endpoint::new(Method::GET, "/v1/stores", "List stores with the usage of their buckets", get(stores::list))
            .query(shape::<apps::Selection>())
            .response(Content::List(shape::<v1::StoreView>())),
        Endpoint::new(Method::GET, STORE, "Read a store", get(stores::read)).response(Content::Json(shape::<v1::StoreView>())),
        Endpoint::new(Method::DELETE, STORE, "Delete a store", delete(stores::delete))
            .query(shape::<v1::DeleteStoreQuery>())
            .response(Content::Json(shape::<v1::WriteAnswer>())),
        Endpoint::new(Method::GET, KEYS_PATH, "List the keys of a bucket, or its changes", get(stores::keys))
            .query(shape::<v1::KeyQuery>())
            .response(Content::Json(shape::<v1::KeyList>())),
        Endpoint::new(Method::DELETE, KEYS_PATH, "With `all=true`: delete all keys of a bucket", delete(stores::keys))
            .response(Content::Text),
        Endpoint::new(Method::GET, KEY, "Read a value; its version is the ETag", get(stores::keys)).response(Content::Bytes),
        Endpoint::new(Method::PUT, KEY, "Set a key to the body; takes `ttl`, If-Match and If-None-Match", put(stores::keys))
            .request(Content::Value),
        Endpoint::new(Method::DELETE, KEY, "Delete a key; takes If-Match", delete(stores::keys)),
    ]
}

fn unknown_data_endpoints() -> Vec<Endpoint> {
    const UNKNOWN: &str = "/v1/cluster/unknown-data";
    const ADOPT: &str = "/v1/cluster/adopt";
    vec![
        Endpoint::new(Method::GET, UNKNOWN, "List stored data that nothing declares", get(unknown_data::list))
            .response(Content::Json(shape::<v1::UnknownData>())),
        Endpoint::new(Method::DELETE, UNKNOWN, "Delete unknown data", delete(unknown_data::discard))
            .query(shape::<v1::DiscardQuery>())
            .response(Content::Json(shape::<v1::StoredData>())),
        Endpoint::new(Method::GET, ADOPT, "Show what would be taken over", get(unknown_data::plan_adoption))
            .query(shape::<v1::AdoptQuery>())
            .response(Content::Json(shape::<v1::AdoptAnswer>())),
        Endpoint::new(Method::POST, ADOPT, "Take over stored data, after a restore or a rebuild", post(unknown_data::adopt))
            .query(shape::<v1::AdoptQuery>())
            .response(Content::Json(shape::<v1::AdoptAnswer>())),
    ]
}

fn queue_endpoints() -> Vec<Endpoint> {
    const QUEUE: &str = "/v1/namespaces/{namespace}/queues/{name}";
    const RETRY: &str = "/v1/namespaces/{namespace}/queues/{name}/topics/{topic}/messages/retry";
    vec![
        Endpoint::new(Method::GET, "/v1/queues", "List queues with the lag of their consumers", get(queues::list))
            .query(shape::<apps::Selection>())
            .response(Content::List(shape::<v1::QueueView>())),
        Endpoint::new(Method::GET, QUEUE, "Read a queue", get(queues::read)).response(Content::Json(shape::<v1::QueueView>())),
        Endpoint::new(Method::DELETE, QUEUE, "Delete a queue", delete(queues::delete))
            .query(shape::<v1::DeleteStoreQuery>())
            .response(Content::Json(shape::<v1::WriteAnswer>())),
        Endpoint::new(Method::GET, MESSAGES_PATH, "List the messages of a topic, which stay in it", get(queues::peek))
            .query(shape::<v1::MessageQuery>())
            .response(Content::Json(shape::<v1::MessageList>())),
        Endpoint::new(Method::POST, MESSAGES_PATH, "Publish a message", post(queues::publish))
            .request(Content::Json(shape::<v1::PublishRequest>()))
            .response(Content::Json(shape::<v1::PublishAnswer>())),
        Endpoint::new(Method::DELETE, MESSAGES_PATH, "Delete all messages of a topic", delete(queues::purge))
            .response(Content::Json(shape::<v1::MessageCount>())),
        Endpoint::new(Method::POST, RETRY, "Redeliver dead letters to the consumers that failed on them", post(queues::retry))
            .request(Content::Json(shape::<v1::RetryRequest>()))
            .response(Content::Json(shape::<v1::MessageCount>())),
    ]
}

fn peer_endpoints() -> Vec<Endpoint> {
    use api::peer::{
        ARTIFACTS_PATH, CLUSTER_KEY_PATH, JOIN_PATH, LOADS_PATH, MEMBER_PATH, RENEW_PATH, REPORT_PATH, REPORTS_PATH,
        STORAGE_CONSENSUS_PATH, STORAGE_PROPOSE_PATH, STORAGE_PULL_PATH, STORAGE_REMOVE_PATH, STORAGE_TRANSFER_PATH, STORAGE_WATCH_PATH,
    };
    const ARTIFACT: &str = "/peer/v1/artifacts/{digest}";
    debug_assert!(ARTIFACT.starts_with(ARTIFACTS_PATH));
    vec![
        Endpoint::new(Method::POST, JOIN_PATH, "Add a node with a join token", post(join::join)),
        Endpoint::new(Method::POST, RENEW_PATH, "Renew a certificate with the same key", post(peer::renew)),
        Endpoint::new(Method::POST, api::rate::PEER_RATE_PATH, "Rate limit usage at a gateway", post(rate::charge)),
        Endpoint::new(Method::POST, STANDING_PATH, "The status of a node in the state", post(peer::standing)),
        // No deadline: the last part of a snapshot is answered after it was restored, and the sender has its own deadline.
        Endpoint::new(Method::POST, CONSENSUS_PATH, "A consensus message", post(raft::control)).request(Content::Bytes),
        Endpoint::new(Method::POST, STORAGE_CONSENSUS_PATH, "A message of the storage group", post(raft::storage)).request(Content::Bytes),
        Endpoint::new(Method::POST, STORAGE_PROPOSE_PATH, "A forwarded batch of writes", post(storage_protocol::propose)),
        Endpoint::new(Method::POST, crate::stores::forwarded_reads::PATH, "Forwarded reads", post(storage_protocol::read_as_leader)),
        Endpoint::new(Method::POST, STORAGE_PULL_PATH, "A forwarded pull of messages", post(storage_protocol::pull_as_leader)),
        Endpoint::new(Method::POST, STORAGE_WATCH_PATH, "A forwarded watch of idle consumers", post(storage_protocol::watch_as_leader)),
        Endpoint::new(Method::POST, STORAGE_REMOVE_PATH, "Remove a server from the storage group", post(storage_protocol::remove)),
        Endpoint::new(Method::POST, STORAGE_TRANSFER_PATH, "Move the leader of the storage group", post(storage_protocol::transfer)),
        Endpoint::new(Method::POST, crate::raft::tolerance::PATH, "The tolerance of the storage group", post(storage_protocol::tolerance)),
        Endpoint::new(Method::GET, CLUSTER_KEY_PATH, "The cluster key", get(peer::cluster_key)),
        Endpoint::new(Method::POST, api::key_export::PEER_PATH, "Share the record of a key export", post(snapshot::key_export::merge)),
        Endpoint::new(Method::POST, REPORT_PATH, "A forwarded worker report", post(peer::report)),
        Endpoint::new(Method::POST, REPORTS_PATH, "Forwarded worker reports", post(peer::reports)),
        Endpoint::new(Method::POST, LOADS_PATH, "Forwarded load reports", post(peer::loads)),
        Endpoint::new(Method::POST, MEMBER_PATH, "Changed attributes of a node", post(peer::member)),
        Endpoint::new(Method::POST, bootstrap::founding::discovery::PATH, "The addresses of the servers", post(peer::addresses)),
        Endpoint::new(Method::POST, history::PATH, "Whether the leader's log has a position", post(history::contains)),
        Endpoint::new(Method::POST, ATTEST_PATH, "The state hash of a member", post(peer::report_state_hash)),
        Endpoint::new(Method::GET, ARTIFACT, "An artifact's bytes", get(artifacts::send_to_server)),
        Endpoint::new(Method::POST, ARTIFACT, "Fetch an artifact from the caller", post(artifacts::fetch)),
    ]
}

fn node_endpoints() -> Vec<Endpoint> {
    use api::{
        endpoints::ENDPOINTS_PATH,
        load::LOAD_PATH,
        node::{
            ASSIGNMENTS_PATH, PULL_PATH, RENEW_PATH, REPORT_PATH, STORE_LOCAL_READ_PATH, STORE_READ_PATH, STORE_WRITE_PATH,
            WATCH_MESSAGES_PATH, WORKERS_PATH,
        },
    };
    vec![
        Endpoint::new(Method::GET, ASSIGNMENTS_PATH, "The assignment, and each newer one", get(node::assignments)),
        Endpoint::new(Method::GET, ENDPOINTS_PATH, "Where instances are ready, and each change", get(node::endpoints)),
        Endpoint::new(Method::POST, REPORT_PATH, "The status of all placements", post(node::report)),
        Endpoint::new(Method::GET, WORKERS_PATH, "How many workers follow this server", get(node::workers)),
        Endpoint::new(Method::POST, LOAD_PATH, "The load of components on the node", post(node::load)),
        Endpoint::new(Method::POST, api::rate::RATE_PATH, "Rate limit usage of clients", post(rate::report)),
        Endpoint::new(Method::POST, RENEW_PATH, "Renew a certificate with the same key", post(node::renew)),
        Endpoint::new(Method::POST, STORE_WRITE_PATH, "A batch of writes to stores", post(storage_protocol::write)),
        Endpoint::new(Method::POST, PULL_PATH, "A pull of messages", post(storage_protocol::pull)),
        Endpoint::new(Method::POST, WATCH_MESSAGES_PATH, "A watch of idle consumers", post(storage_protocol::watch_messages)),
        Endpoint::new(Method::POST, STORE_READ_PATH, "A batch of reads from stores", post(storage_protocol::read)),
        Endpoint::new(Method::POST, STORE_LOCAL_READ_PATH, "A batch of local reads from stores", post(storage_protocol::read_local)),
        Endpoint::new(Method::GET, "/node/v1/artifacts/{digest}", "An artifact's bytes", get(artifacts::send_to_worker)),
    ]
}

async fn openapi_document() -> JsonResponse<serde_json::Value> {
    JsonResponse(openapi::document(public_endpoints().iter().map(|endpoint| &endpoint.operation)))
}

/// The public API. The order is: authentication, forwarding, handler.
pub(crate) fn public(context: &Arc<ServerContext>) -> Router {
    router(context, public_endpoints(), true)
}

/// The node protocol for the local worker.
pub(crate) fn node(context: &Arc<ServerContext>) -> Router {
    router(context, node_endpoints(), false).layer(Extension(node::Worker(context.replica.node)))
}

/// The peer port: the node protocol for workers, the public API for forwarded requests, and the protocol between servers.
pub(crate) fn peer(context: &Arc<ServerContext>) -> Router {
    let node = router(context, node_endpoints(), false);
    let public = public(context);
    let own = router(context, peer_endpoints(), false);
    let context = context.clone();
    Router::new().fallback(move |Extension(caller): Extension<Caller>, mut request: Request| async move {
        let from = peer::PeerCaller(caller);
        request.extensions_mut().insert(from);
        // Before the body is read: it would take memory for any caller.
        if let Err(error) = from.check_membership(&context).and_then(|()| from.may_call(request.uri().path())) {
            return error.into_response();
        }
        let mut request = if from.is_anonymous() { request.map(limit_anonymous_body) } else { request };
        let path = request.uri().path();
        let answered = if path.starts_with("/node/") {
            match from.worker() {
                Ok(worker) => {
                    request.extensions_mut().insert(node::Worker(worker.node));
                    node.oneshot(request).await
                }
                Err(error) => return error.into_response(),
            }
        } else if let Some(rest) = request.uri().path_and_query().and_then(|path| path.as_str().strip_prefix(FORWARD_PATH)) {
            let uri = rest.parse();
            let server = from.server();
            match (uri, server) {
                (Ok(uri), Ok(_)) => {
                    *request.uri_mut() = uri;
                    public.oneshot(request).await
                }
                (_, Err(error)) => return error.into_response(),
                (Err(_), _) => return ApiError::new(Code::E0408, "the forwarded path is not valid", "").into_response(),
            }
        } else {
            own.oneshot(request).await
        };
        answered.unwrap_or_else(|never| match never {})
    })
}

/// Limits the body of a caller without a certificate.
fn limit_anonymous_body(body: Body) -> Body {
    Body::new(Limited::new(body, ANONYMOUS_BODY_BYTES_MAX))
}

pub(crate) fn metrics(context: &Arc<ServerContext>) -> Router {
    router(context, vec![Endpoint::new(Method::GET, "/metrics", "Metrics of this node", get(metrics::read))], false)
}

fn router(context: &Arc<ServerContext>, endpoints: Vec<Endpoint>, is_public: bool) -> Router {
    let mut router = Router::new();
    for endpoint in endpoints {
        // Uploads have no deadline, only a limit for pauses.
        let policy = EndpointPolicy { is_public, has_deadline: !matches!(endpoint.operation.request, Content::Bytes) };
        router = router.route(endpoint.operation.path, endpoint.handler.layer(from_fn_with_state((context.clone(), policy), middleware)));
    }
    router
        .fallback(|request: Request| async move {
            ApiError::new(Code::E0402, format!("there is no {}", request.uri().path()), "/openapi.json lists the endpoints").into_response()
        })
        .method_not_allowed_fallback(|request: Request| async move {
            let message = format!("{} does not support {}", request.uri().path(), request.method());
            ApiError::new(Code::E0408, message, "/openapi.json lists the endpoints").status(StatusCode::METHOD_NOT_ALLOWED)
        })
        .with_state(context.clone())
}

/// The middleware settings of an endpoint.
#[derive(Debug, Clone, Copy)]
struct EndpointPolicy {
    /// Needs authentication and forwarding.
    is_public: bool,
    has_deadline: bool,
}

/// All middleware in one layer: axum copies everything inside a layer for each request, so that every further layer costs more.
async fn middleware(State((context, policy)): State<(Arc<ServerContext>, EndpointPolicy)>, request: Request, next: Next) -> Response {
    let method = request.method().clone();
    let route = request.extensions().get::<MatchedPath>().cloned();
    let handler = Handler { next, has_deadline: policy.has_deadline };
    let response = if is_blocked_by_divergence(&context, &request) {
        ApiError::no_leader("this server waits until its state matches the majority").into_response()
    } else if policy.is_public {
        authentication::authorize(context.clone(), request, |request| forward::route(context.clone(), request, handler)).await
    } else {
        handler.run(request).await
    };
    context.metrics.count_request(&method, route.as_ref().map(MatchedPath::as_str), response.status());
    response
}

/// Whether `request` must be rejected because the state of this server diverged from the majority. Another server may answer.
fn is_blocked_by_divergence(context: &ServerContext, request: &Request) -> bool {
    /// Endpoints that do not read the state.
    const OPEN: [&str; 5] = ["/healthz", "/readyz", "/metrics", CONSENSUS_PATH, ATTEST_PATH];
    // The local supervisor needs the group id to ask other servers whether the node was removed.
    let is_own_supervisor = request.uri().path() == STANDING_PATH
        && request
            .extensions()
            .get::<peer::PeerCaller>()
            .is_some_and(|from| from.node().is_ok_and(|caller| caller.node == context.replica.node));
    context.divergence.is_diverged() && !is_own_supervisor && !OPEN.contains(&request.uri().path())
}
