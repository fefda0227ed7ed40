//! What a worker is started with.

use std::{
    net::{SocketAddr, TcpListener},
    os::unix::net::UnixListener,
    path::PathBuf,
    time::Duration,
};

use api::peer::Introduction;
use logs::LogRate;
use serde::{Deserialize, Serialize};

use crate::{assignment::secret_handoff::SecretHandoff, telemetry::otlp::settings::OtlpSettings};

/// What a gateway passes on although a route keeps it private.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PrivacyExceptions {
    /// Requests of other machines for `localhost` routes.
    pub public_localhost: bool,
    /// Plain HTTP for routes with `tls`, while there is no certificate or no HTTPS port.
    pub plain_http: bool,
}

/// Settings of a worker as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Settings {
    /// The node's name.
    pub node: String,
    /// Addresses of the servers at the time of the join, on a node without a control plane.
    #[serde(default)]
    pub servers: Vec<String>,
    /// Description of this node for its reports, on a node without a control plane.
    #[serde(default)]
    pub introduction: Option<Introduction>,
    /// The data directory, as this process reaches it.
    pub data: PathBuf,
    /// Networks whose forwarding headers are trusted.
    pub trusted_proxies: Vec<String>,
    /// What this gateway passes on although a route keeps it private.
    pub privacy_exceptions: PrivacyExceptions,
    /// Sockets of the gateway: guests reach them only by an egress rule that names the address. An unspecified address
    /// stands for all addresses of this machine.
    #[serde(default)]
    pub cluster_sockets: Vec<SocketAddr>,
    /// The HTTPS port for clients, when it differs from that of the listener.
    #[serde(default)]
    pub advertise_https: Option<u16>,
    /// Ports of this machine that no guest may reach: those of the cluster itself.
    #[serde(default)]
    pub closed_ports: Vec<u16>,
    /// Other addresses (`HOST:PORT`) that no guest may reach, as known at the start.
    #[serde(default)]
    pub closed: Vec<String>,
    /// The rate limit for the log of one component.
    pub guest_log: LogRate,
    /// Where traces and logs are sent.
    #[serde(default)]
    pub otlp: OtlpSettings,
    /// How long an instance that stops may finish its requests.
    pub drain_max: Duration,
    /// Code without a request for this long is unloaded; zero keeps it loaded.
    pub unload_after: Duration,
    /// How the workers before this one have ended, if they keep dying.
    #[serde(default)]
    pub crash_loop: Option<String>,
}

impl Settings {
    /// Whether the node is `shoal dev`, and answers only its developer.
    pub(crate) fn is_dev(&self) -> bool {
        self.privacy_exceptions.plain_http && !self.privacy_exceptions.public_localhost
    }
}

/// Settings, sockets and descriptors of a worker.
#[derive(Debug)]
pub struct Config {
    /// Settings as JSON.
    pub settings: Settings,
    /// The HTTP listener of the gateway; `None` on a worker without ingress.
    pub http: Option<TcpListener>,
    /// The HTTPS listener; the supervisor sends the certificates.
    pub https: Option<TcpListener>,
    /// Accepts this node's control plane.
    pub mesh_socket: UnixListener,
    /// Accepts control planes and gateways of other nodes.
    pub mesh: Option<TcpListener>,
    /// Accepts Prometheus, on a node without a control plane.
    pub metrics: Option<TcpListener>,
    /// The socket to the supervisor; it closes when the supervisor exits.
    pub supervisor: std::os::unix::net::UnixStream,
    /// Passes secret values from the previous worker to the next one.
    pub secret_handoff: Option<SecretHandoff>,
    /// Opened before the worker gives up its rights.
    pub memory: std::sync::Arc<procfs::MemoryGauge>,
}
