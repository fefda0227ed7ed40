//! The state of one node in its supervisor: directory, sockets, options. Immutable after the start.

use std::{
    io,
    net::{SocketAddr, TcpListener},
    path::Path,
    sync::{Arc, OnceLock},
    time::Instant,
};

use antidote::{Mutex, MutexGuard};
use bootstrap::formation::with_port;
use certificates::CertificateStore;
use runtime::code_store::CodeStore;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::{
    code_directory::{CodeDirectory, CodeLimits},
    data_directory::{self, DataDirectory},
    membership::enrollment::Enrollment,
    operation::Operation,
    options::{NodeKind, ReadyInfo, ServerOptions},
    ready_file,
    sandbox_process::{self, UserId},
    secret_handoff::SecretHandoffStore,
    sockets::Sockets,
    start_error::StartError,
    system_limits,
};

/// A node before its first child starts.
#[derive(Debug)]
pub struct Node {
    pub options: ServerOptions,
    pub directory: DataDirectory,
    pub sockets: Sockets,
    /// The user id of the worker, if it has its own.
    pub worker_user: Option<UserId>,
    /// The certificates of the certificate directory, if there is one; those of routes come with the assignment.
    pub certificates: Option<Arc<CertificateStore>>,
    /// One permit for each concurrent compile process: one per core.
    pub compiles: Semaphore,
    /// The membership of the node, once it has one.
    pub enrolled: OnceLock<Enrollment>,
    /// The secret values of the last worker.
    pub secrets: SecretHandoffStore,
    /// Cancelled when the node begins to stop, before any child is stopped.
    pub stopping: CancellationToken,
    pub crashes: tokio::sync::watch::Sender<crate::crash_loop::Crashes>,
    code: Mutex<CodeDirectory>,
}

impl Node {
    /// Locks the directory and binds the sockets: all checks that may reject the options.
    pub fn prepare(options: ServerOptions) -> Result<Self, StartError> {
        system_limits::disable_core_dumps();
        system_limits::set_non_dumpable();
        for text in &options.trusted_proxies {
            text.parse::<gateway::Cidr>().map_err(|_| StartError::Network { text: text.clone() })?;
        }
        check_hosts(&options)?;
        let certificates = options.certificate_directory.clone().map(CertificateStore::open).transpose()?.map(Arc::new);
        let named = [&options.certificate_directory, &options.token_file, &options.ready_file];
        data_directory::reject_foreign(&options.data_directory, named.into_iter().flatten())?;
        let directory = DataDirectory::open(&options.data_directory, options.join.as_ref().map(|_| Operation::Join))?;
        // Only a server needs disk space, for its log.
        if options.kind.has_control_plane()
            && let Err(full) = data_directory::check_space(&directory.path)
        {
            // `shoal dev` has no peer port; its user sees the error.
            if !serves_with_full_disk(&full, options.kind, options.peer.is_some() && Enrollment::read(&directory.path)?.is_some()) {
                return Err(full);
            }
            tracing::warn!(error.code = full.code().map(model::Code::as_str), error = %full, "the disk is too full for the log; the gateway serves its last assignment");
        }
        if let Some(path) = &options.ready_file {
            // The file is of the last run, and other programs wait for the new one.
            ready_file::remove(path).map_err(|source| StartError::File { attempt: "remove", path: path.clone(), source })?;
        }
        system_limits::prepare()?;
        let mut worker_user = sandbox_process::worker_user();
        if let Err(error) = directory.create_layout(worker_user) {
            // Only when the file system has no owners: after any other error, possibly caused by a compromised worker,
            // the next one must not run as root.
            let Some(user) = worker_user.take().filter(|_| error.is_chown_unsupported()) else { return Err(error) };
            tracing::warn!(error = %error, user.id = user.0, "this file system has no file owners; the worker runs without its own user id");
            directory.create_layout(None)?;
        }
        let sockets = Sockets::bind(&options, &directory.path, worker_user)?;
        let store = CodeStore::new(directory.path.join("code"));
        let code = CodeDirectory::new(store, CodeLimits::of(options.retention.code_bytes_max), Instant::now());
        let node = Self {
            options,
            directory,
            sockets,
            worker_user,
            certificates,
            compiles: Semaphore::new(crate::compile_memory::compilers_max()),
            enrolled: OnceLock::new(),
            secrets: SecretHandoffStore::default(),
            stopping: CancellationToken::new(),
            crashes: Default::default(),
            code: Mutex::new(code),
        };
        node.block_new_gateway();
        Ok(node)
    }

    /// Drops connections to the gateway of a node without an assignment: a load balancer that probes its port would
    /// send traffic. The worker opens the gateway.
    pub fn block_new_gateway(&self) {
        if worker::Directories::new(&self.directory.path).assignment().exists() {
            return;
        }
        for listener in self.sockets.gateway() {
            if let Err(error) = worker::listener_gate::block_connections(listener) {
                tracing::warn!(error = %error, "cannot block the gateway's port before the node serves; clients wait there");
            }
        }
    }

    /// Makes the node a member. It keeps the name with which it joined, whatever the host name or `--name` is now.
    pub fn set_enrollment(&mut self, enrollment: Enrollment) {
        if self.options.name != enrollment.name {
            tracing::warn!(
                name = enrollment.name,
                requested = self.options.name,
                help = "to rename a node, remove it from the cluster and join again with an empty data directory",
                "this node keeps the name with which it joined"
            );
            self.options.name.clone_from(&enrollment.name);
        }
        self.enrolled.set(enrollment).expect("a node enrolls once");
    }

    /// The membership of the node.
    ///
    /// # Panics
    /// The node is no member yet; no child starts before.
    pub fn enrollment(&self) -> &Enrollment {
        self.enrolled.get().expect("a node is a member before its first child starts")
    }

    /// The code directory; the lock is held for one directory scan at most.
    pub fn code(&self) -> MutexGuard<'_, CodeDirectory> {
        self.code.lock()
    }

    /// The content of the ready file, without join tokens.
    pub fn ready(&self) -> io::Result<ReadyInfo> {
        let at = |scheme: &str, listener: &TcpListener| Ok::<_, io::Error>(format!("{scheme}{}", listener.local_addr()?));
        let url = |scheme: &str, listener: Option<&TcpListener>| listener.map(|listener| at(scheme, listener)).transpose();
        let control_plane = self.sockets.control_plane.as_ref();
        let worker = self.sockets.worker.as_ref();
        let scheme = if self.options.api.ip().is_loopback() { "http://" } else { "https://" };
        let metrics = url("http://", self.sockets.metrics.as_ref())?;
        Ok(ReadyInfo {
            api: url(scheme, control_plane.map(|sockets| &sockets.api))?,
            http: url("http://", worker.and_then(|sockets| sockets.http.as_ref()))?,
            https: url("https://", worker.and_then(|sockets| sockets.https.as_ref()))?,
            metrics: metrics.map(|url| format!("{url}/metrics")),
            peer: url("", control_plane.and_then(|sockets| sockets.peer.as_ref()))?,
            mesh: url("", worker.and_then(|sockets| sockets.mesh.as_ref()))?,
            node: self.options.name.clone(),
            api_socket: control_plane.map(|_| self.directory.path.join("api.sock")),
            join: None,
            join_command: None,
        })
    }

    /// The data directory as children see it: their current directory.
    pub fn child_data_directory() -> &'static Path {
        Path::new(".")
    }
}

/// Rejects hosts that no attempt to connect can reach.
fn check_hosts(options: &ServerOptions) -> Result<(), StartError> {
    let attributes = &options.attributes;
    let advertised = [&attributes.advertise_peer, &attributes.advertise_mesh, &attributes.advertise_api];
    // An empty environment variable has never kept a single server from starting.
    let advertised = advertised.into_iter().flatten().filter(|text| !text.is_empty()).map(|text| ("--advertise", text));
    let join = options.join.iter().map(|join| ("--join", &join.address));
    match join.chain(advertised).find(|(_, text)| !is_host(text)) {
        Some((flag, text)) => Err(StartError::Host { flag, text: text.clone() }),
        None => Ok(()),
    }
}

/// Whether `text` is `HOST` or `HOST:PORT`.
fn is_host(text: &str) -> bool {
    let address = with_port(text);
    let host = address.rsplit_once(':').map_or("", |(host, _)| host);
    let is_name = !host.is_empty() && host.chars().all(|letter| letter.is_alphanumeric() || matches!(letter, '-' | '.' | '_'));
    is_name || address.parse::<SocketAddr>().is_ok()
}

/// Whether a node starts with a full disk: it must have a worker that `served_before`. Its control plane then rejects
/// writes.
fn serves_with_full_disk(error: &StartError, part: NodeKind, served_before: bool) -> bool {
    matches!(error, StartError::DiskFull { .. }) && part.has_worker() && served_before
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_has_a_valid_port_or_none() {
        for valid in ["a.example", "10.0.0.1:7071", "[fd00::1]", "[fd00::1]:7071"] {
            assert!(is_host(valid), "{valid}");
        }
        for invalid in ["", "127.0.0.1:1x", "a.example:70710", "fd00::1", "a b", "a/b"] {
            assert!(!is_host(invalid), "{invalid}");
        }
    }

    #[test]
    fn full_disk_keeps_existing_gateway_serving() {
        let full = StartError::DiskFull { path: "/data".into(), free_bytes: 3 };
        let unreadable = StartError::File { attempt: "measure", path: "/data".into(), source: io::ErrorKind::NotFound.into() };
        for (error, part, served_before, expected) in [
            (&full, NodeKind::Both, true, true),
            (&full, NodeKind::Both, false, false),
            (&full, NodeKind::ControlPlane, true, false),
            (&unreadable, NodeKind::Both, true, false),
        ] {
            assert_eq!(serves_with_full_disk(error, part, served_before), expected, "{error} {part:?} {served_before}");
        }
    }
}
