//! Processor time and memory of the control planes and of this program, from `/proc`.

use std::{fs, path::PathBuf};

use cluster_tests::node::Node;

/// `USER_HZ`, which Linux fixes for programs.
const TICKS_PER_SECOND: f64 = 100.0;

/// The counters at one time.
pub struct Reading {
    servers: Vec<ControlPlane>,
    /// The processor time of this program, without its children.
    pub own_seconds: f64,
}

struct ControlPlane {
    /// The data directory, which stays the same over restarts.
    server: PathBuf,
    /// Empty between two starts.
    pid: String,
    seconds: f64,
    resident_mib: f64,
}

impl Reading {
    pub fn of(servers: &[Node]) -> Self {
        let read = |server: &Node| {
            let pid = server.child("control-plane").map(|pid| pid.as_raw_nonzero().to_string()).unwrap_or_default();
            let (seconds, resident_mib) = (seconds(&pid).unwrap_or_default(), mib(&pid, "VmRSS:").unwrap_or_default());
            ControlPlane { server: server.data(), pid, seconds, resident_mib }
        };
        Self { servers: servers.iter().map(read).collect(), own_seconds: seconds("self").unwrap_or_default() }
    }

    /// The processor time of each control plane since `before`, or since its restart.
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
    mib("self", "VmHWM:").unwrap_or_default()
}

fn seconds(pid: &str) -> Option<f64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // `utime` and `stime` are the fields 14 and 15; the name is the second.
    let ticks: Option<f64> = stat.rsplit_once(") ")?.1.split(' ').skip(11).take(2).map(|field| field.parse::<f64>().ok()).sum();
    Some(ticks? / TICKS_PER_SECOND)
}

fn mib(pid: &str, field: &str) -> Option<f64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let kib: f64 = status.lines().find_map(|line| line.strip_prefix(field))?.split_whitespace().next()?.parse().ok()?;
    Some(kib / 1024.0)
}

/// Raises the priority of this process, if the user may. It stands for thousands of machines, and would otherwise get as much processor time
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
