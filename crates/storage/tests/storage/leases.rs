//! Crashes of workers that hold messages, and watches of idle consumers.

use model::id::Timestamp;
use storage::{
    Storage,
    command::{Batch, Command, Operation, Session},
    limits::{CRASH_MEMORY_MS, LEASE_MS},
    queue::{Leases, NewMessage, Pull, WorkerProcess},
};

use crate::queue::ORDERS;

const MAIL: (u64, &str) = (ORDERS.id, "shop/mail");

#[derive(Default)]
struct Leader {
    storage: Storage,
    leases: Leases,
    now: u64,
}

impl Leader {
    fn with_messages(count: u32) -> Self {
        let mut leader = Self::default();
        leader.storage.apply(&Command::ConfigureTopic { topic: ORDERS, consumers: [MAIL.1.to_owned()].into(), as_of: 1 });
        let operations = (0..count).map(|position| (position, Operation::Publish { topic: ORDERS, message: NewMessage::default() }));
        let batch = Batch { session: Session { id: [9; 16], sequence: 1 }, operations: operations.collect() };
        leader.storage.apply(&Command::Batch { at: Timestamp(0), batch });
        leader
    }

    /// The ids that the process `start` of `node` gets, each with its crashes.
    fn pull(&mut self, (node, start): (u8, u8), holding: &[u64], free: u32) -> Vec<(u64, u32)> {
        let process = WorkerProcess { node: node.into(), id: [start; 16] };
        let pull = Pull { puller: [node * 16 + start; 16], holding: holding.iter().copied().collect(), free };
        self.leases.remove_expired(Timestamp(self.now));
        self.leases.observe(process, Timestamp(self.now));
        let (deliveries, crashes) = self.leases.take_for(process, &self.storage, MAIL, &pull, Timestamp(self.now));
        deliveries.iter().map(|delivery| (delivery.id, crashes.get(&delivery.id).copied().unwrap_or(0))).collect()
    }

    fn has_free(&self, node: u64) -> bool {
        self.leases.has_free(node, &self.storage, MAIL, Timestamp(self.now))
    }
}

#[test]
fn suspects_run_one_at_a_time_so_that_only_the_cause_of_the_crashes_fails() {
    let mut leader = Leader::with_messages(3);
    assert_eq!(leader.pull((1, 0), &[], 2), [(1, 0), (2, 0)]);
    assert_eq!(leader.pull((1, 1), &[], 2), [(1, 1), (2, 1)], "without waiting for the end of the lease");
    assert_eq!(leader.pull((1, 2), &[], 9), [(1, 2), (3, 0)]);
    assert!(!leader.has_free(1) && leader.has_free(2), "another node may run the other suspect");
    assert_eq!(leader.pull((1, 3), &[], 9), [(1, 3), (3, 1)]);
    assert_eq!(leader.pull((1, 4), &[], 9), [(1, 4)], "nothing runs beside the last try");
    assert_eq!(leader.pull((1, 4), &[1], 9), []);
    assert_eq!(leader.pull((1, 5), &[], 9), [(1, 5), (2, 2)]);
}

#[test]
fn an_outage_or_an_orderly_stop_counts_against_no_message() {
    let mut leader = Leader::with_messages(1);
    for node in [1, 2, 1, 1, 2, 3, 1] {
        assert_eq!(leader.pull((node, 0), &[], 1), [(1, 0)]);
        assert!(!leader.has_free(4));
        leader.now += LEASE_MS;
        assert!(leader.has_free(4));
    }
    assert_eq!(leader.pull((1, 0), &[], 0), []);
    assert_eq!(leader.pull((1, 1), &[], 1), [(1, 0)], "the last process gave it back");
    leader.now += 2 * LEASE_MS;
    assert_eq!(leader.pull((1, 2), &[], 1), [(1, 1)], "a slow restart is a crash too");
    leader.now += CRASH_MEMORY_MS;
    assert_eq!(leader.pull((1, 3), &[], 1), [(1, 0)]);
}
