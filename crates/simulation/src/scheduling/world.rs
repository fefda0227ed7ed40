//! One simulated cluster: carries reports between workers and servers, holds elections, and writes what the leader
//! decides.

use api::load::LoadReport;
use control::reconcile::Decision;
use model::{
    id::{AppId, ComponentId, Digest, NodeId, Timestamp, TokenId},
    node_fault::FaultKind,
    placement::{TAINT_PREFIX, Taint},
};
use state::{
    Command, Rollout,
    command::{
        Change, CommandV1, CreateJoinToken, FoundCluster, Join, JoinTokenProof, Locality, NodeAddresses, NodeFacts, NodeKeys, NodeRole,
        Plan, PlanStep, SCHEMA, SealedBytes, UpdateNode,
    },
};

use crate::{
    random::Random,
    scheduling::{
        bug::SchedulingBug,
        cluster::Cluster,
        control_plane::{ControlPlane, Message, Process},
        oracle::Oracle,
        traffic::Traffic,
        worker::{Outage, Sources, Worker},
    },
};

/// Virtual time between two steps: half the interval of load reports.
pub(super) const STEP_MS: u64 = 125;

/// Until the worker of a server sends its load reports to another server.
const FALLBACK_MS: u64 = 375;

fn region_of(zone: &str) -> &'static str {
    match zone {
        "north" => "eu",
        "asia" => "ap",
        _ => "us",
    }
}

pub(super) struct World {
    pub(super) cluster: Cluster,
    pub(super) oracle: Oracle,
    /// When another server leads, while the leader does not answer.
    election_at: Option<Timestamp>,
    written_at: Timestamp,
    random: Random,
    bug: Option<SchedulingBug>,
}

impl World {
    pub(super) fn new(random: Random, bug: Option<SchedulingBug>) -> Self {
        let cluster = Cluster::new();
        Self { written_at: cluster.now, cluster, oracle: Oracle::default(), election_at: None, random, bug }
    }

    /// Whether every fault that ends has ended, and nothing was written for `millis`.
    pub(super) fn is_calm(&self, millis: u64) -> bool {
        let has_ended = |worker: &Worker| {
            worker.outage.map_or(worker.absent_at, |outage| outage.until.unwrap_or(outage.since)).0 + millis <= self.cluster.now.0
        };
        let is_released = self.cluster.state.apps().all(|app| app.standby().is_none());
        self.cluster.now.millis_since(self.written_at) >= millis && is_released && self.cluster.workers.values().all(has_ended)
    }

    fn note(&mut self, text: String) {
        self.oracle.note_event(&self.cluster, &text);
        self.written_at = self.cluster.now;
    }

    pub(super) fn join(&mut self, is_server: bool, zone: &str, has_ssd: bool, memory_bytes: u64) -> NodeId {
        let name = format!("{}{}", if is_server { "s" } else { "w" }, self.cluster.state.index().0);
        self.join_as(name, is_server, zone, has_ssd, memory_bytes)
    }

    pub(super) fn join_as(&mut self, name: String, is_server: bool, zone: &str, has_ssd: bool, memory_bytes: u64) -> NodeId {
        let key = |role: &str| Digest::of(format!("{role} {name}").as_bytes()).0;
        let node = NodeFacts {
            name: name.clone(),
            keys: NodeKeys { server: is_server.then(|| key("server")), worker: Some(key("worker")) },
            addresses: NodeAddresses { mesh: format!("{name}:7072"), peer: format!("{name}:7071"), ..NodeAddresses::default() },
            locality: Locality { zone: zone.to_owned(), region: region_of(zone).to_owned() },
            labels: has_ssd.then(|| ("disk".to_owned(), "ssd".to_owned())).into_iter().collect(),
            memory_bytes,
            cpu_millis: 4_000,
            release: "1".to_owned(),
            schema: SCHEMA,
        };
        self.note(format!("{name} joins in zone `{zone}` with {} GiB, ssd: {has_ssd}", memory_bytes >> 30));
        self.admit(node);
        let id = self.cluster.state.node_named(&name).expect("it has joined").id;
        if is_server {
            self.cluster.servers.insert(id, ControlPlane::new(id, self.cluster.now, self.bug));
            self.election_at = self.cluster.leader.is_none().then_some(self.cluster.now);
        }
        let server = if is_server { Some(id) } else { self.random.pick(&self.cluster.servers.keys().copied().collect::<Vec<_>>()) };
        self.cluster.workers.insert(id, Worker::new(id, server.expect("servers join first"), self.cluster.now));
        id
    }

    /// Replaces the taints of `node`.
    pub(super) fn set_taint(&mut self, node: NodeId, taint: Option<&str>) {
        let Some(mut facts) = self.cluster.state.node(node).map(|node| node.facts()) else { return };
        facts.labels.retain(|key, _| !key.starts_with(TAINT_PREFIX));
        facts.labels.extend(taint.map(|text| Taint::parse(text).expect("a taint").label()));
        self.update_node(node, facts, &format!("has the taint {taint:?}"));
    }

    pub(super) fn update_node(&mut self, node: NodeId, facts: NodeFacts, change: &str) {
        self.note(format!("{} {change}", facts.name));
        self.write(CommandV1::UpdateNode(UpdateNode { at: self.cluster.now, node, facts }));
    }

    fn admit(&mut self, node: NodeFacts) {
        let at = self.cluster.now;
        if self.cluster.state.cluster().is_none() {
            let (ca_certificate, ca_key) = (Vec::new(), SealedBytes(Vec::new()));
            return self.write(CommandV1::FoundCluster(FoundCluster { at, cluster: [1; 16], ca_certificate, ca_key, node }));
        }
        let id: TokenId = node.name.replace('-', "").parse().expect("a name is a valid id");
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
        while self.cluster.working_leader().is_none() {
            self.step();
        }
        self.note(text);
        let app = change.app().cloned();
        let Command::V1(command) = Command::user(self.cluster.now, "ana", change);
        self.write(command);
        let leader = self.cluster.leader.expect("it was waited for");
        let plan = app.map(|app| self.cluster.servers[&leader].first_plan(&self.cluster.state, &app, self.cluster.now));
        plan.into_iter().for_each(|plan| self.write_plan(plan));
    }

    pub(super) fn set_demand(&mut self, component: ComponentId, demand: u32) {
        self.note(format!("{component} gets {demand} requests at once"));
        self.cluster.demand.insert(component, demand);
    }

    pub(super) fn begin_outage(&mut self, node: NodeId, outage: Outage) {
        let time = outage.until.map_or("ever".to_owned(), |until| format!("{} ms", until.millis_since(self.cluster.now)));
        self.note(format!("{} is {} for {time}", self.cluster.name(node), if outage.is_down { "down" } else { "cut off" }));
        self.cluster.workers.entry(node).and_modify(|worker| worker.outage = Some(outage));
        if let Some(server) = self.cluster.servers.get_mut(&node).filter(|_| outage.is_down) {
            server.interrupt(Process::Killed { until: outage.until.unwrap_or(Timestamp(u64::MAX)) });
        }
    }

    pub(super) fn set_fault(&mut self, node: NodeId, fault: Option<FaultKind>) {
        self.note(format!("{} has the fault {fault:?}", self.cluster.name(node)));
        self.cluster.workers.entry(node).and_modify(|worker| worker.fault = fault.map(|kind| (kind, self.cluster.now)));
    }

    pub(super) fn interrupt(&mut self, server: NodeId, process: Process) {
        self.note(format!("the control plane of {} is {process:?} at {}", self.cluster.name(server), self.cluster.now.0));
        self.cluster.servers.entry(server).and_modify(|server| server.interrupt(process));
    }

    pub(super) fn transfer_leadership(&mut self) {
        self.election_at = Some(self.cluster.now);
    }

    pub(super) fn advance(&mut self, millis: u64) {
        (0..millis / STEP_MS).for_each(|_| self.step());
    }

    fn step(&mut self) {
        self.cluster.now = Timestamp(self.cluster.now.0 + STEP_MS);
        self.end_faults();
        self.elect();
        // Timers come before the messages that arrived during a pause.
        let has_leader = self.cluster.working_leader().is_some();
        for (id, server) in self.cluster.servers.iter().filter(|(_, server)| server.process == Process::Running) {
            server.check_liveness(&self.cluster.state, has_leader && self.cluster.workers[id].outage.is_none(), self.cluster.now);
        }
        self.lead();
        self.run_workers();
        self.forward_reports();
        self.oracle.check_step(&self.cluster);
    }

    fn end_faults(&mut self) {
        for worker in self.cluster.workers.values_mut() {
            let Some(outage) = worker.outage else { continue };
            worker.absent_at = self.cluster.now;
            if outage.until.is_some_and(|until| until <= self.cluster.now) {
                worker.outage = None;
                if outage.is_down {
                    worker.restart();
                }
                worker.reconnect(worker.server);
            }
        }
        for server in self.cluster.servers.values_mut() {
            if server.resume(self.cluster.now) {
                self.cluster
                    .workers
                    .values_mut()
                    .filter(|worker| worker.server == server.id)
                    .for_each(|worker| worker.reconnect(server.id));
            }
        }
    }

    fn elect(&mut self) {
        if self.cluster.leader.is_some_and(|leader| !self.cluster.servers[&leader].is_leading()) {
            self.cluster.leader = None;
        }
        let has_leader = self.cluster.working_leader().is_some();
        if !has_leader && self.election_at.is_none() {
            self.election_at = Some(Timestamp(self.cluster.now.0 + self.random.between(500, 1_000)));
        }
        // A leader that returns from a pause in time stays.
        if has_leader && self.election_at.is_some_and(|at| at > self.cluster.now) {
            self.election_at = None;
        }
        if self.election_at.is_none_or(|at| at > self.cluster.now) {
            return;
        }
        let candidates: Vec<NodeId> = self.cluster.servers.keys().copied().filter(|server| self.cluster.is_reachable(*server)).collect();
        let Some(leader) = self.random.pick(&candidates) else { return };
        (self.cluster.leader, self.election_at) = (Some(leader), None);
        self.cluster.servers.values_mut().for_each(|server| server.set_leading(server.id == leader, &self.cluster.state, self.cluster.now));
        self.note(format!("{} leads", self.cluster.name(leader)));
    }

    fn lead(&mut self) {
        let Some(leader) = self.cluster.working_leader() else { return };
        let server = self.cluster.servers.get_mut(&leader).expect("the leader is a server");
        let Some(Decision { plan, status }) = server.decide(&self.cluster.state, &self.cluster.traffic, self.cluster.now) else { return };
        status.into_iter().for_each(|update| self.write(CommandV1::UpdateStatus(update)));
        plan.into_iter().for_each(|plan| self.write_plan(plan));
    }

    fn write_plan(&mut self, mut plan: Plan) {
        // The status that was written with the plan may have completed the rollout.
        let is_done = |app: &AppId| self.cluster.state.app(app).is_some_and(|app| app.rollout == Rollout::Done);
        plan.steps.retain(|step| !matches!(step, PlanStep::CompleteRollout { app, .. } if is_done(app)));
        if !plan.is_empty() {
            self.oracle.check_plan(&self.cluster, &plan);
            self.write(CommandV1::ApplyPlan(plan));
        }
    }

    pub(super) fn write(&mut self, command: CommandV1) {
        self.written_at = self.cluster.now;
        let answer = self.cluster.state.apply(self.cluster.state.index().next(), &Command::V1(command));
        self.oracle.check_write(&self.cluster, answer);
    }

    fn run_workers(&mut self) {
        let reachable: Vec<NodeId> = self.cluster.servers.keys().copied().filter(|server| self.cluster.is_reachable(*server)).collect();
        if self.cluster.now.0.is_multiple_of(2 * STEP_MS) {
            let hides_waiting = self.bug == Some(SchedulingBug::HiddenWaiting);
            self.cluster.traffic =
                Traffic::of(&self.cluster.state, &self.cluster.apps, &self.cluster.workers, &self.cluster.demand, hides_waiting);
            self.cluster.add_entered_load();
        }
        let closed: Vec<_> =
            self.cluster.workers.values().filter(|one| one.has_fault(FaultKind::Unreachable)).map(|one| one.node).collect();
        for worker in self.cluster.workers.values_mut().filter(|worker| worker.is_running()) {
            worker.work(self.cluster.now);
            let is_local = worker.server == worker.node;
            if worker.outage.is_some() && !is_local {
                continue;
            }
            let is_served = reachable.contains(&worker.server);
            let mut heartbeat_to = worker.server;
            if is_served {
                worker.switches_at = None;
                self.cluster.assignments.update(&self.cluster.state, &Sources(&self.cluster.apps));
                worker.follow(self.cluster.assignments.snapshot(), &self.cluster.apps, self.cluster.now, &mut self.random);
            } else if worker.outage.is_none() {
                let wait_ms = if is_local { FALLBACK_MS } else { self.random.between(250, 2_500) };
                let is_due = *worker.switches_at.get_or_insert(Timestamp(self.cluster.now.0 + wait_ms)) <= self.cluster.now;
                if let Some(other) = self.random.pick(&reachable).filter(|_| is_due) {
                    heartbeat_to = other;
                    if !is_local {
                        worker.reconnect(other);
                    }
                }
            }
            if let Some(report) = worker.due_report(self.cluster.now) {
                self.cluster.servers.entry(worker.server).and_modify(|server| server.accept(Message::Report(Box::new(report))));
            }
            if self.cluster.now.0.is_multiple_of(2 * STEP_MS) {
                let components = self.cluster.traffic.by_node.get(&worker.node).cloned().unwrap_or_default();
                for (component, _) in self.cluster.demand.iter().filter(|(_, demand)| **demand > 0) {
                    worker.gateway.serve(&self.cluster.state, component, self.cluster.now, &mut self.random);
                }
                let releases = if self.bug == Some(SchedulingBug::LostVerdicts) { Vec::new() } else { worker.gateway.reports() };
                let report = LoadReport {
                    kept: Vec::new(),
                    entered: self.cluster.traffic.entered.get(&worker.node).cloned().unwrap_or_default(),
                    health: worker.health(&closed),
                    node: worker.node,
                    memory: None,
                    sequence: worker.next_sequence(),
                    components,
                    releases,
                    pressure: None,
                    pace: Default::default(),
                };
                self.cluster.servers.entry(heartbeat_to).and_modify(|server| server.accept(Message::Load(Box::new(report))));
            }
        }
    }

    /// Every running server takes the reports of its workers, and passes them to the others.
    fn forward_reports(&mut self) {
        for from in self.cluster.servers.keys().copied().collect::<Vec<_>>() {
            let Some(messages) = self.cluster.servers.get_mut(&from).and_then(|server| server.take_accepted()) else { continue };
            let is_connected = |server: &NodeId| self.cluster.workers[server].outage.is_none();
            for server in
                self.cluster.servers.values_mut().filter(|server| server.id == from || is_connected(&server.id) && is_connected(&from))
            {
                server.receive(from, messages.clone(), self.cluster.now);
            }
        }
    }
}
