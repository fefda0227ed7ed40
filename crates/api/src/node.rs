//! Messages between control plane and worker, over `control.sock` on one node and over the network between nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use model::{
    app::{Https, Resources, Reuse},
    egress::Egress,
    health::Health,
    id::{AppId, ComponentId, Digest, Generation, Name, NodeId, PlacementId, RevisionNumber},
    quantity::{Bytes, Millis},
    release::ReleaseRule,
};
use serde::{Deserialize, Serialize};
use transport::{AuthorityDigest, AuthorityList};
use zeroize::Zeroizing;

use crate::{peer::Introduction, time::Time};

/// `GET`, NDJSON of [`AssignmentPart`]: the complete assignment, then changes.
pub const ASSIGNMENTS_PATH: &str = "/node/v1/assignments";
/// `POST`, JSON of [`Report`]; answers [`ReportAnswer`].
pub const REPORT_PATH: &str = "/node/v1/report";
/// `GET`; answers [`RemoteWorkers`], or 503 while the server takes no workers from others.
pub const WORKERS_PATH: &str = "/node/v1/workers";
/// A batch of writes to Stores.
pub const STORE_WRITE_PATH: &str = "/node/v1/storage/write";
/// A batch of reads from Stores.
pub const STORE_READ_PATH: &str = "/node/v1/storage/read";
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
pub struct AssignmentPart {
    /// The log index of the state it was derived from. Only increases.
    pub generation: Generation,
    /// The node.
    pub node: NodeId,
    /// The generation that this part changes. Absent for a complete assignment, which replaces everything.
    pub since: Option<Generation>,
    /// New and changed apps.
    pub apps: Vec<AssignedApp>,
    /// Apps that the node no longer has.
    pub gone: Vec<AppId>,
    /// More parts follow.
    pub more: bool,
}

/// The part of an app that one worker needs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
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
        Self { app, programs: Vec::new(), routes: Vec::new(), secrets: Vec::new(), prepare: Vec::new(), serving: None, release: None }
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

/// The response to a report: the current servers and their keys.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReportAnswer {
    /// All servers, in order of id.
    pub servers: Vec<KnownServer>,
    /// Nodes up to this id that are not in the list are no servers or were removed.
    pub complete_to: NodeId,
    /// `HOST:PORT` of all API, peer and mesh sockets of servers. Guests can never connect to them.
    #[serde(default)]
    pub closed: Vec<String>,
    /// The trusted authorities, if the report has an older set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authorities: Option<AuthorityList>,
    /// The number of desired components. Every worker runs one instance of each and gets them soon.
    #[serde(default)]
    pub wished: u64,
    /// For a stopping node: no instance would be lost that can run elsewhere. Earlier servers omit it.
    #[serde(default = "may_leave")]
    pub may_leave: bool,
    /// The server has too many workers: this one should move to a server that has fewer than this number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub move_below: Option<u32>,
}

/// The workers of other nodes at one server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RemoteWorkers {
    /// Those that follow its assignment stream.
    pub connected: u32,
}

fn may_leave() -> bool {
    true
}

/// The authorities that a worker trusts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HeldAuthorities {
    /// The version of the set.
    pub version: u64,
    /// The authority that signed its certificate.
    pub shows: AuthorityDigest,
}

/// A server as a worker knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KnownServer {
    /// The node id.
    pub node: NodeId,
    /// `HOST:PORT` of its peer port; empty if it has none.
    pub peer: String,
    /// SHA-256 of its public key.
    pub key: Digest,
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
                AssignmentPart { more: part.more, ..begun }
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
        Self { generation, node, since: None, apps: apps.into_values().collect(), gone: Vec::new(), more: false }
    }
}

/// The complete assignment of a worker, as stored for a restart.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Assignment {
    /// The log index of the state it was derived from. Only increases.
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
#[serde(rename_all = "camelCase")]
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
    /// The names of its links to buckets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stores: Vec<Name>,
    /// The names of its links to Queues.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub queues: Vec<Name>,
    /// The messages that it consumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trigger: Option<model::queue::MessageTrigger>,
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
    /// Its instances on this node.
    pub placements: Vec<AssignedPlacement>,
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

/// A reference to the certificate of a route.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CertificateUse {
    /// The Secret of type `tls`.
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
    pub certificate: Option<CertificateUse>,
    /// The response to plain HTTP requests.
    pub https: Https,
}

impl AssignedRoute {
    /// `route` of `component`, without its certificate.
    pub fn of(component: &ComponentId, revision: RevisionNumber, route: &model::route::Route) -> Self {
        Self {
            component: component.clone(),
            revision,
            host: route.host.clone(),
            path: route.path.clone(),
            exact: route.exact,
            methods: route.methods.clone(),
            headers: route.headers.clone(),
            rewrite: route.rewrite.clone(),
            timeout: route.timeout,
            idle_timeout: route.idle_timeout,
            max_body: route.max_body,
            certificate: None,
            https: route.https(),
        }
    }
}

/// A report of a worker: the complete status, sent on every change and every few seconds as a heartbeat.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// The node that reports.
    pub node: NodeId,
    /// The generation of its assignment.
    pub generation: Generation,
    /// The worker's process id, for process metrics.
    pub pid: u32,
    /// Increases with every report of this process. Reports can arrive out of order over different paths.
    #[serde(default)]
    pub sequence: u64,
    /// All its placements.
    pub placements: Vec<ReportedPlacement>,
    /// Events for users, repeated until a report with them is accepted.
    #[serde(default)]
    pub events: Vec<ReportedEvent>,
    /// The authorities it trusts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authorities: Option<HeldAuthorities>,
    /// The node is stopping: its instances must run elsewhere first.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub leaving: bool,
    /// The node has not compiled all artifacts that it was asked to precompile.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub precompiling: bool,
    /// Components whose requests through this node's gateway all failed recently.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub failing: BTreeSet<ComponentId>,
    /// Facts about a node without a control plane. Its version and address may have changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub introduction: Option<Introduction>,
}

/// An event on a worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReportedEvent {
    /// Starts at 1 in each process.
    pub sequence: u64,
    /// The time of the event.
    pub at: Time,
    /// The kind of event.
    pub kind: ReportedEventKind,
    /// The component, if the event has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub component: Option<ComponentId>,
    /// One sentence.
    pub message: String,
}

/// The kinds of worker events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ReportedEventKind {
    /// The worker serves requests.
    WorkerStarted,
    /// A component was compiled.
    CodeCompiled,
    /// Guests of a component started to trap.
    GuestsTrapped,
}

/// The phase of a placement according to its worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReportedPlacement {
    /// The placement.
    pub placement: PlacementId,
    /// The phase.
    pub phase: Phase,
}

/// The phases of a placement, in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", tag = "phase")]
pub enum Phase {
    /// Received by the worker.
    Assigned,
    /// Downloads the artifact.
    Fetching,
    /// Compiles the artifact.
    Compiling {
        /// Start of the compilation; absent when it is done.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        since: Option<Time>,
        /// The size of the artifact in bytes.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        bytes: Option<u64>,
    },
    /// Starts a probe sandbox.
    Starting,
    /// Waits for a dependency, for example a secret.
    Waiting {
        /// The dependency.
        message: String,
    },
    /// Takes requests.
    Ready,
    /// Finishes its current requests.
    Draining,
    /// Has stopped.
    Stopped,
    /// Cannot run.
    Failed {
        /// `E0301` and the like.
        code: String,
        /// One sentence.
        message: String,
    },
}
