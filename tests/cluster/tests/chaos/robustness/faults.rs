//! Injects each fault into a healthy cluster, checks the cluster during the fault, and repairs it as the manual describes.

use std::time::Duration;

use cluster_tests::{
    eventually, node,
    stall::{Freeze, Stalls},
};

use super::{
    machine::{DISK_BYTES, Machine, replace_directory},
    schedule::{Data, Direction, Fault, Target},
    testbed::{ALL, Testbed, others, third},
};

const RESETS: usize = 3;
const WRITES_PER_RESET: u64 = 15;
const DELAY: Duration = Duration::from_millis(5);

/// The error of a server that must not rejoin.
const CANNOT_REJOIN: &str = "error[E0611]";

impl Testbed {
    pub async fn inject(&mut self, fault: Fault, victim: usize) {
        let machine = &self.machines[victim];
        let (name, other) = (machine.name, others(victim)[self.random.below(2)]);
        match fault {
            Fault::Kill => {
                node::kill(machine.control_plane().await);
                self.until_progress(&others(victim)).await;
            }
            Fault::KillWorker => {
                node::kill(machine.child("worker").await);
                self.until_progress(&others(victim)).await;
            }
            Fault::PowerCut => {
                self.cut_power(victim).await;
                self.machines[victim].power_on();
            }
            Fault::Blackout => self.blackout(victim).await,
            Fault::Move => {
                self.cut_power(victim).await;
                self.machines[victim].change_address(&self.network).await;
                self.machines[victim].power_on();
            }
            Fault::Freeze => self.freeze(victim).await,
            Fault::Stalls => self.stall_all().await,
            Fault::Partition(direction) => self.partition(victim, direction).await,
            Fault::BrokenLink => self.break_link(victim, other).await,
            Fault::Resets => self.reset_connections().await,
            Fault::FullDisk => {
                machine.disk.fill(machine.control_plane().await);
                self.until_progress(&others(victim)).await;
                machine.disk.empty();
            }
            Fault::Restore(data) => self.restore(victim, data).await,
            Fault::Delete(data) => {
                self.cut_power(victim).await;
                std::fs::remove_dir_all(self.machines[victim].data().join(path_of(data))).expect("the log exists");
                self.start_outdated(victim).await;
            }
            Fault::Clone => self.start_clone(victim).await,
            Fault::Transfer => {
                self.administer(other, &format!("member transfer {name}")).await;
                self.until_progress(&ALL).await;
            }
            Fault::Remove => {
                self.remove_member(victim).await;
                self.machines[victim].expect_failure(CANNOT_REJOIN).await;
                self.check_outage(victim).await;
                self.join(victim, &[]).await;
            }
            Fault::Replace => {
                self.cut_power(victim).await;
                self.join(victim, &["--replace", name]).await;
            }
        }
    }

    async fn cut_power(&mut self, victim: usize) {
        self.machines[victim].power_off().await;
        self.check_outage(victim).await;
    }

    async fn blackout(&mut self, last: usize) {
        futures_util::future::join_all(self.machines.iter_mut().map(Machine::power_off)).await;
        others(last).into_iter().for_each(|server| self.machines[server].power_on());
        self.check_outage(last).await;
        self.machines[last].power_on();
    }

    async fn freeze(&self, victim: usize) {
        let _freeze = Freeze::start(self.machines[victim].supervisor());
        self.check_outage(victim).await;
    }

    async fn stall_all(&mut self) {
        let _stalls = ALL.map(|server| Stalls::start(self.machines[server].supervisor(), self.random.below(usize::MAX) as u64));
        // The first writes may complete before the first stall.
        for _ in 0..2 {
            self.until_available(&ALL).await;
        }
    }

    fn proxy_of(&self, server: usize) -> usize {
        self.network.number_of(&self.machines[server].proxy)
    }

    async fn partition(&self, victim: usize, direction: Direction) {
        match direction {
            Direction::Both => self.network.isolate(self.proxy_of(victim)),
            Direction::Incoming => self.network.block_incoming(self.proxy_of(victim)),
            Direction::Outgoing => self.network.block_outgoing(self.proxy_of(victim)),
        }
        self.check_outage(victim).await;
        self.network.heal();
        self.until_progress(&ALL).await;
    }

    /// Only the third server is certain to reach the leaders.
    async fn break_link(&self, first: usize, second: usize) {
        self.network.block(self.proxy_of(first), self.proxy_of(second));
        self.network.block(self.proxy_of(second), self.proxy_of(first));
        self.until_progress(&[third(first, second)]).await;
        self.network.heal();
    }

    async fn reset_connections(&self) {
        self.network.delay(DELAY);
        for _ in 0..RESETS {
            self.network.reset_connections(self.proxy_of(self.select(Target::ControlLeader).await));
            tokio::join!(self.configs.acknowledged(WRITES_PER_RESET), self.keys.acknowledged(WRITES_PER_RESET));
        }
        self.network.heal();
    }

    async fn restore(&mut self, victim: usize, data: Data) {
        // While the control log is idle, only the storage log reveals that a whole directory is outdated.
        let idle = if data == Data::Directory { Some(self.configs.suspend().await) } else { None };
        self.until_healthy().await;
        let copy = tempfile::tempdir().expect("a temporary directory");
        self.machines[victim].snapshot_to(copy.path()).await;
        self.until_storage_progress().await;
        self.until("the server to advance past its copy", async || self.storage_status(victim).await).await;
        self.machines[victim].power_off().await;
        drop(idle);
        self.check_outage(victim).await;
        assert!(replace_directory(&self.machines[victim].data().join(path_of(data)), &copy.path().join(path_of(data))));
        self.start_outdated(victim).await;
    }

    /// The server must stop with E0611, or else become a full copy again: after an election, no member may know what it had acknowledged.
    /// The other two servers have committed writes without it, so both have every entry that it has lost.
    async fn start_outdated(&mut self, victim: usize) {
        self.machines[victim].power_on();
        let machine = &self.machines[victim];
        let has_exited = eventually("the outdated server to stop or to count as a copy", || async {
            if machine.exit_status().is_some() {
                return Some(true);
            }
            (machine.is_ready() && self.member_list(&ALL).await?["tolerates"] == 1).then_some(false)
        })
        .await;
        if has_exited {
            self.machines[victim].expect_failure(CANNOT_REJOIN).await;
            self.note("  it stopped with E0611");
            self.remove_member(victim).await;
            self.join(victim, &[]).await;
        } else {
            self.note("  it rejoined, and the reported tolerance is 1");
            self.check_counts_as_copy(victim).await;
        }
    }

    /// Tests the reported tolerance by making the majority depend on `server`. Spares the storage leader, because an election would reset
    /// the replication to `server`.
    async fn check_counts_as_copy(&self, server: usize) {
        self.until_tolerates(&ALL, 1).await;
        let frozen = third(server, self.select(Target::StorageLeader).await);
        self.note(&format!("  freezing {} to test the reported tolerance", self.machines[frozen].name));
        self.freeze(frozen).await;
    }

    async fn start_clone(&self, victim: usize) {
        let original = &self.machines[victim];
        let control_plane = original.control_plane().await;
        let mut clone = Machine::new(original.name, &self.network, DISK_BYTES).await;
        // Under load, the clone would be refused merely because its logs are outdated.
        let idle = tokio::join!(self.configs.suspend(), self.keys.suspend(), self.publishers.suspend());
        self.until_healthy().await;
        original.snapshot_to(&clone.data()).await;
        clone.power_on();
        self.until("the clone to start or exit", async || (clone.is_ready() || clone.exit_status().is_some()).then_some(())).await;
        drop(idle);
        self.until("the clone to exit", async || {
            let list = self.member_list(&ALL).await?;
            let is_displaced = list["members"].as_array()?.iter().any(|member| member["address"] == clone.proxy);
            assert!(!is_displaced, "the clone has displaced {}: {list}", original.name);
            clone.exit_status()
        })
        .await;
        clone.expect_failure("error[E").await;
        clone.check_log();
        self.check_counts_as_copy(victim).await;
        assert_eq!(original.control_plane().await, control_plane, "the original has restarted");
    }

    /// Repeats the command, because an election can interrupt it before or after it takes effect.
    async fn remove_member(&self, victim: usize) {
        let machine = &self.machines[victim];
        eventually("the removal of the member", || async {
            let lost = if machine.is_on() && machine.exit_status().is_none() { "" } else { " --lost" };
            let output = self.machines[others(victim)[0]].run(&format!("member remove {} --yes{lost}", machine.name));
            if output.code != 0 {
                println!("  {}", output.err.trim());
            }
            (output.code == 0 || output.err.contains("E0402")).then_some(())
        })
        .await;
    }
}

/// Relative to the data directory.
fn path_of(data: Data) -> &'static str {
    match data {
        Data::Directory => "",
        Data::ControlLog => "control/log",
        Data::StorageLog => "control/storage",
    }
}
