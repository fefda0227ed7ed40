//! A simulated cluster: a real state, observations, and workers that carry out their assignments.

use std::{collections::BTreeMap, sync::Arc};

use model::{
    frozen::{AppSpecV1, ComponentSpecV1, Frozen, RouteKeyV1},
    id::{AppId, ComponentId, Digest, InstanceId, NodeId, RevisionNumber, Timestamp, TokenId},
    quantity::Millis,
    rollout::RolloutSpec,
};
use scheduler::{
    ObservedReleases, ObservedState,
    autoscaler::{Resize, ResizeReason},
    preemption::PendingClock,
    rebalance::Rebalancer,
};
use state::{
    Applied, Command, Placement, Refused, State,
    command::{
        Change, CommandV1, CreateJoinToken, DeleteApp, Deploy, FoundCluster, Join, JoinTokenProof, Locality, NodeAddresses, NodeFacts,
        NodeKeys, NodeRole, PlacementPhase, Plan, PlanStep, ReleaseStep, RemoveNode, SCHEMA, SealedBytes, Undo, UpdateNode, UpdateStatus,
        VolumeStep,
    },
};

#[derive(Debug, Clone)]
pub struct TestComponent {
    pub name: String,
    pub replicas: u32,
    pub memory: u64,
    pub routes: Vec<RouteKeyV1>,
    /// `disk=ssd`: the label that its nodes must have.
    pub label: Option<String>,
    pub rebalance: bool,
}

/// By component: further fields of `placement`, and `cpu`.
pub type Rules = BTreeMap<String, serde_json::Map<String, serde_json::Value>>;

/// The parts of the canonical JSON that the scheduler reads.
fn canonical(version: u8, components: &[TestComponent], rollout: &RolloutSpec, rules: &Rules) -> String {
    let component = |component: &TestComponent| {
        let labels: serde_json::Map<_, _> =
            component.label.iter().filter_map(|label| label.split_once('=')).map(|(key, value)| (key.to_owned(), value.into())).collect();
        let mut placement = rules.get(&component.name).cloned().unwrap_or_default();
        placement.remove("cpu");
        let store = placement.remove("store").map(|to| ("data".to_owned(), serde_json::json!({"to": to[0], "access": "write"})));
        let volume = placement.remove("volume").map(|to| serde_json::json!({"to": to[0]}));
        let links = serde_json::json!({"store": serde_json::Map::from_iter(store)});
        placement.extend([("nodeSelector".to_owned(), labels.into()), ("rebalance".to_owned(), component.rebalance.into())]);
        let reuse = serde_json::json!({"keepRunning": component.name == "kept"});
        let fields = serde_json::json!({"source": {"file": ""}, "placement": placement, "links": links, "reuse": reuse, "volume": volume});
        (component.name.clone(), fields)
    };
    let components: serde_json::Map<_, _> = components.iter().map(component).collect();
    serde_json::json!({"version": version, "spec": {"components": components, "rollout": rollout}}).to_string()
}

pub struct TestCluster {
    pub state: State,
    pub observed: ObservedState,
    pub now: Timestamp,
    /// Of the revisions that are deployed. At first without a watch.
    pub rollout: RolloutSpec,
    /// Of the revisions that are deployed.
    pub rules: Rules,
    rebalancer: Rebalancer,
    pending: PendingClock,
    planner: scheduler::Planner,
}

impl TestCluster {
    pub fn new() -> Self {
        Self {
            state: State::empty(),
            observed: ObservedState {
                releases: ObservedReleases { is_complete: true, preview_secret: Some(Digest([1; 32])), ..ObservedReleases::default() },
                ..ObservedState::default()
            },
            rollout: RolloutSpec { watch: Millis(0), ..RolloutSpec::default() },
            now: Timestamp(1_000_000),
            rules: Rules::new(),
            rebalancer: Rebalancer::checking(),
            pending: PendingClock::default(),
            planner: scheduler::Planner::default(),
        }
    }

    pub fn apply(&mut self, command: CommandV1) -> Result<Applied, Refused> {
        let applied = self.state.apply(self.state.index().next(), &Command::V1(command));
        self.state.check().expect("every invariant holds");
        applied
    }

    pub fn join(&mut self, name: &str, memory_bytes: u64) {
        self.join_with(name, memory_bytes, &[]);
    }

    /// Sets or removes the size that the autoscaler decided.
    pub fn resize(&mut self, component: &ComponentId, instances: Option<u32>) {
        let sizes = self.observed.sizes.entry(component.app.clone()).or_default();
        match instances {
            Some(instances) => {
                let reason = ResizeReason::Concurrency { in_flight: 312 };
                sizes.insert(component.component.clone(), Resize { instances, reason });
            }
            None => drop(sizes.remove(&component.component)),
        }
        self.observed.sizes.retain(|_, sizes| !sizes.is_empty());
    }

    /// Joins a node with `labels` of the form `KEY=VALUE`; `zone` and `region` set its locality, and `taint:KEY=VALUE` is a taint.
    pub fn join_with(&mut self, name: &str, memory_bytes: u64, labels: &[&str]) {
        let labels = labels
            .iter()
            .filter_map(|label| label.split_once('='))
            .map(|(key, value)| (key.replace("taint:", model::placement::TAINT_PREFIX), value.to_owned()));
        let mut labels: BTreeMap<String, String> = labels.collect();
        let zone = labels.remove("zone").unwrap_or_default();
        let region = labels.remove("region").unwrap_or_default();
        let key = |role: &str| Digest::of(format!("{role} {name}").as_bytes()).0;
        let first = self.state.cluster().is_none();
        let node = NodeFacts {
            name: name.to_owned(),
            keys: NodeKeys { server: first.then(|| key("server")), worker: Some(key("worker")) },
            addresses: NodeAddresses { mesh: format!("{name}:7072"), ..NodeAddresses::default() },
            locality: Locality { zone, region },
            labels,
            memory_bytes,
            cpu_millis: 1_000,
            release: "0.1.0".to_owned(),
            schema: SCHEMA,
        };
        let at = self.now;
        if first {
            let ca_certificate = Vec::new();
            let ca_key = SealedBytes(Vec::new());
            self.apply(CommandV1::FoundCluster(FoundCluster { at, cluster: [1; 16], ca_certificate, ca_key, node }))
                .expect("the first node founds the cluster");
            return;
        }
        if let Some(known) = self.state.node_named(name) {
            let facts = NodeFacts { keys: known.keys, ..node };
            let node = known.id;
            self.apply(CommandV1::UpdateNode(UpdateNode { at, node, facts })).expect("the facts are updated");
            return;
        }
        let token: TokenId = "t".parse().expect("an id");
        let _ = self.request(Change::CreateJoinToken(CreateJoinToken {
            id: token.clone(),
            secret_hash: [0; 32],
            role: NodeRole::Worker,
            expires_at: Timestamp(u64::MAX),
            uses: None,
            note: String::new(),
        }));
        let proof = Some(JoinTokenProof { token, secret_hash: [0; 32] });
        self.apply(CommandV1::Join(Join { at, join_token: proof, node })).expect("the node joins");
    }

    /// Removes the lost node `name`.
    pub fn remove(&mut self, name: &str) -> Result<Applied, Refused> {
        let node = self.state.node_named(name).map_or(NodeId(0), |node| node.id);
        self.request(Change::RemoveNode(RemoveNode { node, lost: true }))
    }

    pub fn request(&mut self, change: Change) -> Result<Applied, Refused> {
        let Command::V1(command) = Command::user(self.now, "ann", change);
        self.apply(command)
    }

    /// Another `version` gives another revision. A component with the name `upstream` is an upstream, `kept` keeps running, and
    pub fn deploy(&mut self, app: &AppId, version: u8, components: &[TestComponent]) -> Result<Applied, Refused> {
        let component = |component: &TestComponent| ComponentSpecV1 {
            name: component.name.parse().expect("a name"),
            digest: if component.name == "upstream" { model::upstream::UPSTREAM_DIGEST } else { Digest([version; 32]) },
            replicas: component.replicas,
            instance_memory_bytes: component.memory,
            cpu_millis: self.rules.get(&component.name).and_then(|rules| rules.get("cpu")?.as_u64()).map_or(100, |millis| millis as u32),
            routes: component.routes.clone(),
            config: None,
            secrets: vec![],
            certificates: vec![],
            egress: vec![],
            imports: Vec::new(),
        };
        let but_scale: Vec<_> =
            components.iter().map(|component| (&component.name, component.memory, &component.routes, &component.label)).collect();
        let identity = Digest::of(format!("{version} {but_scale:?} {:?}", self.rules).as_bytes());
        let spec = AppSpecV1 { components: components.iter().map(component).collect() };
        let frozen = Frozen::new(canonical(version, components, &self.rollout, &self.rules), spec);
        self.request(Change::Deploy(Deploy { app: app.clone(), frozen, identity, protected: false, expected_version: None }))
    }

    pub fn undo(&mut self, app: &AppId, to: Option<RevisionNumber>) -> Result<Applied, Refused> {
        self.request(Change::Undo(Undo { app: app.clone(), to }))
    }

    pub fn delete(&mut self, app: &AppId) -> Result<Applied, Refused> {
        self.request(Change::DeleteApp(DeleteApp { app: app.clone() }))
    }

    pub fn plan(&mut self) -> Plan {
        // Gateways count only during a release.
        let is_gated = |app: &AppId| self.state.app(app).and_then(|app| app.release.as_ref()).is_some_and(|release| release.is_gated());
        self.observed.releases.evidence.retain(|app, _| is_gated(app));
        self.observed.overdue = self.pending.update(&self.state, self.now);
        self.observed.moves = self.rebalancer.update(&self.state, &self.observed, self.now);
        let plan = scheduler::plan(&self.state, &self.observed, self.now);
        assert_eq!(self.planner.plan(&self.state, &self.observed, self.now), plan, "an app that needs a step is asleep");
        plan
    }

    /// Returns the number of stale steps.
    pub fn apply_plan(&mut self, plan: Plan) -> u32 {
        match self.apply(CommandV1::ApplyPlan(plan)) {
            Ok(Applied::PlanApplied { stale, .. }) => stale,
            other => panic!("a plan is never refused: {other:?}"),
        }
    }

    /// Reports and records `phase`.
    pub fn report(&mut self, placement: &Placement, phase: PlacementPhase) {
        Arc::make_mut(self.observed.phases.entry(placement.node).or_default()).insert(placement.id, phase.clone());
        let observe = UpdateStatus { at: self.now, node: placement.node, phases: vec![(placement.id, phase)] };
        self.apply(CommandV1::UpdateStatus(observe)).expect("a status update is never refused");
    }

    /// Placements of `instance`, of one revision if given.
    pub fn find(&self, instance: &InstanceId, revision: Option<RevisionNumber>) -> Vec<Placement> {
        let placed = self.state.placements_of(&instance.component.app);
        placed.filter(|at| at.instance == *instance && revision.is_none_or(|number| number == at.revision)).cloned().collect()
    }

    /// Workers carry out their assignments: running placements become ready unless `broken` returns true, stopping ones
    /// stop.
    pub fn run_workers(&mut self, broken: impl Fn(&Placement) -> bool) {
        let placements: Vec<_> = self.state.placements().cloned().collect();
        for placement in placements {
            let known = self.observed.phase(&placement).clone();
            let phase = match placement.stopping {
                Some(_) => PlacementPhase::Stopped,
                None if matches!(known, PlacementPhase::Failed { .. }) => continue,
                None if placement.grant.is_none() && self.state.volume_of(&placement).is_some() => PlacementPhase::AwaitingGrant,
                None if broken(&placement) => PlacementPhase::Failed { code: "E0301".to_owned(), message: "does not compile".to_owned() },
                None => PlacementPhase::Ready,
            };
            if known != phase {
                self.report(&placement, phase);
            }
        }
    }

    /// Plans for as many rounds as a rollout needs, with workers that obey.
    pub fn settle(&mut self) {
        for _ in 0..6 {
            let plan = self.plan();
            self.apply_plan(plan);
            self.run_workers(|_| false);
        }
    }

    pub fn node_name(&self, node: NodeId) -> String {
        self.state.node(node).map_or_else(|| node.to_string(), |node| node.name.clone())
    }

    /// The step as scripts show it. Call it before the step is applied.
    pub fn describe_step(&self, step: &PlanStep) -> String {
        let placed = |id| {
            let placement: Option<&Placement> = self.state.placement(id);
            placement.map_or_else(|| format!("{id}"), |at| format!("{} {} on {}", at.instance, at.revision, self.node_name(at.node)))
        };
        match step {
            PlanStep::Place { instance, revision, node } => format!("place   {instance} {revision} on {}", self.node_name(*node)),
            PlanStep::Stop { placement, why } | PlanStep::StopFor { placement, why, .. } => {
                format!("stop    {}: {why}", placed(*placement))
            }
            PlanStep::Serve { app, revision } => format!("serve   {app} {revision}"),
            PlanStep::FailRollout { app, revision, code, message } => format!("fail    {app} {revision}: {code} {message}"),
            PlanStep::Forget { placement } => format!("forget  {}", placed(*placement)),
            PlanStep::MarkPending { instance, reason } | PlanStep::MarkPendingFor { instance, reason, .. } => {
                format!("wait    {instance} {reason}")
            }
            PlanStep::ClearPending { instance } => format!("resume  {instance}"),
            PlanStep::CompleteRollout { app, revision } => format!("settle  {app} {revision}"),
            PlanStep::Resize { component, instances, why } => format!("resize  {component} to {instances}: {why}"),
            PlanStep::ServeTogether { revisions } => {
                let revisions: Vec<String> = revisions.iter().map(|(app, revision)| format!("{app} {revision}")).collect();
                format!("serve   {} in one step", revisions.join(" and "))
            }
            PlanStep::Park { placement } => format!("park    {}", placed(*placement)),
            PlanStep::PlaceParked { instance, revision, node } => {
                format!("place   {instance} {revision} on {}, parked", self.node_name(*node))
            }
            PlanStep::TopUp { placement } => format!("top up {}", placed(*placement)),
            PlanStep::Volume { volume, step } => match step {
                VolumeStep::Grant { placement, .. } => format!("grant   {volume} to {}", placed(*placement)),
                VolumeStep::GrantTransfer { .. } => format!("grant   {volume} to the transfer"),
                VolumeStep::ExpireTransfer { .. } => format!("expire  the transfer of {volume}"),
            },
            PlanStep::Rebook { component, revision, bytes } => format!("rebook {component} {revision}: {} MiB", bytes >> 20),
            PlanStep::Unbook { placement } => format!("unbook  {}", placed(*placement)),
            PlanStep::ParkStandby { placement } => format!("standby {}", placed(*placement)),
            PlanStep::Release { app, revision, step, .. } => match step {
                ReleaseStep::Watch => format!("watch   {app} {revision}"),
                ReleaseStep::RollBack { code, message, .. } => format!("revert  {app} {revision}: {code} {message}"),
                ReleaseStep::Enter { message, .. } | ReleaseStep::Alarm { message } | ReleaseStep::End { message, .. } => {
                    format!("release {app}: {message}")
                }
            },
            PlanStep::Book { placement } => format!("book    {}", placed(*placement)),
        }
    }
}
