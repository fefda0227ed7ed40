//! The control plane process: takes over the sockets of the supervisor and runs the server.

use std::process::ExitCode;

use serde::{Deserialize, Serialize};

use super::{
    addresses, allocator, capabilities, child_main, heap, node::Node, options::LogOptions, sockets::InheritedDescriptors, system_limits,
};

/// The configuration of a control plane process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ControlPlaneConfig {
    pub settings: server::Settings,
    pub log: LogOptions,
}

impl ControlPlaneConfig {
    pub fn of(node: &Node) -> Self {
        let enrollment = node.enrollment();
        let settings = server::Settings {
            node: node.options.name.clone(),
            node_id: enrollment.node,
            cluster: enrollment.cluster,
            group: enrollment.group(),
            worker_key: enrollment.worker_key,
            introduction: addresses::introduction(node, &addresses::of_member(enrollment)),
            watches_machine: true,
            profile: node.options.profile,
            data: Node::child_data_directory().to_owned(),
            gateway_port: node.sockets.gateway_port().or(node.options.http.map(|http| http.port())).unwrap_or_default(),
            https_port: node.sockets.https_port().map(|port| node.options.advertise_https.unwrap_or(port)),
            has_remote_clients: !node.options.public_localhost
                && node.options.http.iter().chain(&node.options.https).any(|address| !address.ip().is_loopback()),
            allowed_hosts: Vec::new(),
            orders_certificates: !node.options.is_development,
            artifact_bytes_max: node.options.retention.artifact_bytes_max,
            supervisor_pid: std::process::id(),
        };
        Self { settings, log: node.options.log.clone() }
    }
}

/// Runs the control plane until SIGTERM or until the supervisor is gone.
pub fn run(config: ControlPlaneConfig, mut inherited: InheritedDescriptors) -> anyhow::Result<ExitCode> {
    system_limits::set_non_dumpable();
    capabilities::drop_all()?;
    let _children_lock = inherited.fd("children-lock")?;
    let heartbeats = inherited.unix_stream("pulse")?;
    let config_of_server = server::Config {
        api: inherited.tcp_listener("api")?,
        api_socket: inherited.unix_listener("api-socket")?,
        control: inherited.unix_listener("control")?,
        peer: inherited.tcp_listener_if_lent("peer")?,
        metrics: inherited.tcp_listener_if_lent("metrics")?,
        supervisor_link: inherited.unix_stream("lifeline")?,
        settings: config.settings,
    };
    drop(inherited);
    heap::prepare();
    child_main::kill_when_orphaned(&config_of_server.supervisor_link)?;
    allocator::map_large_buffers();
    child_main::run("control-plane", heartbeats, |stop| server::run(config_of_server, stop))?;
    Ok(ExitCode::SUCCESS)
}
