//! nginx as a baseline, with a configuration of its own. Must never use that of the machine.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context, Result};

use crate::daemon::Daemon;

pub const NEEDS: &str = "needs nginx: apt-get install nginx-light";

/// Stopped when dropped.
pub struct Nginx(Daemon);

pub fn is_installed() -> bool {
    Command::new(program()).arg("-v").output().is_ok()
}

/// Debian's place for it is not in the `PATH` of users.
fn program() -> &'static str {
    if Path::new("/usr/sbin/nginx").exists() { "/usr/sbin/nginx" } else { "nginx" }
}

impl Nginx {
    /// Starts it with the configuration `http`, with paths below `directory`.
    pub fn start(directory: &Path, name: &str, http: &str) -> Result<Self> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let text = format!(
            "daemon off; worker_processes {cores}; pid {name}.pid; error_log {name}.log;\nevents {{ worker_connections 1024; }}\n\
             http {{ keepalive_requests 100000000; {http} }}\n"
        );
        let file = directory.join(format!("{name}.conf"));
        fs::write(&file, text)?;
        let mut command = Command::new(program());
        command.arg("-p").arg(directory).arg("-c").arg(&file).args(["-e", &format!("{name}.log")]);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        Daemon::with_stop_signal(&mut command, libc::SIGTERM).map(Self).context(NEEDS)
    }

    /// The master process.
    pub fn id(&self) -> u32 {
        self.0.id()
    }
}
