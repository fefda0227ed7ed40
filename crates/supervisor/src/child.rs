//! One child process of the supervisor: starts it, watches it, stops it and schedules its restart.

use std::{
    fmt, io,
    net::TcpListener,
    os::unix::{net::UnixStream, process::CommandExt},
    process::{Command, ExitStatus, Stdio},
    time::{Duration, Instant},
};

use command_fds::CommandFdExt;
use model::backoff::Backoff;
use rustix::process::{Pid, Signal};
use tokio::process::Child;
use tokio_util::sync::CancellationToken;

use super::{
    control_plane_process::ControlPlaneConfig,
    limits::{HEARTBEAT_EVERY, HEARTBEATS_MISSED_MAX, RESTART_LIFE_MIN, RESTART_WAIT_MAX, RESTART_WAIT_MIN, STOP_WAIT_MAX},
    node::Node,
    sandbox_process::TRUST_VARIABLES,
    sockets::PassedDescriptors,
    telemetry::FILTER_VARIABLE,
    watchdog::Watchdog,
    worker_process::WorkerConfig,
};

/// The environment variable with the configuration of a child as JSON.
pub const CHILD_CONFIG: &str = "SHOAL_CHILD_CONFIG";

/// Set for the children of a supervisor that [has source lines](runtime::enable_source_lines).
pub const SOURCE_LINES: &str = "SHOAL_SOURCE_LINES";

/// The environment variables that a child inherits: those for logging, trusted certificates, and the proxy to issuers.
const INHERITED_VARIABLES: [&str; 11] = [
    FILTER_VARIABLE,
    "NO_COLOR",
    "RUST_BACKTRACE",
    "TZ",
    "LANG",
    TRUST_VARIABLES[0],
    TRUST_VARIABLES[1],
    "HTTPS_PROXY",
    "https_proxy",
    "NO_PROXY",
    "no_proxy",
];

/// The kinds of long-lived children.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChildRole {
    ControlPlane,
    Worker,
}

/// A running child.
pub struct StartedChild {
    pub process: Child,
    /// The supervisor's end of the link.
    pub link: tokio::net::UnixStream,
    /// Its heartbeats.
    pub watchdog: Watchdog,
    /// The worker sends its secret values here, for the next one.
    pub secrets: tokio::net::UnixDatagram,
    /// Closes when a worker begins to exit.
    pub exit_notice: tokio::net::UnixStream,
}

/// How a child ended.
#[derive(Debug)]
pub enum ChildExit {
    /// By itself.
    Exited(io::Result<ExitStatus>),
    /// Stopped by the supervisor.
    Stopped,
}

/// Events from the children.
#[derive(Debug)]
pub enum ChildEvent {
    /// A worker accepts connections.
    Listening,
    /// Other nodes have replaced the instances of this one: it may stop.
    MayStop,
    /// A child has exited.
    Ended(ChildRole, String),
}

/// Delays before a child is restarted.
#[derive(Debug)]
pub struct RestartBackoff(Backoff);

impl ChildRole {
    pub fn command(self) -> &'static str {
        match self {
            Self::ControlPlane => "control-plane",
            Self::Worker => "worker",
        }
    }

    /// The name in log lines and errors.
    pub fn noun(self) -> &'static str {
        match self {
            Self::ControlPlane => "control plane",
            Self::Worker => "worker",
        }
    }
}

impl fmt::Display for ChildRole {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.pad(self.noun())
    }
}

impl Default for RestartBackoff {
    fn default() -> Self {
        Self(Backoff::new(RESTART_WAIT_MIN, RESTART_WAIT_MAX))
    }
}

impl RestartBackoff {
    /// The delay before the restart of a child that lived for `life`.
    pub fn delay_after(&mut self, life: Duration) -> Duration {
        if life >= RESTART_LIFE_MIN {
            self.0.reset();
            return Duration::ZERO;
        }
        self.0.next_delay()
    }
}

/// Starts a child with its sockets, a link to the supervisor, a share of the children's lock and its own process group.
pub fn start(node: &Node, role: ChildRole) -> io::Result<StartedChild> {
    let (ours, theirs) = UnixStream::pair()?;
    let mut lent = PassedDescriptors::default();
    lend_sockets(node, role, &mut lent)?;
    lent.add("lifeline", &theirs)?;
    let (secrets, left) = std::os::unix::net::UnixDatagram::pair()?;
    let (exit_notice, announced) = UnixStream::pair()?;
    if role == ChildRole::Worker {
        // The last assignment may have been archived with a former membership, or deleted with a lost history.
        node.block_new_gateway();
        lent.add("handover", &left)?;
        lent.add("ending", &announced)?;
    }
    let (watchdog, given) = UnixStream::pair()?;
    lent.add("pulse", &given)?;
    let process = tokio::process::Command::from(child_command(node, role.command(), &config_of(node, role), lent)?).spawn()?;
    ours.set_nonblocking(true)?;
    secrets.set_nonblocking(true)?;
    exit_notice.set_nonblocking(true)?;
    let secrets = tokio::net::UnixDatagram::from_std(secrets)?;
    let link = tokio::net::UnixStream::from_std(ours)?;
    let exit_notice = tokio::net::UnixStream::from_std(exit_notice)?;
    Ok(StartedChild { process, link, watchdog: Watchdog::new(watchdog)?, secrets, exit_notice })
}

/// Adds the sockets of a child to `lent`.
fn lend_sockets(node: &Node, role: ChildRole, lent: &mut PassedDescriptors) -> io::Result<()> {
    let missing = || io::Error::new(io::ErrorKind::NotFound, "this node has no such part");
    match role {
        ChildRole::ControlPlane => {
            let sockets = node.sockets.control_plane.as_ref().ok_or_else(missing)?;
            lent.add("api", &sockets.api)?;
            lent.add("api-socket", &sockets.api_socket)?;
            lent.add("control", &sockets.control)?;
            lend_optional("peer", sockets.peer.as_ref(), lent)?;
            lend_optional("metrics", node.sockets.metrics.as_ref(), lent)
        }
        ChildRole::Worker => {
            let sockets = node.sockets.worker.as_ref().ok_or_else(missing)?;
            lend_optional("http", sockets.http.as_ref(), lent)?;
            lend_optional("https", sockets.https.as_ref(), lent)?;
            lent.add("mesh-socket", &sockets.mesh_socket)?;
            if let Some(secrets) = node.secrets.lend()? {
                lent.add("secrets", &secrets)?;
            }
            lend_optional("mesh", sockets.mesh.as_ref(), lent)?;
            let metrics = node.sockets.metrics.as_ref().filter(|_| node.sockets.control_plane.is_none());
            lend_optional("metrics", metrics, lent)
        }
    }
}

fn lend_optional(name: &'static str, listener: Option<&TcpListener>, lent: &mut PassedDescriptors) -> io::Result<()> {
    listener.map_or(Ok(()), |listener| lent.add(name, listener))
}

fn config_of(node: &Node, role: ChildRole) -> String {
    match role {
        ChildRole::ControlPlane => config_json(&ControlPlaneConfig::of(node)),
        ChildRole::Worker => config_json(&WorkerConfig::of(node)),
    }
}

/// The configuration of a child as [`child_command`] takes it.
pub fn config_json(config: &impl serde::Serialize) -> String {
    serde_json::to_string(config).expect("a configuration holds text and numbers only")
}

/// The command `shoal internal COMMAND` with its environment and descriptors. It runs in the data directory, because a
/// child with another user id may have no other way to reach it.
pub fn child_command(node: &Node, command: &str, config: &str, mut lent: PassedDescriptors) -> io::Result<Command> {
    lent.add("children-lock", node.directory.children_lock()?)?;
    let (mappings, count, names) = lent.into_mappings();
    // The running program, even when its file was replaced meanwhile: both sides must use the same messages.
    let mut process = Command::new("/proc/self/exe");
    process.arg0("shoal").args(["internal", command]).current_dir(&node.directory.path).process_group(0);
    // The environment may contain secrets, which a process that runs guests must not have.
    process.env_clear().envs(INHERITED_VARIABLES.iter().filter_map(|name| Some((name, std::env::var_os(name)?))));
    process.envs(runtime::has_source_lines().then_some((SOURCE_LINES, "1")));
    process.env(CHILD_CONFIG, config).env("LISTEN_FDS", count).env("LISTEN_FDNAMES", names);
    process.stdin(Stdio::null()).stdout(Stdio::null());
    process.fd_mappings(mappings).map_err(io::Error::other)?;
    Ok(process)
}

/// Waits until the child exits, or stops it with SIGTERM and after 35 s with SIGKILL. A child without heartbeats is
/// killed.
pub async fn wait(process: &mut Child, role: ChildRole, watchdog: &Watchdog, stop: &CancellationToken) -> ChildExit {
    let id = process.id();
    tokio::select! {
        status = process.wait() => return ChildExit::Exited(status),
        () = stop.cancelled() => {}
        () = watchdog.expired(id) => {
            let silent = HEARTBEAT_EVERY * HEARTBEATS_MISSED_MAX;
            tracing::error!(pid = id, silent.seconds = silent.as_secs(), "{role} is killed: it has sent no heartbeat");
            signal(process, Signal::KILL);
            return ChildExit::Exited(process.wait().await);
        }
    }
    let start = Instant::now();
    signal(process, Signal::TERM);
    if tokio::time::timeout(STOP_WAIT_MAX, process.wait()).await.is_err() {
        tracing::warn!(waited.seconds = STOP_WAIT_MAX.as_secs(), "{role} is killed: it did not exit after SIGTERM");
        signal(process, Signal::KILL);
        if let Err(error) = process.wait().await {
            tracing::error!(error = %error, "{role} was killed, and waiting for it failed");
        }
    }
    tracing::info!(took.ms = start.elapsed().as_millis(), "{role} stopped");
    ChildExit::Stopped
}

fn signal(process: &Child, signal: Signal) {
    // Without an id the child has exited and was waited for.
    let Some(pid) = process.id().and_then(|id| Pid::from_raw(id.cast_signed())) else { return };
    if let Err(error) = rustix::process::kill_process(pid, signal) {
        tracing::warn!(error = %error, "cannot send a signal to a child");
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use super::*;

    #[tokio::test]
    async fn kills_child_without_heartbeat() {
        let mut process = tokio::process::Command::new("sleep").arg("1000").kill_on_drop(true).spawn().expect("it starts");
        signal(&process, Signal::STOP);
        let (watchdog, _given) = Watchdog::with_short_interval();
        let ended = wait(&mut process, ChildRole::ControlPlane, &watchdog, &CancellationToken::new()).await;
        assert!(matches!(&ended, ChildExit::Exited(Ok(status)) if status.signal() == Some(libc::SIGKILL)), "{ended:?}");
    }

    #[test]
    fn restart_backoff_doubles_and_resets_after_long_life() {
        let mut restarts = RestartBackoff::default();
        let young = Duration::from_millis(5);
        assert_eq!(restarts.delay_after(Duration::from_secs(60)), Duration::ZERO);
        let waits: Vec<u128> = (0..8).map(|_| restarts.delay_after(young).as_millis()).collect();
        assert_eq!(waits, [100, 200, 400, 800, 1_600, 3_200, 5_000, 5_000]);
        assert_eq!(restarts.delay_after(RESTART_LIFE_MIN), Duration::ZERO);
        assert_eq!(restarts.delay_after(young), RESTART_WAIT_MIN);
    }
}
