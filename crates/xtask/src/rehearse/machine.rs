//! One machine: a network namespace, a disk, and the node that runs as its service. Must never know the cluster that it belongs to.

use std::{
    fs,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, ExitStatus},
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};

use super::{
    network::{Link, Network},
    shell::{DATA_DIRECTORY, Shell},
};
use crate::signals;

/// `TimeoutStartSec` and `TimeoutStopSec` of the unit.
const START_TIMEOUT: Duration = Duration::from_secs(150);
const STOP_TIMEOUT: Duration = Duration::from_secs(100);

const POLL_INTERVAL: Duration = Duration::from_millis(20);
const READY_FILE: &str = "ready.json";
const LOG_FILE: &str = "shoal.log";

pub struct Machine {
    pub name: &'static str,
    pub address: &'static str,
    pub link: Link,
    pub shell: Shell,
    /// The `SSL_CERT_FILE` of the service.
    pub authorities: Option<PathBuf>,
    service: Mutex<Service>,
}

#[derive(Default)]
struct Service {
    command_line: String,
    /// The `SHOAL_LOG` of the next start only.
    log_filter: Option<String>,
    /// It ends with the thread that has started it.
    supervisor: Option<Child>,
}

impl Machine {
    pub fn new(network: &Network, (name, address): (&'static str, &'static str), parent: &Path, program: &Path) -> Result<Self> {
        let link = network.connect(name, address)?;
        let shell = Shell { program: program.to_owned(), directory: parent.join(name), namespace: Some(link.namespace.clone()) };
        fs::create_dir_all(&shell.directory).with_context(|| format!("making {}", shell.directory.display()))?;
        Ok(Self { name, address, link, shell, authorities: None, service: Mutex::default() })
    }

    pub fn gateway(&self) -> String {
        format!("http://{}:80", self.address)
    }

    /// Makes `shoal LINE` the service, with the name of the machine and the ports of an installation, and starts it without waiting.
    pub fn enable(&self, line: &str) -> Result<()> {
        self.service().command_line =
            format!("{line} --name {} --http 0.0.0.0:80 --https 0.0.0.0:443 --metrics 0.0.0.0:9090 --ready-file {READY_FILE}", self.name);
        self.spawn()
    }

    /// Starts the service unless it runs, and waits until it is ready.
    pub fn start(&self) -> Result<()> {
        if self.service().supervisor.is_none() {
            self.spawn()?;
        }
        let start = Instant::now();
        while !self.is_ready()? {
            ensure!(start.elapsed() < START_TIMEOUT, "{} was not ready after {START_TIMEOUT:?}: {}", self.name, self.last_log_line());
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Fails if the node has ended by itself.
    pub fn is_ready(&self) -> Result<bool> {
        if let Some(status) = self.exit_status()? {
            self.service().supervisor = None;
            bail!("{} ended with {status}: {}", self.name, self.last_log_line());
        }
        Ok(self.shell.directory.join(READY_FILE).is_file())
    }

    /// As `systemctl stop`.
    pub fn stop(&self) -> Result<()> {
        signals::terminate(self.supervisor()?);
        let start = Instant::now();
        while self.exit_status()?.is_none() && start.elapsed() < STOP_TIMEOUT {
            std::thread::sleep(POLL_INTERVAL);
        }
        let status = self.exit_status()?;
        self.kill()?;
        let status = status.with_context(|| format!("{} still ran {STOP_TIMEOUT:?} after SIGTERM: {}", self.name, self.last_log_line()))?;
        ensure!(status.success(), "{} stopped with {status}: {}", self.name, self.last_log_line());
        Ok(())
    }

    /// The process of its worker.
    pub fn worker(&self) -> Result<u32> {
        crate::process::child(self.supervisor()?, "worker")
    }

    /// The process of which all others descend.
    pub fn supervisor(&self) -> Result<u32> {
        Ok(self.service().supervisor.as_ref().context("the service is stopped")?.id())
    }

    /// Sets `SHOAL_LOG` for the next start only.
    pub fn set_log_filter(&self, filter: String) {
        self.service().log_filter = Some(filter);
    }

    fn exit_status(&self) -> Result<Option<ExitStatus>> {
        Ok(self.service().supervisor.as_mut().context("the service is stopped")?.try_wait()?)
    }

    fn service(&self) -> MutexGuard<'_, Service> {
        self.service.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The cable goes first, so that no peer learns of it from a closed connection.
    pub fn crash(&self) -> Result<()> {
        self.link.set_plugged(false)?;
        self.kill()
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

    fn kill(&self) -> Result<()> {
        self.link.namespace.kill_processes();
        self.service().supervisor.take().map(|mut supervisor| supervisor.wait()).transpose()?;
        Ok(())
    }

    fn spawn(&self) -> Result<()> {
        self.link.set_plugged(true)?;
        let _ = fs::remove_file(self.shell.directory.join(READY_FILE));
        let log = fs::File::options().create(true).append(true).open(self.shell.directory.join(LOG_FILE))?;
        let mut service = self.service();
        let mut command = self.shell.command(&service.command_line);
        command.envs(self.authorities.iter().map(|file| ("SSL_CERT_FILE", file)));
        command.envs(service.log_filter.take().map(|filter| ("SHOAL_LOG", filter)));
        command.stdout(log.try_clone()?).stderr(log).process_group(0);
        service.supervisor = Some(command.spawn().with_context(|| format!("starting {}", self.shell.program.display()))?);
        Ok(())
    }

    /// What the service has logged, over all its starts.
    pub fn log(&self) -> Result<String> {
        fs::read_to_string(self.shell.directory.join(LOG_FILE)).with_context(|| format!("reading the log of {}", self.name))
    }

    fn last_log_line(&self) -> String {
        let log = self.log().unwrap_or_default();
        log.lines().rfind(|line| !line.is_empty() && !line.starts_with(' ')).unwrap_or("its log is empty").to_owned()
    }
}
