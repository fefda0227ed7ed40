//! Large entries and snapshots on links of 20 Mbit/s.

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use bytes::Bytes;
use consensus::{RestoreError, StateMachine};
use futures_util::future::{join, join_all};

use crate::{
    NoBugs, Random, Scenario, Subject,
    network::Member,
    virtual_time::SimRuntime,
    world::{LOG_ENTRIES_KEPT, SNAPSHOT_ENTRIES, World},
};

const BYTES_PER_SECOND: u64 = 2_500_000;

/// The value and the index of each write.
#[derive(Debug, Clone, Default)]
struct Values(BTreeMap<u64, (u64, Bytes)>);

impl StateMachine for Values {
    type Command = (u64, Bytes);
    type Response = ();

    fn apply(&mut self, index: u64, (unique, value): &(u64, Bytes)) {
        self.0.insert(*unique, (index, value.clone()));
    }

    fn records(&self) -> Box<dyn Iterator<Item = Vec<u8>> + Send + '_> {
        Box::new(self.0.iter().map(|(unique, (index, value))| [&unique.to_be_bytes()[..], &index.to_be_bytes(), value].concat()))
    }

    fn restore(records: &mut dyn Iterator<Item = io::Result<Vec<u8>>>) -> Result<Self, RestoreError> {
        let mut values = Self::default();
        for record in records {
            let record = Bytes::from(record?);
            let number = |at: usize| u64::from_be_bytes(record[at..at + 8].try_into().expect("eight bytes"));
            values.0.insert(number(0), (number(8), record.slice(16..)));
        }
        Ok(values)
    }

    fn hash(&self) -> [u8; 32] {
        let mut hash = [0; 32];
        hash[..8].copy_from_slice(&self.0.values().map(|(index, value)| index + value.len() as u64).sum::<u64>().to_be_bytes());
        hash
    }
}

impl Subject for Values {
    fn empty() -> Self {
        Self::default()
    }

    fn write(&self, unique: u64, _: &mut Random) -> (u64, Bytes) {
        (unique, Bytes::new())
    }

    fn has_applied(&self, unique: u64) -> bool {
        self.0.contains_key(&unique)
    }

    fn applied_index(&self) -> u64 {
        self.0.values().map(|(index, _)| *index).max().unwrap_or(0)
    }
}

/// Runs `steps` with the leader of a group, which must lead in the same term afterwards.
fn without_election(members: u64, steps: impl AsyncFnOnce(&mut World<Values>, &Member<Values>)) {
    let mut world = World::<Values>::new(members, Scenario::of(members, 0), Arc::new(NoBugs));
    SimRuntime::with_seed(members).block_on(async {
        assert!(world.bootstrap().await);
        let (_, leader) = world.leader().expect("a member leads");
        let term = leader.term();
        steps(&mut world, &leader).await;
        assert!(world.network.running().iter().all(|(_, member)| member.term() == term), "there was an election");
        assert_eq!(world.oracle.outcome(Duration::ZERO).violations, Vec::<String>::new());
    });
}

async fn write(world: &World<Values>, leader: &Member<Values>, bytes: usize) -> u64 {
    leader.propose((world.network.next_write_id(), vec![7; bytes].into())).await.expect("accepted").0
}

/// Runs `work`, and meanwhile small writes, each within `write_max`, and reads at the leader.
async fn with_small_calls(world: &World<Values>, leader: &Member<Values>, write_max: Duration, work: impl Future<Output = ()>) {
    let is_done = std::cell::Cell::new(false);
    let calls = async {
        while !is_done.get() {
            SimRuntime::timeout(write_max, write(world, leader, 10)).await.expect("small writes go on");
            leader.read_barrier(Duration::from_millis(500)).await.expect("reads go on");
        }
    };
    join(calls, async {
        work.await;
        is_done.set(true);
    })
    .await;
}

#[test]
fn small_writes_go_on_while_large_ones_fill_the_link() {
    for members in [3, 5] {
        without_election(members, async |world, leader| {
            // The parts have their largest size when the link slows down.
            write(world, leader, 1 << 20).await;
            world.network.set_bandwidth(Some(BYTES_PER_SECOND));
            // A mebibyte to every follower, and a fifth more.
            let one_value = Duration::from_millis(500 * (members - 1));
            let large = async {
                let all = join_all((0..6).map(|_| write(world, leader, 1 << 20)));
                SimRuntime::timeout(6 * one_value, all).await.expect("nothing is sent twice");
            };
            with_small_calls(world, leader, 2 * one_value, large).await;
        });
    }
}

/// A follower misses `count` writes of `bytes`, and gets them in little more than the time of their transfer.
fn check_catch_up(count: u64, bytes: usize, write_every: Duration) {
    without_election(3, async |world, leader| {
        let id = world.network.running().into_iter().map(|(id, _)| id).find(|id| *id != leader.identity().node_id).expect("three");
        world.crash(id);
        let mut last = 0;
        for _ in 0..count {
            last = write(world, leader, bytes).await;
        }
        world.network.set_bandwidth(Some(BYTES_PER_SECOND));
        world.start(id).await;
        let (_, follower) = world.network.running().into_iter().find(|(other, _)| *other == id).expect("it runs");
        let transfer = Duration::from_millis(count * bytes as u64 * 1_000 / BYTES_PER_SECOND);
        let caught_up = async {
            while follower.read_barrier(Duration::from_millis(100)).await.is_err() {
                SimRuntime::timeout(Duration::from_millis(200), write(world, leader, 10)).await.expect("small writes go on");
                SimRuntime::sleep(write_every).await;
            }
        };
        SimRuntime::timeout(transfer * 5 / 4 + Duration::from_secs(1), caught_up).await.expect("it catches up");
        assert!(*follower.applied_index().borrow() >= last);
    });
}

#[test]
fn follower_catches_up_from_the_log() {
    check_catch_up(LOG_ENTRIES_KEPT - 2, 256 << 10, Duration::from_millis(200));
}

/// The leader takes another snapshot during the transfer.
#[test]
fn follower_catches_up_from_a_snapshot() {
    check_catch_up(2 * SNAPSHOT_ENTRIES, 192 << 10, Duration::ZERO);
}
