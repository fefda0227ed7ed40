//! Injects one fault per round and repairs it.

use std::time::Duration;

use consensus::{MembershipError, MembershipState};

use crate::{
    Fault, Replacement, Subject,
    network::{LinkQuality, Member},
    virtual_time::{SimInstant, SimRuntime},
    world::{LOG_ENTRIES_KEPT, MEMBERSHIP_CHANGE_MAX, SNAPSHOT_ENTRIES, World, peer},
};

/// Entries after which the others have purged what an isolated member lacks.
const ENTRIES_MISSED: u64 = SNAPSHOT_ENTRIES + LOG_ENTRIES_KEPT + 20;

impl<S: Subject> World<S> {
    /// Injects one fault, sometimes on a bad network, and repairs everything.
    pub(crate) async fn inject_fault(&mut self) {
        let Some(fault) = self.random.pick(&self.scenario.faults) else { return };
        if self.scenario.faults.contains(&Fault::Lossy) && self.random.chance(150) {
            self.network.set_quality(LinkQuality::BAD);
        }
        match fault {
            Fault::CrashLeader => self.crash_leader().await,
            Fault::CrashOne => self.crash_one().await,
            Fault::CrashAll => self.crash_all().await,
            Fault::Isolate => self.isolate().await,
            Fault::OneWay => self.one_way().await,
            Fault::Bridge => self.bridge().await,
            Fault::Lossy => {
                self.network.set_quality(LinkQuality::BAD);
                self.sleep_random(200, 3_000).await;
            }
            Fault::Pause => self.pause_process().await,
            Fault::Transfer => self.transfer().await,
            Fault::Snapshot => self.take_snapshot().await,
            Fault::Laggard => self.isolate_until_purged().await,
            Fault::Replace => self.replace().await,
            Fault::Rotate => self.rotate().await,
            Fault::Demote => self.demote().await,
            Fault::SlowDisk => self.slow_disk().await,
            Fault::FullDisk => self.full_disk().await,
            Fault::FailedFlush => self.failed_flush().await,
        }
        self.repair_all().await;
    }

    async fn crash_leader(&mut self) {
        let Some((id, _)) = self.leader() else { return };
        let began = SimInstant::now();
        self.crash(id);
        if self.wait_for_write(Duration::from_secs(10)).await {
            self.oracle.failover(SimInstant::now() - began);
        }
        self.sleep_random(0, 2_000).await;
        self.start(id).await;
    }

    async fn crash_one(&mut self) {
        let Some(id) = self.random_member() else { return };
        self.crash(id);
        self.sleep_random(0, 3_000).await;
        self.start(id).await;
    }

    async fn crash_all(&mut self) {
        if self.random.chance(600) {
            // Slow flushes, so that much data is unsynced at the crash.
            self.member_storage.values().for_each(|member_storage| member_storage.set_flush_max(Duration::from_millis(150)));
        }
        self.sleep_random(50, 600).await;
        let all: Vec<u64> = self.member_storage.keys().copied().collect();
        all.iter().for_each(|id| self.crash(*id));
        for id in all {
            self.sleep_random(0, 100).await;
            self.start(id).await;
        }
    }

    async fn isolate(&mut self) {
        let Some(id) = self.random_member() else { return };
        self.cut_off(id);
        self.sleep_random(200, 3_000).await;
    }

    fn cut_off(&self, id: u64) {
        for other in self.others(id) {
            self.network.cut(id, other);
            self.network.cut(other, id);
        }
    }

    async fn one_way(&mut self) {
        let Some(id) = self.random_member() else { return };
        let deaf = self.random.chance(500);
        for other in self.others(id) {
            if deaf { self.network.cut(other, id) } else { self.network.cut(id, other) }
        }
        self.sleep_random(200, 3_000).await;
    }

    async fn bridge(&mut self) {
        let Some(bridge) = self.random_member() else { return };
        let (left, right): (Vec<u64>, Vec<u64>) = self.others(bridge).into_iter().partition(|_| self.random.chance(500));
        for (one, other) in left.iter().flat_map(|one| right.iter().map(move |other| (*one, *other))) {
            self.network.cut(one, other);
            self.network.cut(other, one);
        }
        self.sleep_random(200, 3_000).await;
    }

    /// On resume, the member's view of the group is outdated, and so is the group's view of the member.
    async fn pause_process(&mut self) {
        let leader = if self.random.chance(600) { self.leader() } else { None };
        let Some((_, member)) = leader.or_else(|| self.random.pick(&self.network.running())) else { return };
        member.process().pause();
        self.sleep_random(100, 3_000).await;
        member.process().resume();
        self.sleep_random(0, 500).await;
    }

    /// Isolates a member until the others have purged the entries it lacks.
    async fn isolate_until_purged(&mut self) {
        let Some(id) = self.random_member() else { return };
        self.cut_off(id);
        let others = || self.network.running().into_iter().filter(move |(other, _)| *other != id);
        let newest = || others().map(|(_, member)| *member.applied_index().borrow()).max().unwrap_or(0);
        let before = newest();
        let began = SimInstant::now();
        while newest() < before + ENTRIES_MISSED && SimInstant::now() - began < MEMBERSHIP_CHANGE_MAX {
            SimRuntime::sleep(Duration::from_millis(100)).await;
        }
        for (_, member) in others() {
            member.snapshot().await;
        }
        self.sleep_random(0, 500).await;
    }

    async fn transfer(&mut self) {
        let Some((_, leader)) = self.leader() else { return };
        self.sleep_random(0, 300).await;
        // The leader may have changed, or no member may respond.
        let _ = leader.transfer_leadership(None, Duration::from_secs(2)).await;
        self.sleep_random(0, 300).await;
    }

    async fn take_snapshot(&mut self) {
        let Some((_, member)) = self.random.pick(&self.network.running()) else { return };
        self.sleep_random(0, 300).await;
        member.snapshot().await;
    }

    async fn slow_disk(&mut self) {
        let Some(member_storage) = self.random_member().and_then(|id| self.member_storage.get(&id).cloned()) else { return };
        member_storage.set_flush_max(Duration::from_millis(400));
        self.sleep_random(200, 3_000).await;
    }

    async fn full_disk(&mut self) {
        let Some(member_storage) = self.random_member().and_then(|id| self.member_storage.get(&id).cloned()) else { return };
        member_storage.disk.set_low_space(true);
        self.sleep_random(200, 3_000).await;
        member_storage.disk.set_low_space(false);
    }

    /// A failed flush ends the process. It is restarted over the data it can still read, and the power may fail later.
    async fn failed_flush(&mut self) {
        let Some((id, member)) = self.random.pick(&self.network.running()) else { return };
        let Some(member_storage) = self.member_storage.get(&id).cloned() else { return };
        member_storage.disk.set_flush_failure(true);
        let ended = SimRuntime::timeout(MEMBERSHIP_CHANGE_MAX / 10, member.wait_failed()).await.is_ok();
        member_storage.disk.set_flush_failure(false);
        if !ended {
            return;
        }
        self.network.disconnect(id);
        if self.random.chance(500) {
            member.shutdown().await;
            self.start(id).await;
        } else {
            // As after a kill: the new process owns the disk before the old one closes its log.
            self.start(id).await;
            drop(SimRuntime::spawn(async move { member.shutdown().await }));
        }
        self.sleep_random(0, 1_000).await;
        if self.random.chance(700) {
            self.crash(id);
            self.sleep_random(0, 1_000).await;
            self.start(id).await;
        }
    }

    /// Replaces a member that lost its disk. At most one at a time.
    async fn replace(&mut self) {
        let Some((_, leader)) = self.leader() else { return };
        let membership = leader.membership().borrow().clone();
        let voters: Vec<u64> = membership.voters.iter().map(|peer| peer.id).collect();
        let (there, lost): (Vec<u64>, Vec<u64>) = voters.into_iter().partition(|id| self.member_storage.contains_key(id));
        if self.bugs.replacement() == Replacement::ReusedId {
            let Some(id) = self.random.pick(&there) else { return };
            self.crash(id);
            let member_storage = self.new_storage();
            self.member_storage.insert(id, member_storage);
            return self.start(id).await;
        }
        let lost = match lost.first() {
            Some(lost) => *lost,
            None if membership.state == MembershipState::Joint || there.len() < 3 => return,
            None => {
                let Some(lost) = self.random.pick(&there) else { return };
                self.crash(lost);
                self.member_storage.remove(&lost);
                lost
            }
        };
        if self.remove_member(lost).await {
            self.add_new_member().await;
        }
    }

    /// Adds a new member. If it gets no vote, it stays as a learner.
    pub(crate) async fn add_new_member(&mut self) -> bool {
        let Some(id) = self.new_member().await else { return false };
        self.oracle.newcomer();
        self.add_voter(id).await
    }

    /// Adds a new voter, then removes another one, possibly the leader.
    async fn rotate(&mut self) {
        let Some((_, leader)) = self.leader() else { return };
        let membership = leader.membership().borrow().clone();
        let all_there = membership.voters.iter().all(|peer| self.member_storage.contains_key(&peer.id));
        if !all_there || membership.state == MembershipState::Joint || !self.add_new_member().await {
            return;
        }
        self.sleep_random(0, 500).await;
        let voters: Vec<u64> = membership.voters.iter().map(|peer| peer.id).collect();
        let Some(leaves) = self.random.pick(&voters) else { return };
        if self.remove_member(leaves).await {
            self.crash(leaves);
            self.member_storage.remove(&leaves);
        }
    }

    /// Demotes a voter and promotes it again.
    async fn demote(&mut self) {
        let Some((_, leader)) = self.leader() else { return };
        let voters: Vec<u64> = leader.membership().borrow().voters.iter().map(|peer| peer.id).collect();
        let Some(id) = self.random.pick(&voters).filter(|id| self.member_storage.contains_key(id) && voters.len() > 2) else { return };
        // Rejected if too few others respond. A leader transfers leadership first, and its successor demotes it.
        let mut demoted = leader.demote(id).await;
        if let Err(MembershipError::NotLeader { .. }) = demoted
            && let Some((_, next)) = self.leader()
        {
            demoted = next.demote(id).await;
        }
        if demoted.is_ok() {
            self.sleep_random(0, 1_500).await;
            self.add_voter(id).await;
        }
    }

    /// Removes a member; retries while there is no leader.
    pub(crate) async fn remove_member(&mut self, id: u64) -> bool {
        let began = SimInstant::now();
        while SimInstant::now() - began < MEMBERSHIP_CHANGE_MAX {
            if let Some((_, leader)) = self.leader() {
                match leader.remove(id).await {
                    Ok(()) | Err(MembershipError::UnknownMember { .. }) => return true,
                    Err(_) => {}
                }
            }
            SimRuntime::sleep(Duration::from_millis(100)).await;
        }
        false
    }

    /// Adds a member and promotes it when it has caught up.
    pub(crate) async fn add_voter(&mut self, id: u64) -> bool {
        let began = SimInstant::now();
        while SimInstant::now() - began < MEMBERSHIP_CHANGE_MAX {
            if let Some((_, leader)) = self.leader()
                && leader.add_learner(peer(id)).await.is_ok()
                && leader.promote(id).await.is_ok()
            {
                return true;
            }
            SimRuntime::sleep(Duration::from_millis(100)).await;
        }
        false
    }

    pub(crate) fn leader(&self) -> Option<(u64, Member<S>)> {
        self.network.leader()
    }

    fn random_member(&mut self) -> Option<u64> {
        let all: Vec<u64> = self.member_storage.keys().copied().collect();
        self.random.pick(&all)
    }

    fn others(&self, id: u64) -> Vec<u64> {
        self.member_storage.keys().copied().filter(|other| *other != id).collect()
    }

    async fn sleep_random(&mut self, low_ms: u64, high_ms: u64) {
        let pause = self.random.between(low_ms, high_ms);
        SimRuntime::sleep(Duration::from_millis(pause)).await;
    }
}
