//! Worlds with Jobs beside the services: the planner of the product against modelled slots.

use std::collections::{BTreeMap, BTreeSet};

use api::{
    node::Phase,
    tasks::{SlotKey, SlotMode, SlotProgress, SlotReport, TaskOrder, TaskReport},
};
use control::jobs::{self, Planner, WorkerTasks, Workers};
use model::id::{AppId, Name, NodeId, Timestamp};
use state::command::{AdvanceJobs, CancelRun, Change, CommandV1, DeleteApp, NamespacePolicy, PutNamespace, RunOutcome};

use crate::{
    random::Random,
    scheduling::{
        events::Events,
        manifests, outcome,
        worker::Worker,
        world::{STEP_MS, World},
    },
};

const EVENTS: u32 = 10;

/// The Job whose tasks never end, and which wants more room than a tight cluster has.
const FILLER: &str = "filler";

const CALM_MS: u64 = 65_000;
const SETTLE_MAX_MS: u64 = 600_000;

#[derive(Debug, Default)]
pub struct JobsOutcome {
    pub violations: Vec<String>,
    pub trace: Vec<String>,
    pub succeeded_runs: usize,
    /// Tasks that have started again.
    pub repeated: usize,
    pub preemptions: u64,
}

/// A task: its Job, run and index.
type TaskId = (AppId, u64, u32);

struct Slot {
    progress: SlotProgress,
    /// The end of the task under way.
    busy_until: Option<Timestamp>,
    has_ended: bool,
    was_cut: bool,
}

pub(super) struct Batch {
    planner: Planner,
    leader: Option<NodeId>,
    /// What this leader has heard, and when.
    heard: BTreeMap<NodeId, (Option<TaskReport>, Timestamp)>,
    /// By node and worker process.
    slots: BTreeMap<(NodeId, u64), BTreeMap<SlotKey, Slot>>,
    started: BTreeSet<TaskId>,
    finished: BTreeSet<TaskId>,
    random: Random,
    pub(super) outcome: JobsOutcome,
}

/// Runs the world of `seed`.
pub fn run_with_jobs(seed: u64) -> JobsOutcome {
    let mut random = Random::new(seed);
    let mut world = World::new(random.fork(), None);
    let mut events = Events::new(random.fork(), &mut world);
    let mut batch = Batch::new(random.fork());
    let avoided = random.pick(&["", "app0/web", "app0/web, app1/web"]).unwrap_or_default();
    deploy(
        &mut world,
        FILLER,
        &format!("completions: 30, parallelism: 30, resources: {{memory: 256Mi}}, placement: {{antiAffinity: [{avoided}]}}"),
    );
    for number in 0..EVENTS {
        if random.chance(400) {
            let (parallelism, retries) = (random.between(1, 12), random.pick(&[0, 3, 3]).unwrap_or_default());
            let rules = random
                .pick(&["", "priority: 10", "spread: []", "antiAffinity: [app0/web]", "tolerations: [{key: team}]"])
                .unwrap_or_default();
            let fields = format!("completions: 60, parallelism: {parallelism}, retries: {retries}, placement: {{{rules}}}");
            deploy(&mut world, &format!("batch{number}"), &fields);
        }
        (0..random.between(0, 8_000) / STEP_MS).for_each(|_| batch.step(&mut world));
        events.perform(&mut world);
    }
    batch.settle(&mut world, &mut events);
    world.request("cancel the filler".to_owned(), Change::CancelRun(CancelRun { job: FILLER.parse().expect("a name"), run: 1 }));
    batch.settle(&mut world, &mut events);
    batch.check_runs(&world);
    batch.outcome.violations.append(&mut world.oracle.violations);
    JobsOutcome { trace: world.oracle.trace, preemptions: world.oracle.preemptions, ..batch.outcome }
}

/// A service takes random sizes in a quota that a run would fill alone. It must get each, and the run the rest.
pub fn run_with_quota(seed: u64) -> JobsOutcome {
    let mut random = Random::new(seed);
    let mut world = World::new(random.fork(), None);
    let mut events = Events::new(random.fork(), &mut world);
    let mut batch = Batch::new(random.fork());
    for app in world.cluster.state.apps().map(|app| app.id.clone()).collect::<Vec<_>>() {
        world.request(format!("delete {app}"), Change::DeleteApp(DeleteApp { app }));
    }
    batch.settle(&mut world, &mut events);
    let quota = random.between(2, 6);
    let policy = NamespacePolicy { instances: Some(quota), ..NamespacePolicy::default() };
    let namespace = PutNamespace { name: Name::default_namespace(), metadata: Default::default(), policy, expected_version: None };
    world.request(format!("allow {quota} instances"), Change::PutNamespace(namespace));
    deploy(&mut world, FILLER, "completions: 30, parallelism: 30, resources: {memory: 16Mi}");
    for size in [0, random.between(1, quota), quota, random.between(0, quota)] {
        let source = model::id::Digest::of(b"shop");
        let web = format!("{{source: \"{source}\", scale: {{replicas: {size}}}, resources: {{memory: 16Mi, instanceMemory: 16Mi}}}}");
        let text = format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: shop}}, spec: {{components: {{web: {web}}}}}}}");
        world.request(format!("apply {text}"), manifests::change(&text, &world.cluster.state));
        batch.settle(&mut world, &mut events);
        let running =
            |app: &str| world.cluster.state.placements_of(&app.parse().expect("a name")).filter(|one| one.should_run()).count() as u64;
        let found = [running("shop"), running(FILLER)];
        batch
            .outcome
            .violations
            .extend((found != [size, quota - size]).then(|| format!("service and run share {quota} as {found:?}, for {size}")));
    }
    batch.outcome.violations.append(&mut world.oracle.violations);
    JobsOutcome { trace: world.oracle.trace, preemptions: world.oracle.preemptions, ..batch.outcome }
}

pub(super) fn deploy(world: &mut World, name: &str, fields: &str) {
    let source = model::id::Digest::of(b"task");
    let text = format!("{{apiVersion: shoal.dev/v1, kind: Job, metadata: {{name: {name}}}, spec: {{source: \"{source}\", {fields}}}}}");
    world.request(format!("apply {text}"), manifests::change(&text, &world.cluster.state));
}

impl Batch {
    pub(super) fn new(random: Random) -> Self {
        let (planner, leader, heard, slots, started, finished, outcome) = Default::default();
        Self { planner, leader, heard, slots, started, finished, random, outcome }
    }

    pub(super) fn settle(&mut self, world: &mut World, events: &mut Events) {
        let until = world.cluster.now.0 + SETTLE_MAX_MS;
        while !world.is_calm(CALM_MS) && world.cluster.now.0 < until {
            events.promote_waiting(world);
            self.step(world);
        }
        self.outcome.violations.extend((!world.is_calm(CALM_MS)).then(|| "the cluster still changes".to_owned()));
        self.outcome.violations.extend(outcome::check(&world.cluster));
    }

    /// The leader asks every worker that it reaches, and writes what follows.
    pub(super) fn step(&mut self, world: &mut World) {
        world.advance(STEP_MS);
        let (cluster, now) = (&world.cluster, world.cluster.now);
        let Some(leader) = cluster.working_leader() else { return };
        if self.leader.replace(leader) != Some(leader) {
            (self.planner, self.heard) = Default::default();
        }
        let orders = jobs::orders(&cluster.state, now);
        self.heard.retain(|node, _| orders.contains_key(node));
        for (node, order) in &orders {
            let report = cluster.workers.get(node).filter(|worker| worker.outage.is_none()).map(|worker| self.obey(worker, order, now));
            let heard = self.heard.entry(*node).or_insert((None, now));
            *heard = report.map_or_else(|| heard.clone(), |report| (Some(report), now));
        }
        let tasks = |(report, at): &(Option<TaskReport>, Timestamp)| WorkerTasks {
            report: report.clone(),
            silent_millis: Some(now.millis_since(*at)).filter(|millis| *millis > 0),
        };
        let nodes = self.heard.iter().map(|(node, heard)| (*node, tasks(heard))).collect();
        let workers = Workers { nodes, mass_silence: cluster.servers[&leader].observed(&cluster.state).mass_silence };
        let decision = self.planner.decide(&cluster.state, &workers, now);
        if decision.is_urgent() || !decision.steps.is_empty() && now.0.is_multiple_of(1_000) {
            world.write(CommandV1::AdvanceJobs(AdvanceJobs { at: now, steps: decision.steps }));
        }
    }

    fn obey(&mut self, worker: &Worker, order: &TaskOrder, now: Timestamp) -> TaskReport {
        let process = u64::from(worker.pid);
        let phase = |placement| worker.instances.get(placement).map(|instance| &instance.phase);
        let slots = self.slots.entry((worker.node, process)).or_default();
        slots.retain(|key, _| order.slots.iter().any(|slot| slot.key == *key));
        for given in order.slots.iter().filter(|slot| slot.process == process) {
            let slot =
                slots.entry(given.key).or_insert(Slot { progress: given.progress, busy_until: None, has_ended: false, was_cut: false });
            let task = |done| given.tasks.after(done).map(|index| (given.job.clone(), given.run, index));
            if slot.busy_until.take_if(|until| *until <= now).is_some() {
                self.finished.extend(task(slot.progress.done));
                slot.progress.done += 1;
            }
            if given.mode == SlotMode::Cut || !matches!(phase(&given.key.placement), Some(Phase::Ready | Phase::Draining)) {
                (slot.has_ended, slot.was_cut) = (true, slot.was_cut || slot.busy_until.take().is_some());
            }
            match task(slot.progress.done).filter(|_| given.mode == SlotMode::Run) {
                _ if slot.has_ended || slot.busy_until.is_some() => {}
                None => slot.has_ended = true,
                Some(task) => {
                    let is_endless = given.job.name.as_str() == FILLER;
                    slot.busy_until = Some(Timestamp(if is_endless { u64::MAX } else { now.0 + self.random.between(100, 1_500) }));
                    if !self.started.insert(task.clone()) {
                        self.outcome.repeated += 1;
                        self.outcome.violations.extend((given.retries == 0).then(|| format!("starts twice without retries: {task:?}")));
                    }
                }
            }
        }
        let report = |(key, slot): (&SlotKey, &Slot)| SlotReport {
            has_ended: slot.has_ended,
            was_cut: slot.was_cut,
            ..SlotReport::new(*key, slot.progress)
        };
        let ready = order.instances.iter().filter(|placement| phase(placement) == Some(&Phase::Ready)).copied().collect();
        TaskReport { process, tag: 0, ready, slots: slots.iter().map(report).collect() }
    }

    /// No task fails here, so only a run without retries may.
    pub(super) fn check_runs(&mut self, world: &World) {
        let state = &world.cluster.state;
        for (id, run) in state.jobs().flat_map(|(id, job)| job.runs.iter().map(move |run| (id, run))) {
            let lacks_task = (0..run.completions).any(|index| !self.finished.contains(&(id.clone(), run.number, index)));
            let may_retry = jobs::spec(state, id, run.revision).is_some_and(|job| job.retries > 0);
            let is_waiting = run.bindings().count() == 0 && state.app(id).is_some_and(|app| !app.pending.is_empty());
            self.outcome.succeeded_runs += usize::from(run.outcome == Some(RunOutcome::Succeeded));
            let fault = match &run.outcome {
                _ if run.ended_at.is_none() && !is_waiting => "a run neither ends nor waits for room",
                Some(RunOutcome::Succeeded) if lacks_task => "a run has succeeded without one of its tasks",
                Some(RunOutcome::Failed(_)) if may_retry => "a run with retries has failed",
                _ => continue,
            };
            self.outcome.violations.push(format!("{fault}: {id} {run:?}"));
        }
    }
}
