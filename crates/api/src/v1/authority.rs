//! The certificate authority of the cluster and its rotation.

use model::id::NodeId;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::member::JoinRole;
use crate::{peer::RotationPhase, time::Time};

/// `GET /v1/authority`: the CA that signs the nodes' certificates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuthorityView {
    /// The digest to pin. During a rotation it is the digest of the old CA, which cross-signs the new CA.
    pub digest: String,
    /// The expiry of the signing CA.
    #[schema(value_type = String, format = DateTime)]
    pub not_after: Time,
    /// The current rotation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rotation: Option<RotationView>,
    /// Replaced CAs, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retired: Vec<RetiredView>,
    /// Nodes that missed the last rotation and still have a certificate of an old CA.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub behind: Vec<HolderView>,
}

/// A rotation in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RotationView {
    /// The caller who started it.
    pub by: String,
    /// Its start.
    #[schema(value_type = String, format = DateTime)]
    pub since: Time,
    /// Its phase.
    pub phase: RotationPhase,
    /// The digest of the new CA.
    pub next: String,
    /// The nodes that have not completed the phase.
    pub waits_for: Vec<HolderView>,
}

/// A node in one of its roles. Each role has its own certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct HolderView {
    /// The node's id.
    #[schema(value_type = u64)]
    pub id: NodeId,
    /// Its name.
    pub node: String,
    /// The role.
    pub role: JoinRole,
}

/// A replaced CA.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RetiredView {
    /// Its digest.
    pub digest: String,
    /// When it was removed from the trusted CAs.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
}
