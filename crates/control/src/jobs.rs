//! Runs of Jobs: which steps the leader writes now, how many instances a Job needs, and what each worker should run. Pure; `server`
//! asks the workers and writes the steps.

use std::collections::{BTreeMap, BTreeSet};

use api::{
    tasks::{SlotKey, SlotMode, SlotOrder, SlotProgress, SlotReport, TaskOrder, TaskReport},
    time::Time,
};
use model::{
    id::{AppId, NodeId, PlacementId, RevisionNumber, Timestamp},
    job::{JobSpec, Overlap, SlotTasks, TASK_COMPONENT},
    limits::REPLICAS_MAX,
};
use scheduler::job_work::{self, Work};
use state::{
    AppFeature, AppRecord, Placement, Rollout, State,
    command::{JobStep, POSTPONE_SCHEMA, PlacementPhase, RunOutcome, RunShape, StopCause},
    limits::OPEN_RUNS_MAX,
    record::{Binding, JobRecord, Run, RunCause, Slot},
};

use crate::cron::{Due, NextTimes};

#[cfg(test)]
mod tests;

/// Until the slots of a worker that does not answer go elsewhere. Twice as long as it starts tasks without an order.
const SILENCE_MILLIS: u64 = 10_000;

/// The same while many nodes are silent at once: the fault may be in the network, and their tasks go on.
const MASS_SILENCE_MILLIS: u64 = 60_000;

/// How long the task of a preempted instance may go on before it is cut, and starts again elsewhere.
const PREEMPTION_GRACE_MILLIS: u64 = 30_000;

/// In less time the app would start only to be stopped again, without answering the requests that have waited for it.
const POSTPONE_MILLIS_MIN: u64 = 5_000;

/// What the leader has heard from the workers that it asks.
#[derive(Debug, Clone, Default)]
pub struct Workers {
    pub nodes: BTreeMap<NodeId, WorkerTasks>,
    pub mass_silence: bool,
}

#[derive(Debug, Clone, Default)]
pub struct WorkerTasks {
    /// Its last answer.
    pub report: Option<TaskReport>,
    /// For how long it has not answered; `None` if the last question had an answer.
    pub silent_millis: Option<u64>,
}

/// What the leader writes now, and when it has to decide again without a change.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Decision {
    pub steps: Vec<(AppId, JobStep)>,
    pub next: Option<Timestamp>,
}

impl Decision {
    /// Whether more than progress is written, which alone can wait.
    pub fn is_urgent(&self) -> bool {
        self.steps.iter().any(|(_, step)| !matches!(step, JobStep::Progress { .. }))
    }
}

#[derive(Debug, Default)]
pub struct Planner {
    next_times: NextTimes<AppId>,
}

/// The fields of a revision of a Job.
pub fn spec<'a>(state: &'a State, app: &AppId, revision: RevisionNumber) -> Option<&'a JobSpec> {
    state.revision(app, revision)?.frozen.job()
}

/// The revision of new runs: the wanted one, unless it has failed and another one can run.
pub fn current<'a>(state: &'a State, app: &AppRecord) -> Option<(RunShape, &'a JobSpec)> {
    let revision = app.serving.filter(|_| matches!(app.rollout, Rollout::Failed { .. })).unwrap_or(app.wanted);
    spec(state, &app.id, revision).map(|job| (shape(revision, job), job))
}

fn shape(revision: RevisionNumber, job: &JobSpec) -> RunShape {
    RunShape { revision, completions: job.completions, parallelism: job.parallelism }
}

/// The instances that the runs of the serving revision could use.
pub fn wanted_size(state: &State, app: &AppRecord) -> u32 {
    let runs = state.job(&app.id).into_iter().flat_map(JobRecord::open_runs).filter(|run| app.serving == Some(run.revision));
    let waiting = |run: &Run| if run.postponed_until.is_some() { 0 } else { run.waiting_slots().count() };
    let slots: usize = runs.map(|run| run.bindings().count() + waiting(run)).sum();
    let serving = app.serving.and_then(|serving| state.revision(&app.id, serving));
    let has_volume = serving.is_some_and(|serving| !serving.frozen.volumes().is_empty());
    u32::try_from(slots).unwrap_or(u32::MAX).min(if has_volume { 1 } else { REPLICAS_MAX })
}

/// As many of them as quotas allow. From none it asks for one, so that the scheduler names the quota.
pub fn size(state: &State, app: &AppRecord) -> u32 {
    let (wanted, now) = (wanted_size(state, app), app.scaled_replicas(TASK_COMPONENT).unwrap_or_default());
    let component = app.id.component(model::job::task_component());
    if let Some(left) = state.quota_left_for(app).and_then(|left| u32::try_from(left).ok()).filter(|left| *left < now) {
        return wanted.min(left);
    }
    if wanted <= now || state.may_resize(&component, wanted) {
        return wanted;
    }
    let larger: Vec<u32> = (now + 1..wanted).collect();
    larger[..larger.partition_point(|size| state.may_resize(&component, *size))].last().copied().unwrap_or(now.max(1))
}

impl Planner {
    pub fn decide(&mut self, state: &State, workers: &Workers, now: Timestamp) -> Decision {
        let mut decision = Decision::default();
        self.next_times.retain(|id| state.job(id).is_some());
        for app in state.apps_with(AppFeature::Job) {
            let Some(job) = state.job(&app.id) else {
                decision.steps.push((app.id.clone(), JobStep::Arm { schedule: String::new() }));
                continue;
            };
            let mut steps = Vec::new();
            let mut free = free_instances(state, app, job, workers);
            for run in job.open_runs() {
                RunPlanner { state, workers, app, run, now, steps: &mut steps }.plan(&mut free);
                decision.next = decision.next.into_iter().chain(run.postponed_until.filter(|until| *until > now)).min();
            }
            if !app.is_deleting && !state.is_drill() {
                let next = self.start_runs(state, app, job, now, &mut steps);
                decision.next = decision.next.into_iter().chain(next).min();
            }
            decision.steps.extend(steps.into_iter().map(|step| (app.id.clone(), step)));
        }
        decision
    }

    /// Returns the next scheduled time, unless one is due.
    fn start_runs(
        &mut self,
        state: &State,
        app: &AppRecord,
        job: &JobRecord,
        now: Timestamp,
        steps: &mut Vec<JobStep>,
    ) -> Option<Timestamp> {
        let is_full = job.open_runs().count() >= OPEN_RUNS_MAX;
        if !is_full {
            start_or_pass_revision(state, app, job, steps);
        }
        let (shape, spec) = current(state, app)?;
        let schedule = spec.schedule.as_ref().filter(|_| !spec.suspend);
        let text = schedule.map(|schedule| schedule.trigger().to_string()).unwrap_or_default();
        if text != job.schedule {
            steps.push(JobStep::Arm { schedule: text });
            return None;
        }
        let schedule = schedule?;
        match (self.next_times.due(&app.id, &text, &[&schedule.trigger()], job.passed, now)?, job.open_runs().last()) {
            (Due::At(time), _) => return Some(time),
            (Due::Skip { until, reason }, _) => steps.push(JobStep::Skip { until, reason }),
            (Due::Now(time), Some(open)) if schedule.overlap == Overlap::Skip || schedule.overlap == Overlap::Allow && is_full => {
                steps.push(JobStep::Skip { until: time, reason: format!("at {} run {} had not ended", Time::from(time), open.number) });
            }
            (Due::Now(time), Some(_)) if schedule.overlap == Overlap::Replace => {
                let outcome = RunOutcome::Cancelled(format!("for the run of {}", Time::from(time)));
                let stop = |run: &Run| JobStep::Stop { run: run.number, outcome: outcome.clone(), failure: None };
                steps.extend(job.open_runs().filter(|run| !is_cancelled(run)).map(stop));
            }
            (Due::Now(time), _) => steps.push(JobStep::Fire { time, shape }),
        }
        None
    }
}

/// Starts the run of a new revision, unless its work is done or under way.
fn start_or_pass_revision(state: &State, app: &AppRecord, job: &JobRecord, steps: &mut Vec<JobStep>) {
    let revision = app.wanted;
    let Some(spec) = spec(state, &app.id, revision).filter(|_| job.done_revision != Some(revision)) else { return };
    let is_due = spec.runs_on_apply() && job_work::is_undecided(state, app);
    let cancel = |run, why: String| JobStep::Stop { run, outcome: RunOutcome::Cancelled(why), failure: None };
    match Work::of(state, app) {
        Work::Done(_) => steps.push(JobStep::PassRevision { revision, is_done: true }),
        _ if !is_due => {}
        Work::Open(earlier) => {
            if let Some(number) = earlier.filter(|run| run.outcome.is_none()).map(|run| run.number) {
                steps.retain(|step| !matches!(step, JobStep::Bind { run, .. } if *run == number));
                steps.push(cancel(number, format!("because {revision} does its work")));
            }
            steps.push(JobStep::RunRevision { shape: shape(revision, spec) });
        }
        Work::UnderWay(_) => steps.push(JobStep::PassRevision { revision, is_done: false }),
    }
}

fn is_cancelled(run: &Run) -> bool {
    matches!(run.outcome, Some(RunOutcome::Cancelled(_)))
}

/// The instances without a slot that have their memory and are ready by their worker's own word, each with its process.
fn free_instances<'a>(state: &'a State, app: &AppRecord, job: &JobRecord, workers: &Workers) -> Vec<(&'a Placement, u64)> {
    let bound: BTreeSet<PlacementId> = job.bindings().map(|binding| binding.placement).collect();
    let ready = |placement: &'a Placement| {
        let report = workers.nodes.get(&placement.node).filter(|worker| worker.silent_millis.is_none())?.report.as_ref()?;
        report.ready.contains(&placement.id).then_some((placement, report.process))
    };
    let usable = |placement: &&Placement| placement.should_run() && !placement.is_parked() && app.serving == Some(placement.revision);
    let free = state.placements_of(&app.id).filter(usable).filter(|placement| !bound.contains(&placement.id));
    // Instances beyond the size are outside of the quota, and about to stop. A task that finishes on a stopped one still counts.
    let room = (app.scaled_replicas(TASK_COMPONENT).unwrap_or_default() as usize).saturating_sub(bound.len());
    free.filter_map(ready).take(room).collect()
}

struct RunPlanner<'a> {
    state: &'a State,
    workers: &'a Workers,
    app: &'a AppRecord,
    run: &'a Run,
    now: Timestamp,
    steps: &'a mut Vec<JobStep>,
}

impl RunPlanner<'_> {
    fn plan(mut self, free: &mut Vec<(&Placement, u64)>) {
        let run = self.run;
        let before = self.steps.len();
        self.steps.extend(self.obstacle().map(|outcome| JobStep::Stop { run: run.number, outcome, failure: None }));
        for (tasks, slot) in run.slots() {
            slot.binding.iter().for_each(|binding| self.follow(tasks, slot, binding));
        }
        let stops = self.steps[before..].iter().any(|step| matches!(step, JobStep::Stop { .. } | JobStep::Postpone { .. }));
        if !stops && run.postponed_until.is_some_and(|until| until <= self.now) {
            self.steps.push(JobStep::Postpone { run: run.number, until: None });
        }
        if !stops && run.postponed_until.is_none() && self.app.serving == Some(run.revision) {
            for (tasks, (placement, process)) in run.waiting_slots().zip(std::iter::from_fn(|| free.pop())) {
                self.steps.push(JobStep::Bind {
                    run: run.number,
                    slot: tasks.first,
                    node: placement.node,
                    placement: placement.id,
                    process,
                });
            }
        }
    }

    /// Why the run cannot go on.
    fn obstacle(&self) -> Option<RunOutcome> {
        let (app, revision) = (self.app, self.run.revision);
        match &app.rollout {
            _ if app.is_deleting && !is_cancelled(self.run) => Some(RunOutcome::Cancelled("because the Job is deleted".to_owned())),
            _ if self.run.outcome.is_some() => None,
            Rollout::Failed { code, message } if app.wanted == revision => {
                Some(RunOutcome::Failed(format!("{revision} cannot run: {code} {message}")))
            }
            _ if let Some(failure) = self.volume_failure() => Some(RunOutcome::Failed(format!("{revision} cannot run: {failure}"))),
            _ if app.wanted == revision => None,
            _ if self.has_never_had_room() => {
                Some(RunOutcome::Cancelled(format!("because {} was deployed while it waited for a node", app.wanted)))
            }
            _ if app.serving == Some(revision) => None,
            _ => Some(RunOutcome::Cancelled(format!("because {} was deployed before {revision} had its turn", app.wanted))),
        }
    }

    /// The failure of an instance that has borrowed a Volume. Retrying it would keep the service stopped without an end.
    fn volume_failure(&self) -> Option<String> {
        let holds = |one: &&Placement| one.should_run() && one.revision == self.run.revision && one.grant.is_some();
        self.state.placements_of(&self.app.id).filter(holds).find_map(|placement| match &placement.phase {
            PlacementPhase::Failed { code, message } if !placement.phase.has_lost_volume() => Some(format!("{code} {message}")),
            _ => None,
        })
    }

    /// A scheduled Job returns its Volume to the app until its next attempt. A migration keeps the Volume, because it may be half done.
    fn postponement(&self, failures: u32) -> Option<JobStep> {
        let frozen = &self.state.revision(&self.app.id, self.run.revision)?.frozen;
        let is_retried = frozen.job().is_some_and(|job| job.schedule.is_some() && (1..=job.retries).contains(&failures));
        let pause = (model::job::retry_pause(failures).as_millis() as u64).max(POSTPONE_MILLIS_MIN);
        let step = JobStep::Postpone { run: self.run.number, until: Some(Timestamp(self.now.0 + pause)) };
        (is_retried && !frozen.volumes().is_empty() && self.state.has_schema(POSTPONE_SCHEMA)).then_some(step)
    }

    /// Such a run must not hold back the revision that corrects its placement.
    fn has_never_had_room(&self) -> bool {
        let (app, run) = (self.app, self.run);
        let is_its_own = |placement: &Placement| placement.revision == run.revision && !placement.is_parked();
        app.serving == Some(run.revision)
            && !run.has_begun()
            && !app.pending.is_empty()
            && !self.state.placements_of(&app.id).any(is_its_own)
    }

    /// Records what the instance of a slot has done, and frees the slot when it has ended or is lost.
    fn follow(&mut self, tasks: SlotTasks, slot: &Slot, binding: &Binding) {
        let (run, number, known) = (self.run.number, tasks.first, SlotProgress { done: slot.done, failures: slot.failures });
        let worker = self.workers.nodes.get(&binding.node);
        let report = worker.and_then(|worker| worker.report.as_ref());
        let own = report.filter(|report| report.process == binding.process).and_then(|report| find(report, binding));
        let progress = own.map_or(known, |own| own.progress.max(known));
        let failure = own.and_then(|own| own.failure.clone());
        if progress > known {
            let SlotProgress { done, failures } = progress;
            self.steps.push(JobStep::Progress { run, slot: number, binding: binding.id, done, failures, failure: failure.clone() });
            self.steps.extend(self.postponement(failures));
        }
        let dropped = own.and_then(|own| own.lost_output.clone()).filter(|_| self.run.output.is_attached);
        let dropped = dropped.map(|what| JobStep::LoseOutput { run, what, detaches: true }).filter(|step| !self.steps.contains(step));
        self.steps.extend(dropped);
        let patience = if self.workers.mass_silence { MASS_SILENCE_MILLIS } else { SILENCE_MILLIS };
        let lost = match (own, self.state.node(binding.node)) {
            (Some(SlotReport { has_ended: true, was_cut, .. }), _) => was_cut.then(|| {
                let preempted =
                    self.state.placement(binding.placement).filter(|placement| placement.stop_cause() == Some(StopCause::Preempted));
                let why = preempted.and_then(|placement| placement.stopping.as_deref());
                why.map_or_else(|| "its instance had to stop".to_owned(), |why| format!("it was {why}"))
            }),
            (_, None) => Some("its node was removed".to_owned()),
            (_, Some(node)) if report.is_some_and(|report| report.process != binding.process) => {
                Some(format!("the worker of node {} has restarted", node.name))
            }
            (_, Some(node)) if worker.and_then(|worker| worker.silent_millis).is_some_and(|millis| millis >= patience) => {
                Some(format!("node {} does not answer", node.name))
            }
            _ => return,
        };
        if let Some(why) = lost.as_ref().filter(|_| self.run.output.is_attached && !own.is_some_and(|own| own.has_ended)) {
            let what = format!("the last lines of the tasks up to {}: {why}", tasks.after(progress.done).unwrap_or(tasks.end - 1));
            self.steps.push(JobStep::LoseOutput { run, what, detaches: false });
        }
        let retries = spec(self.state, &self.app.id, self.run.revision).map_or(0, |job| job.retries);
        let mut lost = lost.zip(tasks.after(progress.done)).filter(|_| self.run.outcome.is_none());
        let failed = match (&lost, &failure) {
            (_, Some(last)) if progress.failures > retries => {
                let attempts = if last.attempt == 1 { String::new() } else { format!(" after {} attempts", last.attempt) };
                Some(format!("task {} {}{attempts}", last.index, last.message))
            }
            (Some((why, task)), _) if retries == 0 => {
                Some(format!("the result of task {task} is unknown, and `retries: 0` forbids another attempt: {why}"))
            }
            _ => None,
        };
        if let Some(why) = failed.filter(|_| self.run.outcome.is_none()) {
            lost = None;
            let lines = own.map(|own| own.last_lines.clone()).filter(|lines| !lines.is_empty());
            self.steps.extend(lines.map(|lines| JobStep::KeepLines { run, lines }));
            self.steps.push(JobStep::Stop { run, outcome: RunOutcome::Failed(why), failure });
        }
        let lost = lost.map(|(why, task)| format!("task {task} starts again: {why}"));
        self.steps.push(JobStep::Release { run, slot: number, binding: binding.id, lost });
    }
}

fn key(binding: &Binding) -> SlotKey {
    SlotKey { placement: binding.placement, binding: binding.id }
}

/// The slots of a report are in the order of their keys.
fn find<'a>(report: &'a TaskReport, binding: &Binding) -> Option<&'a SlotReport> {
    report.slots.binary_search_by_key(&key(binding), |slot| slot.key).ok().map(|at| &report.slots[at])
}

/// The order of each worker that has slots, may get one, or may still run a task that was taken from it.
pub fn orders(state: &State, now: Timestamp) -> BTreeMap<NodeId, TaskOrder> {
    let mut orders = BTreeMap::<NodeId, TaskOrder>::new();
    for (id, job) in state.jobs() {
        let is_active = job.open_runs().next().is_some();
        for placement in state.placements_of(id).filter(|placement| is_active || !placement.should_run()) {
            orders.entry(placement.node).or_default().instances.extend(placement.should_run().then_some(placement.id));
        }
        for run in job.open_runs() {
            for (tasks, slot) in run.slots() {
                let Some(binding) = slot.binding.filter(|binding| state.node(binding.node).is_some()) else { continue };
                let slots = &mut orders.entry(binding.node).or_default().slots;
                let is_first = slots.last().is_none_or(|last| (&last.job, last.run) != (id, run.number));
                slots.push(SlotOrder {
                    key: key(&binding),
                    process: binding.process,
                    job: id.clone(),
                    run: run.number,
                    scheduled_at: if let RunCause::Schedule(time) = run.cause { time } else { run.started_at }.into(),
                    args: run.args.as_ref().filter(|_| is_first).cloned(),
                    tasks,
                    progress: SlotProgress { done: slot.done, failures: slot.failures },
                    retries: spec(state, id, run.revision).map_or(0, |job| job.retries),
                    mode: mode(state, run, &binding, now),
                    is_attached: run.output.is_attached,
                    held_for: None,
                });
            }
        }
    }
    orders.values_mut().for_each(|order| order.index = state.index());
    orders
}

fn mode(state: &State, run: &Run, binding: &Binding, now: Timestamp) -> SlotMode {
    let placement = state.placement(binding.placement);
    let may_start_again =
        |placement: &&Placement| spec(state, &placement.instance.component.app, run.revision).is_some_and(|job| job.retries > 0);
    match () {
        () if is_cancelled(run) || placement.filter(may_start_again).is_some_and(|placement| is_overdue(placement, now)) => SlotMode::Cut,
        () if run.outcome.is_some() || run.postponed_until.is_some() || placement.is_none_or(|placement| !placement.should_run()) => {
            SlotMode::Finish
        }
        () => SlotMode::Run,
    }
}

/// Whether another instance has waited long enough for the room of this one.
fn is_overdue(placement: &Placement, now: Timestamp) -> bool {
    let is_preempted = placement.phase == PlacementPhase::Draining && placement.stop_cause() == Some(StopCause::Preempted);
    is_preempted && now.millis_since(placement.since) >= PREEMPTION_GRACE_MILLIS
}
