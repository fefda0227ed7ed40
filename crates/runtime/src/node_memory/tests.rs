//! The rules of the node's memory, with modeled sandboxes in virtual time.

use std::{
    pin::pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::future::join_all;
use proptest::{collection::vec, prelude::*};
use tokio::time::sleep;

use super::{lease::Tenant, pool::NodeMemory};

const CAPACITY: u64 = 800;
const LIMIT: u64 = 64;
const STEP: Duration = Duration::from_millis(20);
const WAIT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Served,
    Refused,
    Ended,
}

fn node() -> Arc<NodeMemory> {
    let node = NodeMemory::new(|| false);
    node.set_capacity(CAPACITY);
    node
}

fn tenant(node: &Arc<NodeMemory>, booked: u64) -> Tenant {
    let tenant = Tenant { node: Arc::clone(node), account: Arc::default(), limit_bytes: LIMIT, overhead_bytes: 0, is_task: false };
    tenant.account.booked.store(booked, Relaxed);
    tenant
}

/// Begins after `delay_ms`, grows to `bytes` in steps, and holds them for `hold_ms`.
async fn request(tenant: &Tenant, delay_ms: u64, bytes: u64, hold_ms: u64) -> Fate {
    sleep(Duration::from_millis(delay_ms)).await;
    let started = match tenant.try_start(1) {
        None => tenant.start(1, WAIT).await,
        started => started,
    };
    let Some(lease) = started else { return Fate::Refused };
    let work = pin!(async {
        for _ in 0..bytes {
            lease.grow(lease.try_grow(1)).await?;
            assert!(tenant.node.read().held_bytes <= CAPACITY);
            sleep(STEP).await;
        }
        sleep(Duration::from_millis(hold_ms)).await;
        lease.holding().settle();
        Ok(())
    });
    let ended = if tenant.is_task { work.await } else { lease.holding().unless_revoked(work).await.flatten() };
    ended.map_or(Fate::Ended, |()| Fate::Served)
}

fn count(fates: &[Fate]) -> [usize; 3] {
    [Fate::Served, Fate::Refused, Fate::Ended].map(|fate| fates.iter().filter(|one| **one == fate).count())
}

#[tokio::test(start_paused = true)]
async fn a_cold_burst_is_refused_before_it_starts() {
    let idle = tenant(&node(), 0);
    assert_eq!(count(&join_all((0..60).map(|_| request(&idle, 0, 40, 60_000))).await), [17, 43, 0]);
}

#[tokio::test(start_paused = true)]
async fn small_long_polls_of_an_unknown_component_all_start() {
    let idle = tenant(&node(), 0);
    assert_eq!(count(&join_all((0..300).map(|_| request(&idle, 0, 2, 60_000))).await), [300, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn small_long_polls_of_many_unknown_components_all_start() {
    for booked in [0, 2] {
        let node = node();
        let all: Vec<_> = (0..160).map(|_| tenant(&node, booked)).collect();
        assert_eq!(count(&join_all(all.iter().flat_map(|one| [0; 4].map(|delay| request(one, delay, 1, 60_000)))).await), [640, 0, 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_booking_takes_back_from_the_largest_borrower_only_what_it_needs() {
    let node = node();
    let (large, small, owner) = (tenant(&node, 0), tenant(&node, 0), tenant(&node, 4 * LIMIT));
    let burst =
        |tenant, from_ms: u64, requests| join_all((0..requests).map(move |number| request(tenant, from_ms + number, LIMIT, 60_000)));
    let (large, small, owner) = tokio::join!(burst(&large, 0, 8), burst(&small, 100, 2), burst(&owner, 9_000, 4));
    assert_eq!((count(&small), count(&owner), count(&large[..6]), count(&large[6..])), ([2, 0, 0], [4, 0, 0], [6, 0, 0], [0, 0, 2]));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_loses_memory_ends_borrowers_and_no_task() {
    let node = node();
    let tenants = [tenant(&node, 0), tenant(&node, LIMIT), Tenant { is_task: true, ..tenant(&node, 0) }];
    let shrink = async {
        sleep(WAIT).await;
        node.set_capacity(1);
    };
    let (fates, ()) = tokio::join!(join_all(tenants.iter().map(|tenant| request(tenant, 0, LIMIT, 60_000))), shrink);
    assert_eq!(fates, [Fate::Ended, Fate::Served, Fate::Served]);
}

#[tokio::test(start_paused = true)]
async fn buffers_count_from_the_start() {
    let node = node();
    let idle = Tenant { overhead_bytes: 33, ..tenant(&node, 0) };
    assert_eq!(request(&idle, 0, 2, 0).await, Fate::Served);
    assert_eq!((count(&join_all((0..30).map(|_| request(&idle, 0, 2, 60_000))).await), node.read().held_bytes), ([20, 10, 0], 0));
}

#[tokio::test(start_paused = true)]
async fn a_guarantee_holds_after_a_larger_request_and_beside_bookings_that_fill_the_node() {
    let node = node();
    let (owner, other) = (tenant(&node, 16), tenant(&node, CAPACITY));
    owner.account.is_guaranteed.store(true, Relaxed);
    assert_eq!(request(&owner, 0, LIMIT, 0).await, Fate::Served);
    node.set_capacity(10 * LIMIT);
    node.headroom.store(16, Relaxed);
    let (others, small) = tokio::join!(join_all((0..10).map(|_| request(&other, 0, LIMIT, 60_000))), request(&owner, 1_000, 16, 0));
    assert_eq!((count(&others), small), ([10, 0, 0], Fate::Served));
    assert_eq!([&owner, &other].map(|tenant| tenant.slots_to_leave(160)), [0, 10]);
}

#[tokio::test(start_paused = true)]
async fn borrowers_are_ended_before_a_guarantee_takes_the_last_of_the_headroom() {
    let node = node();
    let (owner, borrower) = (tenant(&node, 2 * LIMIT), tenant(&node, 0));
    owner.account.is_guaranteed.store(true, Relaxed);
    node.headroom.store(LIMIT, Relaxed);
    let guaranteed = async {
        sleep(Duration::from_secs(10)).await;
        node.set_capacity(node.read().held_bytes);
        let lease = owner.start(1, WAIT).await.expect("its booking covers it");
        lease.grow(lease.try_grow(LIMIT - 1)).await.expect("its booking covers it");
        node.read()
    };
    let (fates, after) = tokio::join!(join_all((0..4).map(|_| request(&borrower, 0, LIMIT, 60_000))), guaranteed);
    assert!(after.held_bytes <= after.capacity_bytes + LIMIT / 2, "{} of {}", after.held_bytes, after.capacity_bytes);
    assert_eq!(fates.iter().filter(|fate| **fate == Fate::Ended).count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_lasting_overload_refuses_requests_and_ends_none_while_bookings_shift() {
    let node = node();
    let (hungry, steady) = ([2; 16].map(|booked| tenant(&node, booked)), tenant(&node, 24));
    let client = async |tenant, delay_ms, bytes, hold_ms, requests| {
        let mut fates = Vec::new();
        for _ in 0..requests {
            fates.push(request(tenant, delay_ms, bytes, hold_ms).await);
        }
        fates
    };
    let rebook = async {
        for round in 0..6 {
            sleep(Duration::from_secs(1)).await;
            (round..).zip(&hungry).for_each(|(number, one)| one.account.booked.store([128, 64, 2, 2][number % 4], Relaxed));
            sleep(Duration::from_secs(9)).await;
        }
    };
    let overload = join_all((0..80).zip(hungry.iter().cycle()).map(|(number, one)| client(one, number * 6, 40, 3_000, 12)));
    let (fates, neighbor, ()) = tokio::join!(overload, client(&steady, 300, 20, 200, 40), rebook);
    let [served, refused, ended] = count(&fates.concat());
    assert!(served > 200 && refused > 200 && ended == 0, "{served} served, {refused} refused, {ended} ended");
    assert_eq!(count(&neighbor), [40, 0, 0]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn the_node_holds_no_more_than_it_has_and_use_within_a_booking_is_served(
        borrowed in vec((0..4_usize, 0..2_000_u64, 1..=LIMIT, 0..9_000_u64), 0..80),
        booked in vec((0..4_000_u64, 1..=LIMIT, 0..9_000_u64), 1..=8),
    ) {
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap().block_on(async {
            let node = node();
            let (others, owner) = ([0, 0, 8, 100].map(|booked| tenant(&node, booked)), tenant(&node, 8 * LIMIT));
            let borrowed = join_all(borrowed.iter().map(|&(who, delay, bytes, hold)| request(&others[who], delay, bytes, hold)));
            let (_, fates) = tokio::join!(borrowed, join_all(booked.iter().map(|&(delay, bytes, hold)| request(&owner, delay, bytes, hold))));
            assert_eq!((count(&fates), node.read().held_bytes, node.borrowers().len()), ([booked.len(), 0, 0], 0, 0));
        });
    }
}
