//! The listening sockets of a node: bound once by the supervisor, and passed to its children by name.

use std::{
    collections::BTreeMap,
    env, fs, io,
    net::{SocketAddr, TcpListener},
    os::{
        fd::{AsFd, FromRawFd, OwnedFd, RawFd},
        unix::net::{UnixListener, UnixStream},
    },
    path::Path,
};

use api::peer_credentials::ShortPath;
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};

use super::{limits::ACCEPT_QUEUE, openat, options::ServerOptions, sandbox_process::UserId, start_error::StartError};

/// The first passed descriptor, as in the protocol of systemd.
const FIRST_FD: RawFd = 3;

#[derive(Debug)]
pub struct Sockets {
    pub control_plane: Option<ControlPlaneSockets>,
    pub worker: Option<WorkerSockets>,
    /// Prometheus metrics: of the control plane if there is one, else of the worker.
    pub metrics: Option<TcpListener>,
}

/// The sockets of a control plane.
#[derive(Debug)]
pub struct ControlPlaneSockets {
    /// The API over TCP.
    pub api: TcpListener,
    /// The API for programs on this machine.
    pub api_socket: UnixListener,
    /// For this node's worker.
    pub control: UnixListener,
    /// For other nodes.
    pub peer: Option<TcpListener>,
}

/// The sockets of a worker.
#[derive(Debug)]
pub struct WorkerSockets {
    /// The gateway; `None` without ingress.
    pub http: Option<TcpListener>,
    /// The gateway over TLS.
    pub https: Option<TcpListener>,
    /// For this node's control plane.
    pub mesh_socket: UnixListener,
    /// For control planes and gateways of other nodes.
    pub mesh: Option<TcpListener>,
}

impl Sockets {
    /// Binds all sockets, or none.
    pub fn bind(options: &ServerOptions, directory: &Path, worker: Option<UserId>) -> Result<Self, StartError> {
        let if_given = |address: Option<SocketAddr>, flag| address.map(|address| bind_tcp(address, flag)).transpose();
        let control_plane = || {
            Ok::<_, StartError>(ControlPlaneSockets {
                api: bind_tcp(options.api, "--api")?,
                api_socket: bind_unix(directory, "api.sock", None)?,
                control: bind_unix(directory, "control.sock", worker)?,
                peer: if_given(options.peer, "--peer")?,
            })
        };
        let of_worker = || {
            Ok::<_, StartError>(WorkerSockets {
                http: if_given(options.http, "--http")?,
                https: if_given(options.https, "--https")?,
                mesh_socket: bind_unix(directory, "worker/mesh.sock", None)?,
                mesh: if_given(options.mesh, "--mesh")?,
            })
        };
        Ok(Self {
            control_plane: options.kind.has_control_plane().then(control_plane).transpose()?,
            worker: options.kind.has_worker().then(of_worker).transpose()?,
            metrics: if_given(options.metrics, "--metrics")?,
        })
    }

    /// The sockets of the gateway, if there is one.
    pub fn gateway(&self) -> impl Iterator<Item = &TcpListener> {
        self.worker.iter().flat_map(|sockets| sockets.http.iter().chain(&sockets.https))
    }

    /// The addresses of the gateway, which guests reach only by an explicit egress rule.
    pub fn gateway_addresses(&self) -> Vec<SocketAddr> {
        self.gateway().filter_map(|listener| listener.local_addr().ok()).collect()
    }

    /// The ports of the cluster itself, which guests must never reach.
    pub fn closed_ports(&self) -> Vec<u16> {
        let control_plane = self.control_plane.iter().flat_map(|sockets| std::iter::once(&sockets.api).chain(&sockets.peer));
        let worker = self.worker.iter().flat_map(|sockets| &sockets.mesh);
        let listeners = control_plane.chain(worker).chain(&self.metrics);
        listeners.filter_map(|listener| Some(listener.local_addr().ok()?.port())).collect()
    }

    /// The address for other nodes, if any.
    pub fn peer_address(&self) -> Option<SocketAddr> {
        self.control_plane.as_ref()?.peer.as_ref()?.local_addr().ok()
    }

    pub fn gateway_port(&self) -> Option<u16> {
        self.worker.as_ref()?.http.as_ref().and_then(|http| http.local_addr().ok()).map(|address| address.port())
    }

    pub fn https_port(&self) -> Option<u16> {
        self.worker.as_ref()?.https.as_ref().and_then(|https| https.local_addr().ok()).map(|address| address.port())
    }
}

/// Descriptors for one child, by name.
#[derive(Debug, Default)]
pub struct PassedDescriptors {
    by_name: Vec<(&'static str, OwnedFd)>,
}

impl PassedDescriptors {
    /// Adds a copy of `fd` as `name`.
    pub fn add(&mut self, name: &'static str, fd: impl AsFd) -> io::Result<()> {
        self.by_name.push((name, fd.as_fd().try_clone_to_owned()?));
        Ok(())
    }

    /// Returns the descriptors for `command_fds`, and the values of `LISTEN_FDS` and `LISTEN_FDNAMES`.
    pub fn into_mappings(self) -> (Vec<command_fds::FdMapping>, String, String) {
        let names: Vec<&str> = self.by_name.iter().map(|(name, _)| *name).collect();
        let count = names.len().to_string();
        let names = names.join(":");
        let mappings = (FIRST_FD..).zip(self.by_name).map(|(child_fd, (_, parent_fd))| command_fds::FdMapping { parent_fd, child_fd });
        (mappings.collect(), count, names)
    }
}

/// The descriptors that a child received.
#[derive(Debug)]
pub struct InheritedDescriptors {
    by_name: BTreeMap<String, OwnedFd>,
}

impl InheritedDescriptors {
    /// Takes the descriptors that `LISTEN_FDS` and `LISTEN_FDNAMES` describe.
    ///
    /// # Safety
    /// Call it once, at the start of a process, before any other code opens or owns a descriptor.
    pub unsafe fn take() -> Self {
        let count: RawFd = env::var("LISTEN_FDS").ok().and_then(|text| text.parse().ok()).unwrap_or(0);
        let names = env::var("LISTEN_FDNAMES").unwrap_or_default();
        let by_name = (FIRST_FD..FIRST_FD.saturating_add(count))
            .zip(names.split(':'))
            .filter_map(|(fd, name)| {
                // SAFETY: the caller guarantees that no code in this process owns the descriptor; the next call checks
                // that it is open.
                let fd = unsafe { OwnedFd::from_raw_fd(fd) };
                match rustix::io::fcntl_setfd(&fd, rustix::io::FdFlags::CLOEXEC) {
                    Ok(()) => Some((name.to_owned(), fd)),
                    Err(_) => {
                        std::mem::forget(fd);
                        None
                    }
                }
            })
            .collect();
        Self { by_name }
    }

    /// The descriptor `name`.
    pub fn fd(&mut self, name: &str) -> anyhow::Result<OwnedFd> {
        self.by_name
            .remove(name)
            .ok_or_else(|| anyhow::anyhow!("the supervisor passed no `{name}`; only the supervisor starts this command"))
    }

    /// The TCP listener `name`.
    pub fn tcp_listener(&mut self, name: &str) -> anyhow::Result<TcpListener> {
        let listener = TcpListener::from(self.fd(name)?);
        listener.set_nonblocking(true)?;
        Ok(listener)
    }

    /// The TCP listener `name`, if there is one.
    pub fn tcp_listener_if_lent(&mut self, name: &str) -> anyhow::Result<Option<TcpListener>> {
        if self.by_name.contains_key(name) { self.tcp_listener(name).map(Some) } else { Ok(None) }
    }

    /// The Unix listener `name`.
    pub fn unix_listener(&mut self, name: &str) -> anyhow::Result<UnixListener> {
        let listener = UnixListener::from(self.fd(name)?);
        listener.set_nonblocking(true)?;
        Ok(listener)
    }

    /// The stream `name`.
    pub fn unix_stream(&mut self, name: &str) -> anyhow::Result<UnixStream> {
        let stream = UnixStream::from(self.fd(name)?);
        stream.set_nonblocking(true)?;
        Ok(stream)
    }
}

fn bind_tcp(address: SocketAddr, flag: &'static str) -> Result<TcpListener, StartError> {
    let listener = TcpListener::bind(address).map_err(|source| {
        if source.kind() == io::ErrorKind::AddrInUse {
            StartError::PortInUse { address, flag, owner: port_owner(address.port()) }
        } else {
            StartError::Bind { address, flag, source }
        }
    })?;
    // A second call only lengthens the accept queue, in which connections wait while a child is replaced.
    rustix::net::listen(&listener, ACCEPT_QUEUE).map_err(|error| StartError::Bind { address, flag, source: error.into() })?;
    Ok(listener)
}

fn bind_unix(directory: &Path, name: &str, user: Option<UserId>) -> Result<UnixListener, StartError> {
    let path = directory.join(name);
    let attempt = |source| StartError::File { attempt: "listen on", path: path.clone(), source };
    match fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(attempt(error)),
        _ => {}
    }
    let listener = ShortPath::of(&path).and_then(|short| bind(short.path())).map_err(attempt)?;
    if let Some(user) = user {
        openat::chown_file(&path, user).map_err(attempt)?;
    }
    rustix::net::listen(&listener, ACCEPT_QUEUE).map_err(|error| attempt(error.into()))?;
    Ok(listener)
}

/// Binds a socket with mode 0600 from the beginning: a later `chmod` of the name could change another file.
fn bind(path: &Path) -> io::Result<UnixListener> {
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    // The file gets the permissions of the socket (unix(7)).
    rustix::fs::fchmod(&socket, rustix::fs::Mode::from_raw_mode(0o600))?;
    rustix::net::bind(&socket, &SocketAddrUnix::new(path)?)?;
    Ok(UnixListener::from(socket))
}

/// The process that listens on `port`, as far as procfs shows it: `nginx (process 812)`.
fn port_owner(port: u16) -> Option<String> {
    let mut inodes = Vec::new();
    for table in ["/proc/net/tcp", "/proc/net/tcp6"] {
        for line in fs::read_to_string(table).unwrap_or_default().lines().skip(1) {
            let fields: Vec<&str> = line.split_whitespace().collect();
            let (Some(local), Some(state), Some(inode)) = (fields.get(1), fields.get(3), fields.get(9)) else { continue };
            let listens = *state == "0A";
            if listens && local.rsplit_once(':').and_then(|(_, hex)| u16::from_str_radix(hex, 16).ok()) == Some(port) {
                inodes.push(format!("socket:[{inode}]"));
            }
        }
    }
    for process in fs::read_dir("/proc").ok()?.flatten() {
        let Some(pid) = process.file_name().to_str().and_then(|name| name.parse::<u32>().ok()) else { continue };
        let Ok(files) = fs::read_dir(process.path().join("fd")) else { continue };
        let holds =
            |file: fs::DirEntry| fs::read_link(file.path()).is_ok_and(|link| inodes.iter().any(|inode| link.as_os_str() == inode.as_str()));
        if files.flatten().any(holds) {
            let name = fs::read_to_string(process.path().join("comm")).unwrap_or_default();
            return Some(format!("{} (process {pid})", name.trim()));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_in_use_error_names_flag_and_owner() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = taken.local_addr().unwrap();
        let error = bind_tcp(address, "--http").unwrap_err();
        let text = error.to_string();
        assert_eq!(error.code(), Some(model::Code::E0601));
        for word in [address.to_string(), "--http".into(), format!("process {}", std::process::id())] {
            assert!(text.contains(&word), "`{word}` is not in {text}");
        }
    }

    #[test]
    fn bind_error_names_cause() {
        let address: SocketAddr = ([10, 0, 0, 9], 7070).into();
        let error = StartError::Bind { address, flag: "--api", source: io::ErrorKind::AddrNotAvailable.into() };
        let expected = "cannot listen on 10.0.0.9:7070 for --api: no network interface of this machine has this address";
        assert!(error.to_string().starts_with(expected), "{error}");
    }

    #[test]
    fn binds_unix_socket_below_long_path() {
        let directory = tempfile::tempdir().unwrap();
        let deep = directory.path().join("d".repeat(150));
        fs::create_dir(&deep).unwrap();
        let _listener = bind_unix(&deep, "api.sock", None).unwrap();
        UnixStream::connect(ShortPath::of(&deep.join("api.sock")).unwrap().path()).unwrap();
        let mode = std::os::unix::fs::PermissionsExt::mode(&fs::metadata(deep.join("api.sock")).unwrap().permissions());
        assert_eq!(mode & 0o777, 0o600, "the socket is private");
        let _again = bind_unix(&deep, "api.sock", None).expect("a stale socket is replaced");
    }

    #[test]
    fn passes_descriptors_with_names_in_order() {
        let mut lent = PassedDescriptors::default();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        lent.add("api", &listener).unwrap();
        lent.add("http", &listener).unwrap();
        let (mappings, count, names) = lent.into_mappings();
        assert_eq!((count.as_str(), names.as_str()), ("2", "api:http"));
        assert_eq!(mappings.iter().map(|mapping| mapping.child_fd).collect::<Vec<_>>(), [3, 4]);
    }
}
