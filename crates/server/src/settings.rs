//! The configuration of a control plane: settings as text, and open sockets.

use std::{
    net::TcpListener,
    os::unix::net::{UnixListener, UnixStream},
    path::PathBuf,
};

use api::peer::Introduction;
use bootstrap::founding::latency_check::Profile;
use model::id::NodeId;
use serde::{Deserialize, Serialize};
use transport::ClusterId;

/// The settings that the supervisor passes as text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Settings {
    /// The node's name.
    pub node: String,
    /// Its id.
    pub node_id: NodeId,
    /// Its cluster.
    pub cluster: ClusterId,
    /// The id of the server group: the cluster id, or another one after the group was created anew.
    pub group: ClusterId,
    /// The key digest of the local worker, if there is one.
    #[serde(default)]
    pub worker_key: Option<model::id::Digest>,
    /// The facts that this node reports to others.
    pub introduction: Introduction,
    /// Whether the resources in `introduction` describe this machine, and follow its changes.
    pub watches_machine: bool,
    /// The election timeouts.
    pub profile: Profile,
    /// The data directory as this process sees it.
    pub data: PathBuf,
    /// The port of the gateway, for URLs in responses.
    pub gateway_port: u16,
    /// The HTTPS port of the gateway, if it serves TLS.
    #[serde(default)]
    pub https_port: Option<u16>,
    /// Whether other machines reach the gateway, and it refuses them its `localhost` routes.
    pub has_remote_clients: bool,
    /// Further host names under which the API is served, besides loopback and its own address.
    #[serde(default)]
    pub allowed_hosts: Vec<String>,
    /// Bytes of artifacts above which unreferenced ones are deleted.
    pub artifact_bytes_max: u64,
    /// False for `shoal dev`, whose hosts no issuer can reach.
    #[serde(default = "orders_certificates")]
    pub orders_certificates: bool,
    /// The process id of the supervisor, for metrics.
    pub supervisor_pid: u32,
}

fn orders_certificates() -> bool {
    true
}

impl Settings {
    /// The directory of this server's certificate and its key.
    pub(crate) fn identity_directory(&self) -> PathBuf {
        self.data.join("control/identity")
    }

    /// The capacity of this machine: 90 % of its memory in bytes (the rest is for our processes) and its processors in thousandths.
    pub fn machine_resources() -> (u64, u32) {
        let memory = procfs::available_memory_bytes() / 10 * 9;
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        (memory, u32::try_from(cores.saturating_mul(1_000)).unwrap_or(u32::MAX))
    }
}

/// Settings and sockets of a control plane.
#[derive(Debug)]
pub struct Config {
    /// The settings.
    pub settings: Settings,
    /// The API over TCP.
    pub api: TcpListener,
    /// The API on a Unix socket.
    pub api_socket: UnixListener,
    /// The socket for the local worker.
    pub control: UnixListener,
    /// The port for other nodes.
    pub peer: Option<TcpListener>,
    /// The port for Prometheus.
    pub metrics: Option<TcpListener>,
    /// Connected to the supervisor; closed when the supervisor exits.
    pub supervisor_link: UnixStream,
}
