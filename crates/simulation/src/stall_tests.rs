//! Members whose processes stall again and again, as under a CPU quota, keep their leader and still replace a lost leader.

use std::{ops::RangeInclusive, time::Duration};

use tokio::task::JoinHandle;

use crate::{
    Ledger, Subject,
    group_tests::{violations, write},
    virtual_time::{SimInstant, SimRuntime},
    world::World,
};

const SOON: Duration = Duration::from_secs(5);

/// Lets each of `members` run for 50 ms between stalls.
fn stall(world: &mut World<Ledger>, members: &[u64], stall_ms: RangeInclusive<u64>) -> Vec<JoinHandle<()>> {
    let (shortest, longest) = stall_ms.into_inner();
    let mut tasks = Vec::new();
    for (_, member) in world.network.running().into_iter().filter(|(id, _)| members.contains(id)) {
        let mut random = world.random.fork();
        tasks.push(SimRuntime::spawn(async move {
            SimRuntime::sleep(Duration::from_millis(random.below(450))).await;
            loop {
                member.process().pause();
                SimRuntime::sleep(Duration::from_millis(random.between(shortest, longest))).await;
                member.process().resume();
                SimRuntime::sleep(Duration::from_millis(50)).await;
            }
        }));
    }
    tasks
}

#[test]
fn stalling_members_keep_their_leader_and_reject_nothing() {
    for (voters, stalling) in [(3, &[1, 2, 3][..]), (3, &[1]), (3, &[2, 3]), (5, &[1, 2, 3, 4, 5])] {
        for (seed, shortest) in [(1, 100), (2, 100), (3, 399), (4, 399)] {
            let found = violations(seed, voters, async |world| {
                let (_, leader) = world.expect_leader();
                let (_, follower) = world.expect_follower();
                let term = leader.term();
                stall(world, stalling, shortest..=400);
                for unique in 0..60 {
                    let start = SimInstant::now();
                    write(&leader, unique).await.expect("accepted");
                    assert!(SimInstant::now() - start < Duration::from_secs(2), "{stalling:?}, seed {seed}");
                    follower.read_barrier(SOON).await.expect("confirmed");
                    assert!(follower.state().has_applied(unique));
                    SimRuntime::sleep(Duration::from_millis(world.random.below(1_000))).await;
                }
                assert_eq!((leader.term(), follower.term()), (term, term), "{stalling:?}, seed {seed}");
            });
            assert_eq!(found, Vec::<String>::new());
        }
    }
}

/// The median time from the crash of a leader to the next write. The stalls end `calm` before the crash, or never.
fn median_failover_ms(calm: Option<Duration>) -> u128 {
    let mut times = Vec::new();
    for seed in 0..15 {
        let found = violations(seed, 3, async |world| {
            let stalls = stall(world, &[1, 2, 3], 100..=400);
            SimRuntime::sleep(SOON).await;
            if let Some(calm) = calm {
                stalls.iter().for_each(JoinHandle::abort);
                world.repair_all().await;
                SimRuntime::sleep(calm).await;
            }
            world.crash(world.expect_leader().0);
            let start = SimInstant::now();
            assert!(world.wait_for_write(2 * SOON).await);
            times.push((SimInstant::now() - start).as_millis());
        });
        assert_eq!(found, Vec::<String>::new());
    }
    times.sort();
    println!("{calm:?}: {times:?}");
    times[times.len() / 2]
}

#[test]
fn failover_is_slower_only_while_stalls_are_recent() {
    assert!(median_failover_ms(None) < 3_500);
    assert!(median_failover_ms(Some(Duration::from_secs(1))) < 1_200);
    assert!(median_failover_ms(Some(Duration::from_secs(35))) < 850);
}

#[test]
fn leader_that_hears_nobody_lets_the_others_elect_and_remembers_its_last_contact() {
    let found = violations(1, 3, async |world| {
        SimRuntime::sleep(10 * SOON).await;
        let (id, leader) = world.expect_leader();
        (1..=3).for_each(|other| world.network.cut(other, id));
        assert!(world.wait_for_write(SOON).await);
        assert!(leader.last_quorum_contact().is_some_and(|silence| silence < 2 * SOON));
    });
    assert_eq!(found, Vec::<String>::new());
}
