//! The endpoints for users. The router and the OpenAPI document are built from this table.

use std::sync::Arc;

use api::{
    openapi::{
        self, Content,
        Content::{Bytes, Events, Json, Lines, List, Text, Value},
        Operation, Shape, shape,
    },
    v1::{self, ApiRole},
};
use axum::{handler::Handler, http::Method, routing::MethodRouter};
use control::admission::endpoint_policy::{
    Consistency::{self, LeaderRead, LeaderReadIf, LocalRead, LocalWrite, MembershipWrite, Read, Write},
    Data::{self, Live, Process, State, Stored},
    EndpointPolicy,
};

use super::method_router;
use crate::{
    context::ServerContext,
    extract::JsonResponse,
    handlers::{
        apply, apps, artifacts, authority, capacity, cluster, events, findings, health, jobs, login, logs, members, nodes, profile, queues,
        snapshot, stores, tokens, top, traffic, triggers, unknown_data, values, volume_data, volumes, votes, watch, why,
    },
};

const ANYONE: Option<ApiRole> = None;
const VIEWER: Option<ApiRole> = Some(ApiRole::Viewer);
const DEPLOYER: Option<ApiRole> = Some(ApiRole::Deployer);
const ADMIN: Option<ApiRole> = Some(ApiRole::Admin);

pub(super) struct Endpoint {
    pub(super) operation: Operation,
    pub(super) policy: EndpointPolicy,
    pub(super) handler: MethodRouter<Arc<ServerContext>>,
}

impl Endpoint {
    fn summary(mut self, summary: &'static str) -> Self {
        self.operation.summary = summary;
        self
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

pub(super) fn endpoints() -> impl Iterator<Item = Endpoint> {
    let cluster = [cluster_endpoints, member_endpoints, token_endpoints, backup_endpoints, unknown_data_endpoints];
    let objects = [app_endpoints, job_endpoints, write_endpoints, value_endpoints, store_endpoints, queue_endpoints, volume_endpoints];
    cluster.into_iter().chain(objects).flat_map(|group| group())
}

fn app_endpoints() -> Vec<Endpoint> {
    const APP: &str = "/v1/namespaces/{namespace}/apps/{app}";
    const TRIGGERS: &str = "/v1/namespaces/{namespace}/apps/{app}/triggers";
    vec![
        endpoint(Method::GET, "/v1/apps", VIEWER, Read, State, apps::list)
            .summary("List apps in pages: pass `next` as `after` for the next one")
            .query(shape::<apps::Page>())
            .response(List(shape::<v1::AppView>())),
        endpoint(Method::GET, APP, VIEWER, Read, State, apps::read).summary("Read an app").response(Json(shape::<v1::AppView>())),
        endpoint(Method::DELETE, APP, DEPLOYER, Write, State, apps::delete)
            .summary("Delete an app")
            .query(shape::<apps::By>())
            .response(Json(shape::<v1::DeleteAnswer>())),
        endpoint(Method::POST, "/v1/delete", DEPLOYER, Write, State, apps::delete_together)
            .summary("Delete several apps in one step")
            .request(Json(shape::<v1::DeleteRequest>()))
            .response(List(shape::<v1::DeleteAnswer>())),
        endpoint(Method::GET, "/v1/namespaces/{namespace}/apps/{app}/revisions", VIEWER, Read, State, apps::revisions)
            .summary("List an app's revisions, the newest first")
            .response(List(shape::<v1::RevisionView>())),
        endpoint(Method::POST, "/v1/namespaces/{namespace}/apps/{app}/undo", DEPLOYER, Write, State, apps::undo)
            .summary("Go back to an earlier revision")
            .query(shape::<v1::DataCheck>())
            .request(Json(shape::<v1::UndoRequest>()))
            .response(Json(shape::<v1::ObjectAnswer>())),
        endpoint(Method::POST, "/v1/namespaces/{namespace}/apps/{app}/rollout", DEPLOYER, Write, State, apps::steer)
            .summary("Promote, pause, resume or abort a release")
            .query(shape::<v1::DataCheck>())
            .request(Json(shape::<v1::SteerRequest>()))
            .response(Json(shape::<v1::Steered>())),
        endpoint(Method::GET, TRIGGERS, VIEWER, Read, State, triggers::list)
            .summary("List an app's cron triggers with their last runs")
            .response(List(shape::<v1::TriggerView>())),
        endpoint(Method::POST, TRIGGERS, DEPLOYER, Write, State, triggers::run)
            .summary("Run a cron trigger now")
            .request(Json(shape::<v1::TriggerRequest>()))
            .response(Json(shape::<v1::Triggered>())),
        endpoint(Method::POST, "/v1/namespaces/{namespace}/apps/{app}/scale", DEPLOYER, Write, State, apps::scale)
            .summary("Scale components")
            .request(Json(shape::<v1::ScaleRequest>()))
            .response(Json(shape::<v1::ObjectAnswer>())),
        endpoint(Method::GET, "/v1/namespaces/{namespace}/apps/{app}/watch", VIEWER, Read, State, apps::watch)
            .summary("Watch an app's status")
            .response(Lines(shape::<v1::WatchEvent>())),
    ]
}

fn job_endpoints() -> Vec<Endpoint> {
    vec![
        endpoint(Method::GET, "/v1/jobs", VIEWER, Read, State, apps::list_jobs)
            .summary("List Jobs in pages: pass `next` as `after` for the next one")
            .query(shape::<apps::Page>())
            .response(List(shape::<v1::AppView>())),
        endpoint(Method::GET, "/v1/namespaces/{namespace}/jobs/{job}", VIEWER, Read, State, jobs::read)
            .summary("Read a Job with its runs; use the app endpoints to watch and delete it")
            .response(Json(shape::<v1::AppView>())),
        endpoint(Method::POST, "/v1/namespaces/{namespace}/jobs/{job}/runs", DEPLOYER, Write, State, jobs::run)
            .summary("Start a run of a Job")
            .query(shape::<v1::RunQuery>())
            .request(Json(shape::<v1::RunRequest>()))
            .response(Json(shape::<v1::RunView>())),
        endpoint(Method::POST, "/v1/namespaces/{namespace}/jobs/{job}/output", DEPLOYER, LocalRead, Live, jobs::output)
            .summary("Acknowledge and read output of an attached run")
            .request(Json(shape::<v1::OutputRequest>()))
            .response(Json(shape::<v1::RunOutput>())),
        endpoint(Method::POST, "/v1/namespaces/{namespace}/jobs/{job}/detach", DEPLOYER, Write, State, jobs::detach)
            .summary("Detach a run from its reader")
            .request(Json(shape::<v1::CancelRequest>()))
            .response(Json(shape::<v1::RunView>())),
        endpoint(Method::POST, "/v1/namespaces/{namespace}/jobs/{job}/cancel", DEPLOYER, Write, State, jobs::cancel)
            .summary("Cancel a run of a Job")
            .request(Json(shape::<v1::CancelRequest>()))
            .response(Json(shape::<v1::RunView>())),
    ]
}

fn write_endpoints() -> Vec<Endpoint> {
    const ARTIFACT: &str = "/v1/artifacts/{digest}";
    vec![
        // The existence of an artifact shows what runs in other namespaces.
        endpoint(Method::HEAD, ARTIFACT, DEPLOYER, LocalRead, Live, artifacts::head).summary("Whether an artifact is stored"),
        endpoint(Method::PUT, ARTIFACT, DEPLOYER, LocalWrite, Live, artifacts::put).summary("Store an artifact").request(Bytes),
        endpoint(Method::POST, "/v1/plan", VIEWER, Read, State, apply::plan)
            .summary("Preview an apply")
            .request(Json(shape::<v1::PlanRequest>()))
            .response(Json(shape::<v1::PlanAnswer>())),
        endpoint(Method::POST, "/v1/plan/deletion", VIEWER, Read, State, apps::plan_deletion)
            .summary("Preview the deletion of apps")
            .request(Json(shape::<v1::DeleteRequest>()))
            .response(Json(shape::<v1::DeletionPlan>())),
        endpoint(Method::POST, "/v1/apply", DEPLOYER, Write, State, apply::apply)
            .summary("Apply documents: all of them or none")
            .query(shape::<v1::DataCheck>())
            .request(Json(shape::<v1::ApplyRequest>()))
            .response(Json(shape::<v1::ApplyAnswer>())),
    ]
}

fn cluster_endpoints() -> Vec<Endpoint> {
    vec![
        endpoint(Method::GET, "/v1/instances", VIEWER, Read, State, cluster::instances)
            .summary("List instances; with `limit` in pages")
            .query(shape::<v1::InstanceQuery>())
            .response(List(shape::<v1::InstanceView>())),
        endpoint(Method::GET, "/v1/nodes", VIEWER, Read, State, cluster::nodes)
            .summary("List nodes; with `limit` in pages")
            .query(shape::<v1::NodeQuery>())
            .response(List(shape::<v1::NodeView>())),
        // The leader remembers that an autoscaler runs.
        endpoint(Method::GET, "/v1/capacity", VIEWER, LeaderReadIf("autoscaler=true"), State, capacity::read)
            .summary("How many nodes are missing, and which ones are not needed")
            .query(shape::<capacity::Reader>())
            .response(Json(shape::<v1::CapacityView>())),
        endpoint(Method::GET, "/v1/findings", ADMIN, Read, State, findings::list)
            .summary("Exposed and unreadable revisions, and nodes that are too old")
            .response(List(shape::<v1::Finding>())),
        endpoint(Method::GET, "/v1/events", VIEWER, Read, State, events::events)
            .summary("List events; with `watch` a stream of lines, one EventView each")
            .query(shape::<v1::EventQuery>())
            .response(List(shape::<v1::EventView>())),
        endpoint(Method::GET, "/v1/watch", VIEWER, Read, State, watch::watch)
            .summary("Watch objects after the position of a list: server-sent events")
            .query(shape::<v1::ObjectQuery>())
            .response(Events(shape::<v1::ObjectEvent>())),
        endpoint(Method::GET, "/v1/logs", VIEWER, Read, Live, logs::logs)
            .summary("Log lines; with `follow` a stream that does not end")
            .query(shape::<v1::LogQuery>())
            .response(Lines(shape::<v1::LogEntry>())),
        endpoint(Method::GET, "/v1/top", VIEWER, Read, Live, top::top)
            .summary("Resource usage as counters since the start of each process; a rate needs two readings")
            .query(shape::<v1::TopQuery>())
            .response(Json(shape::<v1::TopView>())),
        endpoint(Method::GET, "/v1/profile", DEPLOYER, Read, Live, profile::profile)
            .summary("Sample the stacks of a component on all its nodes")
            .query(shape::<v1::ProfileQuery>())
            .response(Json(shape::<v1::ProfileView>())),
        endpoint(Method::GET, "/v1/traffic", VIEWER, Read, Live, traffic::traffic)
            .summary("Requests, errors and latency of components in the last minutes")
            .query(shape::<v1::TrafficQuery>())
            .response(Json(shape::<v1::TrafficView>())),
        endpoint(Method::GET, "/v1/why", VIEWER, Read, Live, why::why)
            .summary("Explain why an app, a URL or a request fails")
            .query(shape::<v1::WhyQuery>())
            .response(Json(shape::<v1::WhyAnswer>())),
        endpoint(Method::GET, "/v1/version", ANYONE, LocalRead, State, cluster::version)
            .summary("Version and limits")
            .response(Json(shape::<v1::VersionView>())),
        endpoint(Method::GET, "/healthz", ANYONE, LocalRead, Process, health::alive).summary("The process is alive").response(Text),
        endpoint(Method::GET, "/readyz", ANYONE, LocalRead, Process, health::ready)
            .summary("Whether reads and writes are answered; a 503 lists what is missing")
            .response(Json(shape::<v1::ReadyView>())),
        endpoint(Method::GET, "/openapi.json", ANYONE, LocalRead, State, openapi_document).summary("This description").response(Text),
    ]
}

fn member_endpoints() -> Vec<Endpoint> {
    vec![
        endpoint(Method::GET, "/v1/cluster", VIEWER, LeaderRead, State, members::cluster)
            .summary("The group of servers that holds the state")
            .response(Json(shape::<v1::ClusterView>())),
        endpoint(Method::GET, "/v1/authority", VIEWER, Read, State, authority::read)
            .summary("The CA that signs node certificates, and the status of its rotation")
            .response(Json(shape::<v1::AuthorityView>())),
        endpoint(Method::POST, "/v1/authority/rotate", ADMIN, Write, State, authority::rotate)
            .summary("Rotate the CA")
            .response(Json(shape::<v1::AuthorityView>())),
        endpoint(Method::POST, "/v1/members/{name}/promote", ADMIN, MembershipWrite, State, votes::promote)
            .summary("Promote a server to voter")
            .response(Json(shape::<v1::MemberAnswer>())),
        endpoint(Method::POST, "/v1/members/{name}/demote", ADMIN, MembershipWrite, State, votes::demote)
            .summary("Demote a server to non-voter")
            .response(Json(shape::<v1::MemberAnswer>())),
        endpoint(Method::POST, "/v1/cluster/spread", ADMIN, MembershipWrite, State, votes::spread)
            .summary("Spread the votes over regions and zones")
            .response(Json(shape::<v1::MemberAnswer>())),
        endpoint(Method::DELETE, "/v1/members/{name}", ADMIN, MembershipWrite, State, members::remove)
            .summary("Remove a server")
            .query(shape::<members::Removal>())
            .response(Json(shape::<v1::MemberAnswer>())),
        endpoint(Method::DELETE, "/v1/nodes/{name}", ADMIN, MembershipWrite, State, members::remove_node)
            .summary("Remove a node with everything on it")
            .query(shape::<members::Removal>())
            .response(Json(shape::<v1::MemberAnswer>())),
        endpoint(Method::PUT, "/v1/nodes/{name}/availability", ADMIN, MembershipWrite, State, nodes::set_availability)
            .summary("Cordon, drain or uncordon a node")
            .request(Json(shape::<v1::AvailabilityRequest>()))
            .response(Json(shape::<v1::MemberAnswer>())),
        endpoint(Method::POST, "/v1/leader", ADMIN, MembershipWrite, State, votes::transfer)
            .summary("Transfer leadership")
            .request(Json(shape::<v1::TransferRequest>()))
            .response(Json(shape::<v1::MemberAnswer>())),
    ]
}

fn token_endpoints() -> Vec<Endpoint> {
    vec![
        endpoint(Method::POST, "/v1/join-tokens", ADMIN, Write, State, tokens::create_join_token)
            .summary("Create a join token")
            .request(Json(shape::<v1::JoinTokenRequest>()))
            .response(Json(shape::<v1::NewJoinToken>())),
        endpoint(Method::GET, "/v1/join-tokens", ADMIN, Read, State, tokens::join_tokens)
            .summary("List join tokens")
            .response(List(shape::<v1::JoinTokenView>())),
        endpoint(Method::DELETE, "/v1/join-tokens/{id}", ADMIN, Write, State, tokens::revoke_join_token)
            .summary("Revoke a join token")
            .response(Json(shape::<v1::WriteAnswer>())),
        endpoint(Method::POST, "/v1/tokens", ADMIN, Write, State, tokens::create_api_token)
            .summary("Create an API token")
            .request(Json(shape::<v1::ApiTokenRequest>()))
            .response(Json(shape::<v1::NewApiToken>())),
        endpoint(Method::GET, "/v1/tokens", ADMIN, Read, State, tokens::api_tokens)
            .summary("List API tokens")
            .response(List(shape::<v1::ApiTokenView>())),
        endpoint(Method::DELETE, "/v1/tokens/{id}", ADMIN, Write, State, tokens::revoke_api_token)
            .summary("Revoke an API token")
            .response(Json(shape::<v1::WriteAnswer>())),
        endpoint(Method::GET, v1::LOGIN_PATH, ANYONE, LocalRead, State, login::providers)
            .summary("List the identity providers for the device flow")
            .response(List(shape::<v1::LoginProvider>())),
        endpoint(Method::POST, v1::LOGIN_PATH, ANYONE, LocalWrite, State, login::exchange)
            .summary("Exchange an ID token for an API token")
            .request(Json(shape::<v1::LoginRequest>()))
            .response(Json(shape::<v1::LoginAnswer>())),
        endpoint(Method::GET, "/v1/whoami", VIEWER, Read, State, tokens::whoami)
            .summary("The authenticated caller")
            .response(Json(shape::<v1::Principal>())),
    ]
}

fn value_endpoints() -> Vec<Endpoint> {
    const CONFIG: &str = "/v1/namespaces/{namespace}/configs/{name}";
    const NAMESPACE: &str = "/v1/namespaces/{name}";
    const SECRET: &str = "/v1/namespaces/{namespace}/secrets/{name}";
    vec![
        endpoint(Method::GET, "/v1/configs", VIEWER, Read, State, values::configs)
            .summary("List configs")
            .query(shape::<apps::Selection>())
            .response(List(shape::<v1::ConfigView>())),
        endpoint(Method::GET, CONFIG, VIEWER, Read, State, values::config)
            .summary("Read a config")
            .response(Json(shape::<v1::ConfigView>())),
        endpoint(Method::PUT, CONFIG, DEPLOYER, Write, State, values::put_config)
            .summary("Replace a config")
            .request(Json(shape::<v1::ConfigRequest>()))
            .response(Json(shape::<v1::WriteAnswer>())),
        endpoint(Method::DELETE, CONFIG, DEPLOYER, Write, State, values::delete_config)
            .summary("Delete a config")
            .query(shape::<values::Expectation>())
            .response(Json(shape::<v1::WriteAnswer>())),
        endpoint(Method::GET, "/v1/secrets", VIEWER, Read, State, values::secrets)
            .summary("List secrets without their values")
            .query(shape::<apps::Selection>())
            .response(List(shape::<v1::SecretView>())),
        endpoint(Method::PUT, SECRET, DEPLOYER, Write, State, values::put_secret)
            .summary("Set all values of a secret: a new version")
            .request(Json(shape::<v1::SecretRequest>()))
            .response(Json(shape::<v1::WriteAnswer>())),
        endpoint(Method::PATCH, SECRET, DEPLOYER, Write, State, values::patch_secret)
            .summary("Set and remove some values of a secret: a new version")
            .request(Json(shape::<v1::SecretPatch>()))
            .response(Json(shape::<v1::WriteAnswer>())),
        endpoint(Method::DELETE, SECRET, DEPLOYER, Write, State, values::delete_secret)
            .summary("Delete a secret with all its versions")
            .query(shape::<values::Expectation>())
            .response(Json(shape::<v1::WriteAnswer>())),
        endpoint(Method::GET, "/v1/settings", VIEWER, Read, State, values::settings)
            .summary("Read the Cluster object")
            .response(Json(shape::<v1::SettingsView>())),
        endpoint(Method::GET, "/v1/namespaces", VIEWER, Read, State, values::namespaces)
            .summary("List namespaces with quotas")
            .response(List(shape::<v1::NamespaceView>())),
        endpoint(Method::GET, NAMESPACE, VIEWER, Read, State, values::namespace)
            .summary("Read the quotas of a namespace")
            .response(Json(shape::<v1::NamespaceView>())),
        endpoint(Method::DELETE, NAMESPACE, ADMIN, Write, State, values::delete_namespace)
            .summary("Remove the quotas of a namespace")
            .query(shape::<values::Expectation>())
            .response(Json(shape::<v1::WriteAnswer>())),
    ]
}

fn backup_endpoints() -> Vec<Endpoint> {
    vec![
        // It is not forwarded, because the cluster key must not leave this machine.
        endpoint(Method::GET, "/v1/snapshot", ADMIN, Read, State, snapshot::save)
            .summary("The whole state as one file")
            .query(shape::<v1::SnapshotQuery>())
            .response(Bytes),
        endpoint(Method::POST, "/v1/snapshot/saved", ADMIN, LocalWrite, Live, snapshot::note_saved)
            .summary("Reset the age of the last backup on this server"),
        endpoint(Method::GET, api::key_export::PATH, ADMIN, Read, State, snapshot::key_export::status)
            .summary("Whether the cluster key has been exported")
            .response(Json(shape::<api::key_export::KeyStatus>())),
        endpoint(Method::POST, api::key_export::PATH, ADMIN, Write, State, snapshot::key_export::record)
            .summary("Record that the cluster key has been exported"),
        endpoint(Method::GET, "/v1/audit", ADMIN, Read, State, values::audit)
            .summary("The audit log of requested changes, the oldest first")
            .query(shape::<v1::AuditQuery>())
            .response(List(shape::<v1::AuditView>())),
    ]
}

/// Keys and messages are as confidential as a Secret, which a deployer can give to a component.
/// Keys take no POST: a foreign web page can send a POST to the local API without a preflight.
fn store_endpoints() -> Vec<Endpoint> {
    const STORE: &str = "/v1/namespaces/{namespace}/stores/{name}";
    const KEYS: &str = "/v1/namespaces/{namespace}/stores/{name}/buckets/{bucket}/keys";
    const KEY: &str = "/v1/namespaces/{namespace}/stores/{name}/buckets/{bucket}/keys/{*key}";
    vec![
        endpoint(Method::GET, "/v1/stores", VIEWER, Read, Live, stores::list)
            .summary("List stores with the usage of their buckets")
            .query(shape::<apps::Selection>())
            .response(List(shape::<v1::StoreView>())),
        endpoint(Method::GET, STORE, VIEWER, Read, Live, stores::read).summary("Read a store").response(Json(shape::<v1::StoreView>())),
        endpoint(Method::DELETE, STORE, DEPLOYER, Write, State, stores::delete)
            .summary("Delete a store")
            .query(shape::<v1::DeleteStoreQuery>())
            .response(Json(shape::<v1::WriteAnswer>())),
        endpoint(Method::GET, KEYS, DEPLOYER, LocalRead, Stored, stores::keys)
            .summary("List the keys of a bucket, or its changes")
            .query(shape::<v1::KeyQuery>())
            .response(Json(shape::<v1::KeyList>())),
        endpoint(Method::DELETE, KEYS, DEPLOYER, LocalWrite, Stored, stores::keys)
            .summary("With `all=true`: delete all keys of a bucket")
            .response(Text),
        endpoint(Method::GET, KEY, DEPLOYER, LocalRead, Stored, stores::keys)
            .summary("Read a value; its version is the ETag")
            .response(Bytes),
        endpoint(Method::PUT, KEY, DEPLOYER, LocalWrite, Stored, stores::keys)
            .summary("Set a key to the body; takes `ttl`, If-Match and If-None-Match")
            .request(Value),
        endpoint(Method::DELETE, KEY, DEPLOYER, LocalWrite, Stored, stores::keys).summary("Delete a key; takes If-Match"),
    ]
}

fn volume_endpoints() -> Vec<Endpoint> {
    const VOLUME: &str = "/v1/namespaces/{namespace}/volumes/{name}";
    const DATA: &str = "/v1/namespaces/{namespace}/volumes/{name}/data";
    vec![
        endpoint(Method::GET, DATA, DEPLOYER, LocalRead, Stored, volume_data::read)
            .summary("Read the keys that store a volume, in the binary format of `shoal volume`")
            .query(shape::<v1::VolumeReadQuery>())
            .response(Bytes),
        endpoint(Method::PUT, DATA, DEPLOYER, LocalWrite, Stored, volume_data::write)
            .summary("Write the keys of a borrowed volume, in the binary format of `shoal volume`")
            .query(shape::<v1::VolumeWriteQuery>())
            .request(Bytes)
            .response(Bytes),
        endpoint(Method::GET, "/v1/volumes", VIEWER, Read, Live, volumes::list)
            .summary("List volumes with their usage and holders")
            .query(shape::<apps::Selection>())
            .response(List(shape::<v1::VolumeView>())),
        endpoint(Method::GET, VOLUME, VIEWER, Read, Live, volumes::read).summary("Read a volume").response(Json(shape::<v1::VolumeView>())),
        endpoint(Method::DELETE, VOLUME, DEPLOYER, Write, State, volumes::delete)
            .summary("Delete a volume with its files")
            .query(shape::<v1::DeleteStoreQuery>())
            .response(Json(shape::<v1::WriteAnswer>())),
        endpoint(Method::POST, "/v1/namespaces/{namespace}/volumes/{name}/borrow", DEPLOYER, Write, State, volumes::borrow)
            .summary("Borrow a volume for a transfer, which stops the component that uses it")
            .response(Json(shape::<v1::TransferView>())),
        endpoint(Method::POST, "/v1/namespaces/{namespace}/volumes/{name}/renew", DEPLOYER, Write, State, volumes::renew)
            .summary("Extend the lease of a transfer, and wait for its grant")
            .request(Json(shape::<v1::RenewVolumeRequest>()))
            .response(Json(shape::<v1::TransferView>())),
        endpoint(Method::POST, "/v1/namespaces/{namespace}/volumes/{name}/return", DEPLOYER, Write, State, volumes::give_back)
            .summary("Return a borrowed volume")
            .request(Json(shape::<v1::ReturnVolumeRequest>()))
            .response(Json(shape::<v1::WriteAnswer>())),
    ]
}

fn unknown_data_endpoints() -> Vec<Endpoint> {
    const UNKNOWN: &str = "/v1/cluster/unknown-data";
    const ADOPT: &str = "/v1/cluster/adopt";
    vec![
        endpoint(Method::GET, UNKNOWN, VIEWER, Read, Live, unknown_data::list)
            .summary("List stored data that nothing declares")
            .response(Json(shape::<v1::UnknownData>())),
        endpoint(Method::DELETE, UNKNOWN, ADMIN, MembershipWrite, State, unknown_data::discard)
            .summary("Delete unknown data")
            .query(shape::<v1::DiscardQuery>())
            .response(Json(shape::<v1::StoredData>())),
        endpoint(Method::GET, ADOPT, VIEWER, Read, Live, unknown_data::plan_adoption)
            .summary("Show what would be taken over")
            .query(shape::<v1::AdoptQuery>())
            .response(Json(shape::<v1::AdoptAnswer>())),
        endpoint(Method::POST, ADOPT, ADMIN, MembershipWrite, State, unknown_data::adopt)
            .summary("Take over stored data, after a restore or a rebuild")
            .query(shape::<v1::AdoptQuery>())
            .response(Json(shape::<v1::AdoptAnswer>())),
    ]
}

fn queue_endpoints() -> Vec<Endpoint> {
    const QUEUE: &str = "/v1/namespaces/{namespace}/queues/{name}";
    const MESSAGES: &str = "/v1/namespaces/{namespace}/queues/{name}/topics/{topic}/messages";
    const FAILED: &str = "/v1/namespaces/{namespace}/queues/{name}/topics/{topic}/messages/failed";
    const RETRY: &str = "/v1/namespaces/{namespace}/queues/{name}/topics/{topic}/messages/retry";
    vec![
        endpoint(Method::GET, "/v1/queues", VIEWER, Read, Live, queues::list)
            .summary("List queues with the lag of their consumers")
            .query(shape::<apps::Selection>())
            .response(List(shape::<v1::QueueView>())),
        endpoint(Method::GET, QUEUE, VIEWER, Read, Live, queues::read).summary("Read a queue").response(Json(shape::<v1::QueueView>())),
        endpoint(Method::DELETE, QUEUE, DEPLOYER, Write, State, queues::delete)
            .summary("Delete a queue")
            .query(shape::<v1::DeleteStoreQuery>())
            .response(Json(shape::<v1::WriteAnswer>())),
        endpoint(Method::GET, MESSAGES, DEPLOYER, LocalRead, Stored, queues::peek)
            .summary("List the messages of a topic, which stay in it")
            .query(shape::<v1::MessageQuery>())
            .response(Json(shape::<v1::MessageList>())),
        endpoint(Method::POST, MESSAGES, DEPLOYER, LocalWrite, Stored, queues::publish)
            .summary("Publish a message")
            .request(Json(shape::<v1::PublishRequest>()))
            .response(Json(shape::<v1::PublishAnswer>())),
        endpoint(Method::DELETE, MESSAGES, DEPLOYER, LocalWrite, Stored, queues::purge)
            .summary("Delete all messages of a topic")
            .response(Json(shape::<v1::MessageCount>())),
        endpoint(Method::DELETE, FAILED, DEPLOYER, LocalWrite, Stored, queues::purge_failed)
            .summary("Delete the failed messages of a topic")
            .response(Json(shape::<v1::MessageCount>())),
        endpoint(Method::POST, RETRY, DEPLOYER, LocalWrite, Stored, queues::retry)
            .summary("Redeliver failed messages or dead letters to the consumers that failed on them")
            .request(Json(shape::<v1::RetryRequest>()))
            .response(Json(shape::<v1::MessageCount>())),
    ]
}

/// `role` is the lowest role that may call the endpoint. See docs/design/api-and-cli.md.
fn endpoint<T: 'static>(
    method: Method,
    path: &'static str,
    role: Option<ApiRole>,
    consistency: Consistency,
    data: Data,
    handler: impl Handler<T, Arc<ServerContext>>,
) -> Endpoint {
    let handler = method_router(&method, handler);
    let has_read_mode = consistency.has_read_mode();
    let operation =
        Operation { method, path, summary: "", role, has_read_mode, query: None, request: Content::Nothing, answer: Content::Nothing };
    Endpoint { operation, policy: EndpointPolicy { role, consistency, data }, handler }
}

async fn openapi_document() -> JsonResponse<serde_json::Value> {
    JsonResponse(openapi::document(&endpoints().map(|endpoint| endpoint.operation).collect::<Vec<_>>()))
}
