//! Writes and failovers while all servers stall, as under CPU throttling. Shoal and etcd get the same stalls and the same client.

use std::time::{Duration, Instant};

use cluster_tests::{
    DEADLINE,
    cluster::Cluster,
    eventually,
    node::Node,
    stall::{RUN_MS, STALL_MS, Stalls},
    store,
};
use harness::statistics::percentile;
use rustix::process::Pid;
use tokio::{task::JoinSet, time::timeout};

use crate::{
    Table,
    etcd::Etcd,
    millis,
    store::{CALL_TIMEOUT, Client, cluster_with_store, etcd_client, shoal_client},
};

const WRITE_DURATION: Duration = Duration::from_secs(60);

/// How long the servers stall before each kill, so that a restarted server has observed stalls too.
const WARM_UP: Duration = Duration::from_secs(10);

/// Interval between writes during a failover. They overlap, because etcd holds a write to a dead leader for seven seconds.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

const SERVERS: usize = 3;

enum System {
    Shoal(Cluster),
    Etcd(Etcd),
}

#[derive(Default)]
struct Writes {
    acknowledged: usize,
    failed: usize,
    longest_gap: Duration,
}

pub async fn measure(kills: u32) -> Table {
    let shoal = row("Store", System::Shoal(cluster_with_store().await), kills).await;
    let etcd = row("etcd", System::Etcd(Etcd::start().await), kills).await;
    Table {
        title: "Writes to a Store on stalling servers, beside etcd",
        how: format!(
            "each of three servers with default settings runs for {RUN_MS} ms, then stalls for {} to {} ms; one client writes through each \
             server in turn for {} s, without retries; failover is the time from killing the leader to the next acknowledged write, \
             under the same stalls",
            STALL_MS.start,
            STALL_MS.end,
            WRITE_DURATION.as_secs()
        ),
        head: &["what", "writes", "failed", "longest gap ms", "kills", "failover p50 ms", "max ms"],
        rows: vec![shoal, etcd],
    }
}

async fn row(name: &str, mut system: System, kills: u32) -> Vec<String> {
    let stalls = system.stall(0);
    let writes = write_in_turn(&system, WRITE_DURATION).await;
    drop(stalls);
    eprintln!("{name}: {} writes, {} failed, longest gap {:.1?}", writes.acknowledged, writes.failed, writes.longest_gap);
    let mut failovers = Vec::new();
    for round in 1..=kills {
        let failover = system.fail_over(round).await;
        eprintln!("{name}: failover {round} took {failover:.1?}");
        failovers.push(millis(failover));
    }
    if let System::Shoal(cluster) = system {
        cluster.stop().await;
    }
    vec![
        name.to_owned(),
        writes.acknowledged.to_string(),
        writes.failed.to_string(),
        writes.longest_gap.as_millis().to_string(),
        kills.to_string(),
        format!("{:.0}", percentile(&mut failovers, 50)),
        format!("{:.0}", percentile(&mut failovers, 100)),
    ]
}

async fn write_in_turn(system: &System, duration: Duration) -> Writes {
    let mut clients: Vec<Client> = system.addresses().iter().map(|address| system.client(address)).collect();
    let mut writes = Writes::default();
    let start = Instant::now();
    let mut acknowledged_at = start;
    for number in (0..).take_while(|_| start.elapsed() < duration) {
        let result = timeout(CALL_TIMEOUT, clients[number % SERVERS].call(&format!("key-{number}"), true)).await;
        writes.longest_gap = writes.longest_gap.max(acknowledged_at.elapsed());
        if result == Ok(true) {
            writes.acknowledged += 1;
            acknowledged_at = Instant::now();
        } else {
            writes.failed += 1;
        }
    }
    writes
}

/// The time until a write through one of `addresses` is acknowledged, or [`DEADLINE`] if none is.
async fn time_to_write(addresses: &[String], client: fn(&str) -> Client) -> Duration {
    let start = Instant::now();
    let mut ticks = tokio::time::interval(PROBE_INTERVAL);
    let mut addresses = addresses.iter().cycle();
    let mut writes = JoinSet::new();
    while start.elapsed() < DEADLINE {
        tokio::select! {
            _ = ticks.tick() => {
                let mut client = client(addresses.next().expect("two servers survive"));
                writes.spawn(async move { client.call("failover", true).await });
            }
            Some(result) = writes.join_next() => if result.expect("a client never panics") {
                break;
            },
        }
    }
    start.elapsed()
}

impl System {
    fn addresses(&self) -> Vec<String> {
        match self {
            Self::Shoal(cluster) => cluster.apis(),
            Self::Etcd(etcd) => etcd.addresses.clone(),
        }
    }

    fn client(&self, address: &str) -> Client {
        match self {
            Self::Shoal(_) => shoal_client(address),
            Self::Etcd(_) => etcd_client(address),
        }
    }

    fn stall(&self, round: u32) -> Vec<Stalls> {
        let processes: Vec<Pid> = match self {
            Self::Shoal(cluster) => cluster.nodes.iter().map(Node::supervisor).collect(),
            Self::Etcd(etcd) => etcd.processes(),
        };
        processes.into_iter().zip(u64::from(round) * SERVERS as u64..).map(|(process, seed)| Stalls::start(process, seed)).collect()
    }

    async fn leader(&self) -> usize {
        let cluster = match self {
            Self::Shoal(cluster) => cluster,
            Self::Etcd(etcd) => return etcd.leader().await,
        };
        eventually("a leader of the storage group", || async {
            for (index, node) in cluster.nodes.iter().enumerate() {
                if store::leads(&node.metrics).await {
                    return Some(index);
                }
            }
            None
        })
        .await
    }

    /// Kills the leader of the stalling servers, and returns the time to the next write. Only then restarts the server.
    async fn fail_over(&mut self, round: u32) -> Duration {
        for address in self.addresses() {
            eventually("a write through every server", || async { self.client(&address).call("ready", true).await.then_some(()) }).await;
        }
        let mut stalls = self.stall(round);
        write_in_turn(self, WARM_UP).await;
        let leader = self.leader().await;
        let mut survivors = self.addresses();
        survivors.remove(leader);
        stalls.remove(leader);
        match self {
            Self::Shoal(cluster) => {
                let node = cluster.nodes.remove(leader);
                let [name, peer] = ["node", "peer"].map(|field| node.ready()[field].as_str().expect("a field of a server").to_owned());
                let directory = node.cut_power();
                let failover = time_to_write(&survivors, shoal_client).await;
                drop(stalls);
                cluster.nodes.insert(leader, Node::start_in(directory, &["--name", &name, "--peer", &peer]).await);
                failover
            }
            Self::Etcd(etcd) => {
                etcd.kill(leader);
                let failover = time_to_write(&survivors, etcd_client).await;
                etcd.restart(leader);
                failover
            }
        }
    }
}
