//! The kinds of a manifest and all their fields, as tables: the only place that declares what exists, its default, and whether it is in effect.
//!
//! Parsing, refusals, the schema for editors and `explain` all read these tables. Must never hold a value of a user, or know how one is read.

pub(crate) mod app;
pub(crate) mod common;
mod data;
pub(crate) mod grants;
mod namespace;
pub(crate) mod shape;

pub use app::{APP_SPEC, Build, COMPONENT, QUEUE, RESOURCES};
pub use common::{METADATA, Metadata};
pub use data::SECRET;
pub use grants::SecretReference;
pub use namespace::QUOTA;
pub use shape::{Field, Record, RetiredWord, Shape};

use shape::record;

/// The `apiVersion` of every document.
pub const API_VERSION: &str = "shoal.dev/v1";

/// A kind a document may have.
pub struct Kind {
    /// `App`.
    pub name: &'static str,
    /// One sentence.
    pub doc: &'static str,
    /// Its `spec`.
    pub spec: &'static Record,
    /// How far it is.
    pub support: Support,
}

/// What may be done with a kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Support {
    /// In effect.
    Supported,
    /// Written by the cluster only.
    ReadOnly,
}

/// All kinds.
pub static KINDS: &[Kind] = &[
    Kind {
        name: "App",
        doc: "Components, routes, links, config and rollout: the unit of plan, rollout and rollback.",
        spec: &APP_SPEC,
        support: Support::Supported,
    },
    Kind {
        name: "Job",
        doc: "Runs a component to its end, in parallel, with retries; with `schedule.cron` again and again.",
        spec: &crate::job::JOB,
        support: Support::Supported,
    },
    Kind {
        name: "Store",
        doc: "Key-value buckets that outlive the apps using them.",
        spec: &crate::store::STORE,
        support: Support::Supported,
    },
    Kind { name: "Queue", doc: "Topics that outlive the apps using them.", spec: &crate::queue::QUEUE_SPEC, support: Support::Supported },
    Kind { name: "Secret", doc: "Values that are sealed at rest and never shown again.", spec: &data::SECRET, support: Support::Supported },
    Kind { name: "Config", doc: "Values several apps share.", spec: &data::CONFIG, support: Support::Supported },
    Kind {
        name: "Namespace",
        doc: "Quota, default limits and allowlists of what is deployed into it.",
        spec: &namespace::NAMESPACE,
        support: Support::Supported,
    },
    Kind {
        name: "Cluster",
        doc: "What holds for the whole cluster. There is one.",
        spec: &crate::cluster::CLUSTER,
        support: Support::Supported,
    },
    Kind { name: "Node", doc: "A machine running shoal.", spec: &EMPTY, support: Support::ReadOnly },
    Kind { name: "Member", doc: "A node that votes in the Raft group.", spec: &EMPTY, support: Support::ReadOnly },
    Kind { name: "Instance", doc: "One replica of a component, placed on a node.", spec: &EMPTY, support: Support::ReadOnly },
    Kind { name: "Revision", doc: "An immutable version of an app.", spec: &EMPTY, support: Support::ReadOnly },
    Kind { name: "Event", doc: "Something that happened.", spec: &EMPTY, support: Support::ReadOnly },
];

/// The kind called `name`, in any case.
pub fn find(name: &str) -> Option<&'static Kind> {
    KINDS.iter().find(|kind| kind.name.eq_ignore_ascii_case(name))
}

record! {
    /// What the cluster writes; not for manifests.
    pub EMPTY "Empty" {}
}

const STORE: &str = "a Store, with `links.store` in the component; or a database that `egress` lets the component reach";

/// A kind Kubernetes has, and what takes its place here.
pub static KUBERNETES: &[(&str, &str)] = &[
    ("Deployment", "an App: `spec.components.NAME` with a `source` instead of containers and an image"),
    ("StatefulSet", "an App for the code, and a Store for the data"),
    ("DaemonSet", "an App whose component has `scale: {perNode: true}`"),
    ("ReplicaSet", "an App; its revisions are kept by the cluster"),
    ("Pod", "an App with one component"),
    ("Service", "nothing: the components of an App are reached through their `routes`"),
    ("Ingress", "`routes` of a component: {host, path}"),
    ("HTTPRoute", "`routes` of a component: {host, path, methods, headers}"),
    ("Gateway", "nothing: every node has a gateway; hosts and paths are `routes` of a component"),
    ("HorizontalPodAutoscaler", "`scale` of a component: {min, max, target}"),
    ("CronJob", "a Job with `schedule.cron`, or an App whose component has `triggers.cron`"),
    ("ConfigMap", "`config` of a component, or a Config when several apps share it"),
    ("PersistentVolumeClaim", STORE),
    ("PersistentVolume", STORE),
    ("NetworkPolicy", "`egress` of a component; everything else is denied"),
    ("ServiceAccount", "nothing: a component holds what its `egress` and `secrets` grant"),
];
