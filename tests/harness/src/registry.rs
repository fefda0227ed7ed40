//! Debian's `docker-registry` on loopback, without a login.

use std::{
    fs,
    net::{TcpListener, TcpStream},
    os::unix::process::CommandExt as _,
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use serde_json::json;

use crate::signals;

pub const NEEDS: &str = "needs a registry: apt-get install docker-registry";

const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Killed when dropped.
pub struct Registry {
    /// `127.0.0.1:PORT`.
    pub host: String,
    process: Child,
}

pub fn is_installed() -> bool {
    Command::new("docker-registry").arg("--version").output().is_ok()
}

impl Registry {
    pub fn start(directory: &Path) -> Result<Self> {
        let (host, config) = (TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string(), directory.join("registry.yml"));
        let storage = json!({"filesystem": {"rootdirectory": directory.join("registry")}});
        fs::write(&config, json!({"version": "0.1", "storage": storage, "http": {"addr": host}}).to_string())?;
        let mut command = Command::new("docker-registry");
        // SAFETY: between fork and exec only prctl is called, which is async-signal-safe.
        unsafe { command.pre_exec(signals::end_with_parent) };
        let process = command.arg("serve").arg(config).stdout(Stdio::null()).stderr(Stdio::null()).spawn().context(NEEDS)?;
        let (registry, begin) = (Self { host, process }, Instant::now());
        while TcpStream::connect(&registry.host).is_err() {
            ensure!(begin.elapsed() < START_TIMEOUT, "the registry did not start");
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(registry)
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}
