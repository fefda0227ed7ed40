//! Network namespaces on one switch, with links of limited rate. Must never change the network of the host.
//!
//! This process moves into a namespace of its own, which holds the switch and is the operator's laptop. No namespace has a name: the kernel removes
//! each with its last process, however the rehearsal ends.

use std::{
    fs::{self, File},
    io,
    os::{fd::AsRawFd, unix::process::CommandExt},
    path::{Path, PathBuf},
    process::Command,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use anyhow::{Context, Result, anyhow};
use harness::signals;

use crate::process;

/// The rate of every link, in each direction.
pub const LINK_MBIT: u32 = 100;

pub const LAPTOP_ADDRESS: &str = "10.0.0.100";

/// The exit code of a shell after SIGINT.
const EXIT_INTERRUPTED: i32 = 130;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Fails before the long builds if the network cannot be made.
pub fn check() -> Result<()> {
    for tool in ["ip", "tc"] {
        process::output(Command::new(tool).arg("-V")).context("the rehearsal needs `ip` and `tc`: apt-get install iproute2")?;
    }
    Namespace::new().map(drop)
}

/// The switch. Dropping it, or Ctrl-C, kills the processes of all machines.
pub struct Network {
    namespaces: Arc<Mutex<Vec<Arc<Namespace>>>>,
}

impl Network {
    /// Moves this thread, and the threads and processes that it starts from now on, to the laptop.
    pub fn enter() -> Result<Self> {
        unshare()?;
        for line in ["link set lo up", "link add switch up type bridge", &format!("address add {LAPTOP_ADDRESS}/24 dev switch")] {
            process::output(Command::new("ip").args(line.split(' ')))?;
        }
        let network = Self { namespaces: Arc::default() };
        let namespaces = Arc::clone(&network.namespaces);
        signals::catch_stop();
        std::thread::spawn(move || {
            while !signals::is_stop_caught() {
                std::thread::sleep(POLL_INTERVAL);
            }
            kill_all(&namespaces);
            std::process::exit(EXIT_INTERRUPTED);
        });
        Ok(network)
    }

    /// Makes a namespace with `address`, and connects it to the switch.
    pub fn connect(&self, name: &str, address: &str) -> Result<Link> {
        let namespace = Arc::new(Namespace::new()?);
        self.namespaces.lock().unwrap_or_else(PoisonError::into_inner).push(Arc::clone(&namespace));
        let link = Link { port: format!("to-{name}"), namespace };
        let peer = format!("/proc/{}/fd/{}", std::process::id(), link.namespace.file.as_raw_fd());
        link.at_switch(&format!("ip link add name {} up master switch type veth peer name eth0 netns {peer}", link.port))?;
        for line in ["ip link set lo up", "ip link set eth0 up", &format!("ip address add {address}/24 dev eth0")] {
            link.at_machine(line)?;
        }
        link.set_rate(LINK_MBIT)?;
        Ok(link)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        kill_all(&self.namespaces);
    }
}

fn kill_all(namespaces: &Mutex<Vec<Arc<Namespace>>>) {
    namespaces.lock().unwrap_or_else(PoisonError::into_inner).iter().for_each(|namespace| namespace.kill_processes());
}

/// The cable between a machine and the switch.
#[derive(Clone)]
pub struct Link {
    port: String,
    pub namespace: Arc<Namespace>,
}

impl Link {
    pub fn set_rate(&self, mbit: u32) -> Result<()> {
        let limit = |device: &str| format!("tc qdisc replace dev {device} root tbf rate {mbit}mbit burst 64kb latency 50ms");
        self.at_switch(&limit(&self.port))?;
        self.at_machine(&limit("eth0"))
    }

    /// Packets to a machine that is not plugged in vanish without an answer.
    pub fn set_plugged(&self, is_plugged: bool) -> Result<()> {
        self.at_switch(&format!("ip link set {} {}", self.port, if is_plugged { "up" } else { "down" }))
    }

    /// Runs `action` while this machine can send nothing to `address`.
    pub fn without_route_to(&self, address: &str, action: impl FnOnce() -> Result<()>) -> Result<()> {
        self.at_machine(&format!("ip route add blackhole {address}"))?;
        action().and(self.at_machine(&format!("ip route delete blackhole {address}")))
    }

    /// Runs `action` while this machine sends nothing from `port`, as behind a firewall.
    pub fn with_closed_port(&self, port: u16, action: impl FnOnce() -> Result<()>) -> Result<()> {
        let rule = |verb: &str| self.at_machine(&format!("ip rule {verb} ipproto tcp sport {port} blackhole"));
        rule("add")?;
        action().and(rule("delete"))
    }

    pub fn change_address(&self, old: &str, new: &str) -> Result<()> {
        self.at_machine(&format!("ip address delete {old}/24 dev eth0"))?;
        self.at_machine(&format!("ip address add {new}/24 dev eth0"))
    }

    pub fn set_router(&self, address: &str) -> Result<()> {
        self.at_machine(&format!("ip route add default via {address}"))
    }

    fn at_switch(&self, line: &str) -> Result<()> {
        process::output(&mut command(line)).map(drop)
    }

    fn at_machine(&self, line: &str) -> Result<()> {
        let mut command = command(line);
        self.namespace.run_inside(&mut command);
        process::output(&mut command).map(drop)
    }
}

pub fn command(line: &str) -> Command {
    let mut words = line.split(' ');
    let mut command = Command::new(words.next().unwrap_or_default());
    command.args(words);
    command
}

/// A network namespace that lives as long as this value or one of its processes.
pub struct Namespace {
    file: File,
    /// What `/proc/PID/ns/net` of its processes points to.
    identity: PathBuf,
}

impl Namespace {
    fn new() -> Result<Self> {
        let make = || {
            unshare()?;
            let own = Path::new("/proc/thread-self/ns/net");
            Ok(Self { file: File::open(own)?, identity: fs::read_link(own)? })
        };
        std::thread::spawn(make).join().map_err(|_| anyhow!("making a network namespace panicked"))?
    }

    pub fn run_inside(self: &Arc<Self>, command: &mut Command) {
        let namespace = Arc::clone(self);
        // SAFETY: between fork and exec only setns is called, which is async-signal-safe; the closure keeps its descriptor open.
        unsafe { command.pre_exec(move || succeeded(libc::setns(namespace.file.as_raw_fd(), libc::CLONE_NEWNET))) };
    }

    /// Kills every process inside, also those that start meanwhile, and waits until they are gone.
    pub fn kill_processes(&self) {
        loop {
            let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
            // The last thread of a killed process keeps its sockets, and one of a low priority may wait long for its turn to end.
            let is_inside = |thread: fs::DirEntry| fs::read_link(thread.path().join("ns/net")).is_ok_and(|link| link == self.identity);
            let inside = entries.filter(|entry| fs::read_dir(entry.path().join("task")).into_iter().flatten().flatten().any(is_inside));
            let ids: Vec<u32> = inside.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
            if ids.is_empty() {
                return;
            }
            ids.into_iter().for_each(signals::kill);
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

/// Moves the calling thread into a new network namespace.
fn unshare() -> Result<()> {
    // SAFETY: unshare takes a number.
    succeeded(unsafe { libc::unshare(libc::CLONE_NEWNET) }).context("cannot make a network namespace: run the rehearsal as root")
}

pub fn succeeded(result: libc::c_int) -> io::Result<()> {
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
