//! Requests and responses of apply, scale, undo and delete.

use std::{collections::BTreeMap, fmt};

use model::{
    id::{AppId, ComponentId, Index, Name, RevisionNumber},
    problem::Problem,
    scale::Scale,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{
    change::{Outcome, PermissionChange},
    effect::{Effect, SecretKey},
    objects::ValueAnswer,
};

/// `POST /v1/apply`. Validates all documents, then writes them atomically.
#[derive(Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ApplyRequest {
    /// The objects as canonical JSON (`apiVersion`, `kind`, `metadata`, `spec`). `status` is ignored, and the default
    /// `kind` is App. Sources must be digests and values must be text. The order does not matter.
    #[schema(value_type = Vec<Object>)]
    pub documents: Vec<serde_json::Value>,
    /// Reject the request unless the app has this version (0: must not exist). `metadata.resourceVersion` of a document
    /// has precedence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub expect: Option<Index>,
    /// The caller for the audit log: `ana@laptop`.
    #[serde(default)]
    pub by: String,
    /// Accept new permissions. Without it, an apply that adds permissions to an existing app is rejected (E0211).
    #[serde(default)]
    pub accept_permissions: bool,
    /// Cosign signatures of the components, where the Cluster requires them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<Object>)]
    pub signatures: Vec<model::signature::Signature>,
    /// Default values of Secrets, used only for keys without a stored value.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub defaults: Vec<SecretKey>,
}

/// Documents can contain secret values, so only their number is shown.
impl fmt::Debug for ApplyRequest {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("ApplyRequest").field("documents", &self.documents.len()).field("by", &self.by).finish_non_exhaustive()
    }
}

/// The query of an apply or an undo.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct DataCheck {
    /// Reject the change with E0433 if it deletes or repeats messages, or if a new `ttl` misses keys. Otherwise these are warnings.
    #[serde(default)]
    pub refuse_data_changes: bool,
    /// Reject the change with E0433 if a host, a protection or a value of a Secret would be removed, or an undo would run a Job; `details.effects` lists them.
    #[serde(default)]
    pub refuse_effects: bool,
}

/// The result of an apply.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ApplyAnswer {
    /// The log index after the write. Reads at or after it include the change.
    #[schema(value_type = u64)]
    pub index: Index,
    /// One per app, in request order.
    pub objects: Vec<ObjectAnswer>,
    /// One per Config, Secret and Namespace.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub values: Vec<ValueAnswer>,
    /// The permissions of new apps. They need no consent, unlike new permissions of an existing app.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, Vec<PermissionChange>>)]
    pub permissions: BTreeMap<AppId, Vec<PermissionChange>>,
    /// Side effects of the apply.
    #[serde(default)]
    pub effects: Vec<Effect>,
}

/// The result for one object.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ObjectAnswer {
    /// The app.
    #[schema(value_type = String)]
    pub app: AppId,
    /// The result.
    pub outcome: Outcome,
    /// The desired revision after the change.
    #[schema(value_type = u64)]
    pub revision: RevisionNumber,
    /// Its new version.
    #[schema(value_type = u64)]
    pub version: Index,
    /// It is a Job.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_job: bool,
    /// Its URLs, once it serves.
    pub urls: Vec<String>,
    /// Warnings.
    #[serde(default)]
    #[schema(schema_with = crate::schema::problems)]
    pub warnings: Vec<Problem>,
}

/// `POST …/undo`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct UndoRequest {
    /// The target revision. Default: the last one that served before the desired one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub to: Option<RevisionNumber>,
    /// The caller for the audit log.
    #[serde(default)]
    pub by: String,
}

/// `POST …/scale`: sets the scale of components. Creates no revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ScaleRequest {
    /// The scale by component: `{"instances": 3}`, `{"auto": {"min": 1, "max": 6, "concurrency": {"percent": 70}, "downAfter": 60000}}` or
    /// `{"perNode": true}`.
    #[schema(value_type = Object)]
    pub components: BTreeMap<Name, Scale>,
    /// The caller for the audit log.
    #[serde(default)]
    pub by: String,
}

/// `POST /v1/delete` deletes all apps or none. Deleted together, apps can use their links to each other until they have stopped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DeleteRequest {
    /// The Apps and Jobs.
    #[schema(value_type = Vec<String>)]
    pub apps: Vec<AppId>,
    /// The caller for the audit log.
    #[serde(default)]
    pub by: String,
}

/// The preview of a deletion.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct DeletionPlan {
    /// The requested apps that exist and are not protected.
    #[schema(value_type = Vec<String>)]
    pub deletable: Vec<AppId>,
    /// The protections that routes of the remaining apps lose.
    pub effects: Vec<super::Effect>,
    /// The deletable apps whose certificate a remaining route needs, each with the host of that route.
    #[schema(value_type = Object)]
    pub certificate_owners: BTreeMap<AppId, String>,
}

/// The result of a delete. The app exists until its last instance has stopped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct DeleteAnswer {
    /// The log index after the write.
    #[schema(value_type = u64)]
    pub index: Index,
    /// The app.
    #[schema(value_type = String)]
    pub app: AppId,
    /// Instances that are still stopping.
    pub instances: usize,
    /// Components of other apps whose links to this app fail from now on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub linked_from: Vec<ComponentId>,
    /// The messages that its consumers leave unhandled.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(schema_with = crate::schema::problems)]
    pub warnings: Vec<Problem>,
}
