//! Members, join tokens, API tokens and the audit log. A token is returned only once, when it is created.

use model::{
    id::{Index, Name, NodeId},
    quantity::Millis,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::time::Time;

/// `GET /v1/cluster`: the Raft group of servers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterView {
    /// The cluster's id.
    pub id: String,
    /// Digest of the certificate authority, for clients to pin.
    pub authority: String,
    /// The leader, according to the answering server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// The leader's term.
    pub term: u64,
    /// The log index of the view.
    #[schema(value_type = u64)]
    pub index: Index,
    /// In order of id.
    pub members: Vec<MemberView>,
    /// The number of members that may fail before the control plane or the storage group loses its quorum.
    pub tolerates: usize,
    /// The voters that do not respond or do not store new entries, in at least one of the two groups.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unavailable: Vec<String>,
    /// Whether the storage group has no leader although the control plane has a leader.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stores_lack_leader: bool,
    /// Whether `shoal node autoscale` runs, so that missing machines may come.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_node_autoscaler: bool,
    /// Absent while all servers are in one zone, or there is no leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub survival: Option<SurvivalView>,
}

/// The regions and zones whose loss would break the quorum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct SurvivalView {
    /// The regions whose loss the cluster would not survive. Servers without a region form one with the empty name.
    pub fatal_regions: Vec<String>,
    /// The same for zones.
    pub fatal_zones: Vec<String>,
    /// Whether `shoal member spread` would improve fault tolerance.
    pub can_spread: bool,
    /// The voters of the storage group do not match the voters of the control plane yet.
    #[serde(default)]
    pub stores_are_moving: bool,
}

/// A member of the group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberView {
    /// Its id.
    #[schema(value_type = u64)]
    pub id: NodeId,
    /// Its node's name.
    pub name: String,
    /// Whether it is a voter.
    pub role: MemberRole,
    /// Whether it is the leader.
    pub leader: bool,
    /// Its peer address.
    pub address: String,
    /// Empty if it has none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub region: String,
    /// Empty if it has none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub zone: String,
    /// Missing log entries. Only the leader knows them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub behind: Option<u64>,
    /// Milliseconds since the last contact. Only the leader knows them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub heard: Option<Millis>,
}

/// The role of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub enum MemberRole {
    /// Has a vote.
    Voter,
    /// Replicates without a vote.
    Learner,
}

/// The result of a membership change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberAnswer {
    /// The node.
    pub node: String,
    /// One sentence.
    pub message: String,
}

/// `POST /v1/leader`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TransferRequest {
    /// The new leader. Default: the most up-to-date member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
}

/// The role that a join token allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub enum JoinRole {
    /// Servers, which have the state and the cluster key.
    Server,
    /// Workers, which run guests.
    Worker,
}

/// `POST /v1/join-tokens`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct JoinTokenRequest {
    /// The allowed role.
    pub role: JoinRole,
    /// The lifetime in milliseconds.
    #[schema(value_type = u64)]
    pub ttl: Millis,
    /// The number of joins. Absent: unlimited until it expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uses: Option<u32>,
    /// A note for users.
    #[serde(default)]
    pub note: String,
}

/// A new join token. The secret is returned only here.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct NewJoinToken {
    /// The complete token.
    pub token: String,
    /// The id for a revocation.
    pub id: String,
    /// Its expiry.
    #[schema(value_type = String, format = DateTime)]
    pub expires_at: Time,
    /// The command that joins a machine; empty if this server advertises no address.
    pub command: String,
}

impl std::fmt::Debug for NewJoinToken {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("NewJoinToken").field("id", &self.id).field("expires_at", &self.expires_at).finish_non_exhaustive()
    }
}

/// A join token without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct JoinTokenView {
    /// Its id.
    pub id: String,
    /// The allowed role.
    pub role: JoinRole,
    /// Its expiry.
    #[schema(value_type = String, format = DateTime)]
    pub expires_at: Time,
    /// The remaining joins. Absent: unlimited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uses_left: Option<u32>,
    /// The caller who created it.
    pub by: String,
    /// A note for users.
    pub note: String,
}

/// The role of an API token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub enum ApiRole {
    /// Read only.
    Viewer,
    /// Read and deploy, in its namespace if it has one.
    Deployer,
    /// Full access.
    Admin,
}

/// `POST /v1/tokens`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ApiTokenRequest {
    /// Its name in the audit log.
    pub name: String,
    /// The role.
    pub role: ApiRole,
    /// The only namespace it is valid for. Absent: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub namespace: Option<Name>,
    /// The lifetime in milliseconds.
    #[schema(value_type = u64)]
    pub ttl: Millis,
}

/// A new API token. The secret is returned only here.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct NewApiToken {
    /// The complete token.
    pub token: String,
    /// The id for a revocation.
    pub id: String,
    /// Its expiry.
    #[schema(value_type = String, format = DateTime)]
    pub expires_at: Time,
    /// The command that logs in from another machine.
    pub command: String,
}

impl std::fmt::Debug for NewApiToken {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("NewApiToken").field("id", &self.id).field("expires_at", &self.expires_at).finish_non_exhaustive()
    }
}

/// An API token without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ApiTokenView {
    /// Its id.
    pub id: String,
    /// Its name in the audit log.
    pub name: String,
    /// The role.
    pub role: ApiRole,
    /// The only namespace it is valid for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub namespace: Option<Name>,
    /// Its expiry.
    #[schema(value_type = String, format = DateTime)]
    pub expires_at: Time,
    /// The caller who created it.
    pub by: String,
}

/// `GET /v1/whoami`: the authenticated caller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Principal {
    /// The name in the audit log.
    pub name: String,
    /// The role.
    pub role: ApiRole,
    /// The only accessible namespace. Absent: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub namespace: Option<Name>,
}

/// An entry of the audit log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuditView {
    /// Starts at 1.
    pub sequence: u64,
    /// The time of the entry.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    /// The caller and its address.
    pub by: String,
    /// The id of the token. Names of tokens are not unique.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// The action: `deploy`, `delete`, `join-token create`.
    pub verb: String,
    /// The object of the action.
    pub object: String,
    /// `done`, the error message, or `begun`: an action outside the log is recorded before it starts.
    pub outcome: String,
}

/// The query of `GET /v1/snapshot`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SnapshotQuery {
    /// Include the artifacts of all apps.
    #[serde(default)]
    pub artifacts: bool,
    /// Include the cluster key. Only for the owner of a server's machine.
    #[serde(default)]
    pub keys: bool,
}

/// The query of `GET /v1/audit`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AuditQuery {
    /// Only entries after this sequence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<u64>,
}
