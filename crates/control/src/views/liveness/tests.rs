//! The states of five nodes, as messages arrive or stay away.

use state::command::{NodeFacts, NodeKeys, SCHEMA};

use super::*;
use crate::views::fixture;

/// The servers `one`, which observes, and `two`; the workers `near` and `lone` of `one`, and `far` of `two`.
struct Cluster {
    state: State,
    liveness: Liveness,
    now: u64,
    role: Role,
}

const ALL: [&str; 5] = ["one", "two", "near", "lone", "far"];

impl Cluster {
    fn new() -> Self {
        let mut state = fixture::founded_with(SCHEMA);
        let keys = NodeKeys { server: Some([9; 32]), worker: Some([10; 32]) };
        fixture::join(&mut state, NodeFacts { keys, ..fixture::worker("two", 0, SCHEMA) });
        (3..).zip(&ALL[2..]).for_each(|(key, name)| fixture::join(&mut state, fixture::worker(name, key, SCHEMA)));
        let mut cluster = Self { state, liveness: Liveness::new(NodeId(1), Timestamp(0)), now: 0, role: Role::Follower };
        cluster.run(11_000, &[]);
        cluster
    }

    fn id(&self, name: &str) -> NodeId {
        self.state.node_named(name).expect("a node").id
    }

    /// Time passes, and all but `missing` report. Without `two` nothing is forwarded.
    fn run(&mut self, millis: u64, missing: &[&str]) {
        for _ in 0..millis / 100 {
            self.now += 100;
            self.liveness.check(&self.state, self.role, Timestamp(self.now));
            let forwarded = (!missing.contains(&"two")).then_some((Via::Server(self.id("two")), &["two", "far"][..]));
            for (via, names) in [(Via::Direct, &["one", "near", "lone"][..])].into_iter().chain(forwarded) {
                let nodes: Vec<NodeId> = names.iter().filter(|name| !missing.contains(name)).map(|name| self.id(name)).collect();
                self.liveness.record_heartbeats(via, nodes.clone(), Timestamp(self.now));
                nodes.into_iter().for_each(|node| self.liveness.record_report(via, node));
            }
        }
    }

    /// The states that are not `steady`.
    #[track_caller]
    fn check(&self, expected: &str) {
        let states = self.liveness.states(&self.state);
        let word = |name: &str| {
            let sets = [("silent", &states.silent), ("quiet", &states.quiet), ("unheard", &states.unheard), ("", &states.steady)];
            let word = sets.into_iter().find(|(_, set)| set.contains(&self.id(name))).map_or("new", |(word, _)| word);
            (!word.is_empty()).then(|| format!("{name} {word}"))
        };
        let words: Vec<String> = ALL.into_iter().filter_map(word).chain(states.mass_silence.then(|| "mass".to_owned())).collect();
        assert_eq!(words.join(", "), expected);
    }
}

#[test]
fn node_becomes_quiet_then_silent_and_steady_some_time_after_its_return() {
    for name in ["near", "far"] {
        let mut cluster = Cluster::new();
        cluster.run(1_000, &[name]);
        cluster.check("");
        cluster.run(100, &[name]);
        cluster.check(&format!("{name} quiet"));
        cluster.run(9_000, &[name]);
        cluster.check(&format!("{name} silent"));
        cluster.run(9_900, &[]);
        cluster.check(&format!("{name} new"));
        cluster.run(200, &[]);
        cluster.check("");
    }
}

#[test]
fn stall_and_election_neither_revive_nor_condemn_a_node() {
    for stall_ms in [400, 3_000, 60_000] {
        let mut cluster = Cluster::new();
        cluster.run(1_500, &["near"]);
        cluster.now += stall_ms;
        cluster.role = Role::Leader;
        cluster.liveness.check(&cluster.state, cluster.role, Timestamp(cluster.now));
        cluster.check("near quiet");
        cluster.run(500, &["near"]);
        cluster.check("near quiet");
    }
}

#[test]
fn workers_of_a_lost_server_get_time_but_not_the_one_on_its_machine() {
    let mut cluster = Cluster::new();
    cluster.run(1_100, &["two"]);
    cluster.check("two quiet, far unheard");
    cluster.run(3_900, &["two"]);
    cluster.check("two quiet, far unheard");
    cluster.run(100, &["two"]);
    cluster.check("two quiet, far quiet, mass");
}

#[test]
fn server_that_was_never_heard_becomes_quiet_before_requests_stop_waiting() {
    let mut cluster = Cluster::new();
    cluster.liveness = Liveness::new(NodeId(1), Timestamp(cluster.now));
    cluster.run(2_000, &["two"]);
    cluster.check("one new, two unheard, near new, lone new, far unheard");
    cluster.run(100, &["two"]);
    cluster.check("one new, two quiet, near new, lone new, far unheard");
}

#[test]
fn late_heartbeat_from_a_stalled_server_leaves_a_worker_the_time_for_its_lost_one() {
    let mut cluster = Cluster::new();
    cluster.run(2_000, &["two"]);
    for server in [NodeId(99), cluster.id("two")] {
        cluster.liveness.record_heartbeats(Via::Server(server), [cluster.id("far")], Timestamp(cluster.now));
    }
    cluster.run(2_000, &["far"]);
    cluster.check("two new, far unheard");
}

#[test]
fn worker_of_a_server_without_a_control_plane_keeps_its_instances_and_gets_no_new_ones() {
    let mut cluster = Cluster::new();
    for _ in 0..8 {
        cluster.run(300, &["two"]);
        cluster.liveness.record_heartbeats(Via::Direct, [cluster.id("two"), cluster.id("far")], Timestamp(cluster.now));
    }
    cluster.check("two unheard");
}

#[test]
fn an_unsupported_worker_is_silent_although_it_reports() {
    let mut cluster = Cluster::new();
    let (node, facts) = (cluster.id("near"), fixture::worker("near", 3, state::command::OLDEST_PEER_SCHEMA - 1));
    fixture::apply(&mut cluster.state, state::command::CommandV1::UpdateNode(state::command::UpdateNode { at: Timestamp(1), node, facts }));
    cluster.run(100, &[]);
    cluster.check("near silent");
}

#[test]
fn no_time_passes_for_a_server_that_is_cut_off() {
    let mut cluster = Cluster::new();
    cluster.role = Role::Leaderless;
    cluster.run(60_000, &ALL[1..]);
    cluster.role = Role::Leader;
    cluster.run(100, &ALL[1..]);
    cluster.check("");
}

#[test]
fn mass_silence_ends_after_a_while() {
    let mut cluster = Cluster::new();
    cluster.run(30_000, &["near", "lone"]);
    cluster.check("near silent, lone silent, mass");
    cluster.run(100, &["near", "lone"]);
    cluster.check("near silent, lone silent");
    for (lost, workers, expected) in [(1, 1, false), (1, 2, false), (2, 3, true), (2, 5, true), (2, 6, false), (3, 8, true)] {
        assert_eq!(is_mass_silence(lost, workers), expected, "{lost} of {workers}");
    }
}

#[test]
fn restarted_server_knows_no_node_until_it_hears_it() {
    let mut cluster = Cluster::new();
    cluster.liveness = Liveness::new(NodeId(1), Timestamp(cluster.now));
    cluster.run(3_000, &["far"]);
    cluster.check("one new, two new, near new, lone new, far unheard");
    cluster.run(7_200, &["far"]);
    cluster.check("far silent");
}

#[test]
fn slow_node_is_missed_later_and_silent_after_the_same_time() {
    let slow = |name: &str| {
        let mut cluster = Cluster::new();
        cluster.liveness.set_pace(cluster.id(name), Pace::Slow);
        cluster
    };
    let mut cluster = slow("near");
    cluster.run(4_000, &["near"]);
    cluster.check("");
    cluster.run(100, &["near"]);
    cluster.check("near quiet");
    cluster.run(6_000, &["near"]);
    cluster.check("near silent");

    // Thousands of workers need some time to connect to the other servers.
    let mut cluster = slow("far");
    cluster.run(20_000, &["two"]);
    cluster.check("two silent, far unheard");
    cluster.run(100, &["two"]);
    cluster.check("two silent, far silent, mass");
}

#[test]
fn slow_nodes_that_are_late_together_are_missed_later() {
    let mut state = fixture::founded_with(SCHEMA);
    (3..23).for_each(|key| fixture::join(&mut state, fixture::worker(&format!("w{key}"), key, SCHEMA)));
    let nodes: Vec<NodeId> = state.nodes().filter(|node| !node.is_server()).map(|node| node.id).collect();
    for (late, expected_ms) in [(CONGESTED_NODES_MIN - 1, 4_100), (CONGESTED_NODES_MIN, 9_100)] {
        let mut liveness = Liveness::new(NodeId(1), Timestamp(0));
        liveness.record_heartbeats(Via::Direct, nodes.iter().copied(), Timestamp(0));
        nodes.iter().for_each(|node| liveness.set_pace(*node, Pace::Slow));
        let first_quiet = (100..20_000).step_by(100).find_map(|now| {
            let quiet = liveness.check(&state, Role::Leader, Timestamp(now)).quiet;
            liveness.record_heartbeats(Via::Direct, nodes[late..].iter().copied(), Timestamp(now));
            (!quiet.is_empty()).then_some((now, quiet.len()))
        });
        assert_eq!(first_quiet, Some((expected_ms, late)));
    }
}
