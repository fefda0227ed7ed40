//! Membership changes, leadership transfer and reads in a small group.

use std::{sync::Arc, time::Duration};

use consensus::{Consensus, Health, Leadership, MembershipError, ProposeError, ReadError, TransferError};

use crate::{
    Ledger, NoBugs, Scenario, Subject, Write,
    network::Member,
    virtual_time::SimRuntime,
    world::{World, peer},
};

const SOON: Duration = Duration::from_secs(5);

/// Runs `steps` in a group of `members` voters.
fn group(members: u64, steps: impl AsyncFnOnce(&mut World<Ledger>)) {
    assert_eq!(violations(members, members, steps), Vec::<String>::new());
}

/// Like [`group`], and returns what the oracle has found.
pub(crate) fn violations(seed: u64, members: u64, steps: impl AsyncFnOnce(&mut World<Ledger>)) -> Vec<String> {
    let mut world = World::<Ledger>::new(seed, Scenario::of(members, 0), Arc::new(NoBugs));
    SimRuntime::with_seed(seed).block_on(async {
        assert!(world.bootstrap().await, "{:?}", world.oracle.outcome(SOON));
        steps(&mut world).await;
        world.oracle.outcome(SOON).violations
    })
}

impl World<Ledger> {
    pub(crate) fn expect_leader(&self) -> (u64, Member<Ledger>) {
        self.leader().expect("a member leads")
    }

    pub(crate) fn expect_follower(&self) -> (u64, Member<Ledger>) {
        let leader = self.expect_leader().0;
        self.network.running().into_iter().find(|(id, _)| *id != leader).expect("a member follows")
    }

    fn set_low_space(&self, id: u64, crowded: bool) {
        self.member_storage.get(&id).expect("it has a disk").disk.set_low_space(crowded);
    }

    fn monitor_disks(&self) {
        for (_, member) in self.network.running() {
            drop(SimRuntime::spawn(member.process().run(Consensus::clone(&member).monitor_disk())));
        }
    }

    pub(crate) fn isolate_member(&self, id: u64) {
        for (other, _) in self.network.running() {
            self.network.cut(id, other);
            self.network.cut(other, id);
        }
    }
}

pub(crate) async fn write(member: &Member<Ledger>, unique: u64) -> Result<(u64, u64), ProposeError> {
    member.propose(Write { unique, key: unique % 8 }).await
}

#[test]
fn follower_names_leader_and_reads_acknowledged_writes() {
    group(3, async |world| {
        let (id, leader) = world.expect_leader();
        let (_, follower) = world.expect_follower();
        let refused = write(&follower, 1).await.expect_err("it does not lead");
        assert!(matches!(&refused, ProposeError::NotLeader { leader: Some(leader) } if *leader == peer(id)), "{refused:?}");
        let (index, _) = write(&leader, 2).await.expect("accepted");
        assert!(follower.read_barrier(SOON).await.expect("the leader answers") >= index);
        assert!(follower.state().has_applied(2) && !follower.state().has_applied(1));
        assert!(leader.read_barrier(SOON).await.expect("a majority answers") >= index);
    });
}

#[test]
fn isolated_leader_cannot_read_or_write() {
    group(3, async |world| {
        let (id, leader) = world.expect_leader();
        world.isolate_member(id);
        let read = leader.read_barrier(Duration::from_secs(1)).await.expect_err("no response");
        assert!(matches!(read, ReadError::NoLeader { .. }), "{read:?}");
        let written = write(&leader, 1).await;
        assert!(matches!(written, Err(ProposeError::NotLeader { .. } | ProposeError::Unknown)), "{written:?}");
        assert!(world.wait_for_write(SOON).await, "the others go on");
    });
}

#[test]
fn read_switches_to_new_leader() {
    group(3, async |world| {
        let (id, _) = world.expect_leader();
        let (_, follower) = world.expect_follower();
        world.isolate_member(id);
        // The others elect a leader within a second, while a request to the old leader would time out.
        let read = SimRuntime::timeout(Duration::from_secs(2), follower.read_barrier(Duration::from_secs(60))).await;
        assert!(matches!(read, Ok(Ok(_))), "{read:?}");
    });
}

#[test]
fn rejects_transfer_to_unresponsive_voter() {
    group(3, async |world| {
        let (_, leader) = world.expect_leader();
        let (to, _) = world.expect_follower();
        world.isolate_member(to);
        SimRuntime::sleep(SOON).await;
        let refused = leader.transfer_leadership(Some(to), SOON).await.expect_err("it does not answer");
        assert!(matches!(refused, TransferError::Unresponsive { id } if id == to), "{refused:?}");
        write(&leader, 1).await.expect("it leads still");
    });
}

#[test]
fn rejoining_member_does_not_depose_leader() {
    group(3, async |world| {
        let (leader, leads) = world.expect_leader();
        let (id, follower) = world.expect_follower();
        let Leadership::Leading { term, .. } = *leads.leadership().borrow() else { panic!("it leads") };
        world.isolate_member(id);
        // Long enough for many elections, none of which it can win.
        SimRuntime::sleep(Duration::from_secs(5)).await;
        world.network.restore();
        let (index, _) = write(&leads, 1).await.expect("it leads still");
        let mut applied = follower.applied_index();
        let mut leadership = follower.leadership();
        SimRuntime::timeout(SOON, applied.wait_for(|applied| *applied >= index)).await.expect("in time").expect("it hears of it");
        // Long enough for any election it might start.
        SimRuntime::sleep(Duration::from_secs(5)).await;
        assert!(matches!(*leads.leadership().borrow(), Leadership::Leading { term: now, .. } if now == term), "{:?}", leads.leadership());
        let follows = leadership.borrow_and_update().clone();
        assert!(matches!(&follows, Leadership::Following { leader: peer, term: now } if (peer.id, *now) == (leader, term)), "{follows:?}");
    });
}

#[test]
fn transfers_leadership_to_target() {
    group(3, async |world| {
        let (from, leader) = world.expect_leader();
        let (to, _) = world.expect_follower();
        let refused = leader.transfer_leadership(Some(from), SOON).await.expect_err("it leads already");
        assert!(matches!(refused, TransferError::InvalidTarget { .. }), "{refused:?}");
        leader.transfer_leadership(Some(to), SOON).await.expect("it takes over");
        assert!(matches!(&*leader.leadership().borrow(), Leadership::Following { leader, .. } if leader.id == to));
        assert!(world.wait_for_write(SOON).await);
        let again = leader.transfer_leadership(None, SOON).await.expect_err("it leads no more");
        assert!(matches!(again, TransferError::NotLeader { leader: Some(leader) } if leader.id == to));
        world.expect_leader().1.transfer_leadership(None, SOON).await.expect("another member takes over");
    });
}

#[test]
fn starts_no_transfer_to_voters_that_just_stopped() {
    // Too few are left to elect anybody.
    for (members, stopped) in [(3, 2), (5, 3)] {
        group(members, async |world| {
            let (own, leader) = world.expect_leader();
            (1..=members).filter(|id| *id != own).take(stopped).for_each(|id| world.crash(id));
            let refused = SimRuntime::timeout(Duration::from_millis(20), leader.transfer_leadership(None, SOON)).await;
            assert!(matches!(refused, Ok(Err(TransferError::NoCandidate))), "{refused:?}");
        });
    }
}

#[test]
fn transfers_to_the_voter_that_still_answers() {
    for silent in [2, 3] {
        group(3, async |world| {
            assert!(world.wait_for_write(SOON).await);
            SimRuntime::sleep(SOON).await;
            let (_, leader) = world.expect_leader();
            world.isolate_member(silent);
            let moved = SimRuntime::timeout(Duration::from_millis(100), leader.transfer_leadership(None, SOON)).await;
            assert!(matches!(moved, Ok(Ok(()))), "{moved:?}");
        });
    }
}

#[test]
fn leader_without_disk_space_transfers_leadership() {
    group(3, async |world| {
        world.monitor_disks();
        let (from, leader) = world.expect_leader();
        let (other, _) = world.expect_follower();
        let term = leader.term();
        world.set_low_space(from, true);
        world.set_low_space(other, true);
        let refused = write(&leader, 1).await.expect_err("there is no room");
        assert!(matches!(refused, ProposeError::Storage { .. }), "{refused:?}");
        SimRuntime::sleep(4 * SOON).await;
        assert_eq!((world.expect_leader().0, leader.term()), (from, term), "the third member alone could write nothing");
        leader.read_barrier(SOON).await.expect("it still leads");
        world.set_low_space(other, false);
        assert!(world.wait_for_write(2 * SOON).await, "another member writes");
        assert_ne!(world.expect_leader().0, from);
    });
}

#[test]
fn leader_with_stalled_disk_follows_its_successor_and_recovers() {
    for members in [3, 5] {
        group(members, async |world| {
            world.monitor_disks();
            let (from, stalled) = world.expect_leader();
            world.member_storage[&from].disk.hold_flushes();
            assert!(world.wait_for_write(SOON).await, "the other members are a majority");
            SimRuntime::sleep(2 * SOON).await;
            let known = stalled.leadership().borrow().clone();
            assert!(matches!(&known, Leadership::Following { leader, .. } if leader.id == world.expect_leader().0), "{known:?}");
            assert_eq!(*stalled.health().borrow(), Health::Refusing { message: "fsync has not returned for over 5 s".to_owned() });
            assert!(world.wait_for_write(SOON).await, "the successor writes");
            world.member_storage[&from].disk.release_flushes();
            stalled.read_barrier(SOON).await.expect("it catches up");
            assert_eq!((stalled.health().borrow().clone(), stalled.leadership().borrow().clone()), (Health::Working, known));
        });
    }
}

#[test]
fn leadership_stays_while_all_disks_are_stalled() {
    group(3, async |world| {
        world.monitor_disks();
        let (from, leader) = world.expect_leader();
        let term = leader.term();
        world.member_storage.values().for_each(|storage| storage.disk.hold_flushes());
        assert!(!world.wait_for_write(6 * SOON).await);
        assert!(leader.check_stall().is_err());
        assert_eq!((world.expect_leader().0, leader.term()), (from, term));
        world.member_storage.values().for_each(|storage| storage.disk.release_flushes());
        assert!(world.wait_for_write(SOON).await);
    });
}

#[test]
fn single_voter_waits_longer_for_its_disk() {
    group(1, async |world| {
        world.monitor_disks();
        let (id, leader) = world.expect_leader();
        world.member_storage[&id].disk.hold_flushes();
        assert!(!world.wait_for_write(2 * SOON).await && leader.check_stall().is_ok());
        SimRuntime::sleep(3 * SOON).await;
        assert!(leader.check_stall().is_err());
        world.member_storage[&id].disk.release_flushes();
        assert!(world.wait_for_write(SOON).await);
    });
}

#[test]
fn leader_with_slow_or_idle_disk_keeps_leading() {
    group(3, async |world| {
        world.monitor_disks();
        let (from, leader) = world.expect_leader();
        let (term, mut health) = (leader.term(), leader.health());
        health.mark_unchanged();
        world.member_storage[&from].disk.hold_flushes();
        for _ in 0..10 {
            assert!(world.wait_for_write(SOON).await);
            SimRuntime::sleep(Duration::from_secs(4)).await;
            world.member_storage[&from].disk.flush();
        }
        SimRuntime::sleep(4 * SOON).await;
        assert_eq!((world.expect_leader().0, leader.term(), health.has_changed().ok()), (from, term, Some(false)));
    });
}

#[test]
fn rejects_removal_of_last_voter() {
    group(1, async |world| {
        let (id, leader) = world.expect_leader();
        assert!(matches!(leader.remove(id).await, Err(MembershipError::LastVoter { id: 1 })));
        assert!(matches!(leader.demote(id).await, Err(MembershipError::LastVoter { id: 1 })));
        assert!(matches!(leader.remove(9).await, Err(MembershipError::UnknownMember { id: 9 })));
        assert!(matches!(leader.transfer_leadership(None, SOON).await, Err(TransferError::NoCandidate)));
        write(&leader, 1).await.expect("it goes on");
    });
}

#[test]
fn removes_leader_after_transfer() {
    group(3, async |world| {
        let (id, leader) = world.expect_leader();
        let handed = leader.remove(id).await.expect_err("it hands over first");
        assert!(matches!(handed, MembershipError::NotLeader { leader: Some(ref next) } if next.id != id), "{handed:?}");
        assert!(world.wait_for_write(SOON).await, "the next one leads");
        world.expect_leader().1.remove(id).await.expect("two are left");
        world.crash(id);
        world.member_storage.remove(&id);
        assert!(world.wait_for_write(SOON).await, "the others elect one");
        let membership = world.expect_leader().1.membership().borrow().clone();
        assert!(membership.voters.len() == 2 && membership.member(id).is_none(), "{membership:?}");
    });
}

#[test]
fn rejects_removal_that_loses_quorum() {
    group(3, async |world| {
        let (_, leader) = world.expect_leader();
        let (one, _) = world.expect_follower();
        let own = leader.identity().node_id;
        let other = world.network.running().into_iter().map(|(id, _)| id).find(|id| *id != own && *id != one).expect("three");
        world.isolate_member(one);
        SimRuntime::sleep(Duration::from_secs(2)).await;
        let refused = leader.remove(other).await.expect_err("one of two would answer");
        assert!(matches!(refused, MembershipError::WouldLoseQuorum { voters: 2, heard: 1, needed: 2 }), "{refused:?}");
        leader.remove(one).await.expect("the one that is gone may go");
    });
}

#[test]
fn voter_with_full_disk_does_not_count_for_quorum() {
    group(3, async |world| {
        let (own, leader) = world.expect_leader();
        let (full, _) = world.expect_follower();
        let other = world.network.running().into_iter().map(|(id, _)| id).find(|id| *id != own && *id != full).expect("three");
        world.set_low_space(full, true);
        write(&leader, 1).await.expect("two have room");
        let refused = leader.remove(other).await.expect_err("one of two would write");
        assert!(matches!(refused, MembershipError::WouldLoseQuorum { voters: 2, heard: 1, needed: 2 }), "{refused:?}");
        write(&leader, 2).await.expect("nothing was changed");
        leader.remove(full).await.expect("the one without room may go");
        write(&leader, 3).await.expect("two are left");
    });
}

#[test]
fn rejects_promotion_of_unresponsive_learner() {
    group(1, async |world| {
        let (_, leader) = world.expect_leader();
        let id = world.new_member().await.expect("it starts");
        leader.add_learner(peer(id)).await.expect("it is new");
        let has_all = || leader.progress().iter().any(|progress| progress.id == id && progress.matched.is_some());
        let waits = async {
            while !has_all() {
                SimRuntime::sleep(Duration::from_millis(10)).await;
            }
        };
        SimRuntime::timeout(SOON, waits).await.expect("it catches up");
        world.isolate_member(id);
        SimRuntime::sleep(2 * leader.response_timeout()).await;
        let refused = leader.promote(id).await.expect_err("it is not heard of");
        assert!(matches!(refused, MembershipError::Unresponsive { .. }), "{refused:?}");
        world.network.restore();
        assert!(world.add_voter(id).await);
    });
}

#[test]
fn promotes_learner_after_snapshot() {
    group(1, async |world| {
        let (_, leader) = world.expect_leader();
        for unique in 0..200 {
            write(&leader, unique).await.expect("accepted");
        }
        assert!(leader.snapshot().await.is_some());
        let id = world.new_member().await.expect("it starts");
        world.isolate_member(id);
        leader.add_learner(peer(id)).await.expect("it is new");
        leader.add_learner(peer(id)).await.expect("asking twice changes nothing");
        let elsewhere = consensus::Peer { address: "elsewhere".to_owned(), ..peer(id) };
        assert!(matches!(leader.add_learner(elsewhere).await, Err(MembershipError::IdInUse { .. })));
        let refused = leader.promote(id).await.expect_err("it heard nothing yet");
        assert!(matches!(refused, MembershipError::Lagging { behind, .. } if behind > 100), "{refused:?}");
        world.network.restore();
        assert!(world.add_voter(id).await);
        let member = world.network.running().into_iter().find(|(other, _)| *other == id).expect("it runs").1;
        assert!((0..200).all(|unique| member.state().has_applied(unique)));
        assert_eq!(leader.progress().iter().map(|progress| progress.id).collect::<Vec<_>>(), [1, id]);
        leader.demote(id).await.expect("one vote is left");
        leader.remove(id).await.expect("a learner may go");
        assert_eq!(leader.membership().borrow().voters, [peer(1)]);
    });
}
