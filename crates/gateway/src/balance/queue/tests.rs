//! First-in, first-out order while slots and endpoints change.

use futures_util::FutureExt as _;

use super::{RequestKind::Short, *};
use crate::{
    balance::endpoint::{RemoteNodes, RemoteSet},
    target::{EndpointLocation, Target},
};

struct Bench {
    component: Arc<ComponentState>,
    /// Shared by all revisions.
    remotes: Arc<RemoteSet>,
}

const R1: RevisionNumber = RevisionNumber(1);
const R2: RevisionNumber = RevisionNumber(2);

impl Bench {
    fn new(sets: &[(RevisionNumber, u32)]) -> Self {
        let bench = Self { component: Arc::new(ComponentState::new("a/b".parse().expect("a valid id"))), remotes: Arc::default() };
        bench.update(sets);
        bench
    }

    fn update(&self, sets: &[(RevisionNumber, u32)]) -> Vec<Arc<EndpointSet>> {
        let set = |&(revision, capacity): &(RevisionNumber, u32)| {
            let target = Target { component: self.component.id.clone(), revision, location: EndpointLocation::Local { ordinal: 1 } };
            (revision, Arc::new(EndpointSet::new(vec![Arc::new(EndpointState::local(target, capacity))], self.remotes.clone(), 4)))
        };
        let sets: Vec<_> = sets.iter().map(set).collect();
        self.component.update(sets.clone());
        sets.into_iter().map(|(_, set)| set).collect()
    }

    fn now(&self, revision: RevisionNumber) -> Permit {
        match self.component.admit(revision, EndpointScope::Any, Short, 0, 0) {
            Admission::Granted(permit) => permit,
            other => panic!("{other:?}"),
        }
    }

    fn wait(&self, revision: RevisionNumber) -> QueueTicket {
        self.wait_for(revision, EndpointScope::Any)
    }

    fn wait_for(&self, revision: RevisionNumber, reach: EndpointScope) -> QueueTicket {
        match self.component.admit(revision, reach, Short, 50, 0) {
            Admission::Queued(ticket) => ticket,
            other => panic!("{other:?}"),
        }
    }

    /// Adds another node with this capacity.
    fn add_node(&self, capacity: u32) {
        let target = Target { component: self.component.id.clone(), revision: R1, location: EndpointLocation::Node(Default::default()) };
        let endpoints = Box::new([Arc::new(EndpointState::remote(target, capacity, Arc::default()))]);
        self.remotes.replace(RemoteNodes { endpoints, ..RemoteNodes::default() });
        self.component.admit_waiting();
    }
}

#[test]
fn hands_a_free_slot_to_the_longest_waiter() {
    let bench = Bench::new(&[(R1, 1)]);
    let first = bench.now(R1);
    let mut two = bench.wait(R1);
    let mut three = bench.wait(R1);
    assert!(two.turn().now_or_never().is_none());
    drop(first);
    assert!(three.turn().now_or_never().is_none());
    let second = two.turn().now_or_never().expect("two is first");
    assert_eq!(bench.component.waiting(), 1);
    drop(second);
    assert!(three.turn().now_or_never().is_some());
    assert_eq!(bench.component.waiting(), 0);
}

#[test]
fn serves_the_newest_request_while_the_clients_of_the_oldest_requests_leave() {
    // Whether each client leaves before its response, and the order in which the requests get the only slot.
    let in_order: Vec<usize> = (0..10).collect();
    let patient = format!("xxxxxx{}", ".".repeat(44));
    let back_in_order: Vec<usize> = (0..6).chain((18..50).rev()).chain(6..18).collect();
    for (leaves, expected) in [
        ("..........", &in_order[..]),
        ("x.x.x.x.x.", &in_order),
        ("xxxxx.....", &in_order),
        ("xxxxxx....", &[0, 1, 2, 3, 4, 5, 9, 8, 7, 6]),
        (patient.as_str(), &back_in_order),
    ] {
        let bench = Bench::new(&[(R1, 1)]);
        // An empty queue starts afresh.
        for _ in 0..2 {
            let first = bench.now(R1);
            let mut tickets: Vec<_> = (0..leaves.len()).map(|number| (number, bench.wait(R1))).collect();
            drop(first);
            let mut order = Vec::new();
            while let Some((at, mut permit)) = tickets.iter_mut().enumerate().find_map(|(at, one)| Some((at, one.1.turn().now_or_never()?)))
            {
                let (number, _) = tickets.remove(at);
                order.push(number);
                if leaves.as_bytes()[number] == b'.' {
                    permit.record_result();
                }
            }
            assert_eq!(order, expected, "{leaves}");
        }
    }
}

#[test]
fn new_requests_do_not_overtake_queued_ones() {
    let bench = Bench::new(&[(R1, 0)]);
    let _waiting = bench.wait(R1);
    let set = bench.update(&[(R2, 0)]).remove(0);
    set.locals()[0].update(1);
    assert!(bench.component.try_admit(&set, EndpointScope::Any, Short, 0).is_none());
    assert!(matches!(bench.component.admit(R2, EndpointScope::Any, Short, 1, 0), Admission::QueueFull));
}

#[test]
fn limits_the_queue_length() {
    let bench = Bench::new(&[(R1, 1)]);
    let _first = bench.now(R1);
    let _tickets: Vec<_> = (0..10).map(|_| bench.wait(R1)).collect();
    assert!(matches!(bench.component.admit(R1, EndpointScope::Any, Short, 10, 0), Admission::QueueFull));
    assert_eq!(bench.component.waiting(), 10);
}

#[test]
fn a_dropped_ticket_frees_its_slot() {
    let bench = Bench::new(&[(R1, 1)]);
    let first = bench.now(R1);
    let left = bench.wait(R1);
    let given = bench.wait(R1);
    let mut last = bench.wait(R1);
    drop(left);
    assert_eq!(bench.component.waiting(), 2);
    drop(first);
    assert!(last.turn().now_or_never().is_none());
    drop(given);
    drop(last.turn().now_or_never().expect("the unused permit goes to the last waiter"));
    assert!(!bench.component.has_requests());
    drop(bench.now(R1));
}

#[test]
fn a_new_table_admits_queued_requests() {
    let bench = Bench::new(&[]);
    let mut tickets: Vec<_> = (0..3).map(|_| bench.wait(R1)).collect();
    bench.update(&[(R2, 2)]);
    let turns: Vec<_> = tickets.iter_mut().map(|ticket| ticket.turn().now_or_never()).collect();
    let revisions: Vec<_> = turns.iter().map(|turn| turn.as_ref().map(|permit| permit.endpoint().target.revision)).collect();
    assert_eq!(revisions, [Some(R2), Some(R2), None]);
}

#[test]
fn queues_per_revision_when_there_are_several() {
    let bench = Bench::new(&[(R1, 0), (R2, 1)]);
    let mut one = bench.wait(R1);
    let mut two = bench.wait(R1);
    assert!(one.turn().now_or_never().is_none());
    two.set_revision(R2);
    assert!(one.turn().now_or_never().is_none());
    assert!(two.turn().now_or_never().is_some());
}

#[test]
fn queues_forwarded_requests_for_local_instances_only() {
    let bench = Bench::new(&[(R1, 1)]);
    let first = bench.now(R1);
    let mut there = bench.wait_for(R1, EndpointScope::Local);
    let mut anywhere = bench.wait(R1);
    bench.add_node(2);
    assert!(there.turn().now_or_never().is_none());
    let second = anywhere.turn().now_or_never().expect("a node came");
    assert!(!second.endpoint().is_local());
    // A new request may overtake those that wait for local instances only.
    assert!(!bench.now(R1).endpoint().is_local());
    drop(first);
    assert!(there.turn().now_or_never().expect("a local slot").endpoint().is_local());
    assert_eq!(bench.component.waiting(), 0);
}

#[test]
fn marks_the_first_queued_request() {
    let bench = Bench::new(&[]);
    let first = bench.wait(R1);
    let second = bench.wait(R1);
    assert_eq!((first.is_first(), second.is_first()), (true, false));
}
