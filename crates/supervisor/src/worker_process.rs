//! The worker process: takes over the sockets of the supervisor, drops its privileges and runs the worker.

use std::process::ExitCode;

use api::peer::Introduction;
use serde::{Deserialize, Serialize};

use super::{
    addresses, capabilities, child_main, exit_watch, heap,
    node::Node,
    options::LogOptions,
    sandbox_process::{self, Hardening, UserId},
    sockets::InheritedDescriptors,
};

/// The configuration of a worker process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct WorkerConfig {
    pub settings: worker::Settings,
    /// The user id to change to.
    pub user: Option<UserId>,
    pub log: LogOptions,
}

impl WorkerConfig {
    pub fn of(node: &Node) -> Self {
        let settings = worker::Settings {
            node: node.options.name.clone(),
            servers: if node.options.kind.has_control_plane() { Vec::new() } else { node.enrollment().server_addresses(&node.options) },
            introduction: (!node.options.kind.has_control_plane())
                .then(|| addresses::introduction(node, &addresses::of_member(node.enrollment()))),
            data: Node::child_data_directory().to_owned(),
            trusted_proxies: node.options.trusted_proxies.clone(),
            cluster_sockets: node.sockets.gateway_addresses(),
            closed_ports: node.sockets.closed_ports(),
            closed: closed(node),
            privacy_exceptions: worker::PrivacyExceptions {
                public_localhost: node.options.public_localhost,
                plain_http: node.options.is_development,
            },
            advertise_https: node.options.advertise_https,
            guest_log: node.options.guest_log,
            otlp: node.options.otlp.clone(),
            drain_max: worker::INSTANCE_DRAIN_MAX,
            unload_after: node.options.retention.unload_after,
            crash_loop: node.crashes.borrow().describe_loop(),
        };
        Self { settings, user: node.worker_user, log: node.options.log.clone() }
    }
}

/// The addresses of the cluster beyond the sockets of this machine: the advertised addresses of this node, and the
/// servers at the time of its join.
fn closed(node: &Node) -> Vec<String> {
    let Introduction { peer, mesh, api, .. } = addresses::introduction(node, &addresses::of_member(node.enrollment()));
    [peer, mesh, api].into_iter().flatten().chain(node.enrollment().server_addresses(&node.options)).collect()
}

/// Runs the worker until SIGTERM or until the supervisor is gone. Must be called before the process has a second
/// thread.
pub fn run(config: WorkerConfig, mut inherited: InheritedDescriptors) -> anyhow::Result<ExitCode> {
    let _children_lock = inherited.fd("children-lock")?;
    let heartbeats = inherited.unix_stream("pulse")?;
    let exit_notice = inherited.fd("ending")?;
    let config_of_worker = worker::Config {
        http: inherited.tcp_listener_if_lent("http")?,
        https: inherited.tcp_listener_if_lent("https")?,
        mesh_socket: inherited.unix_listener("mesh-socket")?,
        mesh: inherited.tcp_listener_if_lent("mesh")?,
        metrics: inherited.tcp_listener_if_lent("metrics")?,
        supervisor: inherited.unix_stream("lifeline")?,
        secret_handoff: Some(worker::secret_handoff::SecretHandoff {
            supervisor: inherited.fd("handover")?.into(),
            previous: inherited.fd("secrets").ok(),
        }),
        settings: config.settings,
        memory: procfs::MemoryGauge::open().into(),
    };
    drop(inherited);
    let mut rules = sandbox_process::worker_rules(Node::child_data_directory());
    rules.extend(sandbox_process::trust_rules(|name| std::env::var_os(name)));
    let missing = Hardening { user: config.user, rules }.apply();
    capabilities::drop_all()?;
    match missing.0.as_slice() {
        [] => tracing::debug!(user.id = config.user.map(|user| user.0), "the worker cannot reach the data of the control plane"),
        missing => tracing::warn!(
            missing = missing.join("; "),
            user.id = config.user.map(|user| user.0),
            help = "`shoal doctor` lists what this machine lacks",
            "the sandbox of the worker is weaker than it should be"
        ),
    }
    heap::prepare();
    // After the calls that need a single-threaded process.
    exit_watch::close_on_exit(exit_notice)?;
    child_main::kill_when_orphaned(&config_of_worker.supervisor)?;
    child_main::run("worker", heartbeats, |stop| worker::run(config_of_worker, stop))?;
    Ok(ExitCode::SUCCESS)
}
