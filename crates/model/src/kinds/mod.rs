//! The kinds of a manifest and all their fields, as tables: the only place that declares what exists, its default, and whether it is in effect.
//!
//! Parsing, refusals, the schema for editors and `explain` all read these tables. Must never hold a value of a user, or know how one is read.

pub(crate) mod app;
pub(crate) mod common;
mod data;
pub(crate) mod grants;
mod kind;
mod namespace;
pub(crate) mod shape;

pub use app::{APP_SPEC, BUILD, Build, COMPONENT, DEPENDENCY, QUEUE, RESOURCES};
pub use common::{METADATA, Metadata};
pub use data::SECRET;
pub use grants::SecretReference;
pub use kind::Kind;
pub use namespace::QUOTA;
pub use shape::{Field, Record, Shape};

/// The `apiVersion` of every document.
pub const API_VERSION: &str = "shoal.dev/v1";

impl Kind {
    /// The fields of its `spec`. `None` if only the cluster writes it.
    pub fn spec(self) -> Option<&'static Record> {
        match self {
            Self::App => Some(&APP_SPEC),
            Self::Job => Some(&crate::job::JOB),
            Self::Store => Some(&crate::store::STORE),
            Self::Queue => Some(&crate::queue::QUEUE_SPEC),
            Self::Volume => Some(&crate::volume::VOLUME),
            Self::Secret => Some(&data::SECRET),
            Self::Config => Some(&data::CONFIG),
            Self::Namespace => Some(&namespace::NAMESPACE),
            Self::Cluster => Some(&crate::cluster::CLUSTER),
            Self::Node | Self::Member | Self::Instance | Self::Revision | Self::Event | Self::Component | Self::Route => None,
        }
    }
}

/// The kinds that a manifest may hold, each with its `spec`.
pub fn writable() -> impl Iterator<Item = (Kind, &'static Record)> {
    Kind::ALL.iter().filter_map(|kind| Some((*kind, kind.spec()?)))
}

/// Their names, for a message.
pub fn writable_names() -> String {
    writable().map(|(kind, _)| kind.name()).collect::<Vec<_>>().join(", ")
}

/// The kinds that are documents of their own, and not parts of an app.
pub(crate) fn documents() -> impl Iterator<Item = Kind> {
    Kind::ALL.iter().copied().filter(|kind| !matches!(kind, Kind::Component | Kind::Route))
}

/// The kind of document called `name`, in any case.
pub(crate) fn find(name: &str) -> Option<Kind> {
    documents().find(|kind| kind.name().eq_ignore_ascii_case(name))
}

const VOLUME: &str = "a Volume, with `volume` in the component";

/// A kind Kubernetes has, and what takes its place here.
pub static KUBERNETES: &[(&str, &str)] = &[
    ("Deployment", "an App: `spec.components.NAME` with a `source` instead of containers and an image"),
    ("StatefulSet", "an App for the code, and a Volume or a Store for the data"),
    ("DaemonSet", "an App whose component has `scale: {perNode: true}`"),
    ("ReplicaSet", "an App; its revisions are kept by the cluster"),
    ("Pod", "an App with one component"),
    ("Service", "nothing: the components of an App are reached through their `routes`, and by other components through `links.http`"),
    ("Ingress", "`routes` of a component: {host, path}"),
    ("HTTPRoute", "`routes` of a component: {host, path, methods, headers}"),
    ("Gateway", "nothing: every node has a gateway; hosts and paths are `routes` of a component"),
    ("HorizontalPodAutoscaler", "`scale` of a component: {min, max, target}"),
    ("CronJob", "a Job with `schedule.cron`, or an App whose component has `triggers.cron`"),
    ("ConfigMap", "`config` of a component, or a Config when several apps share it"),
    ("PersistentVolumeClaim", VOLUME),
    ("PersistentVolume", VOLUME),
    ("NetworkPolicy", "`egress` of a component; everything else is denied"),
    ("ServiceAccount", "nothing: a component holds what its `egress` and `secrets` grant"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pages_of_the_errors_list_every_kind() {
        let ours: String = writable().map(|(kind, _)| format!("- `{kind}`: {}\n", kind.doc())).collect();
        test_support::check_section("reference/errors/E0110.md", "Kinds", &ours);
        let theirs: String = KUBERNETES.iter().map(|(kind, ours)| format!("- {kind} becomes {ours}.\n")).collect();
        test_support::check_section("reference/errors/E0109.md", "What takes their place", &theirs);
    }
}
