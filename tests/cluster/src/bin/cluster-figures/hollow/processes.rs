//! CPU time and memory of the control planes and of this program, from `/proc`.

use std::path::PathBuf;

use cluster_tests::node::{Node, to_id};
use harness::processes;

/// The counters at one time.
pub struct Reading {
    servers: Vec<ControlPlane>,
    /// The CPU time of this program, without its children.
    pub own_seconds: f64,
}

struct ControlPlane {
    /// The data directory, which stays the same over restarts.
    server: PathBuf,
    /// `None` between two starts.
    pid: Option<u32>,
    seconds: f64,
    resident_mib: f64,
}

impl Reading {
    pub fn of(servers: &[Node]) -> Self {
        let read = |server: &Node| {
            let pid = server.child("control-plane").map(to_id);
            let seconds = pid.and_then(seconds).unwrap_or_default();
            let resident_mib = pid.and_then(|pid| processes::status_mebibytes(pid, "VmRSS")).unwrap_or_default();
            ControlPlane { server: server.data(), pid, seconds, resident_mib }
        };
        Self { servers: servers.iter().map(read).collect(), own_seconds: seconds(std::process::id()).unwrap_or_default() }
    }

    /// The CPU time of each control plane since `before`, or since its restart.
    pub fn server_seconds_since(&self, before: &Self) -> Vec<f64> {
        let earlier = |now: &ControlPlane| before.servers.iter().find(|then| then.pid == now.pid).map_or(0.0, |then| then.seconds);
        self.servers.iter().map(|now| now.seconds - earlier(now)).collect()
    }

    pub fn has_restart_since(&self, before: &Self) -> bool {
        self.servers.iter().any(|now| before.servers.iter().any(|then| then.server == now.server && then.pid != now.pid))
    }

    /// The resident memory of the largest control plane.
    pub fn largest_mib(&self) -> f64 {
        self.servers.iter().map(|server| server.resident_mib).fold(0.0, f64::max)
    }
}

/// The most resident memory that this program has had.
pub fn own_peak_mib() -> f64 {
    processes::status_mebibytes(std::process::id(), "VmHWM").unwrap_or_default()
}

fn seconds(pid: u32) -> Option<f64> {
    Some(processes::own_cpu_micros(pid)? / 1e6)
}

/// Raises the priority of this process, if the user may. It stands for thousands of machines, and would otherwise get as much CPU time
/// as one server: its nodes would look dead whenever the servers are busy.
pub fn take_precedence() {
    const NICENESS: i32 = -10;
    let threads = std::fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    for thread in threads.filter_map(|entry| rustix::process::Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)) {
        if let Err(error) = rustix::process::setpriority_process(Some(thread), NICENESS) {
            return eprintln!("the hollow nodes keep the priority of the servers: {error}");
        }
    }
}
