//! Messages between control plane and worker, over `control.sock` on one node and over the network between nodes.

mod nested_forms;
mod query;
mod report;
mod scope;
mod volume;

use std::{collections::BTreeMap, fmt};

use model::{
    app::{Https, Resources, Reuse},
    egress::Egress,
    health::Health,
    history::TimelineId,
    id::{AppId, ComponentId, Digest, Generation, Index, Name, NodeId, PlacementId, RevisionNumber},
    policy::RoutePolicy,
    quantity::{Bytes, Millis},
    release::{MiddlewareChanges, ReleaseRule},
    routing::privacy::Privacy,
};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

pub use self::{nested_forms::GuardedRoutes, query::*, report::*, scope::*, volume::*};

/// `GET`, NDJSON of [`AssignmentPart`]: the complete assignment, or the changes since an [`AssignmentPosition`]; then changes.
pub const ASSIGNMENTS_PATH: &str = "/node/v1/assignments";
/// `POST`, JSON of [`Report`]; answers [`ReportAnswer`].
pub const REPORT_PATH: &str = "/node/v1/report";
/// `POST`, JSON of [`UnchangedReport`]; answers [`ReportAnswer`], or 409 if the server needs the complete report.
pub const UNCHANGED_PATH: &str = "/node/v1/unchanged";
/// `GET`; answers [`RemoteWorkers`], or 503 while the server takes no workers from others.
pub const WORKERS_PATH: &str = "/node/v1/workers";
/// A batch of writes to Stores.
pub const STORE_WRITE_PATH: &str = "/node/v1/storage/write";
/// A batch of reads from Stores.
pub const STORE_READ_PATH: &str = "/node/v1/storage/read";
/// The same over links with `reads: local`.
pub const STORE_LOCAL_READ_PATH: &str = "/node/v1/storage/local-read";
/// A pull of messages for a component.
pub const PULL_PATH: &str = "/node/v1/storage/pull";
/// Waits until some of a worker's idle consumers have messages.
pub const WATCH_MESSAGES_PATH: &str = "/node/v1/storage/watch-messages";
/// `POST`, JSON of [`crate::peer::RenewRequest`]; answers [`crate::peer::Certified`].
pub const RENEW_PATH: &str = "/node/v1/renew";
/// `GET`, followed by `/DIGEST`: the bytes of the artifact.
pub const ARTIFACTS_PATH: &str = "/node/v1/artifacts";

/// A line of the assignment stream: some apps of a complete assignment or of a change. It takes effect with the last
/// part. A worker rejects an older generation than its own.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AssignmentPart<App = AssignedApp> {
    /// The log index of the state it was derived from. Only increases within one history.
    pub generation: Generation,
    /// The node.
    pub node: NodeId,
    /// The generation that this part changes. Absent for a complete assignment, which replaces everything.
    pub since: Option<Generation>,
    /// New and changed apps.
    pub apps: Vec<App>,
    /// Apps that the node no longer has. It may never have had them.
    pub gone: Vec<AppId>,
    /// More parts follow.
    pub more: bool,
    /// What holds on every node, if it has changed. Absent from a complete assignment, it is the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<AssignedCluster>,
    /// The line changes nothing, and only says that the assignment is still the same at this index.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checked: Option<Index>,
}

/// How far a process has followed its assignment; also the query of the stream. A server that does not know the query, or the changes
/// since then, sends the complete assignment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct AssignmentPosition {
    /// The generation that the worker has; absent before its first.
    pub since: Option<Generation>,
    /// The assignment is the same up to this index. Only a worker that sends it gets lines with [`AssignmentPart::checked`].
    pub checked: Option<Index>,
}

impl AssignmentPosition {
    /// The path of a stream that goes on from here.
    pub fn path(&self) -> String {
        let since = self.since.map(|since| format!("&since={}", since.0)).unwrap_or_default();
        format!("{ASSIGNMENTS_PATH}?checked={}{since}", self.checked.unwrap_or_default().0)
    }

    /// Notes a line with `more: false` that the worker has accepted. Its apps are not read.
    pub fn advance(&mut self, part: &AssignmentPart) {
        *self = Self { since: Some(part.generation), checked: Some(part.checked.unwrap_or(Index(part.generation.0))) };
    }
}

/// What every gateway needs of the Cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AssignedCluster {
    /// Networks whose forwarding headers are believed.
    pub trusted_proxies: Vec<String>,
    /// Of the account at the issuer of certificates.
    pub acme_thumbprint: Option<String>,
    /// Always set. Without it, a worker of 0.5 rewrites its files for every change.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allows_journals: bool,
    /// The timeline that the generation of the assignment belongs to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeline: Option<TimelineId>,
    /// The assignment has only the apps of [`Scope::Own`], and no routes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_partial: bool,
}

/// The part of an app that one worker needs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", remote = "Self")]
pub struct AssignedApp {
    /// The app.
    pub app: AppId,
    /// Programs to run, by component and revision.
    pub programs: Vec<AssignedProgram>,
    /// Routes of the serving revision.
    pub routes: Vec<AssignedRoute>,
    /// The secret values that programs and routes on this node use. Kept in memory only.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<AssignedSecret>,
    /// Artifacts to precompile for later instances.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub prepare: Vec<Digest>,
    /// The serving revision, which links of other components use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serving: Option<RevisionNumber>,
    /// The release, while gateways use two revisions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<AssignedRelease>,
    /// The components that are upstreams, in the revisions that gateways use.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub upstreams: Vec<(Name, RevisionNumber)>,
    /// The links of this node's programs that gateways cannot resolve in the serving revision or in the release.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pinned_links: Vec<PinnedLink>,
    /// How the middleware of its other revisions differs.
    #[serde(default, skip_serializing_if = "MiddlewareChanges::is_empty")]
    pub middleware: MiddlewareChanges,
    /// The targets behind its routes, for a worker that receives no routes. A drain continues the transfers to them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub targets: Vec<String>,
    /// Always `None` after deserialization, which moves its content to `routes` and `release`.
    #[serde(default, skip_serializing)]
    pub guarded: Option<GuardedRoutes>,
}

/// Where the calls of one revision go, if the serving revision lacks their target.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PinnedLink {
    /// The revision of the callers.
    pub from: RevisionNumber,
    /// The target, a component of the same app.
    pub to: Name,
    /// The revision that runs the target.
    pub revision: RevisionNumber,
}

/// A release with the routes of its second revision.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AssignedRelease {
    /// How requests are split and judged.
    pub rule: ReleaseRule,
    /// The routes of the revision that does not serve.
    pub routes: Vec<AssignedRoute>,
}

impl AssignedApp {
    /// An app without content.
    pub fn empty(app: AppId) -> Self {
        Self {
            app,
            programs: Vec::new(),
            routes: Vec::new(),
            secrets: Vec::new(),
            prepare: Vec::new(),
            serving: None,
            release: None,
            upstreams: Vec::new(),
            pinned_links: Vec::new(),
            middleware: MiddlewareChanges::default(),
            targets: Vec::new(),
            guarded: None,
        }
    }
}

/// The values of one version of a Secret in the app's namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AssignedSecret {
    /// The Secret.
    pub secret: Name,
    /// The number of its version.
    pub version: u64,
    /// The text values that are used.
    pub values: BTreeMap<String, SecretText>,
}

/// A secret value. Redacted in debug output and zeroized on drop.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct SecretText(Zeroizing<String>);

impl From<String> for SecretText {
    fn from(text: String) -> Self {
        Self::new(text)
    }
}

impl From<SecretText> for String {
    fn from(text: SecretText) -> Self {
        text.0.as_str().to_owned()
    }
}

impl SecretText {
    /// Takes ownership of the value.
    pub fn new(text: String) -> Self {
        Self(Zeroizing::new(text))
    }

    /// The plain value.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for SecretText {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("SecretText(…)")
    }
}

/// Merges the parts of an assignment.
#[derive(Debug, Default)]
pub struct AssignmentParts(Option<AssignmentPart>);

impl AssignmentParts {
    /// Adds a part. Returns the merged assignment after the last one.
    pub fn add(&mut self, part: AssignmentPart) -> Option<AssignmentPart> {
        let whole = match self.0.take() {
            Some(mut begun) if (begun.generation, begun.since) == (part.generation, part.since) => {
                begun.apps.extend(part.apps);
                begun.gone.extend(part.gone);
                AssignmentPart { more: part.more, cluster: part.cluster.or(begun.cluster), ..begun }
            }
            _ => part,
        };
        if whole.more {
            self.0 = Some(whole);
            return None;
        }
        Some(whole)
    }
}

impl From<Assignment> for AssignmentPart {
    /// One part with the complete assignment.
    fn from(assignment: Assignment) -> Self {
        let mut apps: BTreeMap<AppId, AssignedApp> = BTreeMap::new();
        let empty = |app: &AppId| AssignedApp::empty(app.clone());
        for program in assignment.programs {
            let app = program.component.app.clone();
            apps.entry(app).or_insert_with_key(empty).programs.push(program);
        }
        for route in assignment.routes {
            let app = route.component.app.clone();
            apps.entry(app).or_insert_with_key(empty).routes.push(route);
        }
        let generation = assignment.generation;
        let node = assignment.node;
        let apps = apps.into_values().collect();
        Self { generation, node, since: None, apps, gone: Vec::new(), more: false, cluster: None, checked: None }
    }
}

/// The complete assignment of a worker, as stored for a restart.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Assignment {
    /// The log index of the state it was derived from. Only increases within one history.
    pub generation: Generation,
    /// The node.
    pub node: NodeId,
    /// Programs to run, by component and revision.
    pub programs: Vec<AssignedProgram>,
    /// The routes of this node's gateway, for serving revisions only.
    pub routes: Vec<AssignedRoute>,
}

/// One component at one revision, with its placements on this node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", remote = "Self")]
pub struct AssignedProgram {
    /// The component.
    pub component: ComponentId,
    /// The revision of its app.
    pub revision: RevisionNumber,
    /// The artifact.
    pub digest: Digest,
    /// Environment variables.
    pub env: BTreeMap<String, String>,
    /// Values of `wasi:config/store`.
    pub config: BTreeMap<String, String>,
    /// Command line arguments.
    pub args: Vec<String>,
    /// Resource limits of one instance.
    pub resources: Resources,
    /// The reuse of sandboxes. Absent: the WASI version decides.
    #[serde(default)]
    pub reuse: Option<Reuse>,
    /// Allowed destinations outside the cluster.
    #[serde(default)]
    pub egress: Egress,
    /// Linked components, by the name that the guest uses.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub links: BTreeMap<Name, ComponentId>,
    /// It is a middleware, and its link `next` keeps the caller and the host of a request.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_next: bool,
    /// The names of its links to buckets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stores: Vec<Name>,
    /// Those of them that have `reads: local`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub local_stores: Vec<Name>,
    /// The names of its links to Queues.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub queues: Vec<Name>,
    /// Which of its Stores and Queues are in a database.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provided: Option<ProvidedData>,
    /// The messages that it consumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trigger: Option<model::queue::MessageTrigger>,
    /// Whether the leader may ask this node to call it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_cron: bool,
    /// Its `resources.reserve`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reserve: Option<Bytes>,
    /// It belongs to a Job: it runs tasks, and answers no request.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_task: bool,
    /// What a component of Spin expects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spin: Option<model::spin::Spin>,
    /// The port of a program that is its own server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listen: Option<model::listen::Listen>,
    /// The servers that answer its requests. It then has no artifact, and `egress` decides which targets it may reach.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upstream: Option<model::upstream::Upstream>,
    /// Its instances are ready without a working target, because they would not serve worse than the current instances.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_known_targets: bool,
    /// The component has never started, so its instances are ready only after the program has started once.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub checks_start: bool,
    /// How a failed check is repeated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_retries: Option<model::start::StartRetries>,
    /// `reuse.keepRunning`. Workers of 0.5 read it here, and not in `reuse`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_running: bool,
    /// Read-only files.
    #[serde(default)]
    pub files: Vec<AssignedFile>,
    /// Secret values for the guest, in addition to `env` and `config`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<SecretUse>,
    /// The health check, if its instances are checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<Health>,
    /// The health check of an idle consumer, which it must pass before it gets a message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idle_health: Option<Health>,
    /// The `Host` of the health checks of an upstream, whose servers may accept only the hosts that clients use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health_host: Option<String>,
    /// A host whose clients reach it; `localhost` only if there is no other. A language runtime refuses settings for development on a public host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_host: Option<String>,
    /// The artifacts of the component in the last revisions before this one. A site still serves their fingerprinted files.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier: Vec<Digest>,
    /// The Volume that it mounts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<AssignedVolume>,
    /// Its instances on this node.
    pub placements: Vec<AssignedPlacement>,
}

/// The Stores and Queues with a provider that a program uses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProvidedData {
    /// By the name of the link.
    pub stores: BTreeMap<Name, Name>,
    /// By the name of the link.
    pub queues: BTreeMap<Name, Name>,
    /// The one that it consumes.
    pub trigger: Option<Name>,
}

/// A reference to a secret value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SecretUse {
    /// The name in the guest.
    pub name: String,
    /// The Secret.
    pub secret: Name,
    /// The number of its version.
    pub version: u64,
    /// The key in the Secret.
    pub key: String,
}

/// A reference to the certificate or the API keys of a route.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SecretVersionUse {
    /// The Secret.
    pub secret: Name,
    /// The number of its version.
    pub version: u64,
}

/// One read-only file of a guest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AssignedFile {
    /// The artifact with its bytes.
    pub digest: Digest,
    /// The path in the guest: absolute, without `//`, `.` and `..`.
    pub to: String,
}

/// An instance to run or to stop.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AssignedPlacement {
    /// The placement.
    pub placement: PlacementId,
    /// The number of the instance.
    pub ordinal: u32,
    /// The desired state.
    pub wanted: Wanted,
    /// The instance stops because it has moved to another node. Its open requests and streams are not cut while this is set.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub moved: bool,
    /// The memory that it has booked, in bytes. Left out, its whole limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub booked: Option<u64>,
    /// Allows it to attach the Volume of its program. A placement gets at most one grant number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grant: Option<VolumeGrant>,
}

/// The desired state of a placement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub enum Wanted {
    /// Run and serve requests.
    Run,
    /// Take no new requests, finish the current ones, then stop.
    Stop,
}

/// A route of a serving revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AssignedRoute {
    /// The component that answers.
    pub component: ComponentId,
    /// Its revision.
    pub revision: RevisionNumber,
    /// Exact host or `*.suffix`, lower case.
    pub host: String,
    /// Path, or prefix by whole elements.
    pub path: String,
    /// Match the complete path only.
    pub exact: bool,
    /// An element `:NAME` of the path matches any one element.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub parameters: bool,
    /// Sorted, upper case. Empty: every method.
    pub methods: Vec<String>,
    /// Required header values, by lower-case name.
    pub headers: BTreeMap<String, String>,
    /// Replaces the matched path or prefix.
    pub rewrite: Option<String>,
    /// Timeout of the response headers.
    pub timeout: Millis,
    /// Timeout between bytes of a body.
    pub idle_timeout: Millis,
    /// Largest request body in bytes.
    pub max_body: Bytes,
    /// The certificate of the route, if it names one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<SecretVersionUse>,
    /// The response to plain HTTP requests.
    pub https: Https,
    /// The gateway answers the challenges of the issuer for its host.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub acme: bool,
    /// What the gateway does beside routing.
    #[serde(default, skip_serializing_if = "RoutePolicy::is_empty")]
    pub policy: RoutePolicy,
    /// The Secret of `auth.apiKeys`, if it exists. Its values are named by [`API_KEY_PREFIX`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api_keys: Option<SecretVersionUse>,
    /// Set if the component may be a site, and its app has `auth`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<model::routing::route::SiteFacts>,
    /// The component is an upstream in this revision.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub upstream: bool,
    /// The component has `listen` in this revision, so it takes WebSockets itself.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub listens: bool,
    /// For a middleware, the component at the end of its chain. `site` and `targets` describe that component.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub behind: Option<Name>,
    /// The targets of an upstream. A gateway closes the tunnels to a target that was removed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub targets: Vec<String>,
    /// The requests that it does not pass on. Empty for a revision that is exempt.
    #[serde(default, skip_serializing_if = "Privacy::is_empty")]
    pub privacy: Privacy,
}

/// Stands before the name of an API key in an [`AssignedSecret`], whose value is then the key's [`Digest`]. No key of a Secret has a colon.
pub const API_KEY_PREFIX: &str = "digest:";

impl AssignedRoute {
    /// `route` of `component`, without its Secrets.
    pub fn of(component: &ComponentId, revision: RevisionNumber, route: &model::routing::route::Route) -> Self {
        Self {
            component: component.clone(),
            revision,
            host: route.host.clone(),
            path: route.path.clone(),
            exact: route.exact,
            parameters: route.parameters,
            methods: route.methods.clone(),
            headers: route.headers.clone(),
            rewrite: route.rewrite.clone(),
            timeout: route.timeout,
            idle_timeout: route.idle_timeout,
            max_body: route.max_body,
            certificate: None,
            https: route.https(),
            acme: route.orders_certificate(),
            policy: route.policy(),
            api_keys: None,
            site: None,
            upstream: false,
            listens: false,
            behind: None,
            targets: Vec::new(),
            privacy: Privacy::default(),
        }
    }
}
