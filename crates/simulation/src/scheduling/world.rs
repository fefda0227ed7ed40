//! One simulated cluster: carries reports between workers and servers, holds elections, and writes what the leader
//! decides.

use std::{collections::BTreeMap, sync::Arc};

use api::load::LoadReport;
use control::{reconcile::Decision, views::app_cache::AppCache};
use model::id::{AppId, ComponentId, Digest, NodeId, Timestamp, TokenId};
use state::{
    Command, Rollout, State,
    command::{
        Change, CommandV1, CreateJoinToken, FoundCluster, Join, JoinTokenProof, Locality, NodeAddresses, NodeFacts, NodeKeys, NodeRole,
        Plan, PlanStep, SCHEMA, SealedBytes,
    },
};

use crate::{
    random::Random,
    scheduling::{
        STEP_MS, SchedulingBug,
        control_plane::{ControlPlane, Message, Process},
        oracle::{self, Oracle},
        traffic::Traffic,
        worker::{Outage, Worker},
    },
};

const START: Timestamp = Timestamp(1_000_000);

/// Until the worker of a server sends its load reports to another server.
const FALLBACK_MS: u64 = 375;

pub(super) struct World {
    pub(super) now: Timestamp,
    pub(super) state: State,
    pub(super) apps: Arc<AppCache>,
    pub(super) workers: BTreeMap<NodeId, Worker>,
    pub(super) servers: BTreeMap<NodeId, ControlPlane>,
    pub(super) leader: Option<NodeId>,
    /// Requests or messages at once.
    pub(super) demand: BTreeMap<ComponentId, u32>,
    pub(super) traffic: Traffic,
    pub(super) oracle: Oracle,
    pub(super) trace: Vec<String>,
    /// When another server leads, while the leader does not answer.
    election_at: Option<Timestamp>,
    written_at: Timestamp,
    random: Random,
    bug: Option<SchedulingBug>,
}

impl World {
    pub(super) fn new(random: Random, bug: Option<SchedulingBug>) -> Self {
        let (apps, workers, servers, demand, traffic, oracle, trace) = Default::default();
        let (now, state) = (START, State::empty());
        Self {
            now,
            state,
            apps,
            workers,
            servers,
            leader: None,
            demand,
            traffic,
            oracle,
            trace,
            election_at: None,
            written_at: now,
            random,
            bug,
        }
    }

    pub(super) fn elapsed_ms(&self) -> u64 {
        self.now.millis_since(START)
    }

    /// Whether every fault that ends has ended, and nothing was written for `millis`.
    pub(super) fn is_calm(&self, millis: u64) -> bool {
        let has_ended = |worker: &Worker| {
            worker.outage.map_or(worker.absent_at, |outage| outage.until.unwrap_or(outage.since)).0 + millis <= self.now.0
        };
        self.now.millis_since(self.written_at) >= millis && self.workers.values().all(has_ended)
    }

    pub(super) fn name(&self, node: NodeId) -> String {
        self.state.node(node).map_or_else(|| node.to_string(), |node| node.name.clone())
    }

    pub(super) fn note(&mut self, text: String) {
        self.trace.push(format!("{:8.3}  {text}", self.elapsed_ms() as f64 / 1e3));
        self.written_at = self.now;
    }

    pub(super) fn join(&mut self, is_server: bool, zone: &str, has_ssd: bool, memory_bytes: u64) {
        let name = format!("{}{}", if is_server { "s" } else { "w" }, self.state.index().0);
        let key = |role: &str| Digest::of(format!("{role} {name}").as_bytes()).0;
        let node = NodeFacts {
            name: name.clone(),
            keys: NodeKeys { server: is_server.then(|| key("server")), worker: Some(key("worker")) },
            addresses: NodeAddresses { mesh: format!("{name}:7072"), peer: format!("{name}:7071"), ..NodeAddresses::default() },
            locality: Locality { zone: zone.to_owned(), region: String::new() },
            labels: has_ssd.then(|| ("disk".to_owned(), "ssd".to_owned())).into_iter().collect(),
            memory_bytes,
            cpu_millis: 4_000,
            release: "1".to_owned(),
            schema: SCHEMA,
        };
        self.note(format!("{name} joins in zone `{zone}` with {} GiB, ssd: {has_ssd}", memory_bytes >> 30));
        self.admit(node);
        let id = self.state.node_named(&name).expect("it has joined").id;
        if is_server {
            self.servers.insert(id, ControlPlane::new(id, self.now, self.bug));
            self.election_at = self.leader.is_none().then_some(self.now);
        }
        let server = if is_server { Some(id) } else { self.random.pick(&self.servers.keys().copied().collect::<Vec<_>>()) };
        self.workers.insert(id, Worker::new(id, server.expect("servers join first"), self.now));
    }

    fn admit(&mut self, node: NodeFacts) {
        let at = self.now;
        if self.state.cluster().is_none() {
            let (ca_certificate, ca_key) = (Vec::new(), SealedBytes(Vec::new()));
            return self.write(CommandV1::FoundCluster(FoundCluster { at, cluster: [1; 16], ca_certificate, ca_key, node }));
        }
        let id: TokenId = node.name.parse().expect("a name is a valid id");
        let role = if node.keys.server.is_some() { NodeRole::Server } else { NodeRole::Worker };
        let token = CreateJoinToken {
            id: id.clone(),
            secret_hash: [0; 32],
            role,
            expires_at: Timestamp(u64::MAX),
            uses: Some(1),
            note: String::new(),
        };
        let Command::V1(create) = Command::user(at, "ana", Change::CreateJoinToken(token));
        self.write(create);
        self.write(CommandV1::Join(Join { at, join_token: Some(JoinTokenProof { token: id, secret_hash: [0; 32] }), node }));
    }

    /// Writes the change of a user with its first plan, once there is a leader.
    pub(super) fn request(&mut self, text: String, change: Change) {
        while self.leader.is_none_or(|leader| !self.is_reachable(leader)) {
            self.step();
        }
        self.note(text);
        let app = change.app().cloned();
        let Command::V1(command) = Command::user(self.now, "ana", change);
        self.write(command);
        let leader = self.leader.expect("it was waited for");
        let plan = app.map(|app| self.servers[&leader].first_plan(&self.state, &app, self.now));
        plan.into_iter().for_each(|plan| self.write_plan(plan));
    }

    pub(super) fn set_demand(&mut self, component: ComponentId, demand: u32) {
        self.note(format!("{component} gets {demand} requests at once"));
        self.demand.insert(component, demand);
    }

    pub(super) fn begin_outage(&mut self, node: NodeId, outage: Outage) {
        let time = outage.until.map_or("ever".to_owned(), |until| format!("{} ms", until.millis_since(self.now)));
        self.note(format!("{} is {} for {time}", self.name(node), if outage.is_down { "down" } else { "cut off" }));
        self.workers.entry(node).and_modify(|worker| worker.outage = Some(outage));
        if let Some(server) = self.servers.get_mut(&node).filter(|_| outage.is_down) {
            server.interrupt(Process::Killed { until: outage.until.unwrap_or(Timestamp(u64::MAX)) });
        }
    }

    pub(super) fn interrupt(&mut self, server: NodeId, process: Process) {
        self.note(format!("the control plane of {} is {process:?} at {}", self.name(server), self.now.0));
        self.servers.entry(server).and_modify(|server| server.interrupt(process));
    }

    pub(super) fn transfer_leadership(&mut self) {
        self.election_at = Some(self.now);
    }

    pub(super) fn has_impaired_server(&self) -> bool {
        self.servers.keys().any(|server| !self.is_reachable(*server))
    }

    pub(super) fn is_reachable(&self, server: NodeId) -> bool {
        self.servers[&server].process == Process::Running && self.workers[&server].outage.is_none()
    }

    pub(super) fn advance(&mut self, millis: u64) {
        (0..millis / STEP_MS).for_each(|_| self.step());
    }

    fn step(&mut self) {
        self.now = Timestamp(self.now.0 + STEP_MS);
        self.end_faults();
        self.elect();
        // Timers come before the messages that arrived during a pause.
        let has_leader = self.leader.is_some_and(|leader| self.is_reachable(leader));
        for (id, server) in self.servers.iter().filter(|(_, server)| server.process == Process::Running) {
            server.check_liveness(&self.state, has_leader && self.workers[id].outage.is_none(), self.now);
        }
        self.lead();
        self.run_workers();
        self.forward_reports();
        oracle::check_step(self);
    }

    fn end_faults(&mut self) {
        for worker in self.workers.values_mut() {
            let Some(outage) = worker.outage else { continue };
            worker.absent_at = self.now;
            if outage.until.is_some_and(|until| until <= self.now) {
                worker.outage = None;
                if outage.is_down {
                    worker.restart();
                }
                worker.reconnect(worker.server);
            }
        }
        for server in self.servers.values_mut() {
            if server.resume(self.now) {
                self.workers.values_mut().filter(|worker| worker.server == server.id).for_each(|worker| worker.reconnect(server.id));
            }
        }
    }

    fn elect(&mut self) {
        if self.leader.is_some_and(|leader| !self.servers[&leader].is_leading()) {
            self.leader = None;
        }
        let has_leader = self.leader.is_some_and(|leader| self.is_reachable(leader));
        if !has_leader && self.election_at.is_none() {
            self.election_at = Some(Timestamp(self.now.0 + self.random.between(500, 1_000)));
        }
        // A leader that returns from a pause in time stays.
        if has_leader && self.election_at.is_some_and(|at| at > self.now) {
            self.election_at = None;
        }
        if self.election_at.is_none_or(|at| at > self.now) {
            return;
        }
        let candidates: Vec<NodeId> = self.servers.keys().copied().filter(|server| self.is_reachable(*server)).collect();
        let Some(leader) = self.random.pick(&candidates) else { return };
        (self.leader, self.election_at) = (Some(leader), None);
        self.servers.values_mut().for_each(|server| server.set_leading(server.id == leader, &self.state, self.now));
        self.note(format!("{} leads", self.name(leader)));
    }

    fn lead(&mut self) {
        let Some(leader) = self.leader.filter(|leader| self.is_reachable(*leader)) else { return };
        let server = self.servers.get_mut(&leader).expect("the leader is a server");
        let Some(Decision { plan, status }) = server.decide(&self.state, &self.traffic, self.now) else { return };
        status.into_iter().for_each(|update| self.write(CommandV1::UpdateStatus(update)));
        plan.into_iter().for_each(|plan| self.write_plan(plan));
    }

    fn write_plan(&mut self, mut plan: Plan) {
        // The status that was written with the plan may have completed the rollout.
        let is_done = |app: &AppId| self.state.app(app).is_some_and(|app| app.rollout == Rollout::Done);
        plan.steps.retain(|step| !matches!(step, PlanStep::CompleteRollout { app, .. } if is_done(app)));
        if !plan.is_empty() {
            oracle::check_plan(self, &plan);
            self.write(CommandV1::ApplyPlan(plan));
        }
    }

    fn write(&mut self, command: CommandV1) {
        self.written_at = self.now;
        let answer = self.state.apply(self.state.index().next(), &Command::V1(command));
        oracle::check_write(self, answer);
    }

    fn run_workers(&mut self) {
        let reachable: Vec<NodeId> = self.servers.keys().copied().filter(|server| self.is_reachable(*server)).collect();
        if self.now.0.is_multiple_of(2 * STEP_MS) {
            let hides_waiting = self.bug == Some(SchedulingBug::HiddenWaiting);
            self.traffic = Traffic::of(&self.state, &self.apps, &self.workers, &self.demand, hides_waiting);
        }
        for worker in self.workers.values_mut().filter(|worker| worker.is_running()) {
            worker.work(self.now);
            let is_local = worker.server == worker.node;
            if worker.outage.is_some() && !is_local {
                continue;
            }
            let is_served = reachable.contains(&worker.server);
            let mut heartbeat_to = worker.server;
            if is_served {
                worker.switches_at = None;
                worker.follow(&self.state, &self.apps, self.now, &mut self.random);
            } else if worker.outage.is_none() {
                let wait_ms = if is_local { FALLBACK_MS } else { self.random.between(250, 2_500) };
                let is_due = *worker.switches_at.get_or_insert(Timestamp(self.now.0 + wait_ms)) <= self.now;
                if let Some(other) = self.random.pick(&reachable).filter(|_| is_due) {
                    heartbeat_to = other;
                    if !is_local {
                        worker.reconnect(other);
                    }
                }
            }
            if let Some(report) = worker.due_report(self.now) {
                self.servers.entry(worker.server).and_modify(|server| server.accept(Message::Report(report)));
            }
            if self.now.0.is_multiple_of(2 * STEP_MS) {
                let components = self.traffic.by_node.get(&worker.node).cloned().unwrap_or_default();
                let report = LoadReport { node: worker.node, sequence: worker.next_sequence(), components };
                self.servers.entry(heartbeat_to).and_modify(|server| server.accept(Message::Load(report)));
            }
        }
    }

    /// Every running server takes the reports of its workers, and passes them to the others.
    fn forward_reports(&mut self) {
        for from in self.servers.keys().copied().collect::<Vec<_>>() {
            let Some(messages) = self.servers.get_mut(&from).and_then(|server| server.take_accepted()) else { continue };
            let is_connected = |server: &NodeId| self.workers[server].outage.is_none();
            for server in self.servers.values_mut().filter(|server| server.id == from || is_connected(&server.id) && is_connected(&from)) {
                server.receive(from, messages.clone(), self.now);
            }
        }
    }
}
