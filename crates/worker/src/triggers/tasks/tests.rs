//! Orders against a stub that runs tasks in virtual time.

use std::time::Duration;

use api::{
    node::Wanted,
    tasks::{SlotMode, SlotProgress},
};
use model::{id::Timestamp, job::SlotTasks};
use runtime::Task;

use super::*;
use crate::{
    assignment::{
        next_step::PlacementState,
        state::{AssignmentState, ProgramKey},
    },
    fixtures::{assignment, place},
    programs::engine::TaskOutcome,
};

const PLACEMENT: PlacementId = PlacementId(1);

/// A task takes a second; that with the index 2 fails. Keeps the id of each attempt with the second of its start.
struct Stub(Instant, Mutex<Vec<String>>);

impl TaskRunner for Stub {
    async fn run_task(self: &Arc<Self>, _: &ProgramKey, task: Task) -> TaskOutcome {
        self.1.lock().push(format!("{} at {}", task.id, self.0.elapsed().as_secs()));
        sleep(Duration::from_secs(1)).await;
        TaskOutcome::Exited(if task.id.starts_with("7.2.") { 3 } else { 0 })
    }

    /// A database is away in the second minute.
    fn outage_since(&self, _: &model::id::ComponentId, since: Instant) -> Option<String> {
        ((since - self.0).as_secs() / 60 == 1).then(|| "away".to_owned())
    }

    fn log(&self, _: api::v1::LogLine) {}

    fn has_log_room(&self, _: &model::id::ComponentId) -> bool {
        true
    }
}

struct Node {
    tasks: Arc<Tasks<Stub>>,
    status: watch::Sender<AgentStatus>,
}

impl Node {
    fn new() -> Self {
        let mut state = AssignmentState::default();
        state.accept(assignment(1, vec![place("report/task", 1, PLACEMENT.0, Wanted::Run)]).into()).expect("the first one");
        state.set_state(PLACEMENT, PlacementState::Ready);
        let status = watch::Sender::new(AgentStatus { assignment: state, ..AgentStatus::default() });
        let stub = Arc::new(Stub(Instant::now(), Mutex::default()));
        Self { tasks: Tasks::new(stub, status.subscribe(), BusyInstances::default(), CancellationToken::new()), status }
    }

    /// The slot of the even or the odd tasks.
    fn order(&self, index: u64, first: u32, mode: SlotMode) -> TaskOrder {
        let slot = SlotOrder {
            key: SlotKey { placement: PLACEMENT, binding: Index(5) },
            process: self.tasks.process,
            job: "report".parse().expect("a name"),
            run: 7,
            scheduled_at: Timestamp(0).into(),
            args: None,
            tasks: SlotTasks { first, step: 2, end: 100 },
            progress: SlotProgress::default(),
            retries: 2,
            mode,
            is_attached: false,
            held_for: None,
        };
        TaskOrder { index: Index(index), seen: None, slots: vec![slot], instances: vec![PLACEMENT] }
    }

    /// Repeats `order` as a leader does, until its slot has ended.
    async fn until_ended(&self, mut order: TaskOrder) -> SlotReport {
        loop {
            let mut report = self.tasks.answer(order.clone()).await;
            order.seen = Some(report.tag);
            if let Some(slot) = report.slots.pop().filter(|slot| slot.has_ended) {
                return slot;
            }
        }
    }

    fn attempts(&self) -> Vec<String> {
        self.tasks.context.runner.1.lock().clone()
    }
}

#[tokio::test(start_paused = true)]
async fn retries_with_growing_pauses_and_keeps_the_result() {
    let node = Node::new();
    let slot = node.until_ended(node.order(5, 0, SlotMode::Run)).await;
    assert_eq!(
        (slot.progress, slot.failure.as_ref().and_then(|failure| failure.exit_code)),
        (SlotProgress { done: 1, failures: 3 }, Some(3))
    );
    assert_eq!(node.until_ended(node.order(9, 0, SlotMode::Run)).await, slot);
    assert_eq!(node.attempts(), ["7.0.1 at 0", "7.2.1 at 1", "7.2.2 at 3", "7.2.3 at 6"]);
}

#[tokio::test(start_paused = true)]
async fn starts_no_task_without_a_recent_order_or_for_another_process() {
    let node = Node::new();
    let mut foreign = node.order(5, 1, SlotMode::Run);
    foreign.slots[0].process ^= 1;
    assert_eq!(node.tasks.answer(foreign).await.slots, []);
    node.tasks.answer(node.order(6, 1, SlotMode::Run)).await;
    sleep(Duration::from_secs(60)).await;
    node.tasks.answer(TaskOrder { index: Index(5), ..TaskOrder::default() }).await;
    sleep(Duration::from_secs(60)).await;
    assert_eq!(node.attempts().len(), 5);
    assert_eq!(node.until_ended(node.order(6, 1, SlotMode::Run)).await.progress.done, 50);
}

#[tokio::test(start_paused = true)]
async fn a_drain_waits_for_the_attempt_and_an_order_cuts_it() {
    for (mode, expected) in [(SlotMode::Run, (1, false)), (SlotMode::Finish, (1, false)), (SlotMode::Cut, (0, true))] {
        let node = Node::new();
        node.tasks.answer(node.order(5, 1, SlotMode::Run)).await;
        sleep(Duration::from_millis(500)).await;
        if mode == SlotMode::Run {
            node.status.send_modify(|status| status.assignment.set_state(PLACEMENT, PlacementState::Draining));
        }
        assert_eq!(node.tasks.answer(node.order(6, 1, mode)).await.ready.is_empty(), mode == SlotMode::Run);
        node.tasks.busy.until_idle(PLACEMENT).await;
        let slot = node.tasks.report(&[]).slots.remove(0);
        assert_eq!(((slot.progress.done, slot.was_cut), slot.has_ended), (expected, true), "{mode:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_costs_no_retry_and_starts_no_task_twice_that_has_none() {
    for (retries, first_attempts) in [(0, 1), (1, 7)] {
        let node = Node::new();
        let mut order = node.order(1, 2, SlotMode::Run);
        (order.slots[0].retries, order.slots[0].held_for) = (retries, Some("away".to_owned()));
        assert!(timeout(Duration::from_secs(60), node.until_ended(order.clone())).await.is_err());
        order.slots[0].held_for = None;
        assert_eq!(node.until_ended(order).await.progress.failures, retries + 1);
        let started = node.tasks.context.runner.1.lock();
        assert_eq!((started[0].as_str(), started.iter().filter(|id| id.starts_with("7.2.1")).count()), ("7.2.1 at 60", first_attempts));
    }
}

#[tokio::test(start_paused = true)]
async fn a_slot_that_is_taken_away_finishes_only_an_attempt_without_retries() {
    for (retries, finishes) in [(0, true), (1, false)] {
        let (node, begin) = (Node::new(), Instant::now());
        let mut order = node.order(5, 1, SlotMode::Run);
        order.slots[0].retries = retries;
        node.tasks.answer(order).await;
        sleep(Duration::from_millis(500)).await;
        node.tasks.answer(TaskOrder { index: Index(6), ..TaskOrder::default() }).await;
        node.tasks.busy.until_idle(PLACEMENT).await;
        assert_eq!((begin.elapsed() >= Duration::from_secs(1), node.attempts().len()), (finishes, 1));
    }
}
