//! Which endpoint is chosen for the next request.

use model::id::{NodeId, RevisionNumber};

use super::{RequestKind::Short, *};
use crate::random;
use crate::target::EndpointLocation;

const NOW: u64 = 1_000_000;

/// A component with endpoints of these capacities: instances of this process, and nodes from 1 on.
pub(super) struct Bench {
    pub(super) set: EndpointSet,
    nodes: Vec<Arc<NodeHealth>>,
}

impl Bench {
    pub(super) fn new(locals: &[u32], remotes: &[u32], cores: u32) -> Self {
        let target = |at| Target { component: "hello/web".parse().expect("a valid id"), revision: RevisionNumber(1), location: at };
        let local = |(at, capacity): (usize, &u32)| {
            let ordinal = u32::try_from(at + 1).expect("tests are small");
            Arc::new(EndpointState::local(target(EndpointLocation::Local { ordinal }), *capacity))
        };
        let nodes: Vec<_> = remotes.iter().map(|_| Arc::<NodeHealth>::default()).collect();
        let remote = |(at, capacity): (usize, &u32)| {
            Arc::new(EndpointState::remote(target(EndpointLocation::Node(NodeId(at as u64 + 1))), *capacity, nodes[at].clone()))
        };
        let set = Arc::<RemoteSet>::default();
        let endpoints = remotes.iter().enumerate().map(remote).collect();
        set.replace(RemoteNodes { endpoints, ..RemoteNodes::default() });
        Self { set: EndpointSet::new(locals.iter().enumerate().map(local).collect(), set, cores), nodes }
    }

    /// One node with a capacity of 1 for each of `regions`, in their order; none stands for this region.
    fn in_regions(locals: &[u32], regions: &[Option<&Arc<FarRegion>>]) -> Self {
        let bench = Self::new(locals, &vec![1; regions.len()], 1);
        let before = bench.set.remotes().load();
        let placed = before.endpoints.iter().zip(&bench.nodes).zip(regions).map(|((endpoint, node), region)| {
            Arc::new(EndpointState::remote(Target::clone(&endpoint.target), 1, node.clone()).in_region(region.cloned()))
        });
        bench.set.remotes().replace(RemoteNodes { endpoints: placed.collect(), ..RemoteNodes::default() });
        bench
    }

    /// The endpoints of the next `count` requests: `.1` an instance, `node-1` another node, `-` none.
    fn pick(&self, count: usize) -> Vec<String> {
        (0..count).map(|_| name(self.set.pick(Short, NOW))).collect()
    }
}

fn name(endpoint: Option<Arc<EndpointState>>) -> String {
    match endpoint.map(|endpoint| endpoint.target.location) {
        Some(EndpointLocation::Local { ordinal }) => format!(".{ordinal}"),
        Some(EndpointLocation::Node(node)) => node.to_string(),
        None => "-".to_owned(),
    }
}

fn count(picked: &[String], name: &str) -> usize {
    picked.iter().filter(|picked| *picked == name).count()
}

#[test]
fn fills_every_endpoint_before_refusing() {
    for (locals, remotes) in [(&[3, 1, 2][..], &[][..]), (&[], &[3, 1, 2]), (&[2], &[3, 1]), (&[1, 1], &[4])] {
        let bench = Bench::new(locals, remotes, 1);
        let picked = bench.pick(6);
        assert_eq!(count(&picked, "-"), 0, "{picked:?}");
        assert_eq!(bench.pick(1), ["-"]);
        for endpoint in bench.set.locals().iter().chain(&bench.set.remotes().load().endpoints) {
            assert_eq!(endpoint.in_flight(), endpoint.capacity());
        }
    }
}

#[test]
fn prefers_the_local_instance_at_low_load() {
    let bench = Bench::new(&[100], &[100, 100], 1);
    assert_eq!(bench.pick(4), [".1"; 4]);
    assert_eq!(count(&bench.pick(4), ".1"), 0);
    // Without other nodes in the region all requests stay local.
    assert_eq!(Bench::new(&[100], &[], 1).pick(100), [".1"; 100]);
    assert_eq!(Bench::in_regions(&[100], &[Some(&region("us", 80))]).pick(100), [".1"; 100]);
}

#[derive(Debug)]
struct TwoSandboxes {
    is_cpu_heavy: bool,
}

impl Room for TwoSandboxes {
    fn requests_max(&self) -> u32 {
        100
    }

    fn cores(&self) -> u32 {
        2
    }

    fn is_cpu_heavy(&self) -> bool {
        self.is_cpu_heavy
    }

    fn wake_on_growth(&self, _: &Waker) {}
}

#[test]
fn a_node_is_busy_by_the_cores_that_its_instances_can_use() {
    for (instances, cores, is_cpu_heavy, kept) in [(1, 64, false, 8), (3, 64, false, 24), (3, 2, false, 8), (3, 64, true, 6)] {
        let bench = Bench::new(&vec![100; instances], &[100], cores);
        bench.set.locals().iter().for_each(|local| local.set_room(Some(Box::new(TwoSandboxes { is_cpu_heavy }))));
        assert_eq!(bench.pick(50).iter().position(|name| name == "node-1"), Some(kept), "{instances} instances, {cores} cores");
    }
}

#[test]
fn a_reported_load_is_refreshed_by_one_request_and_later_forgotten() {
    random::set_seed(1);
    for (age_seconds, expected) in [(0, 0), (2, 1), (11, 400)] {
        let bench = Bench::new(&[1_000], &[1_000], 1);
        let node = &bench.set.remotes().load().endpoints[0];
        node.record_response(Some(NodeLoad { requests: 900, cores: 1 }), false, NOW);
        assert!((0..1_000).all(|_| bench.set.pick(Short, NOW + age_seconds * 1_000_000).is_some()));
        assert!(node.in_flight().abs_diff(expected) <= expected / 100, "{} after {age_seconds} s", node.in_flight());
    }
}

#[derive(Debug)]
struct WarmRoom(u32);

impl Room for WarmRoom {
    fn requests_max(&self) -> u32 {
        4
    }

    fn warm_sandboxes(&self) -> u32 {
        self.0
    }

    fn wake_on_growth(&self, _: &Waker) {}
}

#[test]
fn fills_warm_sandboxes_first_and_then_all_instances() {
    let bench = Bench::new(&[100; 4], &[], 4);
    for (local, warm) in bench.set.locals().iter().zip([0, 3, 0, 1]) {
        local.set_room(Some(Box::new(WarmRoom(warm))));
    }
    let picked = bench.pick(4);
    assert_eq!((count(&picked, ".2"), count(&picked, ".4")), (3, 1), "{picked:?}");
    assert_eq!(count(&bench.pick(13), "-"), 1);
}

/// Goal: nodes receive requests in proportion to their capacity.
#[test]
fn balances_nodes_by_capacity() {
    let bench = Bench::new(&[], &[1_000, 1_000, 2_000], 4);
    let picked = bench.pick(2_000);
    for (node, expected) in [("node-1", 500), ("node-2", 500), ("node-3", 1_000)] {
        let taken = count(&picked, node);
        assert!(taken.abs_diff(expected) < 50, "{node} has {taken}");
    }
}

#[test]
fn picks_silent_ejected_and_full_nodes_last() {
    let check = |avoid: &dyn Fn(&Bench)| {
        let bench = Bench::new(&[], &[5, 5, 5], 4);
        avoid(&bench);
        let picked = bench.pick(15);
        assert_eq!(count(&picked[..10], "node-2"), 0, "{picked:?}");
        assert_eq!(count(&picked[10..], "node-2"), 5, "{picked:?}");
    };
    check(&|bench| bench.nodes[1].set_silent(true));
    check(&|bench| bench.nodes[1].eject(NOW));
    check(&|bench| bench.set.remotes().load().endpoints[1].mark_refused(NOW));
    // After the backoff the node has normal preference.
    let bench = Bench::new(&[], &[1], 4);
    let pause = u64::try_from(REFUSED_BACKOFF.as_micros()).expect("small");
    bench.set.remotes().load().endpoints[0].mark_refused(NOW - pause);
    assert_eq!(bench.set.remotes().load().endpoints[0].preference(NOW), Preference::Normal);
}

#[test]
fn retries_on_an_untried_endpoint() {
    let bench = Bench::new(&[1], &[1, 1], 4);
    let mut tried = Vec::new();
    for _ in 0..3 {
        let next = bench.set.pick_untried(&tried, Short, NOW).expect("one was not tried");
        next.leave(Short);
        tried.push(next);
    }
    let mut names: Vec<_> = tried.iter().cloned().map(|endpoint| name(Some(endpoint))).collect();
    names.sort();
    assert_eq!(names, [".1", "node-1", "node-2"]);
    assert_eq!(name(bench.set.pick_untried(&tried, Short, NOW)), "-");
}

#[test]
fn ejects_at_most_half_of_the_nodes() {
    let ejected = |locals: &[u32], remotes: &[u32]| {
        let bench = Bench::new(locals, remotes, 4);
        let endpoints = &bench.set.remotes().load().endpoints;
        let fails = |endpoint: &Arc<EndpointState>| (0..20).any(|_| bench.set.record_failure(endpoint, NOW));
        endpoints.iter().filter(|endpoint| fails(endpoint)).count()
    };
    assert_eq!(ejected(&[], &[1]), 0);
    assert_eq!(ejected(&[1], &[1]), 1);
    assert_eq!(ejected(&[], &[1, 1, 1, 1]), 2);
    assert_eq!(ejected(&[1, 1], &[1, 1, 1, 1, 1]), 3);
}

#[test]
fn reports_each_load_delta_once() {
    let bench = Bench::new(&[10], &[], 4);
    let endpoint = &bench.set.locals()[0];
    for _ in 0..3 {
        bench.set.pick(Short, NOW);
    }
    assert_eq!(endpoint.take_load_delta(NOW + 500), LoadDelta { request_micros: 1_500, finished: 0 });
    endpoint.in_flight.leave(NOW + 1_000);
    assert_eq!(endpoint.take_load_delta(NOW + 1_000), LoadDelta { request_micros: 1_500, finished: 1 });
    assert_eq!(endpoint.take_load_delta(NOW + 2_000), LoadDelta { request_micros: 2_000, finished: 0 });
}

fn region(name: &str, millis: u64) -> Arc<FarRegion> {
    let region = FarRegion::new(name.to_owned());
    region.set_round_trip(Some(Duration::from_millis(millis)));
    Arc::new(region)
}

#[test]
fn stays_in_its_region_while_that_has_a_healthy_instance_with_room_and_then_takes_the_nearest() {
    let (ap, us) = (region("ap", 160), region("us", 80));
    let regions = [None, Some(&ap), Some(&us)];
    assert_eq!(Bench::in_regions(&[1], &regions).pick(5), [".1", "node-1", "node-3", "node-2", "-"]);
    let bench = Bench::in_regions(&[], &regions);
    bench.nodes[0].set_silent(true);
    assert_eq!(bench.pick(3), ["node-3", "node-2", "node-1"]);
    let bench = Bench::in_regions(&[], &regions);
    assert_eq!(name(bench.set.pick_untried(&bench.set.remotes().load().endpoints[..1], Short, NOW)), "node-3");
}

#[test]
fn sends_nothing_to_a_region_that_cannot_be_reached() {
    let (ap, us) = (region("ap", 160), region("us", 80));
    let bench = Bench::in_regions(&[], &[Some(&ap), Some(&us)]);
    us.set_round_trip(None);
    assert_eq!((bench.set.cut_off_regions(), bench.set.can_serve()), (None, true));
    assert_eq!(bench.pick(2), ["node-1", "-"]);
    assert_eq!(name(bench.set.pick_by_hash(7, None, Short, NOW)), "-");
    ap.set_round_trip(None);
    assert_eq!((bench.set.cut_off_regions(), bench.set.can_serve()), (Some(vec!["ap".to_owned(), "us".to_owned()]), false));
    us.set_round_trip(Some(Duration::from_millis(80)));
    assert_eq!(bench.pick(1), ["node-2"]);
}

/// Its room, and its requests without a client.
#[derive(Debug)]
struct UnattendedRoom(u32, u32);

impl Room for UnattendedRoom {
    fn requests_max(&self) -> u32 {
        self.0
    }

    fn unattended(&self) -> u32 {
        self.1
    }

    fn wake_on_growth(&self, _: &Waker) {}
}

#[test]
fn requests_without_a_client_take_neither_room_nor_capacity() {
    for (room, unattended, expected) in [(4, 0, 4), (4, 3, 7), (100, 0, 10), (100, 30, 40)] {
        let endpoint = Bench::new(&[10], &[], 1).set.locals()[0].clone();
        endpoint.set_room(Some(Box::new(UnattendedRoom(room, unattended))));
        assert_eq!(endpoint.requests_max(), expected, "{room} {unattended}");
    }
}
