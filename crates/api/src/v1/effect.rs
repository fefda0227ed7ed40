//! What an apply does beyond changing fields. A plan and the apply after it have the same list.

use std::fmt;

use model::id::{AppId, ComponentId, ObjectId};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// One consequence of a change.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(tag = "kind", rename_all = "camelCase")]
pub enum Effect {
    /// The cluster starts a run.
    RunStarts {
        /// Its Job.
        #[schema(value_type = String)]
        job: AppId,
    },
    /// The Job is unchanged, and no run has succeeded. `shoal apply` starts a run; other clients decide for themselves.
    RunRepeats {
        /// The Job.
        #[schema(value_type = String)]
        job: AppId,
    },
    /// No app has a route for the host once the rollout has ended.
    HostGoes {
        /// The app that has it now.
        #[schema(value_type = String)]
        app: AppId,
        /// The host.
        host: String,
    },
    /// A stored value of a Secret is replaced.
    SecretReplaced(SecretKey),
    /// The new version of a Secret lacks a key.
    SecretRemoved(SecretKey),
    /// A stored value stays, because the request has only a default for it.
    SecretKept(SecretKey),
    /// A component was scaled to 0, and its manifest has no `scale`.
    StaysStopped {
        /// The component.
        #[schema(value_type = String)]
        component: ComponentId,
    },
    /// The Cluster names another issuer, whose certificates replace those in use.
    CertificatesReplaced {
        /// The hosts of these certificates.
        hosts: Vec<String>,
        /// The directory of the new issuer.
        issuer: String,
    },
    /// A login rule is removed or changed, which revokes the API tokens that it has issued.
    LoginsRevoked {
        /// The name of the rule.
        rule: String,
        /// The number of its unexpired tokens.
        tokens: u64,
    },
    /// The release stops the old instance before the new one starts, because only one can hold the Volume.
    VolumePauses {
        /// The component of the new revision.
        #[schema(value_type = String)]
        component: ComponentId,
        /// Its Volume.
        #[schema(value_type = String)]
        volume: ObjectId,
    },
    /// Each run of a Job stops the component that uses the same Volume.
    VolumeBorrowed {
        /// The Job.
        #[schema(value_type = String)]
        job: AppId,
        /// The Volume.
        #[schema(value_type = String)]
        volume: ObjectId,
        /// The component that is stopped.
        #[schema(value_type = String)]
        component: ComponentId,
    },
    /// A setting that keeps requests, components or deletions out is removed.
    ProtectionRemoved {
        /// What has it now, such as `the route shop.example/admin`.
        object: String,
        /// The field of the manifest.
        field: String,
    },
    /// A setting of the Cluster or of a Namespace stays, because the request omits it.
    SettingKept {
        /// What has it.
        object: String,
        /// The field below `spec`.
        field: String,
        /// The value that removes it.
        removal: String,
    },
    /// Clients cannot reach the path of a trigger, because no route names it.
    #[serde(rename_all = "camelCase")]
    TriggerPathHidden {
        /// The component whose route covers the path.
        #[schema(value_type = String)]
        component: ComponentId,
        /// The host and the path.
        url: String,
        /// Clients reach it now.
        was_public: bool,
    },
    /// A route from before the upgrade stops answering other machines, or plain HTTP.
    #[serde(rename_all = "camelCase")]
    RouteClosed {
        /// The host and the path.
        url: String,
        /// Its host is `localhost`. Otherwise it has no certificate yet.
        is_local: bool,
    },
    /// An effect that this version does not know.
    #[serde(other)]
    Unknown,
}

/// A key of a Secret.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct SecretKey {
    /// The Secret.
    #[schema(value_type = String)]
    pub secret: ObjectId,
    /// The key.
    pub key: String,
    /// Where the CLI read the new value. Servers do not set it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
}

impl Effect {
    /// Whether something that works now is taken away, which is said before it happens.
    pub fn is_loss(&self) -> bool {
        matches!(
            self,
            Self::HostGoes { .. }
                | Self::SecretReplaced(_)
                | Self::SecretRemoved(_)
                | Self::CertificatesReplaced { .. }
                | Self::LoginsRevoked { .. }
                | Self::RouteClosed { .. }
        ) || self.needs_confirmation()
    }

    /// Whether it is no routine change, so that a script must confirm it too.
    pub fn needs_confirmation(&self) -> bool {
        matches!(self, Self::SecretRemoved(_) | Self::ProtectionRemoved { .. } | Self::TriggerPathHidden { was_public: true, .. })
    }

    /// The Job that gets a run.
    pub fn run_of(&self) -> Option<&AppId> {
        if let Self::RunStarts { job } | Self::RunRepeats { job } = self { Some(job) } else { None }
    }
}

impl fmt::Display for Effect {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RunStarts { job } => write!(out, "job {job} starts a run"),
            Self::RunRepeats { job } => write!(out, "job {job} runs again from its first task: no run has succeeded"),
            Self::HostGoes { app, host } => write!(out, "the host {host} is removed: app {app} has no route for it any more"),
            Self::SecretReplaced(SecretKey { secret, key, from }) => {
                write!(out, "`{key}` of secret {secret} is replaced")?;
                from.iter().try_for_each(|from| write!(out, " by the value from {from}"))
            }
            Self::SecretRemoved(SecretKey { secret, key, .. }) => write!(out, "`{key}` of secret {secret} is removed"),
            Self::SecretKept(SecretKey { secret, key, .. }) => {
                write!(out, "`{key}` of secret {secret} keeps its stored value: a default never replaces a stored value")
            }
            Self::StaysStopped { component } => {
                write!(out, "{component} stays scaled to 0 and answers nothing: its manifest has no `scale`; `shoal scale` starts it")
            }
            Self::CertificatesReplaced { hosts, issuer } => {
                let (named, others) = hosts.split_at(hosts.len().min(3));
                let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
                write!(
                    out,
                    "the certificates of {}{more} are replaced at once by certificates from {issuer}; browsers do not trust a staging issuer",
                    named.join(", ")
                )
            }
            Self::LoginsRevoked { rule, tokens } => {
                let noun = if *tokens == 1 { "token" } else { "tokens" };
                write!(out, "removing or changing the login rule `{rule}` revokes its {tokens} unexpired {noun}")
            }
            Self::VolumePauses { component, volume } => write!(
                out,
                "{component} pauses while the new revision takes over the volume {volume}; a failed release or an undo does not revert its \
                 changes to the files, such as migrations"
            ),
            Self::VolumeBorrowed { job, volume, component } => write!(
                out,
                "each run of job {job} borrows the volume {volume}: {component} is stopped while the run has it, and a failed run does not \
                 revert its changes to the files"
            ),
            Self::ProtectionRemoved { object, field } => write!(out, "{object} loses the protection of `{field}`"),
            Self::SettingKept { object, field, removal } => {
                write!(out, "{object} keeps `{field}`, which the manifest omits; the value `{removal}` removes it")
            }
            Self::TriggerPathHidden { component, url, was_public } => write!(
                out,
                "POST {url} is the request of a trigger, so clients {} 404; to let them call it, give {component} a route with that \
                 `path` and `exact: true`",
                if *was_public { "that call it now will get" } else { "get" }
            ),
            Self::RouteClosed { url, is_local: true } => {
                write!(out, "the route {url} stops answering other machines, except on nodes with --public-localhost")
            }
            Self::RouteClosed { url, is_local: false } => {
                write!(out, "the route {url} stops answering plain HTTP, and has no certificate yet; `https: both` keeps it open")
            }
            Self::Unknown => out.write_str("a further effect, which a newer `shoal` can show"),
        }
    }
}
