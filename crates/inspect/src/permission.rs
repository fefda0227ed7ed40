//! Lists the permissions of a component: what it can do beyond responding to requests. Does not decide whether they are
//! granted.

use std::{collections::BTreeSet, fmt};

use model::{
    app::{Component, ReuseMode},
    dependency::Group,
    egress::EgressRule,
    id::Name,
    links::LinkTarget,
    store::Access,
};

use crate::{
    host_interfaces,
    inspection::{ExternKind, Handler, Import, Inspection},
};

/// Interfaces that need no permission: they reach nothing outside the sandbox, or only what the manifest configures.
/// Egress rules control destinations.
const UNRESTRICTED_INTERFACES: [&str; 11] = [
    "wasi:io/",
    "wasi:clocks/",
    "wasi:random/",
    "wasi:cli/",
    "wasi:http/types",
    "wasi:http/handler",
    "wasi:filesystem/",
    "wasi:config/",
    "wasi:logging/",
    "fermyon:spin/variables",
    "spin:variables/",
];

/// A permission of a component.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Permission {
    /// Send requests to an external destination.
    Egress(EgressRule),
    /// Reach another component of the cluster.
    Link(LinkTarget),
    /// Use a bucket of a Store.
    Bucket {
        /// The Store.
        store: Name,
        /// The bucket.
        bucket: Name,
        /// Writing includes reading.
        access: Access,
    },
    /// Publish to a topic of a Queue.
    Publish {
        /// The Queue.
        queue: Name,
        /// The topic.
        topic: Name,
    },
    /// Get the messages of a topic.
    Consume {
        /// The Queue.
        queue: Name,
        /// The topic.
        topic: Name,
    },
    /// Read and write the files of a Volume.
    Mount(Name),
    /// Share a group of its access with a dependency.
    Inherit {
        /// The key in `uses`.
        dependency: String,
        /// What the dependency gets.
        group: Group,
    },
    /// Keep state in memory between requests.
    ReuseSandbox,
    /// Call an interface (without version) that the user's code imports, not only its language runtime.
    CallInterface(String),
}

impl Permission {
    /// True when `other` includes this permission.
    pub fn is_covered_by(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Egress(rule), Self::Egress(wider)) => rule.is_covered_by(wider),
            (Self::Bucket { store, bucket, .. }, Self::Bucket { store: same_store, bucket: same, access: Access::Write }) => {
                (store, bucket) == (same_store, same)
            }
            _ => self == other,
        }
    }
}

impl fmt::Display for Permission {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Egress(rule) => write!(out, "reach {rule}"),
            Self::Link(target) => write!(out, "reach the component {target}"),
            Self::Bucket { store, bucket, access: Access::Read } => write!(out, "read the bucket {store}/{bucket}"),
            Self::Bucket { store, bucket, access: Access::Write } => write!(out, "write the bucket {store}/{bucket}"),
            Self::Publish { queue, topic } => write!(out, "publish to the topic {queue}/{topic}"),
            Self::Consume { queue, topic } => write!(out, "consume the topic {queue}/{topic}"),
            Self::Mount(volume) => write!(out, "read and write the Volume {volume}"),
            Self::Inherit { dependency, group } => write!(out, "let {dependency} use its {}", group.access()),
            Self::ReuseSandbox => out.write_str("keep a sandbox for several requests"),
            Self::CallInterface(interface) => write!(out, "call {interface}"),
        }
    }
}

/// The permissions of `component`. Without an inspection, only those in its manifest.
pub fn required(component: &Component, inspection: Option<&Inspection>) -> BTreeSet<Permission> {
    let reach = component.effective_egress().into_owned().allow.into_iter().map(Permission::Egress);
    let links = component.http_links().map(|(_, to)| Permission::Link(to));
    let buckets = component.links.store.values();
    let buckets = buckets.map(|link| Permission::Bucket { store: link.to.clone(), bucket: link.bucket.clone(), access: link.access });
    let trigger = component.message_trigger();
    let linked = component.links.queue.values().flat_map(|link| link.topics.iter().map(move |topic| (&link.to, topic)));
    let published = linked.chain(trigger.and_then(|trigger| Some((&trigger.from, trigger.dead_letter_topic()?))));
    let topics = published.map(|(queue, topic)| Permission::Publish { queue: queue.clone(), topic: topic.clone() });
    let topics = topics.chain(trigger.map(|trigger| Permission::Consume { queue: trigger.from.clone(), topic: trigger.topic.clone() }));
    let shares = reuses_sandbox(component, inspection).then_some(Permission::ReuseSandbox);
    let calls = inspection.into_iter().flat_map(|inspection| {
        let own = inspection.imports.iter().filter(|import| import.kind == ExternKind::Instance && !inspection.is_runtime_import(import));
        own.map(interface_without_version)
            .filter(|name| !UNRESTRICTED_INTERFACES.iter().any(|harmless| name.starts_with(harmless)))
            .map(Permission::CallInterface)
    });
    let mount = component.volume.as_ref().map(|mount| Permission::Mount(mount.to.clone()));
    let groups = component.uses.iter().flat_map(|(key, dependency)| dependency.inherit.iter().map(move |group| (key, *group)));
    let inherited = groups.map(|(key, group)| Permission::Inherit { dependency: key.clone(), group });
    reach.chain(links).chain(buckets).chain(topics).chain(mount).chain(inherited).chain(shares).chain(calls).collect()
}

/// Permissions of `after` that no permission of `before` covers.
pub fn added<'a>(before: &'a BTreeSet<Permission>, after: &'a BTreeSet<Permission>) -> impl Iterator<Item = &'a Permission> {
    after.iter().filter(|one| !before.iter().any(|had| one.is_covered_by(had)))
}

/// Whether sandboxes are reused: as `reuse.mode` of the manifest sets it, or as the WASI version implies.
pub(crate) fn reuses_sandbox(component: &Component, inspection: Option<&Inspection>) -> bool {
    match component.reuse.as_ref().and_then(|reuse| reuse.mode) {
        Some(mode) => mode != ReuseMode::Fresh,
        None => inspection.is_some_and(|inspection| inspection.handler == Handler::Http03 && host_interfaces::handles_http(inspection)),
    }
}

/// One name for an interface that both WASI versions have.
fn interface_without_version(import: &Import) -> String {
    match import.name.split('@').next().unwrap_or_default() {
        "wasi:http/client" => "wasi:http/outgoing-handler".to_owned(),
        name if name.starts_with("wasi:sockets/") => "wasi:sockets".to_owned(),
        name => name.to_owned(),
    }
}
