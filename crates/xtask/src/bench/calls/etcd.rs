//! Three etcd servers with their defaults, as the baseline of a Store. Must never use the JSON gateway of etcd, which adds a proxy to each call.

use std::{
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};

use super::{
    grpc::{Channel, field},
    load::{self, KEYS, Sample},
};
use crate::{
    bench::{
        requests::{CONNECTIONS, free_address},
        server::wait_for,
    },
    clients::Connection,
};

pub const NEEDS: &str = "needs etcd: apt-get install etcd-server";

const PUT: &str = "/etcdserverpb.KV/Put";

/// Linearizable unless the request says otherwise.
const RANGE: &str = "/etcdserverpb.KV/Range";

/// Killed when dropped.
struct Member {
    process: Child,
    address: String,
}

pub fn is_installed() -> bool {
    Command::new("etcd").arg("--version").output().is_ok()
}

/// Reads or writes through a follower, as the guests do.
pub fn measure(writes: bool, seconds: u64) -> Result<Sample> {
    let directory = tempfile::tempdir()?;
    let peers = (0..3).map(|_| Ok(format!("http://{}", free_address()?))).collect::<Result<Vec<_>>>()?;
    let members = (0..peers.len()).map(|number| Member::start(directory.path(), number, &peers)).collect::<Result<Vec<_>>>()?;
    let follower = &wait_for("a leader of etcd", || members.iter().find(|member| member.follows()))?.address;
    let roots: Vec<u32> = members.iter().map(|member| member.process.id()).collect();
    let value = load::value();
    let for_all_keys = |writes| {
        let mut channel = open(follower, writes)?;
        (0..KEYS).try_for_each(|number| call(&mut channel, writes, number, &value))
    };
    if !writes {
        for_all_keys(true)?;
    }
    let sample = load::after_warm_up(seconds, |seconds| load::charge(&roots, || send(follower, writes, &value, seconds)))?;
    for_all_keys(false)?;
    Ok(sample)
}

/// Calls on every connection for `seconds`, and until all keys were used. Returns the number of answers.
fn send(address: &str, writes: bool, value: &str, seconds: u64) -> Result<f64> {
    let end = Instant::now() + Duration::from_secs(seconds);
    let client = |first: u32| {
        let (mut channel, mut answers) = (open(address, writes)?, 0);
        while Instant::now() < end || answers < KEYS.div_ceil(CONNECTIONS) {
            call(&mut channel, writes, (first + answers * CONNECTIONS) % KEYS, value)?;
            answers += 1;
        }
        Ok(f64::from(answers))
    };
    std::thread::scope(|scope| {
        let clients: Vec<_> = (0..CONNECTIONS).map(|first| scope.spawn(move || client(first))).collect();
        clients.into_iter().map(|client| client.join().expect("a client does not panic")).sum()
    })
}

fn open(address: &str, writes: bool) -> Result<Channel> {
    Channel::open(address, if writes { PUT } else { RANGE })
}

/// Both requests have the key as field 1, and `Put` the value as field 2. In the response to `Range` the value is field 5 of a pair.
fn call(channel: &mut Channel, writes: bool, number: u32, value: &str) -> Result<()> {
    let key = field(1, format!("key-{number}").as_bytes());
    if writes {
        return channel.call(&[key, field(2, value.as_bytes())].concat()).map(drop);
    }
    let (answer, wanted) = (channel.call(&key)?, field(5, value.as_bytes()));
    ensure!(answer.windows(wanted.len()).rev().any(|part| part == wanted), "etcd does not have the value of key-{number}");
    Ok(())
}

impl Member {
    fn start(directory: &Path, number: usize, peers: &[String]) -> Result<Self> {
        let all: Vec<String> = peers.iter().enumerate().map(|(number, peer)| format!("m{number}={peer}")).collect();
        let address = free_address()?;
        let (url, peer) = (format!("http://{address}"), &peers[number]);
        let mut command = Command::new("etcd");
        command.args(["--name", &format!("m{number}"), "--initial-cluster", &all.join(",")]);
        command.args(["--listen-client-urls", &url, "--advertise-client-urls", &url]);
        command.args(["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]);
        let process = command.current_dir(directory).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        Ok(Self { process: process.context(NEEDS)?, address })
    }

    fn follows(&self) -> bool {
        let page = Connection::open(&self.address).and_then(|mut connection| connection.get(&self.address, "/metrics"));
        page.is_ok_and(|page| page.body.contains("\netcd_server_has_leader 1") && page.body.contains("\netcd_server_is_leader 0"))
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
