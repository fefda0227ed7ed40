//! Errors of `apply`. Codes and remedies are in `problem`.

mod problem;

use model::{
    cron::TimerId,
    id::{AppId, ComponentId, Index, Name, NodeId, ObjectId, RevisionNumber, TokenId},
};

use crate::{
    command::{NodeRole, RotationPhase},
    namespace_policy::PolicyViolation,
};

/// Why a command was refused. The state is unchanged except for its index.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    #[error("rotating the authority: a rotation that {by} started is in progress, in the phase {}", phase.word())]
    RotationInProgress {
        /// The user who started it.
        by: String,
        phase: RotationPhase,
    },
    /// Another component has a colliding route.
    #[error("deploying `{}`: its route `{}{}` belongs to `{}`", .0.component, .0.host, .0.path, .0.owner)]
    RouteCollision(Box<RouteCollision>),
    /// Another namespace holds the host.
    #[error("deploying `{}`: its host `{}` is held by the namespace `{}`{}", .0.component, .0.host, .0.holder, .0.held_host_note())]
    HostTaken(Box<HostTaken>),
    /// The host has another certificate.
    #[error("deploying `{}`: the host `{}` cannot have the certificate of the Secret `{}`, because it has that of `{}/{}`", .0.app, .0.host, .0.wanted, .0.namespace, .0.secret)]
    CertificateConflict(Box<CertificateConflict>),
    #[error("app `{app}` does not exist")]
    UnknownApp { app: AppId },
    /// The revision does not exist or was pruned.
    #[error("app `{app}` has no revision {revision}")]
    UnknownRevision {
        app: AppId,
        revision: RevisionNumber,
        /// The oldest kept revision.
        oldest: RevisionNumber,
        /// The newest revision.
        newest: RevisionNumber,
    },
    #[error("app `{}` has no component `{}`", component.app, component.component)]
    UnknownComponent {
        component: ComponentId,
        /// The components of the app.
        known: Vec<Name>,
    },
    /// No earlier revision served.
    #[error("app `{app}` has no revision before {revision} that served")]
    NoEarlierRevision {
        app: AppId,
        /// The wanted revision.
        revision: RevisionNumber,
    },
    #[error("cannot {action} app `{app}`: {why}")]
    NoSuchStage { app: AppId, action: &'static str, why: String },
    /// Runs of one trigger never overlap.
    #[error("{timer} has a run that has not ended")]
    RunOpen { timer: TimerId },
    #[error("job `{job}` has {open} runs that have not ended")]
    TooManyRuns { job: AppId, open: usize },
    #[error("job `{job}` has no run {run}")]
    UnknownRun { job: AppId, run: u64 },
    /// The undo names the current revision.
    #[error("app `{app}` is at revision {revision} already")]
    AlreadyWanted { app: AppId, revision: RevisionNumber },
    /// The version differs from the expected one.
    #[error("app `{app}` has changed: expected version {expected}, it has {found}")]
    Conflict {
        app: AppId,
        /// The version that the client had read.
        expected: Index,
        /// The current version; 0 when the app does not exist.
        found: Index,
    },
    #[error("app `{app}` is being deleted")]
    Deleting { app: AppId },
    #[error("app `{app}` is protected")]
    Protected { app: AppId },
    #[error("{what}: {found} {unit}, at most {limit} are allowed")]
    LimitReached {
        /// The attempted operation.
        what: String,
        unit: &'static str,
        /// The value that would result.
        found: u64,
        limit: u64,
    },
    /// The manifest sets `replicas` in a form that this schema does not support.
    #[error("deploying `{component}`: {replicas} replicas are not supported yet, every node runs one instance of every component")]
    UnsupportedReplicas { component: ComponentId, replicas: u32 },
    #[error("founding a cluster: this log holds the cluster {cluster} already")]
    AlreadyFounded {
        /// Its id in hexadecimal digits.
        cluster: String,
    },
    /// The cluster is not founded yet.
    #[error("{what}: there is no cluster yet")]
    NotFounded {
        /// The attempted operation.
        what: String,
    },
    /// Another node has this name.
    #[error("joining node `{name}`: {node} has that name, and another key")]
    NameTaken {
        name: String,
        /// The node with this name.
        node: NodeId,
    },
    /// Another node has this key.
    #[error("joining node `{name}`: its key belongs to {node} already, under another name or role")]
    KeyTaken {
        /// The name of the joining node.
        name: String,
        /// The node with this key.
        node: NodeId,
    },
    /// The join token is missing or invalid.
    #[error("joining node `{name}`: {reason}")]
    JoinDenied {
        /// The name of the joining node.
        name: String,
        reason: JoinTokenError,
    },
    /// The replacement lacks a role of the lost node.
    #[error("replacing node `{name}`: {lost} is a {role}, and the new one is none")]
    ReplacementLacksRole {
        name: String,
        lost: NodeId,
        /// The missing role.
        role: NodeRole,
    },
    /// The node reads only older schemas than the cluster writes.
    #[error("node `{name}`: its program reads commands up to version {reads}, and the cluster writes version {writes}")]
    SchemaTooOld { name: String, reads: u32, writes: u32 },
    #[error("node `{node}` does not exist")]
    UnknownNode {
        /// Name or id.
        node: String,
    },
    /// The last server cannot be removed.
    #[error("removing node `{name}`: it is the last server")]
    LastServer { name: String },
    #[error("token `{id}` does not exist")]
    UnknownToken { id: TokenId },
    #[error("creating token `{id}`: there is one of that id")]
    TokenExists { id: TokenId },
    /// No such Config, Secret or Namespace.
    #[error("{object} does not exist")]
    UnknownObject {
        /// Kind and name.
        object: String,
    },
    /// The version differs from the expected one.
    #[error("{object} has changed: expected version {expected}, it has {found}")]
    ObjectConflict {
        /// Kind and name.
        object: String,
        /// The version that the client had read.
        expected: Index,
        /// The current version; 0 when the object does not exist.
        found: Index,
    },
    #[error("{object} is protected")]
    ObjectProtected {
        /// Kind and name.
        object: String,
    },
    /// The object is in use.
    #[error("{object} is still in use: {by} needs it")]
    InUse {
        object: String,
        /// The first user of the object.
        by: String,
    },
    #[error("cannot {action} the Volume `{volume}` while {} holds it", holder.as_ref().map_or_else(|| "a transfer".to_owned(), |id| format!("`{id}`")))]
    VolumeAttached {
        volume: ObjectId,
        action: &'static str,
        /// `None` for a transfer.
        holder: Option<ComponentId>,
    },
    #[error("the Volume `{volume}` is already borrowed by {by}")]
    VolumeBorrowed { volume: ObjectId, by: String },
    #[error("this transfer of the Volume `{volume}` has ended: it was returned, or it was not renewed in time")]
    TransferEnded { volume: ObjectId },
    /// An app refers to an object that does not exist.
    #[error("deploying `{component}`: {what} does not exist")]
    MissingReference {
        component: ComponentId,
        /// The field with the reference.
        field: String,
        /// The missing object.
        what: String,
    },
    /// The app violates the policy of its namespace.
    #[error("deploying `{}` exceeds a ceiling of namespace `{}`: {violation}", .app, .app.namespace)]
    PolicyViolated {
        app: AppId,
        /// `None` for a quota, which applies to all apps of the namespace together.
        component: Option<Name>,
        violation: PolicyViolation,
    },
    /// The idempotency key belongs to another request.
    #[error("the idempotency key `{key}` was used for another request within the last day")]
    IdempotencyKeyReused { key: String },
    /// The answer could not be kept, so a retry could apply the change twice.
    #[error("{limit} requests with an idempotency key arrived within two minutes, and no more answers can be kept")]
    TooManyIdempotencyKeys { limit: usize },
    /// A field breaks a rule.
    #[error("{what}: {rule}")]
    Invalid {
        /// The attempted operation.
        what: String,
        rule: &'static str,
    },
}

/// Why a join token is not accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum JoinTokenError {
    #[error("it sent no join token")]
    Missing,
    /// The id is unknown, or the secret is wrong.
    #[error("its join token is not one of this cluster, or was revoked")]
    Unknown,
    #[error("its join token has expired")]
    Expired,
    #[error("its join token is used up")]
    UsedUp,
    /// The token is for another role.
    #[error("its join token is for a {token}, not for a {node}")]
    WrongRole { token: NodeRole, node: NodeRole },
}

/// Details of a route collision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouteCollision {
    /// The component whose route was refused.
    pub component: ComponentId,
    /// Position of the route, from 0.
    pub number: usize,
    pub host: String,
    pub path: String,
    /// The component with the colliding route.
    pub owner: ComponentId,
}

/// Details of a host that another namespace holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostTaken {
    /// The component whose route was refused.
    pub component: ComponentId,
    /// Position of the route, from 0.
    pub number: usize,
    pub host: String,
    /// The held host: the same one, or one that overlaps.
    pub held: String,
    /// The namespace that holds it.
    pub holder: Name,
}

impl HostTaken {
    /// Names the held host if it differs.
    fn held_host_note(&self) -> String {
        if self.held == self.host { String::new() } else { format!(", which serves `{}`", self.held) }
    }
}

/// Details of a second certificate for a host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateConflict {
    pub app: AppId,
    pub host: String,
    /// The requested Secret, in the namespace of the app.
    pub wanted: Name,
    /// The namespace of the current Secret.
    pub namespace: Name,
    /// The current Secret.
    pub secret: Name,
}
