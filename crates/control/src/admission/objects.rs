//! Configs and Namespaces as commands of the log.

use std::collections::BTreeSet;

use model::{
    app::Metadata,
    object::{Config, Namespace},
};
use state::command::{Change, NamespacePolicy, ObjectMetadata, PutConfig, PutLimits, PutNamespace};

pub fn described(metadata: &Metadata) -> ObjectMetadata {
    ObjectMetadata { labels: metadata.labels.clone(), annotations: metadata.annotations.clone(), protected: metadata.protected }
}

/// The command for `config`. `None` if a value is still a file reference.
pub fn put_config(config: &Config) -> Option<PutConfig> {
    let data = config.spec.data.iter().map(|(key, value)| Some((key.clone(), value.text()?.to_owned())));
    let described = Some(described(&config.metadata));
    Some(PutConfig {
        id: config.id(),
        metadata: described,
        data: data.collect::<Option<_>>()?,
        expected_version: config.metadata.resource_version,
    })
}

/// The command for `namespace`.
pub fn put_namespace(namespace: &Namespace) -> Change {
    let spec = &namespace.spec;
    let list = |texts: &Option<BTreeSet<String>>| texts.as_ref().map(|texts| texts.iter().cloned().collect());
    let put = PutNamespace {
        name: namespace.metadata.name.clone(),
        metadata: described(&namespace.metadata),
        policy: NamespacePolicy {
            memory_bytes: spec.quota.memory.map(|memory| memory.0),
            cpu_millis: spec.quota.cpu.map(|cpu| u64::from(cpu.0)),
            instances: spec.quota.instances,
            apps: spec.quota.apps,
            hosts: list(&spec.hosts),
            egress: spec.egress.clone(),
            interfaces: list(&spec.interfaces),
        },
        expected_version: namespace.metadata.resource_version,
    };
    // Servers of all versions read [`PutNamespace`], so it needs no schema check.
    if spec.limits.is_empty() { Change::PutNamespace(put) } else { Change::PutLimits(PutLimits { put, limits: spec.limits.to_text() }) }
}
