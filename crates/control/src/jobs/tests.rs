//! Runs against the real state and the real scheduler, with workers that obey their orders, restart and fall silent.

use api::v1::RunRequest;
use model::{frozen, id::Digest, job::TaskFailure, manifest::Document};
use proptest::prelude::*;
use scheduler::ObservedState;
use state::{
    Command, EventKind,
    command::{
        AdvanceJobs, CancelRun, Change, CommandV1, DeleteApp, Deploy, DeployScaled, NamespacePolicy, PlacementPhase, PutNamespace, SCHEMA,
        UpdateStatus,
    },
};

use super::*;
use crate::{
    admission,
    reconcile::{Cause, Reconciler},
    views::{
        self,
        fixture::{apply, founded_with, join, user_command, worker},
    },
};

const MINUTE: u64 = 60_000;

struct World {
    state: State,
    now: u64,
    planner: Planner,
    reconciler: Reconciler,
    observed: ObservedState,
    workers: BTreeMap<NodeId, Worker>,
    /// Attempts of this task fail.
    failing: Option<u32>,
    /// Every attempt: run and index.
    attempts: Vec<(u64, u32)>,
}

#[derive(Default)]
struct Worker {
    process: u64,
    silent_since: Option<u64>,
    slots: BTreeMap<SlotKey, SlotReport>,
}

fn id() -> AppId {
    "report".parse().expect("a name")
}

impl World {
    fn new(fields: &str) -> Self {
        let mut state = founded_with(SCHEMA);
        join(&mut state, worker("two", 3, SCHEMA));
        let mut facts = state.node(state::FOUNDER).expect("the founder").facts();
        facts.addresses.mesh = "one:7072".to_owned();
        apply(&mut state, CommandV1::UpdateNode(state::command::UpdateNode { at: Timestamp(0), node: state::FOUNDER, facts }));
        let workers = state.nodes().map(|node| (node.id, Worker::default())).collect();
        let (planner, observed, reconciler) = (Planner::default(), ObservedState::default(), Reconciler::new(Digest::of(b"")));
        let mut world = Self { state, now: 0, planner, reconciler, observed, workers, failing: None, attempts: Vec::new() };
        world.deploy(fields);
        world
    }

    fn deploy(&mut self, fields: &str) {
        self.request(Self::change(fields));
    }

    fn change(fields: &str) -> Change {
        let text =
            format!("apiVersion: shoal.dev/v1\nkind: Job\nmetadata: {{name: report}}\nspec: {{source: \"{}\", {fields}}}", Digest::of(b""));
        let Some(Document::App(app)) = model::manifest::parse(&text, "", &BTreeMap::new()).expect("a manifest").pop() else {
            panic!("a Job")
        };
        Change::DeployScaled(DeployScaled { deploy: Deploy::of(&app).expect("a digest"), scale: frozen::scales(&app) })
    }

    fn request(&mut self, change: Change) {
        apply(&mut self.state, user_command(change));
        self.settle();
    }

    fn start(&mut self) {
        self.request(Change::StartRun(admission::jobs::start_run(&self.state, &id(), RunRequest::default()).expect("a Job")));
    }

    /// Writes everything that follows without a task. An instance stops once its slot has ended.
    fn settle(&mut self) {
        for _ in 0..50 {
            let (before, now) = (self.state.index(), Timestamp(self.now));
            let decision = self.reconciler.decide(&self.state, self.observed.clone(), &Default::default(), Cause::Tick, now);
            decision.and_then(|decision| decision.plan).into_iter().for_each(|plan| apply(&mut self.state, CommandV1::ApplyPlan(plan)));
            for placement in self.state.clone().placements_of(&id()) {
                let is_busy =
                    self.workers[&placement.node].slots.values().any(|slot| slot.key.placement == placement.id && !slot.has_ended);
                let phase = if placement.should_run() || is_busy { PlacementPhase::Ready } else { PlacementPhase::Stopped };
                if placement.phase != phase {
                    let update = UpdateStatus { at: now, node: placement.node, phases: vec![(placement.id, phase)] };
                    apply(&mut self.state, CommandV1::UpdateStatus(update));
                }
            }
            let workers = self.ask(false);
            let steps = self.planner.decide(&self.state, &workers, now).steps;
            if !steps.is_empty() {
                apply(&mut self.state, CommandV1::AdvanceJobs(AdvanceJobs { at: now, steps }));
            }
            if self.state.index() == before {
                return;
            }
        }
        panic!("the leader never stops writing: {:#?}", self.state.job(&id()));
    }

    /// Gives the workers their orders. With `works`, each slot makes one attempt.
    fn ask(&mut self, works: bool) -> Workers {
        let mut heard = Workers::default();
        for (node, order) in orders(&self.state, Timestamp(self.now)) {
            let worker = self.workers.get_mut(&node).expect("a node");
            if let Some(since) = worker.silent_since {
                heard.nodes.insert(node, WorkerTasks { report: None, silent_millis: Some(self.now - since) });
                continue;
            }
            worker.slots.retain(|key, _| order.slots.iter().any(|slot| slot.key == *key));
            for slot in order.slots.iter().filter(|slot| slot.process == worker.process) {
                let fresh = SlotReport::new(slot.key, slot.progress);
                let report = worker.slots.entry(slot.key).or_insert(fresh);
                if let Some(index) = slot.tasks.after(report.progress.done).filter(|_| works && !report.has_ended) {
                    self.attempts.push((slot.run, index));
                    let (SlotProgress { done, failures }, message) = (report.progress, "exited with 2".to_owned());
                    report.progress = SlotProgress { done: done + 1, failures: 0 };
                    if self.failing == Some(index) {
                        report.progress = SlotProgress { done, failures: failures + 1 };
                        report.failure = Some(TaskFailure { index, attempt: failures + 1, exit_code: Some(2), message });
                    }
                }
                let is_over = slot.tasks.after(report.progress.done).is_none() || report.progress.failures > slot.retries;
                report.has_ended |= is_over || slot.mode == SlotMode::Cut || slot.mode == SlotMode::Finish && works;
            }
            let report =
                TaskReport { process: worker.process, tag: 0, ready: order.instances, slots: worker.slots.values().cloned().collect() };
            heard.nodes.insert(node, WorkerTasks { report: Some(report), silent_millis: None });
        }
        heard
    }

    fn work(&mut self, rounds: usize) {
        for _ in 0..rounds {
            self.ask(true);
            self.settle();
        }
    }

    fn wait_until(&mut self, now: u64) {
        self.now = now;
        self.settle();
    }

    fn restart(&mut self, node: NodeId) {
        let worker = self.workers.get_mut(&node).expect("a node");
        *worker = Worker { process: worker.process + 1, ..Worker::default() };
    }

    fn bound_node(&self) -> NodeId {
        self.state.job(&id()).and_then(|job| job.bindings().next()).expect("a bound slot").node
    }

    /// The oldest first.
    fn runs(&self) -> Vec<String> {
        let status = views::jobs::status(&self.state, self.state.app(&id()).expect("deployed"), &[], Timestamp(self.now)).expect("a Job");
        status.runs.iter().rev().map(|run| format!("{} {}", run.revision, run.sentence())).collect()
    }

    fn count(&self, kind: EventKind) -> usize {
        self.state.events_after(0).filter(|event| event.kind == kind).count()
    }
}

#[test]
fn tasks_that_finish_after_giving_way_still_count_against_the_quota() {
    let mut world = World::new("completions: 40, parallelism: 4");
    let limit = |instances| {
        let policy = NamespacePolicy { instances: Some(instances), ..NamespacePolicy::default() };
        Change::PutNamespace(PutNamespace { name: id().namespace, metadata: Default::default(), policy, expected_version: None })
    };
    world.request(limit(4));
    apply(&mut world.state, views::fixture::deploy("shop", "scale: {replicas: 2}"));
    world.settle();
    let running = |world: &World| world.state.job(&id()).expect("a Job").bindings().count();
    assert_eq!(running(&world), 4, "no task is cut");
    world.work(2);
    assert_eq!(running(&world), 2);
    assert!(world.runs()[0].contains("the quota of namespace `default` limits parallel tasks to 2"), "{:?}", world.runs());
}

#[test]
fn a_revision_runs_once_on_all_nodes_and_leaves_no_instance() {
    let mut world = World::new("completions: 10, parallelism: 4");
    assert_eq!((world.runs(), orders(&world.state, Timestamp(0)).len()), (vec!["r1 run 1: 0 of 10 tasks done, 4 running".to_owned()], 2));
    world.work(3);
    world.deploy("completions: 10, parallelism: 4");
    assert_eq!((world.runs(), world.attempts.len()), (vec!["r1 run 1 succeeded: 10 of 10 tasks".to_owned()], 10));
    assert_eq!(world.state.placements_of(&id()).count(), 0);
    assert!(orders(&world.state, Timestamp(0)).is_empty() && world.count(EventKind::InstanceStopped) == 0);
}

#[test]
fn a_task_without_retries_left_fails_the_run_after_the_others_have_finished() {
    let mut world = World::new("completions: 100, parallelism: 2, retries: 2");
    world.failing = Some(1);
    world.work(3);
    assert_eq!(
        world.runs(),
        [
            "r1 run 1: 3 of 100 tasks done, 1 running; the run fails when the running tasks have ended: task 1 exited with 2 after 3 attempts"
        ]
    );
    world.work(5);
    assert_eq!(world.runs(), ["r1 run 1 failed: task 1 exited with 2 after 3 attempts"]);
    assert_eq!((world.attempts.len(), world.count(EventKind::RunFailed)), (7, 1));
}

#[test]
fn a_lost_task_starts_again_unless_it_has_no_retries() {
    let mut world = World::new("completions: 2");
    let node = world.bound_node();
    world.work(1);
    world.workers.get_mut(&node).expect("a node").silent_since = Some(0);
    world.observed.silent.insert(node);
    world.wait_until(9_999);
    assert_eq!(world.bound_node(), node);
    world.wait_until(10_000);
    world.work(1);
    assert_eq!((world.runs(), world.count(EventKind::TaskInterrupted)), (vec!["r1 run 1 succeeded: 2 of 2 tasks".to_owned()], 1));

    let mut world = World::new("retries: 0");
    world.restart(world.bound_node());
    world.work(2);
    assert!(world.runs()[0].contains("failed: the result of task 0 is unknown") && world.attempts.is_empty(), "{:?}", world.runs());
}

#[test]
fn a_drain_lets_the_task_finish_also_without_retries() {
    let mut world = World::new("completions: 3, retries: 0");
    let node = world.bound_node();
    world.observed.drained.insert(node);
    world.observed.leaving.insert(node);
    world.settle();
    assert_eq!(world.bound_node(), node);
    world.work(1);
    assert_ne!(world.bound_node(), node);
    world.work(2);
    assert_eq!((world.runs(), world.attempts), (vec!["r1 run 1 succeeded: 3 of 3 tasks".to_owned()], vec![(1, 0), (1, 1), (1, 2)]));
}

#[test]
fn a_revision_takes_over_after_the_runs_of_the_one_before() {
    let mut world = World::new("completions: 2");
    world.deploy("args: [second]");
    assert_eq!(world.runs()[1], "r2 run 2: 0 of 1 tasks done, 0 running; r2 takes over when run 1 of r1 has ended");
    world.deploy("args: [third]");
    world.work(3);
    let cancelled = "r2 run 2 was cancelled because r3 was deployed before r2 had its turn";
    assert_eq!(world.runs(), ["r1 run 1 succeeded: 2 of 2 tasks", cancelled, "r3 run 3 succeeded"]);
}

#[test]
fn cancelling_and_deleting_cut_the_tasks() {
    let mut world = World::new("suspend: true");
    world.start();
    world.start();
    world.request(Change::CancelRun(CancelRun { job: id(), run: 1 }));
    assert_eq!(world.runs(), ["r1 run 1 was cancelled by ana", "r1 run 2: 0 of 1 tasks done, 1 running"]);
    world.request(Change::DeleteApp(DeleteApp { app: id() }));
    assert_eq!((world.state.app(&id()), world.state.job(&id()), world.attempts.len()), (None, None, 0));
}

#[test]
fn overlap_decides_about_a_time_during_a_run() {
    let open = |run| format!("r1 run {run}: 0 of 1 tasks done, 1 running");
    for (overlap, expected, skipped) in [
        ("skip", vec![open(1)], 1),
        ("allow", vec![open(1), open(2)], 0),
        ("replace", vec!["r1 run 1 was cancelled for the run of 1970-01-01T00:02:00.000Z".to_owned(), open(2)], 0),
    ] {
        let mut world = World::new(&format!("schedule: {{cron: '* * * * *', overlap: {overlap}}}"));
        for now in [MINUTE - 1, MINUTE, 2 * MINUTE, MINUTE, 2 * MINUTE] {
            world.wait_until(now);
        }
        assert_eq!((world.runs(), world.count(EventKind::CronSkipped)), (expected, skipped), "{overlap}");
    }
}

#[test]
fn a_suspended_schedule_catches_nothing_up() {
    let mut world = World::new("schedule: {cron: '* * * * *'}, suspend: true");
    world.wait_until(5 * MINUTE);
    world.deploy("schedule: {cron: '* * * * *'}");
    assert!(world.runs().is_empty());
    world.wait_until(6 * MINUTE);
    assert_eq!(world.runs(), ["r2 run 1: 0 of 1 tasks done, 1 running"]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// Workers restart and are drained, and a deposed leader writes what it decided long ago.
    #[test]
    fn no_task_is_missing_and_without_retries_none_starts_twice(
        retries in 0..2_u32,
        parallelism in 1..5_u32,
        events in proptest::collection::vec((0..6, 0..2_usize), 0..24),
    ) {
        let mut world = World::new(&format!("completions: 9, parallelism: {parallelism}, retries: {retries}"));
        let (nodes, mut stale): (Vec<NodeId>, _) = (world.workers.keys().copied().collect(), Vec::new());
        for (event, node) in events {
            match event {
                0 => world.restart(nodes[node]),
                1 => world.observed.leaving = BTreeSet::from([nodes[node]]),
                2 => {
                    let workers = world.ask(true);
                    stale.push(world.planner.decide(&world.state, &workers, Timestamp(0)).steps);
                }
                3 => for steps in stale.clone() {
                    let command = Command::V1(CommandV1::AdvanceJobs(AdvanceJobs { at: Timestamp(0), steps }));
                    world.state.apply(world.state.index().next(), &command).expect("is never refused");
                },
                _ => world.work(1),
            }
        }
        world.work(12);
        let run = &world.state.job(&id()).expect("kept").runs[0];
        let distinct = BTreeSet::from_iter(&world.attempts).len();
        prop_assert!(run.ended_at.is_some() && (retries > 0 || distinct == world.attempts.len()), "{run:?} {:?}", world.attempts);
        if retries > 0 || run.outcome == Some(RunOutcome::Succeeded) {
            prop_assert_eq!((&run.outcome, run.succeeded, distinct), (&Some(RunOutcome::Succeeded), 9, 9));
        }
    }
}

#[test]
fn only_new_work_starts_a_run() {
    const MONTHLY: &str = "schedule: {cron: '0 0 1 * *'}";
    let timeouts: Vec<String> = (2..30).map(|hours| format!("timeout: {hours}h")).collect();
    let beyond_the_history: Vec<&str> = timeouts.iter().map(String::as_str).collect();
    for (revisions, tasks) in [
        (&["", "suspend: true", "", "retries: 0, resources: {memory: 32Mi}"][..], 1),
        (&beyond_the_history, 1),
        (&[MONTHLY, "args: [new]", "args: [new], timeout: 2h"], 0),
        (&[MONTHLY, "suspend: true", ""], 0),
        (&[MONTHLY, "", "args: [new]"], 1),
        (&["", "suspend: true, args: [new]", ""], 1),
        (&["", "suspend: true, args: [new]", "args: [new]"], 2),
        (&["", "env: {A: b}", ""], 3),
    ] {
        let mut world = World::new(revisions[0]);
        for fields in revisions {
            world.deploy(fields);
            world.work(3);
        }
        assert_eq!(world.attempts.len(), tasks, "{revisions:?}: {:?}", world.runs());
        assert!(!job_work::is_undecided(&world.state, world.state.app(&id()).expect("deployed")), "{revisions:?}");
        assert_eq!(world.state.placements_of(&id()).count(), 0);
    }
}

#[test]
fn a_stored_failed_run_after_a_removed_schedule_is_still_open() {
    let mut world = World::new("retries: 0, schedule: {cron: '0 0 1 * *'}");
    world.failing = Some(0);
    apply(&mut world.state, user_command(World::change("retries: 0")));
    let revision = RevisionNumber(2);
    let step = JobStep::RunRevision { shape: shape(revision, spec(&world.state, &id(), revision).expect("a Job")) };
    apply(&mut world.state, CommandV1::AdvanceJobs(AdvanceJobs { at: Timestamp(0), steps: vec![(id(), step)] }));
    world.work(5);
    world.failing = None;
    world.deploy("retries: 0, timeout: 2h");
    world.work(5);
    assert_eq!(world.attempts.len(), 2, "{:?}", world.runs());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    /// Also while runs are under way, or have failed.
    #[test]
    fn a_change_starts_the_run_that_its_effects_name(edits in prop::collection::vec((0..5_usize, 1..3_u8, 0..4_usize, any::<bool>()), 1..12)) {
        let mut world = World::new("suspend: true");
        for (kind, hours, rounds, fails) in edits {
            let fields = ["", "", "args: [b]", "suspend: true", "schedule: {cron: '@yearly'}"][kind];
            let before = world.state.clone();
            apply(&mut world.state, user_command(World::change(&format!("completions: 2, retries: 0, timeout: {hours}h, {fields}"))));
            let starts = admission::effects::of_app(&before, &world.state, &id()).contains(&api::v1::Effect::RunStarts { job: id() });
            world.failing = fails.then_some(1);
            world.settle();
            world.work(rounds);
            let newest = |state: &State| state.job(&id()).map_or(0, |job| job.newest);
            prop_assert_eq!(newest(&world.state) - newest(&before), u64::from(starts), "{:?}", world.runs());
        }
    }
}

#[test]
fn another_volume_of_the_same_name_is_new_work() {
    use state::command::{DeleteObject, PutVolume};
    const MOUNT: &str = "volume: {to: notes, paths: {data: /data}}";
    let volume = || "notes".parse().expect("a name");
    let put = || PutVolume { id: volume(), metadata: Default::default(), max_bytes: 1 << 20, provider: None, expected_version: None };
    let mut world = World::new("suspend: true");
    world.request(Change::PutVolume(put()));
    for (timeout, is_recreated, attempts) in [("1h", false, 1), ("2h", false, 1), ("3h", true, 2), ("4h", false, 2)] {
        if is_recreated {
            world.request(Change::DeleteVolume(DeleteObject { id: volume(), expected_version: None }));
            world.request(Change::PutVolume(put()));
        }
        world.deploy(&format!("{MOUNT}, timeout: {timeout}"));
        world.work(2);
        assert_eq!(world.attempts.len(), attempts, "{timeout}: {:?}", world.runs());
    }
}
