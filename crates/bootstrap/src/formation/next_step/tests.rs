//! Single decisions, and random sequences of partitions, restarts, lost disks and changed peer lists: there is at most
//! one cluster, and exactly one in the end.

use proptest::{
    prelude::*,
    test_runner::{RngAlgorithm, TestRng, TestRunner},
};
use transport::TokenId;

use super::*;

const TOKEN: TokenId = TokenId::from_bytes([7; 5]);

fn authority(number: u8) -> AuthorityDigest {
    AuthorityDigest::from_bytes([number; 32])
}

fn peers(names: &[&str]) -> PeerList {
    let addresses: Vec<String> = names.iter().map(|&name| name.to_owned()).collect();
    PeerList::new(addresses.len(), &addresses).expect("a list")
}

fn seen(name: &str, list: &PeerList) -> PeerStatus {
    let run = format!("run of {name}");
    let address = Some(format!("{name}:7071"));
    PeerStatus { run, name: name.to_owned(), peers: list.all().to_vec(), address, bound_to: None }
}

fn describe(step: Result<FormationStep, FormationRefusal>) -> String {
    match step {
        Ok(FormationStep::Wait(waits)) => waits.iter().map(|wait| format!("waits for {wait}\n")).collect(),
        Ok(step) => format!("{step:?}\n"),
        Err(refusal) => format!("{}: {refusal}\n", refusal.code()),
    }
}

/// The decision of `a`, the first of three, for these probe results of `b` and `c`.
fn check(binding: Option<ClusterBinding>, b: ProbeResult, c: ProbeResult, expected: &[&str]) {
    let list = peers(&["a", "b", "c"]);
    let own = OwnStatus { run: "run of a", name: "a", peers: &list, address: Some("a:7071"), binding };
    let views = ProbeResults::from([("b:7071".to_owned(), b), ("c:7071".to_owned(), c)]);
    assert_eq!(describe(next_step(own, &views)).lines().collect::<Vec<_>>(), expected);
}

#[test]
fn first_peer_founds_after_all_others_are_bound() {
    let list = peers(&["a", "b", "c"]);
    let free = |name: &str| ProbeResult::Forming(seen(name, &list));
    let bound = |name: &str, number| ProbeResult::Forming(PeerStatus { bound_to: Some(authority(number)), ..seen(name, &list) });
    let founder = Some(ClusterBinding { token: TOKEN, authority: authority(1), part: FormationRole::Founder });
    check(None, free("b"), ProbeResult::Unreachable("refused".into()), &["waits for c:7071 to answer (refused)"]);
    check(None, free("b"), free("c"), &["Begin"]);
    check(
        founder,
        free("b"),
        bound("c", 1),
        &[r#"Bind(AuthorityDigest(aeaqcaibaeaqcaibaeaqcaibaeaqcaibaeaqcaibaeaqcaibaeaq), ["b:7071"])"#],
    );
    check(founder, bound("b", 1), ProbeResult::Unreachable("refused".into()), &["waits for c:7071 to answer (refused)"]);
    check(founder, bound("b", 1), bound("c", 1), &["Found"]);
    check(
        founder,
        bound("b", 1),
        bound("c", 2),
        &[
            "waits for c:7071 to be free: it is bound to the cluster with the CA aibaeaqcaibaeaqcaibaeaqcaibaeaqcaibaeaqcaibaeaqcaiba, which this machine is not creating",
        ],
    );
    // The founder lost its disk.
    check(
        None,
        bound("b", 1),
        bound("c", 1),
        &[
            "waits for b:7071 to be free: it is bound to the cluster with the CA aeaqcaibaeaqcaibaeaqcaibaeaqcaibaeaqcaibaeaqcaibaeaq, which this machine is not creating",
            "waits for c:7071 to be free: it is bound to the cluster with the CA aeaqcaibaeaqcaibaeaqcaibaeaqcaibaeaqcaibaeaqcaibaeaq, which this machine is not creating",
        ],
    );
    check(
        None,
        ProbeResult::InCluster,
        free("c"),
        &["E0621: b:7071 already belongs to a cluster, and this machine, whose data directory is empty, will not create a second cluster"],
    );
    // A bound machine joins, independent of the probe results.
    let member = Some(ClusterBinding { token: TOKEN, authority: authority(1), part: FormationRole::Member });
    check(
        member,
        ProbeResult::InCluster,
        ProbeResult::Unreachable("refused".into()),
        &["Join(AuthorityDigest(aeaqcaibaeaqcaibaeaqcaibaeaqcaibaeaqcaibaeaqcaibaeaq))"],
    );
}

#[test]
fn reports_configuration_mistakes_per_peer() {
    let list = peers(&["a", "b", "c"]);
    let other = peers(&["a", "b", "d"]);
    check(
        None,
        ProbeResult::OtherToken,
        ProbeResult::Forming(seen("c", &other)),
        &[
            "waits for b:7071 to have the same formation token: its token differs",
            "waits for c:7071 to have the same --peers: it has a:7071,b:7071,d:7071",
        ],
    );
    let twin = ProbeResult::Forming(PeerStatus { name: "b".into(), ..seen("c", &list) });
    check(None, ProbeResult::Forming(seen("b", &list)), twin, &["waits for c:7071 to have a unique name: `b` is taken by another peer"]);
    let mirror = ProbeResult::Forming(PeerStatus { run: "run of a".into(), ..seen("b", &list) });
    check(
        None,
        mirror,
        ProbeResult::Forming(seen("c", &list)),
        &["E0620: a:7071 and b:7071 in --peers are both addresses of this machine"],
    );
}

#[test]
fn identifies_own_address_by_run_id() {
    let list = peers(&["a", "b"]);
    let check = |run: &str, views: &[(&str, ProbeResult)], expected: &str| {
        let own = OwnStatus { run, name: "x", peers: &list, address: None, binding: None };
        let views = views.iter().map(|(peer, view)| ((*peer).to_owned(), view.clone())).collect();
        let text = describe(next_step(own, &views));
        assert!(text.contains(expected), "{text}");
    };
    let a = ("a:7071", ProbeResult::Forming(seen("a", &list)));
    let b = ("b:7071", ProbeResult::Forming(seen("b", &list)));
    check("run of b", &[a.clone(), b.clone()], "waits for a:7071, the first of the peers, to create");
    check("run of a", &[a.clone(), b.clone()], "Begin");
    check("run of c", &[a.clone(), b], "E0620: none of the addresses in --peers (a:7071, b:7071) belongs to this machine");
    check("run of b", &[a], "an address in --peers to match this machine");
}

#[test]
fn binds_once_and_only_to_first_peer() {
    let list = peers(&["a", "b", "c"]);
    let other = peers(&["a", "b"]);
    let free = OwnStatus { run: "run of b", name: "b", peers: &list, address: Some("b:7071"), binding: None };
    let binding = ClusterBinding { token: TOKEN, authority: authority(1), part: FormationRole::Member };
    assert_eq!(accept_binding(free, &seen("a", &list), authority(1), TOKEN), Some(binding));
    assert_eq!(accept_binding(free, &seen("c", &list), authority(1), TOKEN), None, "c is not the first");
    assert_eq!(accept_binding(free, &seen("a", &other), authority(1), TOKEN), None, "another list");
    assert_eq!(accept_binding(OwnStatus { binding: Some(binding), ..free }, &seen("a", &list), authority(2), TOKEN), None, "it is bound");
    assert_eq!(
        accept_binding(OwnStatus { address: Some("a:7071"), ..free }, &seen("a", &list), authority(1), TOKEN),
        None,
        "it is the first itself"
    );
}

#[derive(Debug, Clone)]
enum Event {
    /// Opens or cuts the connection between two machines.
    Link(usize, usize, bool),
    /// Restarts a machine, possibly with another peer list.
    Restart(usize, usize),
    /// Restarts all machines with the same list.
    RestartAll(usize),
    /// Restarts a machine with an empty disk.
    LoseDisk(usize),
    /// One machine probes another.
    Probe(usize, usize),
    /// One machine takes its next step. Some answers are lost.
    Step(usize, [bool; 4]),
    /// One machine probes all others and takes its next step.
    ProbeAndStep(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Disks {
    KeepBinding,
    /// Lose the binding on restart. The property must detect this.
    LoseBinding,
}

#[derive(Debug, Clone)]
struct Machine {
    name: &'static str,
    run: String,
    peers: PeerList,
    is: Option<String>,
    views: ProbeResults,
    binding: Option<ClusterBinding>,
    place: Option<AuthorityDigest>,
}

impl Machine {
    fn own(&self) -> OwnStatus<'_> {
        OwnStatus { run: &self.run, name: self.name, peers: &self.peers, address: self.is.as_deref(), binding: self.binding }
    }

    fn seen(&self) -> PeerStatus {
        let bound = self.binding.map(|binding| binding.authority);
        PeerStatus {
            run: self.run.clone(),
            name: self.name.to_owned(),
            peers: self.peers.all().to_vec(),
            address: self.is.clone(),
            bound_to: bound,
        }
    }
}

/// Four machines. The last one never loses its disk and is in every peer list.
struct Group {
    machines: Vec<Machine>,
    cut: Vec<(usize, usize)>,
    restarts: u32,
    authorities: u8,
    founded: Vec<AuthorityDigest>,
    disks: Disks,
}

const NAMES: [&str; 4] = ["a", "b", "c", "d"];

impl Group {
    fn new(disks: Disks) -> Self {
        let machine = |name: &'static str| Machine {
            name,
            run: format!("first run of {name}"),
            peers: peers(&NAMES),
            is: None,
            views: ProbeResults::new(),
            binding: None,
            place: None,
        };
        Self { machines: NAMES.map(machine).to_vec(), cut: Vec::new(), restarts: 0, authorities: 0, founded: Vec::new(), disks }
    }

    fn reaches(&self, from: usize, to: usize) -> bool {
        from == to || !self.cut.contains(&(from, to))
    }

    /// All lists contain the last machine.
    fn list(number: usize) -> PeerList {
        [peers(&NAMES), peers(&["a", "d"]), peers(&["b", "c", "d"])][number % 3].clone()
    }

    fn handle(&mut self, event: &Event) {
        match event {
            Event::Link(from, to, open) => {
                self.cut.retain(|way| *way != (*from, *to));
                if !open {
                    self.cut.push((*from, *to));
                }
            }
            Event::Restart(who, list) => self.restart(*who, Self::list(*list)),
            Event::RestartAll(list) => (0..NAMES.len()).for_each(|who| self.restart(who, Self::list(*list))),
            Event::LoseDisk(who) if *who == NAMES.len() - 1 => {}
            Event::LoseDisk(who) => {
                (self.machines[*who].binding, self.machines[*who].place) = (None, None);
                self.restart(*who, self.machines[*who].peers.clone());
            }
            Event::Probe(from, to) => self.probe(*from, *to),
            Event::Step(who, heard) => self.take_step(*who, heard),
            Event::ProbeAndStep(who) => self.probe_and_step(*who),
        }
    }

    fn restart(&mut self, who: usize, list: PeerList) {
        self.restarts += 1;
        let machine = &mut self.machines[who];
        machine.run = format!("run {} of {}", self.restarts, machine.name);
        (machine.is, machine.views, machine.peers) = (None, ProbeResults::new(), list);
        if self.disks == Disks::LoseBinding {
            machine.binding = None;
        }
    }

    fn probe(&mut self, from: usize, to: usize) {
        let other = &self.machines[to];
        let view = match other.place {
            _ if !self.reaches(from, to) => ProbeResult::Unreachable("cut".into()),
            Some(_) => ProbeResult::InCluster,
            None => ProbeResult::Forming(other.seen()),
        };
        let machine = &mut self.machines[from];
        let address = format!("{}:7071", NAMES[to]);
        if from == to && machine.peers.contains(&address) {
            machine.is = Some(address.clone());
        }
        if machine.peers.contains(&address) {
            machine.views.insert(address, view);
        }
    }

    fn take_step(&mut self, who: usize, heard: &[bool; 4]) {
        if self.machines[who].place.is_some() {
            return;
        }
        match next_step(self.machines[who].own(), &self.machines[who].views) {
            Ok(FormationStep::Begin) => {
                self.authorities += 1;
                let authority = authority(self.authorities);
                self.machines[who].binding = Some(ClusterBinding { token: TOKEN, authority, part: FormationRole::Founder });
            }
            Ok(FormationStep::Bind(authority, whom)) => {
                for (to, heard) in (0..NAMES.len()).zip(heard) {
                    if whom.contains(&format!("{}:7071", NAMES[to])) && self.reaches(who, to) && self.machines[to].place.is_none() {
                        let binding = accept_binding(self.machines[to].own(), &self.machines[who].seen(), authority, TOKEN);
                        self.machines[to].binding = binding.or(self.machines[to].binding);
                        if *heard {
                            self.probe(who, to);
                        }
                    }
                }
            }
            Ok(FormationStep::Found) => {
                let binding = self.machines[who].binding.take().expect("a founder is bound");
                self.machines[who].place = Some(binding.authority);
                self.founded.push(binding.authority);
            }
            Ok(FormationStep::Join(authority)) => {
                let open = (0..NAMES.len()).any(|to| self.reaches(who, to) && self.machines[to].place == Some(authority));
                if open {
                    (self.machines[who].place, self.machines[who].binding) = (Some(authority), None);
                }
            }
            Ok(FormationStep::Wait(_)) | Err(_) => {}
        }
    }

    /// Opens all connections and runs all machines until nothing changes.
    fn run_to_end(&mut self) {
        self.cut.clear();
        for _ in 0..8 {
            (0..NAMES.len()).for_each(|who| self.probe_and_step(who));
        }
    }

    fn probe_and_step(&mut self, who: usize) {
        (0..NAMES.len()).for_each(|to| self.probe(who, to));
        self.take_step(who, &[true; 4]);
    }
}

fn machine() -> impl Strategy<Value = usize> {
    0..NAMES.len()
}

fn calm_event() -> impl Strategy<Value = Event> {
    prop_oneof![
        1 => (machine(), machine(), any::<bool>()).prop_map(|(from, to, open)| Event::Link(from, to, open)),
        1 => machine().prop_map(|who| Event::Restart(who, 0)),
        6 => (machine(), machine()).prop_map(|(from, to)| Event::Probe(from, to)),
        4 => machine().prop_map(Event::ProbeAndStep),
        4 => (machine(), any::<[bool; 4]>()).prop_map(|(who, heard)| Event::Step(who, heard)),
    ]
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        15 => calm_event(),
        1 => (0..3_usize).prop_map(Event::RestartAll),
        1 => (machine(), 0..3_usize).prop_map(|(who, list)| Event::Restart(who, list)),
        1 => machine().prop_map(Event::LoseDisk),
    ]
}

/// There is at most one cluster, and no machine is in another.
fn one_cluster(events: &[Event], disks: Disks) -> Result<(), TestCaseError> {
    let mut group = Group::new(disks);
    for event in events {
        group.handle(event);
    }
    group.run_to_end();
    let places: Vec<_> = group.machines.iter().filter_map(|machine| machine.place).collect();
    prop_assert!(group.founded.len() <= 1, "founded: {:?}", group.founded);
    prop_assert!(places.iter().all(|place| group.founded.contains(place)));
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    #[test]
    fn there_are_never_two_clusters(events in prop::collection::vec(event(), 0..300)) {
        one_cluster(&events, Disks::KeepBinding)?;
    }

    #[test]
    fn there_is_one_in_the_end(events in prop::collection::vec(calm_event(), 0..200)) {
        let mut group = Group::new(Disks::KeepBinding);
        for event in &events {
            group.handle(event);
        }
        group.run_to_end();
        let founded = group.founded.clone();
        prop_assert_eq!(founded.len(), 1);
        prop_assert!(group.machines.iter().all(|machine| machine.place == Some(founded[0])), "{:?}", group.machines);
    }
}

#[test]
fn property_fails_when_disks_lose_bindings() {
    let config = ProptestConfig { failure_persistence: None, max_shrink_iters: 0, ..ProptestConfig::with_cases(4_000) };
    let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    let found = runner.run(&prop::collection::vec(event(), 0..300), |events| one_cluster(&events, Disks::LoseBinding));
    assert!(found.is_err(), "the property must depend on persistent bindings");
}
