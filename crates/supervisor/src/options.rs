//! The options of a node, and the information that it publishes when it is ready.

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf, time::Duration};

use serde::Serialize;

use super::limits::CODE_DIRECTORY_BYTES_MAX;

/// The processes of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeKind {
    /// Control plane, gateway and sandboxes.
    Both,
    /// A control plane that runs no guest.
    ControlPlane,
    /// Gateway and sandboxes for a control plane elsewhere.
    Worker,
}

impl NodeKind {
    /// Whether it has a control plane.
    pub fn has_control_plane(self) -> bool {
        self != Self::Worker
    }

    /// Whether it has a gateway and sandboxes.
    pub fn has_worker(self) -> bool {
        self != Self::ControlPlane
    }
}

/// How a node joins an existing cluster.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinOptions {
    /// The peer address of any server (`HOST:PORT`).
    pub address: String,
    /// The join token; not needed by a member of the cluster.
    pub token: Option<String>,
    /// The node that this one replaces.
    pub replaces: Option<String>,
}

impl std::fmt::Debug for JoinOptions {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("JoinOptions").field("address", &self.address).field("replaces", &self.replaces).finish_non_exhaustive()
    }
}

/// How machines with empty data directories form a cluster. Ignored when the data directory belongs to a cluster.
#[derive(Clone, PartialEq, Eq)]
pub struct FormOptions {
    /// All nodes, including this one.
    pub peers: bootstrap::formation::PeerList,
    /// The formation token, the same on all nodes.
    pub token: Option<String>,
}

impl std::fmt::Debug for FormOptions {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("FormOptions").field("peers", &self.peers).finish_non_exhaustive()
    }
}

/// Attributes of a node for scheduling, and its advertised addresses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeAttributes {
    /// Its zone, the unit of failure.
    pub zone: Option<String>,
    /// Its region.
    pub region: Option<String>,
    /// Labels for node selectors.
    pub labels: BTreeMap<String, String>,
    /// `HOST` or `HOST:PORT` under which others reach its peer port [the source address of the join].
    pub advertise_peer: Option<String>,
    /// The same for its mesh port.
    pub advertise_mesh: Option<String>,
    /// The same for its API.
    pub advertise_api: Option<String>,
}

/// The options of `shoal server`, `shoal worker` and `shoal dev`, from flags, environment and configuration.
#[derive(Debug, Clone)]
pub struct ServerOptions {
    /// Its processes.
    pub kind: NodeKind,
    /// For `shoal dev`, which orders no certificates, and serves routes with `tls` over plain HTTP if it must.
    pub is_development: bool,
    /// Whether `localhost` routes answer other machines.
    pub public_localhost: bool,
    /// The cluster that it joins; without one it founds its own.
    pub join: Option<JoinOptions>,
    /// The nodes with which it forms a cluster, in place of joining or founding one.
    pub form: Option<FormOptions>,
    /// The address for other nodes; none when no node may join (`shoal dev`).
    pub peer: Option<SocketAddr>,
    /// The address of its worker for other nodes; none as above.
    pub mesh: Option<SocketAddr>,
    /// Zone, labels, advertised addresses.
    pub attributes: NodeAttributes,
    /// The network profile, which sets the election timeouts.
    pub profile: bootstrap::founding::latency_check::Profile,
    /// The data directory; created when it is missing.
    pub data_directory: PathBuf,
    /// The node's name, unique in the cluster.
    pub name: String,
    /// The address of the API [127.0.0.1:7070]; other than on loopback it needs TLS and tokens. Port 0 selects a free
    /// one.
    pub api: SocketAddr,
    /// The address of the gateway [0.0.0.0:8080, `shoal dev` 127.0.0.1:8080]. Port 0 selects a free one. `None` for a
    /// worker without ingress.
    pub http: Option<SocketAddr>,
    /// The address of the gateway for HTTPS, if any [with a certificate directory 0.0.0.0:8443, `shoal dev`
    /// 127.0.0.1:8443]. Port 0 selects a free one.
    pub https: Option<SocketAddr>,
    /// The HTTPS port for clients, when a proxy or a port mapping is in front.
    pub advertise_https: Option<u16>,
    /// The directory of certificates and keys, besides those in Secrets; only the supervisor reads it.
    pub certificate_directory: Option<PathBuf>,
    /// The join token or formation token, also without `join` and `form`.
    pub token: Option<String>,
    /// The file of the token, which may lie in the data directory. It is not read again.
    pub token_file: Option<PathBuf>,
    /// The address for Prometheus metrics, if any.
    pub metrics: Option<SocketAddr>,
    /// Written once as JSON (mode 0600) when the node is ready.
    pub ready_file: Option<PathBuf>,
    /// Networks (`10.0.0.0/8`) whose forwarding headers the gateway trusts.
    pub trusted_proxies: Vec<String>,
    /// The rate limit for the log of one component.
    pub guest_log: worker::LogRate,
    /// Where traces and logs are sent.
    pub otlp: worker::OtlpSettings,
    /// Limits for caches in memory and on disk.
    pub retention: RetentionOptions,
    /// Logging of the node's processes.
    pub log: LogOptions,
}

/// Limits for caches in memory and on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetentionOptions {
    /// Idle time after which code is unloaded from memory; zero keeps it loaded.
    pub unload_after: Duration,
    /// Size of the compiled code on disk in bytes beyond which unneeded code is evicted.
    pub code_bytes_max: u64,
    /// Size of the artifacts on disk in bytes beyond which artifacts without a kept revision are evicted.
    pub artifact_bytes_max: u64,
}

impl Default for RetentionOptions {
    fn default() -> Self {
        Self {
            unload_after: worker::UNLOAD_AFTER,
            code_bytes_max: CODE_DIRECTORY_BYTES_MAX,
            artifact_bytes_max: server::ARTIFACTS_BYTES_MAX,
        }
    }
}

/// Logging of a process to stderr.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LogOptions {
    /// Text or JSON.
    pub format: LogFormat,
    /// A `tracing` filter such as `info,worker=debug`; `SHOAL_LOG` and then `info` when absent.
    pub filter: Option<String>,
}

/// The format of log lines.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, serde::Deserialize, clap::ValueEnum)]
#[serde(rename_all = "camelCase")]
pub enum LogFormat {
    /// One readable line per event; colored on a terminal.
    #[default]
    Text,
    /// One JSON object per event.
    Json,
}

/// The addresses of a ready node, as written to the ready file. Missing ones are omitted.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ReadyInfo {
    /// Base URL of the API.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub api: Option<String>,
    /// Base URL of the gateway.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http: Option<String>,
    /// Base URL of the gateway over TLS.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub https: Option<String>,
    /// URL of the metrics.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metrics: Option<String>,
    /// `HOST:PORT` where other nodes join.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<String>,
    /// `HOST:PORT` of its worker for other nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mesh: Option<String>,
    /// The node's name.
    pub node: String,
    /// The Unix socket of the API, which the CLI on the node uses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub api_socket: Option<PathBuf>,
    /// Join tokens, on the first start of a new cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub join: Option<JoinTokens>,
    /// The commands that use them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub join_command: Option<JoinTokens>,
}

/// A token or command for each kind of node.
#[derive(Clone, PartialEq, Eq, Serialize)]
pub struct JoinTokens {
    /// For servers.
    pub server: String,
    /// For workers.
    pub worker: String,
}

impl std::fmt::Debug for JoinTokens {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("JoinTokens")
    }
}

/// The hidden subcommands of the child processes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::Subcommand)]
pub enum InternalCommand {
    /// Raft, API and scheduler of a node.
    ControlPlane,
    /// Gateway and sandboxes of a node.
    Worker,
    /// Compiles one artifact.
    Compile,
}
