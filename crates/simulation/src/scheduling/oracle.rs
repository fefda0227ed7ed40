//! The guarantees that hold at every moment, checked against what really happens in the world.

use std::collections::{BTreeMap, BTreeSet};

use api::{node::Phase, v1::WhyState};
use model::id::{AppId, ComponentId, InstanceId, NodeId, ObjectId, PlacementId, RevisionNumber, Timestamp};
use state::{
    AppRecord, Applied, NodeRecord, Placement, Refused, State,
    command::{Availability, PlacementPhase, Plan, PlanStep, ReleaseStep, RunOutcome, Stage, StopCause, VolumeStep},
};

use crate::scheduling::{cluster::Cluster, manifests::failing_artifact, rules};

/// Outage after which every leader must avoid a node: a second of missing heartbeats, and the longest pause of a leader.
const KNOWN_DEAD_MS: u64 = 5_000;

/// Time after its return in which a node may still count as quiet: it has to find a server.
const RETURN_MS: u64 = 3_500;

/// Outage after which the last load report of a node is too old.
const LOAD_MISSING_MS: u64 = 2_500;

/// How long requests may be refused without growth or a reason: a pause, an election and a decision.
const REFUSED_MAX_MS: u64 = 6_000;

/// How long a gateway may hold a verdict without a rollback: a pause, an election, and the search for another server.
const VERDICT_MAX_MS: u64 = 7_000;

/// Victims of one component between two events: twice the largest `max` of the manifests, for two revisions.
const VICTIMS_MAX: u32 = 40;

#[derive(Debug, Default)]
pub(super) struct Oracle {
    pub(super) violations: Vec<String>,
    pub(super) trace: Vec<String>,
    pub(super) placements: u64,
    pub(super) moves: u64,
    pub(super) rollbacks: u64,
    pub(super) preemptions: u64,
    pub(super) grants: u64,
    /// Since the last event.
    victims: BTreeMap<ComponentId, u32>,
    /// Placements that were lost or asked for, less those that were made.
    credit: BTreeMap<(ComponentId, RevisionNumber), i64>,
    /// Desired instances after the last write. The flag is whether they run on every node.
    desired: BTreeMap<(ComponentId, RevisionNumber, bool), u64>,
    /// Placements that may be replaced, and were counted as asked for.
    lost: BTreeSet<PlacementId>,
    /// Booked memory after the last write. A node that has shrunk may be overbooked, but must not book more.
    booked: BTreeMap<NodeId, u64>,
    /// Since when the requests of a component are refused at one size.
    refused: BTreeMap<ComponentId, (Timestamp, Option<u32>)>,
}

impl Oracle {
    pub(super) fn note_event(&mut self, cluster: &Cluster, text: &str) {
        self.victims.clear();
        self.note(cluster, text);
    }

    fn note(&mut self, cluster: &Cluster, text: &str) {
        self.trace.push(format!("{:8.3}  {text}", cluster.elapsed_ms() as f64 / 1e3));
    }

    /// Placements that nothing asked for. What one component did not use excuses no other.
    pub(super) fn needless(&self) -> u64 {
        self.credit.values().map(|credit| credit.min(&0).unsigned_abs()).sum()
    }

    /// Checks a plan before it is written.
    pub(super) fn check_plan(&mut self, cluster: &Cluster, plan: &Plan) {
        self.count_lost(cluster);
        let state = &cluster.state;
        for step in &plan.steps {
            let text = describe(cluster, step);
            self.note(cluster, &format!("  {text}"));
            let violation = match step {
                PlanStep::Place { instance, revision, node } | PlanStep::PlaceParked { instance, revision, node } => {
                    self.placements += 1;
                    self.add_credit(&instance.component, *revision, if is_move(cluster, instance, *node) { 0 } else { -1 });
                    let suits = state.node(*node).is_some_and(|node| rules::suits(node, rules::of(state, &instance.component, *revision)));
                    let is_dead = outage_ms(cluster, *node) > KNOWN_DEAD_MS;
                    is_dead.then_some("placed on a dead node").or((!suits).then_some("placed against a selector or a taint"))
                }
                _ if let Some((placement, StopCause::Preempted)) = &step.stopped() => {
                    state.placement(*placement).and_then(|one| self.check_victim(cluster, plan, one))
                }
                _ if let Some((placement, cause)) = &step.stopped() => {
                    self.moves += u64::from(*cause == StopCause::Moved);
                    state.placement(*placement).is_some_and(|one| is_needed(cluster, plan, one)).then_some("the last ready instance stops")
                }
                PlanStep::Release { app, revision, step: ReleaseStep::RollBack { .. } | ReleaseStep::Alarm { .. }, .. } => {
                    self.rollbacks += 1;
                    let mut components = state.revision(app, *revision).into_iter().flat_map(|revision| &revision.frozen.spec.components);
                    (!components.any(|one| one.digest == failing_artifact())).then_some("a good release fails its gate")
                }
                PlanStep::Release { app, step: ReleaseStep::Watch | ReleaseStep::Enter { stage: Stage::Trial, .. }, .. } => {
                    changes_its_store(state, app).then_some("requests may return to another Store")
                }
                PlanStep::Volume { volume, step: step @ (VolumeStep::Grant { .. } | VolumeStep::GrantTransfer { .. }) } => {
                    self.grants += 1;
                    let is_early = precedes_migration(state, volume, step).then_some("new code starts before its migration has succeeded");
                    has_live_holder(cluster, volume).then_some("a Volume has two live holders").or(is_early)
                }
                PlanStep::Resize { component, instances, .. } => {
                    let shrinks = size(state, component) > Some(*instances) && !rules::is_job(state, component);
                    let mut running =
                        state.placements_of(&component.app).filter(|one| one.should_run() && one.instance.component == *component);
                    (shrinks && running.any(|one| outage_ms(cluster, one.node) > LOAD_MISSING_MS)).then_some("shrinks on missing reports")
                }
                _ => None,
            };
            violation.into_iter().for_each(|violation| self.violate(format!("{violation}: {text}")));
        }
    }

    fn check_victim(&mut self, cluster: &Cluster, plan: &Plan, victim: &Placement) -> Option<&'static str> {
        let (state, id) = (&cluster.state, &victim.instance.component);
        self.preemptions += 1;
        self.add_credit(id, victim.revision, 1);
        let count = self.victims.entry(id.clone()).or_default();
        *count += 1;
        let is_other_victim = |one: &Placement| {
            let stops = |step: &PlanStep| step.stopped() == Some((one.id, StopCause::Preempted));
            one.id != victim.id && plan.steps.iter().any(stops)
        };
        let outranks = |pending: &ComponentId, revision| rules::rank(state, pending, revision) > rules::rank(state, id, victim.revision);
        let has_claimant =
            state.apps().any(|app| app.pending.keys().any(|one| app.active_revisions().any(|revision| outranks(&one.component, revision))));
        match () {
            () if *count > VICTIMS_MAX => Some("preemption goes in a circle"),
            () if !has_claimant && !rules::is_over_quota(state) => Some("preempted while no higher priority waits"),
            () if rules::spare_instances(state, victim, |one| !is_other_victim(one)) == 0 => Some("preempted below the minimum"),
            () => is_needed(cluster, plan, victim).then_some("the last ready instance stops"),
        }
    }

    /// Checks the state after a write, and counts the instances that it asks for.
    pub(super) fn check_write(&mut self, cluster: &Cluster, answer: Result<Applied, Refused>) {
        if let Ok(Applied::PlanApplied { stale: stale @ 1.., .. }) = answer {
            self.violate(format!("a fresh plan has {stale} stale steps"));
        }
        let state = &cluster.state;
        let lacks_cpu = |node: &NodeRecord| rules::booked_cpu(state, state.placements_on(node.id)) > node.cpu_millis.into();
        let booked = std::mem::replace(&mut self.booked, state.nodes().map(|node| (node.id, state.booked_memory(node.id))).collect());
        let allowed = |node: &NodeRecord| node.memory_bytes.max(booked.get(&node.id).copied().unwrap_or(0));
        for node in state.nodes().filter(|node| state.booked_memory(node.id) > allowed(node) || lacks_cpu(node)) {
            self.violate(format!("{} is overbooked", node.name));
        }
        let avoids =
            |one: &&Placement| one.should_run() && !rules::of(state, &one.instance.component, one.revision).anti_affinity.is_empty();
        for one in state.placements().filter(avoids) {
            if let Some(other) = rules::opponents(state, one.node, &one.instance.component, one.revision).find(|other| other.id != one.id) {
                self.violate(format!("`antiAffinity` is broken: {} and {} share {}", one.instance, other.instance, cluster.name(one.node)));
            }
        }
        for volume in state.volumes() {
            let holds =
                |one: &&Placement| one.should_run() && one.grant.is_some() && state.volume_of(one).is_some_and(|own| own.id == volume.id);
            if state.placements().filter(holds).count() + usize::from(volume.granted_transfer().is_some()) > 1 {
                self.violate(format!("the Volume {} is granted twice", volume.id));
            }
        }
        let desired = desired_instances(&cluster.state);
        for (key, count) in &desired {
            let before = self.desired.get(key).copied().unwrap_or_default();
            self.add_credit(&key.0, key.1, count.saturating_sub(before) as i64);
        }
        self.desired = desired;
    }

    pub(super) fn check_step(&mut self, cluster: &Cluster) {
        let Cluster { now, state, .. } = cluster;
        let Some(leader) = cluster.working_leader().filter(|_| now.0.is_multiple_of(500)) else { return };
        // A node may return and be lost again without a plan in between.
        self.count_lost(cluster);
        let leader = &cluster.servers[&leader];
        if let Some(node) = leader.observed(state).quiet.into_iter().find(|node| !was_absent(cluster, *node)) {
            self.violate(format!("a living node counts as quiet: {}", cluster.name(node)));
        }
        for worker in cluster.workers.values().filter(|worker| now.millis_since(worker.absent_at) > VERDICT_MAX_MS) {
            for (app, _) in worker.gateway.condemned.iter().filter(|(_, since)| now.millis_since(**since) > VERDICT_MAX_MS) {
                if state.app(app).and_then(|app| app.release.as_ref()).is_some_and(|one| one.is_gated() && !one.has_failed_gate) {
                    self.violate(format!("a condemned release goes on: {app}"));
                }
            }
        }
        let before = std::mem::take(&mut self.refused);
        for id in &cluster.traffic.refused {
            let (since, size) = before.get(id).copied().filter(|(_, before)| *before == size(state, id)).unwrap_or((*now, size(state, id)));
            if now.millis_since(since) <= REFUSED_MAX_MS {
                self.refused.insert(id.clone(), (since, size));
            } else if leader
                .why(state, &cluster.apps, id, *now)
                .is_some_and(|why| why.steps.iter().all(|step| step.state == WhyState::Passes))
            {
                self.violate(format!("requests are refused, nothing grows and `why` names no limit: {id}"));
            }
        }
    }

    /// Counts a replacement as asked for, once for each time that an instance is on an absent, drained or tainted node, has failed,
    /// or needs memory that its node may lack.
    fn count_lost(&mut self, cluster: &Cluster) {
        let state = &cluster.state;
        let is_lost = |placement: &&Placement| {
            let component = &placement.instance.component;
            let is_drained = state.node(placement.node).is_some_and(|node| {
                node.availability == Availability::Drained || !rules::suits(node, rules::of(state, component, placement.revision))
            });
            let needs_memory = placement.is_parked() && state.app(&component.app).is_some_and(|app| !app.is_idle(&component.component));
            let needs_memory = needs_memory || state.missing_booking(placement).is_some();
            was_absent(cluster, placement.node) || is_drained || needs_memory || matches!(placement.phase, PlacementPhase::Failed { .. })
        };
        let lost: Vec<&Placement> = state.placements().filter(|one| one.should_run()).filter(is_lost).collect();
        let known = std::mem::replace(&mut self.lost, lost.iter().map(|one| one.id).collect());
        for placement in lost.into_iter().filter(|one| !known.contains(&one.id)) {
            self.add_credit(&placement.instance.component, placement.revision, 1);
        }
    }

    fn add_credit(&mut self, component: &ComponentId, revision: RevisionNumber, count: i64) {
        *self.credit.entry((component.clone(), revision)).or_default() += count;
    }

    fn violate(&mut self, text: String) {
        if !self.violations.contains(&text) {
            self.trace.push(format!("VIOLATION {text}"));
            self.violations.push(text);
        }
    }
}

/// Whether the placement with the newest grant may still write, on a node that the leader hears.
fn has_live_holder(cluster: &Cluster, volume: &ObjectId) -> bool {
    let Some(last) = cluster.state.volume(volume).map(|volume| volume.last_grant) else { return false };
    let heard = cluster.workers.values().filter(|worker| !was_absent(cluster, worker.node));
    let instances = heard.flat_map(|worker| worker.instances.values());
    let mut holders = instances.filter(|instance| instance.volume.as_ref() == Some(&volume.name) && instance.grant == Some(last));
    holders.any(|instance| !matches!(instance.phase, Phase::Stopped | Phase::Failed { .. }))
}

/// Whether `step` starts code that has never run, although the newest revision of a Job on the Volume has not succeeded.
fn precedes_migration(state: &State, volume: &ObjectId, step: &VolumeStep) -> bool {
    let VolumeStep::Grant { placement, .. } = step else { return false };
    let Some(placement) = state.placement(*placement) else { return false };
    let ComponentId { app, component } = &placement.instance.component;
    let mut started = state.revisions(app).filter(|revision| state.has_started(revision, component));
    let has_run = started.any(|revision| revision.component(component.as_str()).map(|spec| spec.digest) == state.artifact_of(placement));
    let mut jobs = state.volume_users(volume).filter(|(user, _)| state.is_job(user));
    let has_succeeded = |job: &AppRecord| {
        let mut runs = state.job(&job.id).into_iter().flat_map(|job| &job.runs);
        runs.any(|run| run.revision == job.wanted && run.outcome == Some(RunOutcome::Succeeded))
    };
    !rules::is_job(state, &placement.instance.component) && !has_run && jobs.any(|(job, _)| !has_succeeded(job))
}

fn changes_its_store(state: &State, id: &AppId) -> bool {
    let Some(app) = state.app(id) else { return false };
    let [serving, wanted] = [app.serving, Some(app.wanted)].map(|number| state.revision(id, number?));
    serving.zip(wanted).is_some_and(|(serving, wanted)| wanted.frozen.links_moved_since(&serving.frozen).next().is_some())
}

fn size(state: &State, id: &ComponentId) -> Option<u32> {
    state.app(&id.app)?.scaled_replicas(id.component.as_str())
}

fn was_absent(cluster: &Cluster, node: NodeId) -> bool {
    cluster.workers.get(&node).is_none_or(|worker| cluster.now.millis_since(worker.absent_at) <= RETURN_MS)
}

/// Whether the leader moves an instance of this component to `node`.
fn is_move(cluster: &Cluster, instance: &InstanceId, node: NodeId) -> bool {
    let moves = cluster.leader.iter().flat_map(|leader| cluster.servers[leader].moves()).filter(|one| one.to == node);
    moves.filter_map(|one| cluster.state.placement(one.placement)).any(|old| old.instance.component == instance.component)
}

fn outage_ms(cluster: &Cluster, node: NodeId) -> u64 {
    cluster.workers.get(&node).and_then(|worker| worker.outage).map_or(0, |outage| cluster.now.millis_since(outage.since))
}

/// Whether `plan` leaves a component that has traffic and nodes without a ready instance, by stopping `placement`.
fn is_needed(cluster: &Cluster, plan: &Plan, placement: &Placement) -> bool {
    // The holder of a Volume stops before its successor is ready.
    if placement.grant.is_some() || cluster.state.app(&placement.instance.component.app).is_some_and(|app| app.is_deleting) {
        return false;
    }
    let (state, component) = (&cluster.state, &placement.instance.component);
    let Some(app) = state.app(&component.app).filter(|app| app.serving == Some(placement.revision) && !state.is_job(app)) else {
        return false;
    };
    let switches = plan.steps.iter().any(|step| matches!(step, PlanStep::Serve { app: id, .. } if *id == app.id));
    let is_stopped = app.scaled_replicas(component.component.as_str()) == Some(0) && !app.is_idle(&component.component);
    let stops = |one: &Placement| plan.steps.iter().filter_map(PlanStep::stopped).any(|(placement, _)| placement == one.id);
    // The leader may know from a report what the log does not have yet.
    let is_ready = |one: &Placement| {
        let instance = cluster.workers.get(&one.node).and_then(|worker| worker.instances.get(&one.id));
        one.phase == PlacementPhase::Ready || one.id != placement.id && instance.is_some_and(|instance| instance.phase == Phase::Ready)
    };
    let serves = |one: &&Placement| one.revision == placement.revision && one.instance.component == *component && is_ready(one);
    let has_nodes = state.nodes().any(|node| node.availability == Availability::Active);
    let mut ready = state.placements_of(&app.id).filter(|one| one.should_run()).filter(serves);
    serves(&placement) && !switches && !is_stopped && has_nodes && ready.all(stops)
}

/// The nodes that should run a component that runs on every node.
pub(super) fn matching_nodes<'a>(state: &'a State, id: &ComponentId, revision: RevisionNumber) -> Vec<&'a NodeRecord> {
    let is_free = |node: &NodeRecord| {
        rules::opponents(state, node.id, id, revision)
            .all(|other| other.instance.component == *id || rules::gives_way(state, other, id, revision))
    };
    let active = state.nodes().filter(|node| node.availability == Availability::Active);
    active.filter(|node| rules::suits(node, rules::of(state, id, revision)) && is_free(node)).collect()
}

fn desired_instances(state: &State) -> BTreeMap<(ComponentId, RevisionNumber, bool), u64> {
    let mut desired = BTreeMap::new();
    for (app, revision) in
        state.apps().flat_map(|app| app.active_revisions().filter_map(move |number| Some((app, state.revision(&app.id, number)?))))
    {
        for component in &revision.frozen.spec.components {
            let id = app.id.component(component.name.clone());
            let size = app
                .scaled_replicas(component.name.as_str())
                .map(|size| size.max(u32::from(rules::has_idle_instance(state, app, &component.name))));
            let count = size.map_or_else(|| matching_nodes(state, &id, revision.number).len() as u64, u64::from);
            desired.insert((id, revision.number, size.is_none()), count);
        }
    }
    desired
}

fn describe(cluster: &Cluster, step: &PlanStep) -> String {
    let placed = |id: &PlacementId| {
        cluster
            .state
            .placement(*id)
            .map_or_else(|| id.to_string(), |one| format!("{} {} on {}", one.instance, one.revision, cluster.name(one.node)))
    };
    match step {
        PlanStep::Place { instance, revision, node } => format!("place {instance} {revision} on {}", cluster.name(*node)),
        PlanStep::PlaceParked { instance, revision, node } => format!("place {instance} {revision} parked on {}", cluster.name(*node)),
        PlanStep::TopUp { placement } => format!("top up {}", placed(placement)),
        PlanStep::Volume { volume, step: VolumeStep::Grant { placement, .. } } => {
            format!("grant {volume} to {}", placed(placement))
        }
        PlanStep::Volume { volume, step } => format!("{volume}: {step:?}"),
        PlanStep::Rebook { component, revision, bytes } => format!("rebook {component} {revision}: {} MiB", bytes >> 20),
        PlanStep::Unbook { placement } => format!("unbook {}", placed(placement)),
        PlanStep::Stop { placement, why } | PlanStep::StopFor { placement, why, .. } => format!("stop {}: {why}", placed(placement)),
        PlanStep::Forget { placement } => format!("forget {}", placed(placement)),
        PlanStep::Park { placement } => format!("park {}", placed(placement)),
        PlanStep::ParkStandby { placement } => format!("park standby {}", placed(placement)),
        PlanStep::Release { app, revision, step, .. } => match step {
            ReleaseStep::Watch => format!("serve and watch {app} {revision}"),
            ReleaseStep::RollBack { message, .. } => format!("roll back {app} {revision}: {message}"),
            ReleaseStep::Enter { message, .. } | ReleaseStep::Alarm { message } | ReleaseStep::End { message, .. } => {
                format!("{app}: {message}")
            }
        },
        PlanStep::Book { placement } => format!("book {}", placed(placement)),
        PlanStep::Serve { app, revision } => format!("serve {app} {revision}"),
        PlanStep::CompleteRollout { app, revision } => format!("complete {app} {revision}"),
        PlanStep::MarkPending { instance, reason } | PlanStep::MarkPendingFor { instance, reason, .. } => format!("{instance} {reason}"),
        PlanStep::ClearPending { instance } => format!("{instance} waits no more"),
        PlanStep::Resize { component, instances, why } => format!("resize {component} to {instances}: {why}"),
        other => format!("{other:?}"),
    }
}
