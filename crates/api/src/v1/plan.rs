//! The preview of an apply. The state can change before the apply.

use std::fmt;

use model::{
    id::{AppId, Digest, Index, InstanceId, Name, RevisionNumber},
    problem::Problem,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{
    app::Waiting,
    change::{Change, Outcome, PermissionChange},
    effect::{Effect, SecretKey},
    objects::PlannedValue,
};

/// `POST /v1/plan`. Writes nothing.
#[derive(Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PlanRequest {
    /// As in an apply.
    #[schema(value_type = Vec<Object>)]
    pub documents: Vec<serde_json::Value>,
    /// As in an apply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub expect: Option<Index>,
    /// Facts about artifacts that the server may not have.
    #[serde(default)]
    pub artifacts: Vec<ArtifactFacts>,
    /// Cosign signatures of the components, where the Cluster requires them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<Object>)]
    pub signatures: Vec<model::signature::Signature>,
    /// Default values of Secrets, used only for keys without a stored value.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub defaults: Vec<SecretKey>,
}

/// Documents can contain secret values, so only their number is shown.
impl fmt::Debug for PlanRequest {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("PlanRequest").field("documents", &self.documents.len()).finish_non_exhaustive()
    }
}

/// Facts about an artifact, read without compiling it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ArtifactFacts {
    /// The digest.
    #[schema(value_type = String)]
    pub digest: Digest,
    /// The size in bytes.
    pub size: u64,
    /// The source language, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub language: Option<String>,
    /// Imported interfaces, such as `wasi:http/outgoing-handler@0.2.4`.
    pub imports: Vec<String>,
    /// Exported interfaces, such as `wasi:http/incoming-handler@0.2.4`.
    pub exports: Vec<String>,
}

/// The preview of an apply.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlanAnswer {
    /// The log index of the compared state.
    #[schema(value_type = u64)]
    pub index: Index,
    /// One per app, in request order.
    pub objects: Vec<PlannedObject>,
    /// One per Config, Secret and Namespace.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub values: Vec<PlannedValue>,
    /// Instances that would stay pending.
    pub waits: Vec<Waiting>,
    /// What the apply would do beyond these changes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub effects: Vec<Effect>,
}

impl PlanAnswer {
    /// Whether an apply would change an object, start a run or close a route.
    pub fn does_something(&self) -> bool {
        self.has_changes() || self.effects.iter().any(|effect| effect.run_of().is_some() || effect.is_loss())
    }

    /// Whether an apply would change anything.
    pub fn has_changes(&self) -> bool {
        let apps = self.objects.iter().map(|object| object.outcome);
        apps.chain(self.values.iter().map(|value| value.outcome)).any(|outcome| outcome != Outcome::Unchanged)
    }
}

/// The preview for one app.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlannedObject {
    /// It is a Job.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_job: bool,
    /// The app.
    #[schema(value_type = String)]
    pub app: AppId,
    /// The expected result.
    pub outcome: Outcome,
    /// Its current version, for `apply --check-index`; 0 if it does not exist.
    #[schema(value_type = u64)]
    pub version: Index,
    /// The new desired revision.
    #[schema(value_type = u64)]
    pub revision: RevisionNumber,
    /// The changed fields.
    pub changes: Vec<Change>,
    /// New instances and their nodes.
    pub placements: Vec<PlannedPlacement>,
    /// Instances that stop once the new ones serve.
    #[schema(value_type = Vec<String>)]
    pub stops: Vec<InstanceId>,
    /// Artifacts that must be uploaded or compiled first.
    pub compile: Vec<CompileNeed>,
    /// The files of the components.
    #[serde(default)]
    pub files: Vec<PlannedFile>,
    /// Gained and lost permissions.
    pub permissions: Vec<PermissionChange>,
    /// One entry per component with a `tcp` egress rule.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub connections: Vec<ConnectionBound>,
    /// Warnings.
    #[serde(default)]
    #[schema(schema_with = crate::schema::problems)]
    pub warnings: Vec<Problem>,
}

/// The maximum number of TCP connections of one revision of a component, or of one run of a Job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConnectionBound {
    /// The component.
    #[schema(value_type = String)]
    pub component: Name,
    /// Whether the numbers apply to each node, because the component has `scale.perNode`.
    pub per_node: bool,
    /// The maximum number of instances.
    pub instances: u32,
    /// The maximum number of sandboxes of all instances, each with its own connection pool; absent if the manifest sets no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sandboxes: Option<u64>,
    /// The maximum number of open connections, regardless of pool sizes.
    pub connections: u64,
}

/// The planned node of an instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlannedPlacement {
    /// The instance.
    #[schema(value_type = String)]
    pub instance: InstanceId,
    /// The node's name.
    pub node: String,
    /// Why the scheduler would choose this node.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
}

/// An artifact that no node has compiled yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct CompileNeed {
    /// The component.
    #[schema(value_type = String)]
    pub component: Name,
    /// Its artifact.
    #[schema(value_type = String)]
    pub digest: Digest,
    /// The size in bytes, if known.
    pub size: Option<u64>,
    /// Whether the server has the artifact.
    pub stored: bool,
}

/// A file of a component.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlannedFile {
    /// The component.
    #[schema(value_type = String)]
    pub component: Name,
    /// The path in the guest.
    pub to: String,
    /// The digest of its content.
    #[schema(value_type = String)]
    pub digest: Digest,
    /// The size in bytes, if known.
    pub size: Option<u64>,
    /// Whether the server has the file.
    pub stored: bool,
}
