//! Uses strace to list the system calls with which a command changes its data directory, and to kill the command at one of them.

use std::{
    collections::BTreeMap,
    fs,
    path::Path,
    process::{Command, Stdio},
};

use cluster_tests::eventually;
use harness::supervisor::Supervisor;

/// A regular expression, because the names differ between architectures.
const CALLS: &str = "/^(p?write|rename|unlink|rmdir)";

/// The moment before a thread makes `call` on `path` for the `number`th time.
#[derive(Debug, PartialEq, Eq)]
pub struct KillPoint {
    call: String,
    /// Relative to the directory of the machine if it starts with `data`, and otherwise as a child process names it.
    path: String,
    number: u32,
}

/// Runs `command` until it exits or is ready. Its data directory is `data` in `machine`. `None` if the test is skipped.
pub async fn record(command: &Command, machine: &Path) -> Option<Vec<KillPoint>> {
    let Ok(probe) = Command::new("strace").arg("true").output() else {
        test_support::skip("there is no strace; on Debian: apt-get install strace");
        return None;
    };
    let trace = if probe.status.success() { run(command, machine, &[format!("--trace={CALLS}")]).await } else { String::new() };
    // Without CAP_SYS_PTRACE, strace cannot read the paths of a node, which is not dumpable.
    if !probe.status.success() || trace.lines().any(|line| line.contains(" rename") && line.contains(", 0x")) {
        test_support::skip("strace lacks the permission to attach");
        return None;
    }
    let prefix = format!("{}/", machine.canonicalize().unwrap().display());
    let (mut counts, mut points) = (BTreeMap::new(), Vec::new());
    for line in trace.lines() {
        let Some((thread, call, path)) = parse(line) else { continue };
        let path = path.trim_start_matches(&prefix);
        let number = counts.entry((thread, call, path)).and_modify(|count| *count += 1).or_insert(1);
        let point = KillPoint { call: call.to_owned(), path: path.to_owned(), number: *number };
        if (path.starts_with("data") || path.starts_with("./")) && !line.contains(" = -1 ") && !points.contains(&point) {
            points.push(point);
        }
    }
    assert!(points.iter().any(|point| point.call.starts_with("rename")), "{trace}");
    Some(points)
}

impl KillPoint {
    /// Returns whether `command` has reached this point. A node may be ready first, and is killed then.
    pub async fn kill(&self, command: &Command, machine: &Path) -> bool {
        let Self { call, path, number } = self;
        eprintln!("killing at {self:?}");
        let path = if path.starts_with("data") { machine.canonicalize().unwrap().join(path) } else { path.into() };
        let options =
            [format!("--trace={call}"), format!("--trace-path={}", path.display()), format!("--inject={call}:signal=KILL:when={number}")];
        run(command, machine, &options).await.contains("killed by SIGKILL")
    }
}

/// Returns the trace, and kills the remaining processes.
async fn run(command: &Command, machine: &Path, options: &[String]) -> String {
    let mut strace = Command::new("strace");
    strace.args(["-f", "-y", "-s0", "-o", "trace"]).args(options).arg(command.get_program()).args(command.get_args());
    strace.current_dir(machine).env("XDG_CONFIG_HOME", machine).stdin(Stdio::null());
    let mut process = Supervisor::spawn(&mut strace, machine).unwrap();
    let trace = eventually("the end of the traced command", || {
        let is_done = !matches!(process.ready(), Ok(None));
        let trace = fs::read_to_string(machine.join("trace")).unwrap_or_default();
        std::future::ready((is_done || trace.contains("killed by SIGKILL")).then_some(trace))
    })
    .await;
    // This waits only for strace.
    process.kill();
    let lock = fs::File::open(machine.join("data/lock")).unwrap();
    eventually("the lock of the killed command", || std::future::ready(lock.try_lock().ok())).await;
    lock.unlock().unwrap();
    trace
}

/// The thread, the call and the first path of a line such as `12 write(3</a/b>, ""..., 1) = 1` or `12 unlink("/a/b") = 0`.
fn parse(line: &str) -> Option<(&str, &str, &str)> {
    let (thread, rest) = line.split_once(' ')?;
    let (call, arguments) = rest.trim_start().split_once('(')?;
    let path = arguments.split(", ").find(|argument| !argument.starts_with("AT_FDCWD"))?.split(['<', '>', '"']).nth(1)?;
    Some((thread, call, path))
}
