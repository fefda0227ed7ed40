//! Simulates many gateways in virtual time. Each chooses endpoints with a real [`EndpointSet`], and learns only from responses.
//!
//! A request needs one core for an exponentially distributed time, and waits until its node has a free core.

use std::collections::{BTreeMap, VecDeque};

use super::{RequestKind::Short, tests::Bench, *};
use crate::random;

const SECOND: u64 = 1_000_000;
const HOP_MICROS: u64 = 250;

/// High enough that no request is refused.
const CAPACITY: u32 = 10_000;

#[derive(Debug, Clone, Copy)]
struct Machine {
    /// Clients that send their next request when they have a response.
    clients: u32,
    /// The mean pause of a client. Many clients with long pauses arrive independently.
    pause_micros: u64,
    /// Zero for a node without an instance.
    cores: u32,
    request_micros: u64,
    /// The requests that fail at once.
    failing_percent: usize,
}

const BUSY: Machine = Machine { clients: 24, pause_micros: 500, cores: 2, request_micros: 10_000, failing_percent: 0 };
const IDLE: Machine = Machine { clients: 0, ..BUSY };

struct Node {
    machine: Machine,
    set: EndpointSet,
    /// The nodes behind the remote endpoints of `set`.
    others: Vec<usize>,
    running: u32,
    waiting: VecDeque<Call>,
}

struct Call {
    entry: usize,
    node: usize,
    endpoint: Arc<EndpointState>,
    sent_at: u64,
    has_failed: bool,
}

enum Event {
    Send(usize),
    Arrive(Call),
    Finish(Call),
    Respond(Call, Option<NodeLoad>),
}

struct Cluster {
    nodes: Vec<Node>,
    /// By time, and in random order within a microsecond.
    events: BTreeMap<(u64, u64), Event>,
    now: u64,
    /// With their latency.
    answered: Vec<(Call, u64)>,
}

fn exponential(mean: u64) -> u64 {
    (-((random::below(1 << 30) + 1) as f64 / f64::from(1 << 30)).ln() * mean as f64) as u64
}

impl Cluster {
    /// Runs so many machines of each kind.
    fn run(kinds: &[(usize, Machine)]) -> Self {
        random::set_seed(1);
        let machines: Vec<Machine> = kinds.iter().flat_map(|(count, machine)| vec![*machine; *count]).collect();
        let mut cluster = Self { nodes: Vec::new(), events: BTreeMap::new(), now: 0, answered: Vec::new() };
        for (at, machine) in machines.iter().copied().enumerate() {
            let others: Vec<usize> = (0..machines.len()).filter(|other| *other != at && machines[*other].cores > 0).collect();
            let set = Bench::new(&[CAPACITY][..usize::from(machine.cores > 0)], &vec![CAPACITY; others.len()], machine.cores).set;
            cluster.nodes.push(Node { machine, set, others, running: 0, waiting: VecDeque::new() });
            (0..machine.clients).for_each(|_| cluster.schedule(exponential(machine.pause_micros), Event::Send(at)));
        }
        cluster.measure(500 * machines[0].request_micros);
        cluster
    }

    /// Runs for `micros` to settle, and records the responses of another such period.
    fn measure(&mut self, micros: u64) {
        for end in [self.now + micros, self.now + 2 * micros] {
            self.answered.clear();
            while self.now < end {
                let ((now, _), event) = self.events.pop_first().expect("a client remains");
                self.now = now;
                self.handle(event);
            }
        }
    }

    fn schedule(&mut self, delay: u64, event: Event) {
        self.events.insert((self.now + delay, random::next()), event);
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Send(entry) if self.nodes[entry].machine.clients == 0 => {}
            Event::Send(entry) => {
                let endpoint = self.nodes[entry].set.pick(Short, self.now).expect("there is room");
                let (node, delay) = match endpoint.target.location {
                    EndpointLocation::Local { .. } => (entry, 0),
                    EndpointLocation::Node(id) => (self.nodes[entry].others[id.0 as usize - 1], HOP_MICROS),
                };
                let has_failed = random::below(100) < self.nodes[node].machine.failing_percent;
                self.schedule(delay, Event::Arrive(Call { entry, node, endpoint, sent_at: self.now, has_failed }));
            }
            Event::Arrive(call) => {
                let at = call.node;
                assert!(at == call.entry || self.nodes[at].set.pick_local(Short, self.now).is_some());
                self.nodes[at].waiting.push_back(call);
                self.start_next(at);
            }
            Event::Finish(call) => {
                let node = &mut self.nodes[call.node];
                let load = Some(node.set.local_load());
                node.set.locals()[0].record_local_result(call.has_failed);
                node.set.locals()[0].leave(Short);
                node.running -= 1;
                self.start_next(call.node);
                self.schedule(if call.node == call.entry { 0 } else { HOP_MICROS }, Event::Respond(call, load));
            }
            Event::Respond(call, load) => {
                if call.node != call.entry {
                    call.endpoint.record_response(load, call.has_failed, self.now);
                    call.endpoint.leave(Short);
                }
                self.schedule(exponential(self.nodes[call.entry].machine.pause_micros), Event::Send(call.entry));
                let latency = self.now - call.sent_at;
                self.answered.push((call, latency));
            }
        }
    }

    fn start_next(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        if node.running < node.machine.cores
            && let Some(call) = node.waiting.pop_front()
        {
            node.running += 1;
            let micros = if call.has_failed { 100 } else { exponential(node.machine.request_micros) };
            self.schedule(micros, Event::Finish(call));
        }
    }

    fn percent(&self, counts: impl Fn(&Call) -> bool) -> f64 {
        100.0 * self.answered.iter().filter(|(call, _)| counts(call)).count() as f64 / self.answered.len() as f64
    }

    fn forwarded_percent(&self) -> f64 {
        self.percent(|call| call.node != call.entry)
    }

    /// The mean latency of some requests, relative to perfect balance: all cores always busy, and all clients served equally.
    fn slowdown(&self, counts: impl Fn(&Call) -> bool) -> f64 {
        let sum = |figure: fn(Machine) -> f64| self.nodes.iter().map(|node| figure(node.machine)).sum::<f64>();
        let ideal = sum(|machine| machine.clients.into()) / sum(|machine| f64::from(machine.cores) / machine.request_micros as f64);
        let latencies: Vec<u64> = self.answered.iter().filter(|(call, _)| counts(call)).map(|(_, latency)| *latency).collect();
        latencies.iter().sum::<u64>() as f64 / latencies.len() as f64 / ideal
    }
}

#[track_caller]
fn check(what: &str, figure: f64, expected: impl std::ops::RangeBounds<f64> + std::fmt::Debug) {
    println!("{what}: {figure:.2}");
    assert!(expected.contains(&figure), "{what}: {figure:.2} is not in {expected:?}");
}

#[test]
fn equally_busy_nodes_keep_their_requests() {
    for nodes in [2, 3, 10, 100] {
        for request_micros in [2_000, 200_000] {
            let cluster = Cluster::run(&[(nodes, Machine { request_micros, ..BUSY })]);
            check(&format!("forwarded by {nodes} nodes at {request_micros} µs"), cluster.forwarded_percent(), ..10.0);
        }
    }
}

#[test]
fn random_arrivals_mostly_stay_on_their_node() {
    for (clients, percent_max) in [(60, 0.1), (170, 10.0)] {
        let cluster = Cluster::run(&[(20, Machine { clients, pause_micros: SECOND, ..BUSY })]);
        check(&format!("forwarded at {} % utilization", clients / 2), cluster.forwarded_percent(), ..percent_max);
    }
}

#[test]
fn saturated_entry_nodes_use_the_other_nodes() {
    for (entries, clients, others) in [(1, 24, 2), (1, 200, 19), (10, 100, 30)] {
        let cluster = Cluster::run(&[(entries, Machine { clients, ..BUSY }), (others, IDLE)]);
        check(&format!("forwarded by {entries} to {others}"), cluster.forwarded_percent(), 50.0..);
        check("slowdown", cluster.slowdown(|_| true), ..1.1);
    }
}

#[test]
fn many_gateways_do_not_overrun_one_idle_node() {
    let cluster = Cluster::run(&[(30, BUSY), (1, IDLE)]);
    check("served by the idle node", cluster.percent(|call| call.node == 30), 2.5..);
    check("slowdown there", cluster.slowdown(|call| call.node == 30), ..1.2);
}

#[test]
fn large_machines_relieve_small_machines() {
    let cluster = Cluster::run(&[(5, Machine { clients: 64, ..BUSY }), (5, Machine { clients: 64, cores: 16, ..BUSY })]);
    // 4.5 without forwarding.
    check("slowdown for clients of small machines", cluster.slowdown(|call| call.entry < 5), ..1.5);
    check("forwarded by large machines", cluster.percent(|call| call.entry >= 5 && call.node != call.entry), ..3.0);
}

#[test]
fn a_slow_node_passes_requests_on_and_gets_few() {
    let healthy = Machine { clients: 140, pause_micros: SECOND, ..BUSY };
    let cluster = Cluster::run(&[(9, healthy), (1, Machine { request_micros: 100_000, ..healthy })]);
    check("answered for clients of the slow node", cluster.percent(|call| call.entry == 9), 9.0..);
    check("sent to the slow node", cluster.percent(|call| call.entry != 9 && call.node == 9), ..0.5);
}

#[test]
fn a_node_that_fails_quickly_attracts_no_requests_until_it_recovers() {
    for cores in [2, 0] {
        let mut cluster = Cluster::run(&[(5, Machine { cores, ..BUSY }), (4, IDLE), (1, Machine { failing_percent: 100, ..IDLE })]);
        check("failed", cluster.percent(|call| call.has_failed), ..1.0);
        cluster.nodes[9].machine.failing_percent = 0;
        cluster.measure(10 * SECOND);
        check("served after the recovery", cluster.percent(|call| call.node == 9), 8.0..);
    }
}

#[test]
fn occasional_errors_do_not_stop_the_balancing() {
    let cluster = Cluster::run(&[(1, BUSY), (2, Machine { failing_percent: 2, ..IDLE })]);
    check("forwarded with errors", cluster.forwarded_percent(), 50.0..);
}

#[test]
fn errors_on_all_nodes_do_not_stop_the_balancing() {
    for failing_percent in [5, 10, 15, 30, 60] {
        let cluster = Cluster::run(&[(1, Machine { failing_percent, ..BUSY }), (2, Machine { failing_percent, ..IDLE })]);
        check(&format!("forwarded with {failing_percent} % errors"), cluster.forwarded_percent(), 50.0..);
    }
}

#[test]
fn notices_that_other_nodes_have_become_idle() {
    let mut cluster = Cluster::run(&[(3, BUSY)]);
    cluster.nodes[1..].iter_mut().for_each(|node| node.machine = IDLE);
    cluster.measure(2 * SECOND);
    check("forwarded after two seconds", cluster.forwarded_percent(), 50.0..);
}
