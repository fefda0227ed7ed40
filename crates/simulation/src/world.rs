//! One simulated world: members, disks and clients over several rounds. `nemesis` injects the faults.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use consensus::{
    Acknowledgments, GroupId, MemberIdentity, MembershipState, Peer, Profile, Storage, Tuning,
    memory_log::{MemoryDisk, PendingFlush},
    snapshot::MemorySnapshotStore,
};

use crate::{
    BugInjection, Outcome, Random, Scenario, Subject,
    client::Client,
    member_observer::{POWER_CUT, compare_through_log, observe_member},
    network::{Member, SimulatedNetwork},
    oracle::Oracle,
    process::Process,
    virtual_time::{SimInstant, SimRuntime},
    watcher::Watcher,
};

const GROUP: GroupId = GroupId([5; 16]);

/// The id of the first write of a new group.
const FOUNDING: u64 = 1 << 59;

/// How long a group may take to converge after all faults are repaired.
const CONVERGENCE_MAX: Duration = Duration::from_secs(60);

pub(crate) const MEMBERSHIP_CHANGE_MAX: Duration = Duration::from_secs(20);

pub(crate) struct World<S: Subject> {
    pub(crate) bugs: Arc<dyn BugInjection>,
    pub(crate) scenario: Scenario,
    pub(crate) network: SimulatedNetwork<S>,
    pub(crate) oracle: Oracle,
    pub(crate) random: Random,
    pub(crate) member_storage: BTreeMap<u64, MemberStorage>,
    pub(crate) next_member: u64,
    clients: Vec<Client<S>>,
    watchers: Vec<Watcher<S>>,
}

/// Small, so that snapshots and purges happen often.
pub(crate) const SNAPSHOT_ENTRIES: u64 = 40;
pub(crate) const LOG_ENTRIES_KEPT: u64 = 20;

/// The storage of a member, which survives a crash.
#[derive(Clone)]
pub(crate) struct MemberStorage {
    pub(crate) disk: MemoryDisk,
    pub(crate) snapshots: MemorySnapshotStore,
    /// The record at the last crash. The newest possible record is the most likely to bar an intact member.
    pub(crate) acknowledgments: Acknowledgments,
    /// Clock drift, in thousandths.
    drift_permille: i32,
    /// Maximum duration of a flush, in microseconds.
    flush_us_max: Arc<Mutex<u64>>,
}

/// Maximum duration of a flush on a healthy disk.
const FLUSH_MAX: Duration = Duration::from_millis(1);

impl MemberStorage {
    pub(crate) fn set_flush_max(&self, longest: Duration) {
        *self.flush_us_max.lock().unwrap_or_else(PoisonError::into_inner) = longest.as_micros() as u64;
    }
}

/// Runs `scenario`. The result depends only on the arguments.
pub fn run<S: Subject>(seed: u64, scenario: &Scenario, bugs: Arc<dyn BugInjection>) -> Outcome {
    let runtime = SimRuntime::with_seed(seed);
    let world = World::<S>::new(seed, scenario.clone(), bugs);
    runtime.block_on(world.simulate())
}

impl<S: Subject> World<S> {
    pub(crate) fn new(seed: u64, scenario: Scenario, bugs: Arc<dyn BugInjection>) -> Self {
        let mut random = Random::new(seed);
        let oracle = Oracle::default();
        let network = SimulatedNetwork::new(random.fork(), oracle.clone());
        let client = |number: u64| Client {
            network: network.clone(),
            oracle: oracle.clone(),
            random: random.fork(),
            read_mode: bugs.read_mode(),
            next: number << 32,
            unconfirmed: None,
        };
        let clients = (1..=3).map(client).collect();
        let watchers = (0..2).map(|_| Watcher::new(network.clone(), oracle.clone(), random.fork())).collect();
        Self { bugs, scenario, network, oracle, random, member_storage: BTreeMap::new(), next_member: 1, clients, watchers }
    }

    async fn simulate(mut self) -> Outcome {
        let began = SimInstant::now();
        if self.bootstrap().await {
            for _ in 0..self.scenario.rounds {
                self.round().await;
            }
            self.check_convergence().await;
        }
        for (id, member) in self.network.running() {
            self.network.disconnect(id);
            member.shutdown().await;
        }
        self.oracle.outcome(SimInstant::now() - began)
    }

    /// The first member initializes the group, and the others join it.
    pub(crate) async fn bootstrap(&mut self) -> bool {
        let Some(first) = self.new_member().await else { return false };
        let Some(member) = self.network.running().into_iter().find(|(id, _)| *id == first) else { return false };
        if let Err(error) = member.1.initialize(peer(first)).await {
            self.oracle.violation(format!("the group could not be initialized: {error}"));
            return false;
        }
        for (unique, command) in (FOUNDING..).zip(S::bootstrap_commands(FOUNDING)) {
            if self.write_until_acknowledged(unique, command).await.is_none() {
                self.oracle.violation("the first commands of the group could not be written".to_owned());
                return false;
            }
        }
        for _ in 1..self.scenario.members {
            let joined = match self.new_member().await {
                Some(id) => self.add_voter(id).await,
                None => false,
            };
            if !joined {
                self.oracle.violation("one of the first members could not join".to_owned());
                return false;
            }
        }
        true
    }

    /// Writes `command`, which must be idempotent, and retries while there is no leader.
    async fn write_until_acknowledged(&self, unique: u64, command: S::Command) -> Option<S::Response> {
        let began = SimInstant::now();
        while SimInstant::now() - began < MEMBERSHIP_CHANGE_MAX {
            if let Some((_, leader)) = self.leader() {
                let shown_before = self.oracle.shown_index();
                if let Ok(Ok((index, answer))) = SimRuntime::timeout(MEMBERSHIP_CHANGE_MAX / 10, leader.propose(command.clone())).await {
                    self.oracle.acknowledged(unique, shown_before, index);
                    return Some(answer);
                }
            }
            SimRuntime::sleep(Duration::from_millis(50)).await;
        }
        None
    }

    /// Injects one fault while clients and watchers run.
    async fn round(&mut self) {
        let spare = self.clients.pop();
        let over = Arc::new(AtomicBool::new(false));
        let working: Vec<_> = self.clients.drain(..).map(|client| SimRuntime::spawn(client.work(over.clone()))).collect();
        let watching: Vec<_> = self.watchers.drain(..).map(|watcher| SimRuntime::spawn(watcher.work(over.clone()))).collect();
        self.clients.extend(spare);
        self.inject_fault().await;
        over.store(true, Ordering::Relaxed);
        for client in working {
            match client.await {
                Ok(client) => self.clients.insert(0, client),
                Err(error) => self.oracle.violation(format!("a client ended: {error}")),
            }
        }
        for watcher in watching {
            match watcher.await {
                Ok(watcher) => self.watchers.push(watcher),
                Err(error) => self.oracle.violation(format!("a watcher ended: {error}")),
            }
        }
    }

    /// Starts a new member that is not in the group yet. `None` if it was not admitted.
    pub(crate) async fn new_member(&mut self) -> Option<u64> {
        let count = self.next_member;
        self.next_member += 1;
        let unique = self.network.next_write_id();
        let id = match S::join_command(&format!("server-{count}"), unique).filter(|_| count > 1) {
            None => count,
            Some(command) => {
                let answer = self.write_until_acknowledged(unique, command).await?;
                let number = S::assigned_id(&answer);
                if number.is_none_or(|number| self.member_storage.contains_key(&number)) {
                    self.oracle.violation(format!("the newcomer server-{count} was given the number {number:?}"));
                }
                number?
            }
        };
        let member_storage = self.new_storage();
        self.member_storage.insert(id, member_storage);
        self.start(id).await;
        Some(id)
    }

    pub(crate) fn new_storage(&mut self) -> MemberStorage {
        let flush_us_max = Arc::new(Mutex::new(FLUSH_MAX.as_micros() as u64));
        let limit = flush_us_max.clone();
        let random = Mutex::new(self.random.fork());
        let disk = MemoryDisk::with_flush_scheduler(move |due: PendingFlush| {
            let max = *limit.lock().unwrap_or_else(PoisonError::into_inner);
            let delay = random.lock().unwrap_or_else(PoisonError::into_inner).between(50, max);
            drop(SimRuntime::spawn(async move {
                SimRuntime::sleep(Duration::from_micros(delay)).await;
                due.flush();
            }));
        });
        let max = u64::from(self.scenario.drift_permille_max);
        let drift_permille = self.random.between(0, 2 * max) as i32 - max as i32;
        MemberStorage {
            disk,
            snapshots: self.bugs.snapshot_store(),
            acknowledgments: Acknowledgments::default(),
            drift_permille,
            flush_us_max,
        }
    }

    /// Starts the member `id` from its disk.
    pub(crate) async fn start(&mut self, id: u64) {
        let Some(member_storage) = self.member_storage.get(&id).cloned() else { return };
        let log = match self.bugs.log(&member_storage.disk) {
            Ok(log) => log,
            Err(error) => return self.oracle.violation(format!("member {id} cannot read its log: {error}")),
        };
        let storage = Storage { log, snapshots: Arc::new(member_storage.snapshots), acknowledgments: member_storage.acknowledgments };
        let identity = MemberIdentity { group: GROUP, node_id: id };
        match Member::start(Process::new(member_storage.drift_permille), identity, tuning(), storage, self.network.for_member(id)).await {
            Ok(member) => {
                observe_member(id, &member, &self.oracle);
                compare_through_log(id, member.clone(), self.network.clone(), self.oracle.clone());
                self.network.connect(id, member);
            }
            Err(error) => self.oracle.violation(format!("member {id} cannot start: {error}")),
        }
    }

    /// Cuts the power of `id`. A random part of its unsynced data survives.
    pub(crate) fn crash(&mut self, id: u64) {
        let running = self.network.running().into_iter().find(|(other, _)| *other == id);
        self.network.disconnect(id);
        let kept = if self.random.chance(300) { 0 } else { self.random.below(2_000) as usize };
        if let Some((_, member)) = running {
            self.member_storage.entry(id).and_modify(|storage| storage.acknowledgments = member.acknowledgments());
            // A crash also ends a paused process.
            member.process().resume();
            member.halt(POWER_CUT.to_owned());
            // Its tasks end in the background.
            drop(SimRuntime::spawn(async move { member.shutdown().await }));
        }
        if let Some(member_storage) = self.member_storage.get(&id) {
            member_storage.disk.crash(kept);
            member_storage.snapshots.crash();
        }
    }

    /// Retries a write until it is acknowledged, for at most `timeout`.
    pub(crate) async fn wait_for_write(&mut self, timeout: Duration) -> bool {
        let Some(mut client) = self.clients.pop() else { return false };
        let began = SimInstant::now();
        let mut done = false;
        while !done && SimInstant::now() - began < timeout {
            done = client.write().await;
            if !done {
                SimRuntime::sleep(Duration::from_millis(5)).await;
            }
        }
        self.clients.push(client);
        done
    }

    /// Repairs all faults and checks that the members converge to one state with all acknowledged writes.
    async fn check_convergence(&mut self) {
        self.repair_all().await;
        if !self.wait_for_write(CONVERGENCE_MAX).await {
            self.oracle.violation(format!("the group does not converge: no write is acknowledged; {}", self.describe()));
            return;
        }
        if !self.restore_voters().await {
            self.oracle.violation(format!(
                "the group does not converge: it has fewer than {} voters; {}",
                self.scenario.members,
                self.describe()
            ));
        }
        let began = SimInstant::now();
        let members = loop {
            let members = self.members();
            let applied: Vec<u64> = members.iter().map(|(_, member)| *member.applied_index().borrow()).collect();
            let whole = members.iter().all(|(_, member)| member.membership().borrow().state == MembershipState::Uniform);
            if whole && applied.iter().all(|index| Some(index) == applied.first()) && !applied.is_empty() {
                break members;
            }
            if SimInstant::now() - began > CONVERGENCE_MAX {
                self.oracle.violation(format!("the group does not converge: its members stand at {applied:?}; {}", self.describe()));
                break members;
            }
            SimRuntime::sleep(Duration::from_millis(50)).await;
        };
        let hashes: Vec<_> = members.iter().map(|(_, member)| member.state().hash()).collect();
        if hashes.iter().any(|hash| Some(hash) != hashes.first()) {
            self.oracle.violation("the members' states differ at the end".to_owned());
        }
        for (id, member) in members {
            let state = member.state();
            self.oracle.check_final_state(id, state.as_ref());
            self.watchers.iter_mut().for_each(|watcher| watcher.compare(id, state.as_ref()));
        }
    }

    /// The state of all members, for error messages.
    fn describe(&self) -> String {
        let one = |(id, member): (u64, Member<S>)| {
            let leadership = member.leadership().borrow().clone();
            let membership = member.membership().borrow().clone();
            let numbers = |peers: &[Peer]| peers.iter().map(|peer| peer.id).collect::<Vec<_>>();
            let voters = numbers(&membership.voters);
            let learners = numbers(&membership.learners);
            let applied = *member.applied_index().borrow();
            format!("member {id}: {leadership:?}, applied {applied}, voters {voters:?}, learners {learners:?}, {:?}", membership.state)
        };
        self.network.running().into_iter().map(one).collect::<Vec<_>>().join("; ")
    }

    /// Repairs all faults and starts all members.
    pub(crate) async fn repair_all(&mut self) {
        self.network.restore();
        self.network.running().iter().for_each(|(_, member)| member.process().resume());
        for member_storage in self.member_storage.values() {
            member_storage.set_flush_max(FLUSH_MAX);
            member_storage.disk.set_low_space(false);
        }
        let running: Vec<u64> = self.network.running().into_iter().map(|(id, _)| id).collect();
        for id in self.member_storage.keys().copied().collect::<Vec<_>>() {
            if !running.contains(&id) {
                self.start(id).await;
            }
        }
    }

    /// Running members of the group, according to the leader.
    pub(crate) fn members(&self) -> Vec<(u64, Member<S>)> {
        let running = self.network.running();
        let Some((_, leader)) = running.iter().find(|(_, member)| member.leadership().borrow().is_leading()) else { return running };
        let membership = leader.membership().borrow().clone();
        running.into_iter().filter(|(id, _)| membership.member(*id).is_some()).collect()
    }
}

pub(crate) fn peer(id: u64) -> Peer {
    Peer { id, address: format!("member{id}") }
}

/// Small limits, so that snapshots, purges and checkpoints happen often.
fn tuning() -> Tuning {
    Tuning { snapshot_entries: SNAPSHOT_ENTRIES, log_entries_kept: LOG_ENTRIES_KEPT, checkpoint_entries: 10, ..Tuning::from(Profile::Lan) }
}
