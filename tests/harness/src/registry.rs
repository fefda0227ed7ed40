//! Debian's `docker-registry` on loopback.

use std::{
    fs,
    net::TcpStream,
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context, Result};
use serde_json::json;

use crate::{command, daemon::Daemon, ports::free_address, wait::wait_for};

pub const NEEDS: &str = "needs a registry: apt-get install docker-registry";

/// Stops when dropped.
pub struct Registry {
    /// `127.0.0.1:PORT`.
    pub host: String,
    _process: Daemon,
}

pub fn is_installed() -> bool {
    command::find("docker-registry").is_some()
}

impl Registry {
    /// Stores its data in `directory/registry`. With the text of an `htpasswd` file, it requires a login.
    pub fn start(directory: &Path, htpasswd: Option<&str>) -> Result<Self> {
        let host = free_address();
        let storage = json!({"filesystem": {"rootdirectory": directory.join("registry")}});
        let mut config = json!({"version": "0.1", "storage": storage, "http": {"addr": host}});
        if let Some(htpasswd) = htpasswd {
            fs::write(directory.join("htpasswd"), htpasswd)?;
            config["auth"] = json!({"htpasswd": {"realm": "test", "path": directory.join("htpasswd")}});
        }
        let file = directory.join("registry.yml");
        fs::write(&file, config.to_string())?;
        let process = Daemon::spawn(Command::new("docker-registry").arg("serve").arg(file).stdout(Stdio::null()).stderr(Stdio::null()))
            .context(NEEDS)?;
        wait_for("the registry", || TcpStream::connect(&host).ok())?;
        Ok(Self { host, _process: process })
    }
}
