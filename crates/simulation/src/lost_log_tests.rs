//! A member that starts from an older copy of its disk stops as soon as a reachable member knows more. No other member stops.

use std::time::Duration;

use consensus::{LogBackend, LogFault, log::FlushCallback, memory_log::MemoryLog};

use crate::{
    Ledger, Subject,
    group_tests::{violations, write},
    virtual_time::SimRuntime,
    world::{MemberStorage, World},
};

const SOON: Duration = Duration::from_secs(10);

impl World<Ledger> {
    /// Stops member 3, copies its log, and starts it again.
    async fn copy_third(&mut self) -> MemberStorage {
        SimRuntime::sleep(SOON).await;
        self.crash(3);
        let copy = self.copy_disk(3);
        self.start(3).await;
        copy
    }

    fn copy_disk(&mut self, id: u64) -> MemberStorage {
        let copy = self.new_storage();
        let from = MemoryLog::open(&self.member_storage[&id].disk).expect("opens");
        let mut to = MemoryLog::open(&copy.disk).expect("opens");
        to.save_vote(from.state().vote.expect("a vote"), FlushCallback::new(drop)).expect("written");
        to.append(from.read(0..1_000, usize::MAX).expect("read"), FlushCallback::new(drop)).expect("written");
        copy.disk.flush();
        copy
    }

    async fn write_five(&self) {
        SimRuntime::sleep(SOON).await;
        for unique in 0..5 {
            write(&self.expect_leader().1, unique).await.expect("accepted");
        }
        SimRuntime::sleep(Duration::from_secs(1)).await;
    }

    /// Stops all members, gives member 3 the disk `third`, and starts the members `ids` one after another.
    async fn restart(&mut self, third: Option<MemberStorage>, ids: &[u64]) {
        (1..=3).for_each(|id| self.crash(id));
        self.member_storage.extend(third.map(|storage| (3, storage)));
        for id in ids {
            self.start(*id).await;
            SimRuntime::sleep(Duration::from_secs(1)).await;
        }
        SimRuntime::sleep(SOON).await;
    }

    fn faults(&self) -> Vec<(u64, LogFault)> {
        self.network.running().into_iter().filter_map(|(id, member)| Some((id, member.log_fault()?))).collect()
    }
}

#[test]
fn outdated_or_empty_member_does_not_elect_a_member_that_is_behind() {
    for (seed, order) in (0..).zip([[1, 2, 3], [3, 2, 1], [2, 3, 1], [3, 1, 2]]) {
        for is_empty in [false, true] {
            let found = violations(seed, 3, async |world| {
                let older = if is_empty { world.new_storage() } else { world.copy_third().await };
                world.crash(2);
                world.write_five().await;
                world.restart(Some(older), &order).await;
                assert!(matches!(world.faults()[..], [(3, LogFault::Outdated { .. })]), "{order:?}: {:?}", world.faults());
                assert!((0..5).all(|unique| world.expect_leader().1.state().has_applied(unique)));
            });
            assert_eq!(found.len(), 1, "{found:?}");
        }
    }
}

#[test]
fn writes_survive_a_crash_before_the_record_was_saved() {
    for (seed, order) in (0..).zip([[1, 2, 3], [3, 2, 1], [2, 3, 1]]) {
        violations(seed, 3, async |world| {
            let older = world.copy_third().await;
            world.crash(2);
            world.write_five().await;
            world.crash(1);
            world.member_storage.entry(1).and_modify(|storage| storage.acknowledgments = Default::default());
            world.restart(Some(older), &order).await;
            assert!((0..5).all(|unique| world.expect_leader().1.state().has_applied(unique)), "{order:?}");
        });
    }
}

#[test]
fn follower_detects_an_outdated_member_without_the_leader() {
    violations(1, 3, async |world| {
        let older = world.copy_third().await;
        world.write_five().await;
        world.restart(Some(older), &[2, 3]).await;
        assert!(matches!(world.faults()[..], [(3, LogFault::Outdated { .. })]) && world.leader().is_none());
    });
}

#[test]
fn any_intact_majority_restarts() {
    for majority in [[1, 2], [1, 3], [2, 3]] {
        let found = violations(1, 3, async |world| {
            world.crash(2);
            world.write_five().await;
            world.restart(None, &majority).await;
            assert!((0..5).all(|unique| world.expect_leader().1.state().has_applied(unique)));
        });
        assert_eq!(found, Vec::<String>::new());
    }
}

#[test]
fn original_is_replicated_to_after_an_outdated_copy_has_answered() {
    violations(1, 3, async |world| {
        let older = world.copy_third().await;
        world.write_five().await;
        for storage in [older, world.member_storage[&3].clone()] {
            world.crash(3);
            world.member_storage.insert(3, storage);
            world.start(3).await;
            SimRuntime::sleep(SOON).await;
        }
        world.crash(2);
        assert!(world.wait_for_write(SOON).await && world.faults().is_empty());
    });
}

/// Only member 1 knows about the lost writes, and it returns after the others have continued without them.
#[test]
fn member_with_a_lost_history_stops_and_keeps_its_data() {
    for is_term_repeated in [false, true] {
        violations(1, 3, async |world| {
            let older = world.copy_third().await;
            world.crash(2);
            if is_term_repeated {
                world.restart(None, &[1, 3]).await;
            }
            world.write_five().await;
            world.restart(Some(older), &[2, 3]).await;
            for _ in 0..8 {
                assert!(world.wait_for_write(SOON).await);
            }
            world.start(1).await;
            SimRuntime::sleep(SOON).await;
            assert!(matches!(world.faults()[..], [(1, LogFault::Diverged { .. } | LogFault::SecondLeader { .. })]), "{:?}", world.faults());
            assert!(world.network.running()[0].1.state().has_applied(0) && world.wait_for_write(SOON).await);
        });
    }
}

#[test]
fn frozen_leader_does_not_share_the_term_that_its_clone_has_won() {
    violations(1, 3, async |world| {
        SimRuntime::sleep(SOON).await;
        let (_, original) = world.expect_leader();
        original.process().pause();
        // A follower has the same log.
        let image = world.copy_third().await;
        world.member_storage.insert(1, image);
        world.start(1).await;
        SimRuntime::sleep(SOON).await;
        let (id, leader) = world.expect_leader();
        if id != 1 {
            leader.transfer_leadership(Some(1), SOON).await.expect("the clone takes over");
        }
        assert!(world.wait_for_write(SOON).await);
        original.process().resume();
        SimRuntime::sleep(SOON).await;
        assert!(matches!(original.log_fault(), Some(LogFault::Outdated { .. })) && write(&original, 1).await.is_err());
        assert!(world.faults().is_empty() && world.wait_for_write(SOON).await);
    });
}
