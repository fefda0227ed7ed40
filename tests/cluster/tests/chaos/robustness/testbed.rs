//! Three servers under a recorded workload, and the checks of their health and availability.

use std::{sync::Arc, time::Duration};

use cluster_tests::{
    clients::{Clients, Resource, Workload},
    eventually,
    proxy::Network,
    publishers::Publishers,
    queue::QUEUE,
    seeded::Seeded,
    session::{Put, ReadResult, Session, WriteResult, members},
    store::STORE,
};
use futures_util::future::join_all;
use serde_json::Value;

use super::{
    bank::{self, Bank, Counts, Program},
    machine::{DISK_BYTES, Machine},
    schedule::Target,
};

pub const ALL: [usize; 3] = [0, 1, 2];
const NAMES: [&str; 3] = ["node-a", "node-b", "node-c"];

/// Long enough for a write while all servers stall.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// Pause after a failed probe, which leaves CPU time for the servers.
const PROBE_PAUSE: Duration = Duration::from_millis(50);

/// Writes that each Raft group must acknowledge during a fault.
const WRITES_PER_FAULT: u64 = 30;
const MESSAGES_PER_FAULT: usize = 5;

/// The pages of SQLite fill the storage log up to its limit.
const BANK_DISK_BYTES: u64 = 1 << 30;

pub struct Testbed {
    pub machines: Vec<Machine>,
    pub network: Network,
    pub random: Seeded,
    pub configs: Clients,
    pub keys: Clients,
    pub publishers: Publishers,
    bank: Option<Bank>,
}

/// The two servers besides `server`.
pub fn others(server: usize) -> [usize; 2] {
    [1, 2].map(|offset| (server + offset) % ALL.len())
}

/// A server that is neither `first` nor `second`.
pub fn third(first: usize, second: usize) -> usize {
    others(first).into_iter().find(|server| *server != second).expect("there are three servers")
}

impl Testbed {
    /// Starts one server and the clients. The other servers join under load. With a `program`, the bank then opens.
    pub async fn start(seed: u64, program: Option<Arc<Program>>) -> Self {
        let network = Network::default();
        let disk_bytes = if program.is_some() { BANK_DISK_BYTES } else { DISK_BYTES };
        let mut machines = join_all(NAMES.map(|name| Machine::new(name, &network, disk_bytes))).await;
        machines[0].power_on();
        eventually("the first server", || async { machines[0].is_ready().then_some(()) }).await;
        machines[0].run(&machines[0].apply_command(&format!("{STORE}---\n{QUEUE}"))).expect(0);

        let workload = Workload { servers: machines.iter().map(|machine| machine.api.clone()).collect(), clients: 6, keys: 5 };
        let [configs, keys] = [Resource::Configs, Resource::StoreKeys].map(|resource| Clients::pinned(&workload, resource));
        let mut testbed =
            Self { machines, network, random: Seeded(seed), configs, keys, publishers: Publishers::start(workload.servers), bank: None };
        for server in others(0) {
            testbed.join(server, &[]).await;
        }
        testbed.until_healthy().await;
        if let Some(program) = program {
            testbed.open_bank(program, bank::journal_mode(seed)).await;
        }
        testbed
    }

    async fn open_bank(&mut self, program: Arc<Program>, journal_mode: &'static str) {
        self.machines.iter().for_each(|machine| program.supply(&machine.data()));
        self.administer(0, &self.machines[0].apply_command(&program.manifest(journal_mode))).await;
        self.bank = Some(Bank::start(program, journal_mode, self.machines.iter().map(|machine| machine.gateway.clone()).collect()));
        self.until_healthy().await;
    }

    /// Stops the clients, and checks their histories against the data of every server.
    pub async fn finish(self) -> Counts {
        let counts = if let Some(bank) = self.bank { bank.finish().await } else { Counts::default() };
        tokio::join!(self.configs.finish(), self.keys.finish(), self.publishers.finish());
        self.machines.iter().for_each(Machine::check_log);
        counts
    }

    /// Prints `line`, and adds it to the log of every server.
    pub fn note(&self, line: &str) {
        println!("{line}");
        self.machines.iter().for_each(|machine| machine.append_to_log(line));
    }

    /// Like `eventually`, but fails as soon as a server exits.
    pub async fn until<T>(&self, what: &str, probe: impl AsyncFn() -> Option<T>) -> T {
        eventually(what, || async {
            for machine in &self.machines {
                assert_eq!(machine.exit_status(), None, "{} exited while waiting for: {what}", machine.name);
            }
            let found = probe().await;
            if found.is_none() {
                tokio::time::sleep(PROBE_PAUSE).await;
            }
            found
        })
        .await
    }

    /// Repeats a command through `server` until it succeeds, because an election can interrupt it. Returns its output.
    pub async fn administer(&self, server: usize, words: &str) -> String {
        self.until(&format!("`shoal {words}`"), async || {
            let output = self.machines[server].run(words);
            if output.code == 0 {
                return Some(output.out);
            }
            println!("  `shoal {words}`: {}", output.err.trim());
            None
        })
        .await
    }

    /// Joins the stopped `server` as a new member.
    pub async fn join(&mut self, server: usize, flags: &[&str]) {
        let member = self.machines.iter().position(Machine::is_on).expect("another server runs");
        let token = self.administer(member, "join-token create server").await;
        let address = self.machines[member].proxy.clone();
        self.machines[server].join(token.trim(), &[&["--join", &address], flags].concat());
        self.until("a joining server to be ready", async || {
            let is_ready = self.machines[server].is_ready();
            self.bank.iter().for_each(|bank| bank.program.supply(&self.machines[server].data()));
            is_ready.then_some(())
        })
        .await;
    }

    /// The server that has the role `target` now.
    pub async fn select(&self, target: Target) -> usize {
        let index = |status: Value| NAMES.iter().position(|name| status["leader"] == *name);
        let control = self.until("the leader", async || index(self.member_list(&ALL).await?)).await;
        let storage = self.until("the leader of the storage group", async || index(self.storage_status(control).await?)).await;
        match target {
            Target::ControlLeader | Target::Any => control,
            Target::StorageLeader => storage,
            Target::Follower => third(control, storage),
            Target::Holder => self.until("the holder of the Volume", async || self.holder(control).await).await,
        }
    }

    async fn holder(&self, server: usize) -> Option<usize> {
        let volume = Session::new(&self.machines[server].api).get_json("/v1/namespaces/default/volumes/bank", PROBE_TIMEOUT).await?;
        NAMES.iter().position(|name| volume["holder"]["node"] == *name)
    }

    /// The member list from the leader, if that is one of `servers`.
    pub async fn member_list(&self, servers: &[usize]) -> Option<Value> {
        for machine in servers.iter().map(|server| &self.machines[*server]) {
            if let Some(list) = members(&machine.api, PROBE_TIMEOUT).await.filter(|list| list["leader"] == machine.name) {
                return Some(list);
            }
        }
        None
    }

    /// The leader and the voters of the storage group. A server reports them only if its own copies of both logs are current.
    pub async fn storage_status(&self, server: usize) -> Option<Value> {
        let store = Session::new(&self.machines[server].api).get_json("/v1/namespaces/default/stores/data", PROBE_TIMEOUT).await?;
        Some(store["storage"].clone()).filter(Value::is_object)
    }

    /// Waits until one of `servers` leads and reports that the cluster tolerates `losses` more failures.
    pub async fn until_tolerates(&self, servers: &[usize], losses: u64) {
        let what = format!("a reported tolerance of {losses}");
        self.until(&what, async || self.member_list(servers).await.filter(|list| list["tolerates"] == losses)).await;
    }

    /// Waits until all servers vote in both groups, have caught up and accept writes, and the cluster reports that it tolerates a failure.
    /// Then audits the bank.
    pub async fn until_healthy(&self) {
        for server in ALL {
            let what = format!("{} to catch up with both groups, with three voters", NAMES[server]);
            self.until(&what, async || (self.storage_status(server).await?["voters"].as_array()?.len() == ALL.len()).then_some(())).await;
        }
        self.until_available(&ALL).await;
        self.until_tolerates(&ALL, 1).await;
        join_all(self.bank.iter().map(Bank::audit)).await;
        self.machines.iter().for_each(Machine::check_log);
    }

    /// Waits until both groups and the bank have served a write and a linearizable read through each of `servers`.
    pub async fn until_available(&self, servers: &[usize]) {
        let probes =
            servers.iter().flat_map(|server| [Resource::Configs, Resource::StoreKeys].map(|resource| self.probe(*server, resource)));
        tokio::join!(join_all(probes), join_all(self.bank.iter().map(|bank| bank.until_available(servers))));
    }

    async fn probe(&self, server: usize, resource: Resource) {
        let Machine { name, api, .. } = &self.machines[server];
        let value = self.configs.written() + self.keys.written();
        let put = Put { name, value, bytes: 20, expect: None, key: "" };
        let write = async || match resource.put(&mut Session::new(api), put, PROBE_TIMEOUT).await {
            WriteResult::Committed(version) => Some(version),
            _ => None,
        };
        let version = self.until(&format!("a write of {resource:?} through {name}, within the reported tolerance"), write).await;
        let read = async || match resource.read(&mut Session::new(api), name, PROBE_TIMEOUT).await {
            ReadResult::Found(found) => Some(found),
            _ => None,
        };
        let found = self.until(&format!("a read of {resource:?} through {name}, within the reported tolerance"), read).await;
        assert!(found.is_some_and(|found| found.version >= version), "{name} acknowledged version {version}, then read {found:?}");
    }

    /// Waits until `servers` are available and all recorded workloads have advanced.
    pub async fn until_progress(&self, servers: &[usize]) {
        self.until_available(servers).await;
        tokio::join!(self.configs.acknowledged(WRITES_PER_FAULT), self.until_storage_progress());
    }

    pub async fn until_storage_progress(&self) {
        tokio::join!(self.keys.acknowledged(WRITES_PER_FAULT), self.publishers.acknowledged(MESSAGES_PER_FAULT));
    }

    /// Checks that the other servers work without `victim`, and report that they tolerate no further failure.
    pub async fn check_outage(&self, victim: usize) {
        self.until_progress(&others(victim)).await;
        self.until_tolerates(&others(victim), 0).await;
    }
}
