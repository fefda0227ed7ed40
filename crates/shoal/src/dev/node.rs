//! The settings of a node that runs alone on a developer's machine.

use std::{net::SocketAddr, path::PathBuf};

use cli::session;
use supervisor::{LogFormat, LogOptions, NodeAttributes, NodeKind, Profile, RetentionOptions, ServerOptions};

/// Nothing in them comes from the environment.
pub fn local_options(data_directory: PathBuf, api: SocketAddr, http: SocketAddr, log_filter: String) -> ServerOptions {
    ServerOptions {
        kind: NodeKind::Both,
        is_development: true,
        public_localhost: false,
        join: None,
        form: None,
        peer: None,
        mesh: None,
        attributes: NodeAttributes::default(),
        profile: Profile::default(),
        data_directory,
        name: session::host_name(),
        api,
        http: Some(http),
        https: None,
        advertise_https: None,
        certificate_directory: None,
        token: None,
        token_file: None,
        metrics: None,
        ready_file: None,
        trusted_proxies: Vec::new(),
        guest_log: worker::LogRate::standard(),
        otlp: worker::OtlpSettings::default(),
        retention: RetentionOptions::default(),
        log: LogOptions { format: LogFormat::Text, filter: Some(log_filter) },
    }
}
