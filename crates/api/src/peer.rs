//! Messages between control planes, and with a joining node, on the peer port.
//!
//! A joining node authenticates the server before it sends anything: its token contains the digest of the cluster's
//! authority.

use std::net::IpAddr;

use model::id::{Digest, Index, NodeId};
use serde::{Deserialize, Serialize};
use transport::AuthorityList;

/// `POST` [`JoinRequest`] without a certificate; answers [`JoinAnswer`].
pub const JOIN_PATH: &str = "/peer/v1/join";
/// `POST` [`RenewRequest`] by any node; answers [`Certified`].
pub const RENEW_PATH: &str = "/peer/v1/renew";
/// `POST`, a consensus message between servers.
pub const CONSENSUS_PATH: &str = "/peer/v1/consensus";
/// A consensus message of the storage group.
pub const STORAGE_CONSENSUS_PATH: &str = "/peer/v1/storage/consensus";
/// A batch of writes for the leader of the storage group.
pub const STORAGE_PROPOSE_PATH: &str = "/peer/v1/storage/propose";
/// A pull of messages for the leader of the storage group.
pub const STORAGE_PULL_PATH: &str = "/peer/v1/storage/pull";
/// A watch of idle consumers for the leader of the storage group.
pub const STORAGE_WATCH_PATH: &str = "/peer/v1/storage/watch-messages";
/// Removes a server from the storage group, at its leader.
pub const STORAGE_REMOVE_PATH: &str = "/peer/v1/storage/remove";
/// Makes another server lead the storage group, at its leader.
pub const STORAGE_TRANSFER_PATH: &str = "/peer/v1/storage/transfer";
/// `GET`, the cluster key, for servers only: 32 bytes.
pub const CLUSTER_KEY_PATH: &str = "/peer/v1/cluster-key";
/// `POST` [`crate::node::Report`], forwarded by the server that received it; answers 204.
pub const REPORT_PATH: &str = "/peer/v1/report";
/// `POST`, JSON of a list of [`crate::node::Report`]; answers 204. For clusters at [`crate::pace::Pace::Slow`].
pub const REPORTS_PATH: &str = "/peer/v1/reports";

/// `POST`, JSON of a list of [`crate::node::UnchangedReport`]; answers the nodes whose complete report the server needs.
pub const UNCHANGED_PATH: &str = "/peer/v1/unchanged";
/// `POST`, JSON list of [`crate::load::LoadReport`], forwarded to every other server, also when it is empty.
pub const LOADS_PATH: &str = "/peer/v1/loads";
/// `GET`, followed by `/DIGEST`: the bytes of the artifact, for servers. `POST`: fetch it from the caller, and answer
/// when it is on disk.
pub const ARTIFACTS_PATH: &str = "/peer/v1/artifacts";
/// The prefix of public API paths for requests that a server forwards to the leader.
pub const FORWARD_PATH: &str = "/peer/v1/forward";
/// `POST` [`MemberRequest`]: a node updates its own data.
pub const MEMBER_PATH: &str = "/peer/v1/member";
/// `POST` [`AttestRequest`] to the leader, by a server about itself; answers 204.
pub const ATTEST_PATH: &str = "/peer/v1/attest";

/// `POST` [`StandingRequest`]; answers [`StandingAnswer`], also without a certificate. Sent by a server before it
/// starts and by every running node.
pub const STANDING_PATH: &str = "/peer/v1/standing";

/// `POST` [`FormRequest`] to a machine without a cluster, with a proof of the shared formation token in
/// [`PROOF_HEADER`]; answers [`FormAnswer`] with its own proof. A server of a cluster answers E0621.
pub const FORM_PATH: &str = "/peer/v1/form";
/// Proves that the sender of a [`FORM_PATH`] message has the formation token.
pub const PROOF_HEADER: &str = "x-shoal-proof";

/// The idempotency key of a change. A repeated change returns the first result.
pub const IDEMPOTENCY_HEADER: &str = "idempotency-key";

/// The authenticated caller of a forwarded request, as JSON.
pub const PRINCIPAL_HEADER: &str = "x-shoal-principal";
/// The remaining time of a forwarded request in milliseconds.
pub const DEADLINE_HEADER: &str = "x-shoal-deadline";

/// The role of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum NodeRole {
    /// Runs a control plane.
    Server,
    /// Runs a gateway and sandboxes.
    Worker,
}

/// A join request.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct JoinRequest {
    /// The complete token.
    pub token: String,
    /// The facts about the node.
    pub node: Introduction,
    /// One certificate request per role.
    pub requests: Vec<CertificateRequest>,
    /// The node to replace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<String>,
    /// The remote address of the node, if it is not on the same machine as the server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<IpAddr>,
}

impl std::fmt::Debug for JoinRequest {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("JoinRequest").field("node", &self.node).finish_non_exhaustive()
    }
}

/// The facts that a node reports about itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Introduction {
    /// Unique in the cluster.
    pub name: String,
    /// `HOST:PORT` for other control planes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer: Option<String>,
    /// `HOST:PORT` of its worker for control planes and gateways.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mesh: Option<String>,
    /// `HOST:PORT` for API clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api: Option<String>,
    /// Its zone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// Its region.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// Labels for node selectors.
    #[serde(default)]
    pub labels: std::collections::BTreeMap<String, String>,
    /// Memory in bytes that the scheduler may book.
    pub memory_bytes: u64,
    /// CPU in thousandths of a core that the scheduler may book.
    pub cpu_millis: u32,
    /// The version of its program.
    #[serde(default)]
    pub release: String,
    /// The newest command schema that it reads.
    #[serde(default = "first_schema")]
    pub schema: u32,
}

/// The schema of nodes that do not report one.
fn first_schema() -> u32 {
    1
}

/// A certificate request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CertificateRequest {
    /// The role.
    pub role: NodeRole,
    /// PKCS#10, DER.
    pub request: Vec<u8>,
}

/// An issued certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Certified {
    /// The role.
    pub role: NodeRole,
    /// X.509, DER.
    pub certificate: Vec<u8>,
    /// The trusted authorities, after the first rotation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authorities: Option<AuthorityList>,
}

/// The response to a successful join.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct JoinAnswer {
    /// The cluster id.
    pub cluster: String,
    /// The Raft group. Each recovery creates a new one.
    pub group: String,
    /// The id of the node.
    pub node: NodeId,
    /// One per request.
    pub certificates: Vec<Certified>,
    /// The peer addresses of all servers.
    pub servers: Vec<ServerAddress>,
    /// The trusted authorities, after the first rotation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authorities: Option<AuthorityList>,
}

/// The peer address of a server.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServerAddress {
    /// The node id.
    pub node: NodeId,
    /// `HOST:PORT` of its peer port.
    pub peer: String,
}

/// The known servers, as a node without a control plane stores them for its next start.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServerList {
    /// The log index of the list.
    pub index: u64,
    /// The servers.
    pub servers: Vec<ServerAddress>,
}

/// A node queries its own status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StandingRequest {
    /// The node id.
    pub node: NodeId,
    /// The digest of one of its keys.
    pub key: Digest,
}

/// The status of a node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StandingAnswer {
    /// The Raft group of the answering server.
    pub group: String,
    /// The last applied index. Without a certificate: only precise enough to show whether the node's join is applied.
    pub index: u64,
    /// Whether the cluster has this node with this key.
    pub listed: bool,
    /// The last index that the node is known to have acknowledged in the control plane's log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acknowledged: Option<u64>,
    /// The same for the log of Stores and Queues.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<StorageStanding>,
    /// A random number that distinguishes the answering process from a clone of its server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub process: Option<u64>,
}

/// What a server has acknowledged in the storage group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageStanding {
    /// The generation of the group.
    pub generation: model::id::Index,
    /// The index of the last acknowledged entry.
    pub acknowledged: u64,
}

/// Requests a new certificate for the same key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RenewRequest {
    /// The certificate request.
    pub request: CertificateRequest,
    /// The node, if a server forwards the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeId>,
}

/// An update from a node about itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum MemberRequest {
    /// Its facts have changed.
    Introduce {
        /// The node.
        node: NodeId,
        /// All facts.
        introduction: Introduction,
    },
    /// A server has completed a step of an authority rotation.
    Confirm {
        /// The node.
        node: NodeId,
        /// The first entry of the rotation.
        rotation: Index,
        /// The completed phase.
        phase: RotationPhase,
    },
    /// Records in the audit log that the owner of this server is about to read the cluster key.
    GiveKey,
}

/// The phase of a CA rotation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub enum RotationPhase {
    /// Both CAs are trusted, and the old CA signs. Nodes load the new CA.
    Learning,
    /// Both CAs are trusted, and the new CA signs. Nodes renew their certificates.
    Renewing,
}

/// The state hash of a server at a checkpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AttestRequest {
    /// The checkpoint.
    pub index: Index,
    /// Hexadecimal.
    pub hash: String,
}

/// A request between machines that form a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FormRequest {
    /// Random, so that a response cannot be replayed.
    pub nonce: String,
    /// The digest of the cluster's authority to bind to, permanently. Absent: only query the status.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bind: Option<String>,
    /// The status of the sender.
    pub own: FormAnswer,
}

/// The status of a machine that forms a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FormAnswer {
    /// Random id of the process. A machine detects its own addresses by it.
    pub run: String,
    /// Its name.
    pub name: String,
    /// Its peer list, including itself, in order.
    pub peers: Vec<String>,
    /// Its address in `peers`, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub is: Option<String>,
    /// The digest of the authority of the cluster it is bound to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bound: Option<String>,
}
