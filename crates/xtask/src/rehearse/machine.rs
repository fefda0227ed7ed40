//! One machine: a network namespace, a disk, and the node that runs as its service. Must never know the cluster that it belongs to.

use std::{
    fs,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
};

use anyhow::{Context, Result};
use harness::{
    processes,
    supervisor::{LOG_FILE, READY_FILE, Supervisor},
};

use super::{
    network::{Link, Network},
    shell::{DATA_DIRECTORY, Shell},
};

pub struct Machine {
    pub name: &'static str,
    pub address: &'static str,
    pub link: Link,
    pub shell: Shell,
    /// The `SSL_CERT_FILE` of the service.
    pub authorities: Option<PathBuf>,
    /// The service has neither an HTTPS port nor `--public-localhost`, which the hosts of the samples need for users on other machines.
    pub has_default_listeners: bool,
    service: Mutex<Service>,
}

#[derive(Default)]
struct Service {
    command_line: String,
    /// The `SHOAL_LOG` of the next start only.
    log_filter: Option<String>,
    /// It ends with the thread that has started it.
    supervisor: Option<Supervisor>,
}

impl Machine {
    pub fn new(network: &Network, (name, address): (&'static str, &'static str), parent: &Path, program: &Path) -> Result<Self> {
        let link = network.connect(name, address)?;
        let shell = Shell { program: program.to_owned(), directory: parent.join(name), namespace: Some(link.namespace.clone()) };
        fs::create_dir_all(&shell.directory).with_context(|| format!("making {}", shell.directory.display()))?;
        Ok(Self { name, address, link, shell, authorities: None, has_default_listeners: false, service: Mutex::default() })
    }

    pub fn gateway(&self) -> String {
        format!("http://{}:80", self.address)
    }

    /// Makes `shoal LINE` the service, with the name of the machine and the ports of an installation, and starts it without waiting.
    pub fn enable(&self, line: &str) -> Result<()> {
        self.service().command_line =
            format!("{line} --name {} --http 0.0.0.0:80 --metrics 0.0.0.0:9090 --ready-file {READY_FILE}", self.name);
        self.spawn()
    }

    /// Starts the service unless it runs, and waits until it is ready.
    pub fn start(&self) -> Result<()> {
        if self.service().supervisor.is_none() {
            self.spawn()?;
        }
        let mut service = self.service();
        let supervisor = service.supervisor.as_mut().context("the service is stopped")?;
        let ready = supervisor.wait_until_ready();
        if supervisor.exit_status().is_some() {
            service.supervisor = None;
        }
        ready.map(drop).with_context(|| format!("starting {}", self.name))
    }

    /// As `systemctl stop`.
    pub fn stop(&self) -> Result<()> {
        let stopped = self.service().supervisor.as_mut().context("the service is stopped")?.stop();
        self.kill();
        stopped.with_context(|| format!("stopping {}", self.name))
    }

    /// The process of its worker.
    pub fn worker(&self) -> Result<u32> {
        processes::child(self.supervisor()?, "worker")
    }

    /// The process of which all others descend.
    pub fn supervisor(&self) -> Result<u32> {
        Ok(self.service().supervisor.as_ref().context("the service is stopped")?.id())
    }

    /// Sets `SHOAL_LOG` for the next start only.
    pub fn set_log_filter(&self, filter: String) {
        self.service().log_filter = Some(filter);
    }

    fn service(&self) -> MutexGuard<'_, Service> {
        self.service.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The cable goes first, so that no peer learns of it from a closed connection.
    pub fn crash(&self) -> Result<()> {
        self.link.set_plugged(false)?;
        self.kill();
        Ok(())
    }

    /// The machine and its disk are gone.
    pub fn destroy(&self) -> Result<()> {
        self.crash()?;
        let data = self.shell.directory.join(DATA_DIRECTORY);
        if data.exists() {
            fs::remove_dir_all(&data).with_context(|| format!("removing {}", data.display()))?;
        }
        Ok(())
    }

    fn kill(&self) {
        self.link.namespace.kill_processes();
        self.service().supervisor = None;
    }

    fn spawn(&self) -> Result<()> {
        self.link.set_plugged(true)?;
        let mut service = self.service();
        let mut command = self.shell.command(&service.command_line);
        if !self.has_default_listeners {
            command.args(["--https", "0.0.0.0:443"]).env("SHOAL_PUBLIC_LOCALHOST", "true");
        }
        command.envs(self.authorities.iter().map(|file| ("SSL_CERT_FILE", file)));
        command.envs(service.log_filter.take().map(|filter| ("SHOAL_LOG", filter)));
        service.supervisor = Some(Supervisor::spawn(command.process_group(0), &self.shell.directory)?);
        Ok(())
    }

    /// What the service has logged, over all its starts.
    pub fn log(&self) -> Result<String> {
        fs::read_to_string(self.shell.directory.join(LOG_FILE)).with_context(|| format!("reading the log of {}", self.name))
    }
}
