//! Objects beside apps, after parsing: Config, Secret and Namespace. Owns their canonical form; must never show the value of a secret in `Debug`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::{Deserialize, Serialize};

use crate::{
    egress::EgressRule,
    id::ObjectId,
    kinds::Metadata,
    quantity::{Bytes, CpuMillis, Millis},
};

/// Values several apps share.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Config {
    /// Name, namespace, labels and the like.
    pub metadata: Metadata,
    /// The values.
    pub spec: ConfigSpec,
}

/// The values of a Config.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ConfigSpec {
    /// By key.
    pub data: BTreeMap<String, ValueSource>,
}

/// A value, or where the command line reads it. A server only ever sees `Text`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum ValueSource {
    /// The value.
    Text(String),
    /// In a file beside the manifest.
    File {
        /// The file.
        #[serde(rename = "fromFile")]
        from_file: String,
    },
    /// In an environment variable.
    Env {
        /// The variable.
        #[serde(rename = "fromEnv")]
        from_env: String,
    },
    /// Missing: an empty map, which is reported as a problem.
    Missing {},
}

impl ValueSource {
    /// The value, once it was read.
    pub fn text(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text),
            Self::File { .. } | Self::Env { .. } | Self::Missing {} => None,
        }
    }
}

/// Shows the source and the length of a value, not the value.
impl fmt::Debug for ValueSource {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => write!(out, "Text({} bytes)", text.len()),
            Self::File { from_file } => write!(out, "File({from_file})"),
            Self::Env { from_env } => write!(out, "Env({from_env})"),
            Self::Missing {} => write!(out, "Nothing"),
        }
    }
}

/// Values that are sealed at rest.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Secret {
    /// Name, namespace, labels and the like.
    pub metadata: Metadata,
    /// The values.
    pub spec: SecretSpec,
}

/// The values of a Secret.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SecretSpec {
    /// What the values are.
    #[serde(rename = "type")]
    pub kind: SecretType,
    /// By key.
    pub data: BTreeMap<String, ValueSource>,
}

/// What the values of a Secret are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum SecretType {
    /// Anything.
    #[default]
    Opaque,
    /// A certificate chain under [`TLS_CERTIFICATE`] and its key under [`TLS_KEY`], both PEM.
    Tls,
    /// Credentials of a registry.
    Registry,
    /// Keys whose holders may call a route.
    ApiKeys,
}

/// The key of the chain in a Secret of type `tls`.
pub const TLS_CERTIFICATE: &str = "tls.crt";

/// The key of the private key in a Secret of type `tls`.
pub const TLS_KEY: &str = "tls.key";

impl SecretType {
    /// All of them.
    pub const ALL: [Self; 4] = [Self::Opaque, Self::Tls, Self::Registry, Self::ApiKeys];

    /// As a manifest writes it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Opaque => "opaque",
            Self::Tls => "tls",
            Self::Registry => "registry",
            Self::ApiKeys => "apiKeys",
        }
    }
}

/// Quota, default limits and allowlists of a namespace.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Namespace {
    /// Its name; a namespace lies in none, so the field of that name holds the default.
    pub metadata: Metadata,
    /// What holds there.
    pub spec: NamespaceSpec,
    /// The settings that keep their stored values.
    #[serde(skip)]
    pub omitted: crate::omitted::Omitted,
}

/// What holds in a namespace. What is absent is no ceiling; an empty list allows nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NamespaceSpec {
    /// The most all its apps use together.
    #[serde(default)]
    pub quota: Quota,
    /// What its components get that say nothing.
    #[serde(default, skip_serializing_if = "Limits::is_empty")]
    pub limits: Limits,
    /// Hosts its routes may use, in lower case: exact ones, and `*.suffix` for every name below.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hosts: Option<BTreeSet<String>>,
    /// What egress rules may allow, sorted and once each.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub egress: Option<Vec<EgressRule>>,
    /// Interfaces its components may import, with or without the version: `wasi:keyvalue/store`, or `wasi:keyvalue` for the whole package.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interfaces: Option<BTreeSet<String>>,
}

/// The most all apps of a namespace use together.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Quota {
    /// Booked memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<Bytes>,
    /// Booked processor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu: Option<CpuMillis>,
    /// Instances.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instances: Option<u64>,
    /// Apps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub apps: Option<u64>,
}

/// Some of the fields of [`Resources`]: the defaults of a namespace for its components. An absent field has its built-in default.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Limits {
    /// Hard cap of one sandbox.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<Bytes>,
    /// Hard sum over one instance's sandboxes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instance_memory: Option<Bytes>,
    /// Only of a component.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reserve: Option<Bytes>,
    /// Booked by the scheduler.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu: Option<CpuMillis>,
    /// Requests one instance answers at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_in_flight: Option<u32>,
    /// Requests that may wait for a turn.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue_length: Option<u32>,
    /// How long one may wait.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue_wait: Option<Millis>,
    /// Until the response headers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Millis>,
    /// Processor time of one request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu_time: Option<Millis>,
}

impl Limits {
    /// Whether they say nothing.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// One text for one set of them, for the replicated state, which does not read it; empty when no field is set.
    pub fn to_text(&self) -> String {
        if self.is_empty() { String::new() } else { serde_json::to_string(self).expect("limits have string keys only") }
    }

    /// The limits of such a text; none in one that this version did not write.
    pub fn of_text(text: &str) -> Self {
        serde_json::from_str(text).unwrap_or_default()
    }
}

impl Config {
    /// The Config's id.
    pub fn id(&self) -> ObjectId {
        ObjectId { namespace: self.metadata.namespace.clone(), name: self.metadata.name.clone() }
    }
}

impl Secret {
    /// The Secret's id.
    pub fn id(&self) -> ObjectId {
        ObjectId { namespace: self.metadata.namespace.clone(), name: self.metadata.name.clone() }
    }
}
