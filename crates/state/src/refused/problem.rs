//! User-visible details of an error: code, field of the manifest, and remedy.

use model::{
    Code,
    id::{AppId, ComponentId},
    problem::Problem,
};

use super::{JoinTokenError, Refused};
use crate::namespace_policy::PolicyViolation;

const LISTS: &str = "`shoal get configs -A`, `shoal get secrets -A`, `shoal get stores -A`, `shoal get queues -A`, `shoal get volumes -A` and `shoal get namespaces` list the existing objects";

/// Every kept revision counts, because an undo needs what it refers to.
const IN_HISTORY_HELP: &str = "delete that app and wait until it is gone; or deploy it without the reference, and keep the object until that \
                               revision leaves the history, after 50 newer revisions";

const KEY_IN_USE_HELP: &str = "deploy that app without the key, and wait until that release has ended";

const PROVIDER_HELP: &str = "apply it with another Secret in `provider.secret` first";

const NAMESPACE_HELP: &str =
    "delete the objects of the namespace and revoke its tokens first; a Store, a Queue or a Volume is deleted only with --with-data";

const JOIN_HELP: &str = "`shoal join-token create server` or `shoal join-token create worker` on a server creates a new token";

const TRANSFER_HELP: &str = "wait until that transfer ends; an interrupted transfer expires after 30 s";

impl Refused {
    /// Like `E0401`.
    pub fn code(&self) -> Code {
        match self {
            Self::RouteCollision(_) => Code::E0401,
            Self::HostTaken(_) => Code::E0419,
            Self::CertificateConflict(_) => Code::E0420,
            Self::UnsupportedReplicas { .. } => Code::E0107,
            Self::UnknownApp { .. }
            | Self::UnknownRevision { .. }
            | Self::UnknownComponent { .. }
            | Self::NoEarlierRevision { .. }
            | Self::UnknownNode { .. }
            | Self::UnknownObject { .. }
            | Self::MissingReference { .. }
            | Self::UnknownToken { .. } => Code::E0402,
            Self::AlreadyWanted { .. }
            | Self::Conflict { .. }
            | Self::Deleting { .. }
            | Self::TokenExists { .. }
            | Self::ObjectConflict { .. } => Code::E0403,
            Self::Protected { .. } | Self::ObjectProtected { .. } => Code::E0404,
            Self::LimitReached { .. } | Self::TooManyIdempotencyKeys { .. } => Code::E0405,
            Self::Invalid { .. } => Code::E0408,
            Self::NameTaken { .. } | Self::KeyTaken { .. } => Code::E0411,
            Self::JoinDenied { .. } | Self::ReplacementLacksRole { .. } => Code::E0412,
            Self::LastServer { .. } => Code::E0413,
            Self::SchemaTooOld { .. } => Code::E0414,
            Self::AlreadyFounded { .. } | Self::NotFounded { .. } => Code::E0415,
            Self::IdempotencyKeyReused { .. } => Code::E0416,
            Self::InUse { .. } | Self::VolumeAttached { .. } => Code::E0417,
            Self::TransferEnded { .. } => Code::E0444,
            Self::VolumeBorrowed { .. } => Code::E0446,
            Self::PolicyViolated { .. } => Code::E0418,
            Self::RotationInProgress { .. } => Code::E0430,
            Self::NoSuchStage { .. } => Code::E0437,
            Self::RunOpen { .. } | Self::TooManyRuns { .. } => Code::E0439,
            Self::UnknownRun { .. } => Code::E0402,
        }
    }

    /// The error for users. The path names the field of the manifest, if there is one.
    pub fn problem(&self) -> Problem {
        let path = match self {
            Self::RouteCollision(at) => format!("spec.components.{}.routes[{}]", at.component.component, at.number),
            Self::HostTaken(at) => format!("spec.components.{}.routes[{}].host", at.component.component, at.number),
            Self::Conflict { .. } | Self::ObjectConflict { .. } => "metadata.resourceVersion".to_owned(),
            Self::MissingReference { component, field, .. } => format!("spec.components.{}.{field}", component.component),
            Self::PolicyViolated { component: Some(component), violation, .. } => {
                let field = match violation {
                    PolicyViolation::Host { .. } => ".routes",
                    PolicyViolation::Egress { .. } => ".egress.allow",
                    PolicyViolation::Interface { .. } => ".source",
                    PolicyViolation::Quota { .. } => "",
                };
                format!("spec.components.{component}{field}")
            }
            Self::UnsupportedReplicas { component, .. } => format!("spec.components.{}.scale.replicas", component.component),
            _ => String::new(),
        };
        let label = match self {
            Self::RouteCollision(at) => format!("belongs to `{}`", at.owner),
            Self::HostTaken(at) => format!("held by the namespace `{}`", at.holder),
            _ => String::new(),
        };
        Problem { code: self.code().into(), message: self.to_string(), path, label, help: self.help(), span: None }
    }

    fn help(&self) -> String {
        match self {
            Self::RouteCollision(at) => {
                format!("choose another host or path, distinguish the two by `methods` or `headers`, or take the route from `{}`", at.owner)
            }
            Self::HostTaken(at) => format!(
                "choose another host, or have an admin list `{}` in `hosts` of the Namespace `{}`",
                at.host, at.component.app.namespace
            ),
            Self::CertificateConflict(at) if at.namespace == at.app.namespace => {
                format!("name the Secret `{}` in every route of the host; a new certificate is a new version of that Secret", at.secret)
            }
            Self::CertificateConflict(_) => "leave `tls` out: the host already has a certificate".to_owned(),
            Self::UnknownApp { app } => format!("`shoal get apps{}` lists the existing apps", app.namespace.within()),
            Self::UnknownRevision { app, oldest, newest, .. } => {
                format!("{oldest} to {newest} are kept: `shoal rollout history {}`", argument(app))
            }
            Self::UnknownComponent { component, known } => {
                let known: Vec<_> = known.iter().map(|name| format!("`{name}`")).collect();
                format!("name one of {}: `shoal describe app {}`", known.join(", "), argument(&component.app))
            }
            Self::NoEarlierRevision { app, .. } => format!("specify a revision: `shoal rollout history {}` lists them", argument(app)),
            Self::NoSuchStage { app, .. } => format!("`shoal rollout status {}` shows its stage", argument(app)),
            Self::TooManyRuns { job, .. } | Self::UnknownRun { job, .. } => format!("`shoal job ls {}` lists its runs", argument(job)),
            Self::RunOpen { timer } => format!("wait for the run: `shoal why {}` shows its status", argument(&timer.component.app)),
            Self::AlreadyWanted { app, .. } => format!("specify another revision: `shoal rollout history {}` lists them", argument(app)),
            Self::Conflict { app, .. } => {
                let read = format!("shoal get app {} -o yaml", argument(app));
                format!("read it again (`{read}`), merge your change and apply that, or leave `resourceVersion` out")
            }
            Self::Deleting { app } => {
                format!("wait until it is gone (`shoal describe app {}` shows what it waits for), then apply again", argument(app))
            }
            Self::UnknownObject { .. } => LISTS.to_owned(),
            Self::ObjectConflict { .. } => "read it again, merge your change and apply that, or leave `resourceVersion` out".to_owned(),
            Self::InUse { object, by } => in_use_help(object, by).to_owned(),
            Self::VolumeAttached { holder, action, .. } => attached_help(holder.as_ref(), action),
            Self::VolumeBorrowed { .. } => TRANSFER_HELP.to_owned(),
            Self::TransferEnded { .. } => "start the transfer again".to_owned(),
            Self::MissingReference { .. } => "apply it first, in the same namespace, or in the same file as the app".to_owned(),
            Self::PolicyViolated { app, .. } => {
                format!("request less, or ask an admin to raise the limit: `shoal get namespace {} -o yaml`", app.namespace)
            }
            Self::Protected { .. } | Self::ObjectProtected { .. } => "set `metadata.protected: false`, apply, then delete".to_owned(),
            Self::LimitReached { .. } => "delete what is no longer needed, or split it".to_owned(),
            Self::Invalid { .. } => String::new(),
            Self::UnsupportedReplicas { .. } => "apply the manifest with the `shoal` of the servers: `shoal version`".to_owned(),
            Self::AlreadyFounded { .. } => "a cluster is founded once, by its first server on an empty data directory".to_owned(),
            Self::NotFounded { .. } => "the first server founds the cluster when it starts: try again in a moment".to_owned(),
            Self::NameTaken { name, .. } => format!(
                "choose another name with `--name`; when `{name}` is permanently lost, start this node with `--replace {name}`, or \
                 remove the lost node with `shoal node remove {name} --lost`"
            ),
            Self::KeyTaken { .. } => "start the node with an empty data directory: a copy has the identity of another node".to_owned(),
            Self::JoinDenied { reason: JoinTokenError::WrongRole { node, .. }, .. } => {
                format!("`shoal join-token create {node}` on a server creates a token")
            }
            Self::JoinDenied { .. } => JOIN_HELP.to_owned(),
            Self::ReplacementLacksRole { name, .. } => {
                format!("start it with every role of the lost node, or remove the lost node: `shoal node remove {name} --lost`")
            }
            Self::SchemaTooOld { .. } => "start the node with the version of shoal that the servers run: `shoal version`".to_owned(),
            Self::RotationInProgress { .. } => "`shoal ca show` lists the nodes it waits for".to_owned(),
            Self::UnknownNode { .. } => "`shoal get nodes` lists the existing nodes".to_owned(),
            Self::LastServer { .. } => "join another server first; to end a cluster, stop it".to_owned(),
            Self::UnknownToken { .. } => "`shoal join-token list` and `shoal token list` show the existing tokens".to_owned(),
            Self::IdempotencyKeyReused { .. } => "generate a new key for every new request".to_owned(),
            Self::TooManyIdempotencyKeys { .. } => "send it again in a minute, under the same key, and fewer changes at a time".to_owned(),
            Self::TokenExists { .. } => "try again: ids are generated randomly".to_owned(),
        }
    }
}

fn in_use_help(object: &str, by: &str) -> &'static str {
    if object.starts_with("Namespace") {
        NAMESPACE_HELP
    } else if !by.contains(" of app `") {
        PROVIDER_HELP
    } else if object.starts_with("the key") {
        KEY_IN_USE_HELP
    } else {
        IN_HISTORY_HELP
    }
}

fn attached_help(holder: Option<&ComponentId>, action: &str) -> String {
    match (holder, action) {
        (None, _) => TRANSFER_HELP.to_owned(),
        // Admission has found no app that still mounts it.
        (Some(_), "delete" | "move") => "its last instance is about to stop: try again in a moment".to_owned(),
        (Some(ComponentId { app, component }), _) => format!(
            "wait for the end of a Job's run, or stop a component first:   shoal scale {}/{component}=0{}",
            app.name,
            app.namespace.within()
        ),
    }
}

/// The app as an argument of the command line.
fn argument(app: &AppId) -> String {
    format!("{}{}", app.name, app.namespace.within())
}
