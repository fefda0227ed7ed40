//! Views and requests for Config, Secret and Namespace. Never contain a secret value.

use std::collections::{BTreeMap, BTreeSet};

use model::problem::Problem;
use model::{
    id::{Index, Name},
    object::NamespaceSpec,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::change::{Change, Outcome};
use crate::time::Time;

/// Metadata of an object.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct About {
    /// Labels for selectors.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Annotations for tools.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// The object cannot be deleted while this is set.
    #[serde(default)]
    pub protected: bool,
}

/// A namespace with settings.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct NamespaceView {
    /// Its name.
    #[schema(value_type = String)]
    pub name: Name,
    /// Its metadata.
    #[serde(flatten)]
    pub about: About,
    /// Its settings in canonical form.
    #[schema(value_type = Object)]
    pub spec: NamespaceSpec,
    /// Its version, for conditional writes.
    #[schema(value_type = u64)]
    pub version: Index,
    /// When it was first written.
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Time,
}

/// The result of an apply for a Config, a Secret or a Namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ValueAnswer {
    /// `Config`, `Secret` or `Namespace`.
    pub kind: String,
    /// `NAMESPACE/NAME`, without the default namespace.
    pub name: String,
    /// The result.
    pub outcome: Outcome,
    /// Its new version.
    #[schema(value_type = u64)]
    pub version: Index,
    /// What the change does to stored messages or keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(schema_with = crate::schema::problems)]
    pub warnings: Vec<Problem>,
}

/// The preview of an apply for a Config, a Secret or a Namespace.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlannedValue {
    /// `Config`, `Secret` or `Namespace`.
    pub kind: String,
    /// `NAMESPACE/NAME`, without the default namespace.
    pub name: String,
    /// The expected result.
    pub outcome: Outcome,
    /// Its current version; 0 if it does not exist.
    #[schema(value_type = u64)]
    pub version: Index,
    /// The changed fields. Secret values are not shown.
    pub changes: Vec<Change>,
    /// What the change would do to stored messages or keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(schema_with = crate::schema::problems)]
    pub warnings: Vec<Problem>,
}

/// Configuration values for components.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConfigView {
    /// Its namespace.
    #[schema(value_type = String)]
    pub namespace: Name,
    /// Its name.
    #[schema(value_type = String)]
    pub name: Name,
    /// Its metadata.
    #[serde(flatten)]
    pub about: About,
    /// Its values.
    pub data: BTreeMap<String, String>,
    /// Its version, for conditional writes.
    #[schema(value_type = u64)]
    pub version: Index,
    /// When it was first written.
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Time,
    /// When it last changed.
    #[schema(value_type = String, format = DateTime)]
    pub changed_at: Time,
}

/// `PUT /v1/namespaces/{namespace}/configs/{name}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ConfigRequest {
    /// All values.
    pub data: BTreeMap<String, String>,
    /// Reject the request unless the object has this version (0: must not exist).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub expect: Option<Index>,
}

/// A secret without its values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct SecretView {
    /// Its namespace.
    #[schema(value_type = String)]
    pub namespace: Name,
    /// Its name.
    #[schema(value_type = String)]
    pub name: Name,
    /// Its metadata.
    #[serde(flatten)]
    pub about: About,
    /// `opaque`, `tls`, `registry` or `apiKeys`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The keys of its values.
    pub keys: Vec<String>,
    /// The certificate of the newest version, for type `tls`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<CertificateView>,
    /// Its version, for conditional writes.
    #[schema(value_type = u64)]
    pub version: Index,
    /// Stored versions, newest first.
    pub versions: Vec<SecretVersionView>,
}

/// The public data of a certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct CertificateView {
    /// The covered host names. `*.` matches one label.
    pub hosts: Vec<String>,
    /// The start of its validity.
    #[schema(value_type = String, format = DateTime)]
    pub begins_at: Time,
    /// Its expiry.
    #[schema(value_type = String, format = DateTime)]
    pub expires_at: Time,
}

/// A stored version of a secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct SecretVersionView {
    /// Starts at 1.
    pub number: u64,
    /// When it was set.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    /// The caller who set it.
    pub by: String,
}

/// `PUT /v1/namespaces/{namespace}/secrets/{name}`: creates a new version.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SecretRequest {
    /// `opaque`, `tls`, `registry` or `apiKeys`. Default: `opaque`.
    #[serde(rename = "type", default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// All values in base64.
    pub data: BTreeMap<String, String>,
    /// Reject the request unless the object has this version (0: must not exist).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub expect: Option<Index>,
}

impl std::fmt::Debug for SecretRequest {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("SecretRequest").field("kind", &self.kind).field("keys", &self.data.keys()).finish_non_exhaustive()
    }
}

/// `PATCH /v1/namespaces/{namespace}/secrets/{name}`: creates a new version from the newest one, or the secret. Keys that are not
/// named keep their values.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SecretPatch {
    /// `opaque`, `tls`, `registry` or `apiKeys`. Default: the current type, or `opaque`.
    #[serde(rename = "type", default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// The values to add or replace, in base64.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub data: BTreeMap<String, String>,
    /// The keys that the new version does not have.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub remove: BTreeSet<String>,
    /// Reject the request unless the object has this version (0: must not exist).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub expect: Option<Index>,
}

impl std::fmt::Debug for SecretPatch {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut shown = out.debug_struct("SecretPatch");
        shown.field("kind", &self.kind).field("keys", &self.data.keys()).field("remove", &self.remove).finish_non_exhaustive()
    }
}

/// The result of a write to any object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct WriteAnswer {
    /// The log index after the write.
    #[schema(value_type = u64)]
    pub index: Index,
    /// Its new version; absent after a delete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub version: Option<Index>,
}

/// `GET /v1/settings`: the cluster-wide settings.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct SettingsView {
    /// The Cluster object as canonical JSON. Its version is 0 until one is applied.
    #[schema(value_type = Object)]
    pub cluster: model::cluster::Cluster,
    /// Always set. The CLI of 0.5 requires the field.
    pub serves_sites: bool,
}
