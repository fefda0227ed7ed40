//! Fault injection between servers: each server is reached through a proxy of its own, which identifies the server on the other end of a connection.
//! Owns the proxies and the faults; must never read the bytes.
//!
//! A partition delays bytes and refuses nothing, like a network that loses packets. Delayed bytes arrive after it heals.

use std::{
    collections::BTreeSet,
    fs, io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use rustix::process::{Pid, geteuid};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::watch,
};

use crate::node;

/// Size of one read.
const CHUNK_BYTES: usize = 16 * 1024;

/// A peer that is no server behind a proxy.
const UNKNOWN_NODE: usize = usize::MAX;

/// All proxies of one cluster.
#[derive(Debug, Clone, Default)]
pub struct Network {
    faults: Arc<watch::Sender<Faults>>,
    /// Address of each proxy.
    proxies: Arc<Mutex<Vec<String>>>,
}

/// The current faults.
#[derive(Debug, Clone, Default)]
struct Faults {
    /// Blocked directions, as pairs of sender and receiver.
    blocked: BTreeSet<(usize, usize)>,
    /// Added latency.
    delay: Duration,
    /// Number of connection resets by node.
    resets: Vec<u64>,
}

impl Network {
    /// Whether directions can be blocked; prints `SKIPPED` if not. Servers hold keys, so only root sees which sockets they own.
    pub fn can_partition() -> bool {
        let is_root = geteuid().is_root();
        if !is_root {
            test_support::skip("only root can partition the network between servers");
        }
        is_root
    }

    /// Adds a proxy to the server that listens at `target` now or later. Returns the address that the server must advertise: the proxy identifies its
    /// processes by this flag.
    pub async fn add_proxy(&self, target: String) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("a bound socket has an address").to_string();
        let number = {
            let mut proxies = self.proxies();
            proxies.push(address.clone());
            proxies.len() - 1
        };
        self.faults.send_modify(|faults| faults.resets.push(0));
        let network = self.clone();
        tokio::spawn(async move {
            while let Ok((stream, from)) = listener.accept().await {
                let (network, target) = (network.clone(), target.clone());
                tokio::spawn(async move {
                    // The dialing server sees the end of the connection.
                    let _ = network.forward(stream, from.port(), number, &target).await;
                });
            }
        });
        address
    }

    /// The number by which faults refer to the server that advertises `proxy`.
    pub fn number_of(&self, proxy: &str) -> usize {
        self.proxies().iter().position(|address| address == proxy).expect("the address is from `add_proxy`")
    }

    fn proxies(&self) -> MutexGuard<'_, Vec<String>> {
        self.proxies.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Blocks the direction from `from` to `to`.
    pub fn block(&self, from: usize, to: usize) {
        self.faults.send_modify(|faults| {
            faults.blocked.insert((from, to));
        });
    }

    /// Partitions `node` from all others.
    pub fn isolate(&self, node: usize) {
        self.block_outgoing(node);
        self.block_incoming(node);
    }

    /// Blocks everything that `node` sends.
    pub fn block_outgoing(&self, node: usize) {
        self.others(node).into_iter().for_each(|other| self.block(node, other));
    }

    /// Blocks everything that is sent to `node`.
    pub fn block_incoming(&self, node: usize) {
        self.others(node).into_iter().for_each(|other| self.block(other, node));
    }

    /// Adds latency to all connections.
    pub fn delay(&self, delay: Duration) {
        self.faults.send_modify(|faults| faults.delay = delay);
    }

    /// Resets all connections from and to `node`, also within a message.
    pub fn reset_connections(&self, node: usize) {
        self.faults.send_modify(|faults| faults.resets[node] += 1);
    }

    /// Removes all faults; blocked bytes arrive first.
    pub fn heal(&self) {
        self.faults.send_modify(|faults| {
            faults.blocked.clear();
            faults.delay = Duration::ZERO;
        });
    }

    fn others(&self, node: usize) -> Vec<usize> {
        (0..self.proxies().len()).filter(|other| *other != node).collect()
    }

    async fn forward(&self, dialed: TcpStream, port: u16, to: usize, target: &str) -> io::Result<()> {
        // Connects first, because searching `/proc` for each attempt to reach a stopped server would occupy a core.
        let target = TcpStream::connect(target).await?;
        let network = self.clone();
        let ports = (port, dialed.local_addr()?.port());
        // A connection of an unidentified server would pass through every partition. Its dialer tries again.
        let from = tokio::task::spawn_blocking(move || network.node_of_socket(ports)).await?.ok_or(io::ErrorKind::NotFound)?;
        dialed.set_nodelay(true)?;
        target.set_nodelay(true)?;
        let mut faults = self.faults.subscribe();
        let of = |faults: &Faults, node: usize| faults.resets.get(node).copied().unwrap_or_default();
        let before = (of(&faults.borrow(), from), of(&faults.borrow(), to));
        let ((from_dialer, to_dialer), (from_target, to_target)) = (dialed.into_split(), target.into_split());
        tokio::select! {
            _ = faults.wait_for(|faults| (of(faults, from), of(faults, to)) != before) => Ok(()),
            ended = async {
                tokio::try_join!(
                    copy(from_dialer, to_target, (from, to), self.faults.subscribe()),
                    copy(from_target, to_dialer, (to, from), self.faults.subscribe()),
                )
            } => ended.map(|_| ()),
        }
    }

    /// The node whose process owns the socket between these ports. None if no owner is found: the socket was closed, or `/proc` changed while it was
    /// read.
    fn node_of_socket(&self, ports: (u16, u16)) -> Option<usize> {
        if !geteuid().is_root() {
            return Some(UNKNOWN_NODE);
        }
        let link = format!("socket:[{}]", inode_of(ports)?);
        let holds = |pid: Pid| {
            let Ok(files) = fs::read_dir(format!("/proc/{}/fd", pid.as_raw_nonzero())) else { return false };
            files.filter_map(|file| fs::read_link(file.ok()?.path()).ok()).any(|found| found.to_str() == Some(&link))
        };
        let test = rustix::process::getpid();
        let mut supervisors = node::children_of(test).into_iter();
        let supervisor = supervisors.find(|supervisor| holds(*supervisor) || node::children_of(*supervisor).into_iter().any(holds));
        let owner = supervisor.or_else(|| holds(test).then_some(test))?;
        let line = node::command_line(owner);
        Some(self.proxies().iter().position(|proxy| line.contains(&format!("--advertise-peer\0{proxy}\0"))).unwrap_or(UNKNOWN_NODE))
    }
}

/// The inode of the established socket on 127.0.0.1 from the first port to the second. The kernel gives sockets with different targets the same
/// local port.
fn inode_of((local, remote): (u16, u16)) -> Option<u64> {
    const ESTABLISHED: &str = "01";
    let table = fs::read_to_string("/proc/net/tcp").ok()?;
    let [local, remote] = [local, remote].map(|port| format!("0100007F:{port:04X}"));
    table.lines().skip(1).find_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        (fields.get(1..4) == Some(&[local.as_str(), remote.as_str(), ESTABLISHED])).then(|| fields.get(9)?.parse().ok())?
    })
}

/// Copies bytes in one direction until they end.
async fn copy(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    direction: (usize, usize),
    mut faults: watch::Receiver<Faults>,
) -> io::Result<()> {
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        let count = from.read(&mut chunk).await?;
        let delay =
            faults.wait_for(|faults| !faults.blocked.contains(&direction)).await.map(|faults| faults.delay).map_err(io::Error::other)?;
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        if count == 0 {
            return to.shutdown().await;
        }
        to.write_all(&chunk[..count]).await?;
    }
}

#[cfg(test)]
mod tests {
    use std::{net::SocketAddr, os::fd::AsFd};

    use tokio::net::TcpSocket;

    use super::*;

    #[tokio::test]
    async fn tells_apart_sockets_with_the_same_local_port() {
        let mut local = SocketAddr::from(([127, 0, 0, 1], 0));
        let mut open = Vec::new();
        for _ in 0..2 {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let socket = TcpSocket::new_v4().unwrap();
            socket.set_reuseaddr(true).unwrap();
            socket.bind(local).unwrap();
            local = socket.local_addr().unwrap();
            open.push((socket.connect(listener.local_addr().unwrap()).await.unwrap(), listener));
        }
        for (stream, _) in &open {
            let ports = (local.port(), stream.peer_addr().unwrap().port());
            let found = crate::eventually("the socket in the table", || async { inode_of(ports) }).await;
            assert_eq!(found, rustix::fs::fstat(stream.as_fd()).unwrap().st_ino);
        }
    }
}
