//! Commands for Configs, Secrets and Namespaces. The values of Secrets are sealed.

use std::collections::{BTreeMap, BTreeSet};

use model::{
    egress::EgressRule,
    id::{Index, Name, ObjectId},
    object::{Limits, NamespaceSpec, Quota, SecretType},
    quantity::{Bytes, CpuMillis},
};
use serde::{Deserialize, Serialize};

use super::nodes::SealedBytes;

/// Metadata of an object.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ObjectMetadata {
    /// For selectors.
    pub labels: BTreeMap<String, String>,
    /// For tools.
    pub annotations: BTreeMap<String, String>,
    /// A protected object cannot be deleted.
    pub protected: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutConfig {
    pub id: ObjectId,
    /// `None` keeps the current metadata.
    pub metadata: Option<ObjectMetadata>,
    pub data: BTreeMap<String, String>,
    /// Refuses unless the object has this version; 0 means that it must not exist.
    pub expected_version: Option<Index>,
}

/// Adds a version to a Secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutSecret {
    pub id: ObjectId,
    /// `None` keeps the current metadata.
    pub metadata: Option<ObjectMetadata>,
    pub kind: SecretKind,
    /// The keys of the values, which are not secret.
    pub keys: BTreeSet<String>,
    /// The values.
    pub sealed: SealedBytes,
    /// Refuses unless the object has this version; 0 means that it must not exist.
    pub expected_version: Option<Index>,
}

/// Variants are only appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum SecretKind {
    Opaque,
    /// A certificate and its key.
    Tls,
    /// Credentials of a registry.
    Registry,
    /// Keys for routes that require one.
    ApiKeys,
}

impl From<SecretType> for SecretKind {
    fn from(kind: SecretType) -> Self {
        match kind {
            SecretType::Opaque => Self::Opaque,
            SecretType::Tls => Self::Tls,
            SecretType::Registry => Self::Registry,
            SecretType::ApiKeys => Self::ApiKeys,
        }
    }
}

impl SecretKind {
    /// The type as manifests write it.
    pub fn as_str(self) -> &'static str {
        SecretType::ALL.into_iter().find(|known| Self::from(*known) == self).map_or("opaque", SecretType::as_str)
    }
}

/// Deletes a Config, a Secret, a Store or a Queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteObject {
    pub id: ObjectId,
    /// Refuses unless the object has this version.
    pub expected_version: Option<Index>,
}

/// Sets the policy of a namespace, without limits for components.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutNamespace {
    pub name: Name,
    pub metadata: ObjectMetadata,
    pub policy: NamespacePolicy,
    /// Refuses unless the object has this version; 0 means that it must not exist.
    pub expected_version: Option<Index>,
}

/// Sets the policy of a namespace with limits for components.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutLimits {
    pub put: PutNamespace,
    /// [`model::object::Limits`] as text, which `apply` does not parse.
    pub limits: String,
}

/// Restrictions on the apps of a namespace. `None` allows everything, an empty list nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NamespacePolicy {
    /// Memory that all instances may book together.
    pub memory_bytes: Option<u64>,
    /// CPU that all instances may book together, in thousandths of a core.
    pub cpu_millis: Option<u64>,
    pub instances: Option<u64>,
    pub apps: Option<u64>,
    /// Hosts for routes, exact or `*.suffix`.
    pub hosts: Option<Vec<String>>,
    /// Destinations for egress rules.
    pub egress: Option<Vec<EgressRule>>,
    /// Interfaces that components may import.
    pub interfaces: Option<Vec<String>>,
}

impl NamespacePolicy {
    /// The policy as a manifest contains it.
    pub(crate) fn spec(&self) -> NamespaceSpec {
        NamespaceSpec {
            limits: Limits::default(),
            quota: Quota {
                memory: self.memory_bytes.map(Bytes),
                cpu: self.cpu_millis.map(|millis| CpuMillis(u32::try_from(millis).unwrap_or(u32::MAX))),
                instances: self.instances,
                apps: self.apps,
            },
            hosts: self.hosts.as_ref().map(|hosts| hosts.iter().cloned().collect()),
            egress: self.egress.clone(),
            interfaces: self.interfaces.as_ref().map(|names| names.iter().cloned().collect()),
        }
    }
}

/// Removes the policy of a namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteNamespace {
    pub name: Name,
    /// Refuses unless the object has this version.
    pub expected_version: Option<Index>,
}
