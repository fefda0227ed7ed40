//! The slots of Jobs that the leader has given to this node: takes its orders, and reports. Each binding runs once and its result is
//! kept, whichever leader asks and how often.

mod runner;
mod slot;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash, Hasher},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use api::tasks::{SlotKey, SlotMode, SlotOrder, SlotReport, TASKS_PATH, TaskOrder, TaskReport};
use axum::{
    Json, Router,
    extract::{DefaultBodyLimit, State},
    routing::post,
};
use model::id::{Index, PlacementId};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub use self::runner::{ProgramRunner, TaskRunner};
use self::slot::SlotContext;
use crate::{
    assignment::{busy_instances::BusyInstances, state::AgentStatus},
    limits::{CRON_LINGER, TASK_ANSWER_WAIT, TASK_ORDER_BYTES_MAX, WORKER_DRAIN_MAX},
};

pub struct Tasks<R> {
    context: Arc<SlotContext<R>>,
    busy: BusyInstances,
    process: u64,
    slots: Mutex<Slots>,
    /// Sent when a slot has ended.
    ended: watch::Sender<()>,
    running: TaskTracker,
}

#[derive(Default)]
struct Slots {
    /// Of the newest order.
    index: Index,
    /// A slot is cut when its sender is dropped.
    by_key: BTreeMap<SlotKey, (watch::Sender<SlotMode>, watch::Receiver<SlotReport>)>,
}

impl<R: TaskRunner> Tasks<R> {
    /// No task starts after `stopping`.
    pub fn new(runner: Arc<R>, status: watch::Receiver<AgentStatus>, busy: BusyInstances, stopping: CancellationToken) -> Arc<Self> {
        let context = Arc::new(SlotContext { runner, status, ordered_at: watch::Sender::new(Instant::now()), stopping });
        let process = u64::from_le_bytes(transport::random());
        Arc::new(Self { context, busy, process, slots: Mutex::default(), ended: watch::Sender::new(()), running: TaskTracker::new() })
    }

    /// The route for control planes.
    pub fn router(self: &Arc<Self>) -> Router {
        let answer = async |State(tasks): State<Arc<Self>>, Json(order)| Json(tasks.answer(order).await);
        Router::new().route(TASKS_PATH, post(answer)).layer(DefaultBodyLimit::max(TASK_ORDER_BYTES_MAX)).with_state(self.clone())
    }

    /// Waits for the tasks that are under way when the worker stops, and a moment for the leader to hear of their end.
    pub async fn finish(&self) {
        self.context.stopping.cancel();
        self.running.close();
        let _ = timeout(WORKER_DRAIN_MAX, self.running.wait()).await;
        if !self.slots().by_key.is_empty() {
            sleep(CRON_LINGER).await;
        }
    }

    async fn answer(&self, order: TaskOrder) -> TaskReport {
        let (mut ended, mut status) = (self.ended.subscribe(), self.context.status.clone());
        self.accept(&order);
        let news = async {
            while Some(self.report(&order.instances).tag) == order.seen {
                tokio::select! {
                    _ = ended.changed() => {}
                    Ok(()) = status.changed() => {}
                }
            }
        };
        let _ = timeout(TASK_ANSWER_WAIT, news).await;
        self.report(&order.instances)
    }

    fn accept(&self, order: &TaskOrder) {
        let mut slots = self.slots();
        if order.index < slots.index {
            return;
        }
        slots.index = order.index;
        self.context.ordered_at.send_replace(Instant::now());
        let named: BTreeSet<SlotKey> = order.slots.iter().map(|slot| slot.key).collect();
        slots.by_key.retain(|key, _| named.contains(key));
        for of_run in order.slots.chunk_by(|one, other| (&one.job, one.run) == (&other.job, other.run)) {
            for slot in of_run.iter().filter(|slot| slot.process == self.process) {
                let start = || self.start(SlotOrder { args: of_run[0].args.clone(), ..slot.clone() });
                slots
                    .by_key
                    .entry(slot.key)
                    .or_insert_with(start)
                    .0
                    .send_if_modified(|mode| std::mem::replace(mode, slot.mode) != slot.mode);
            }
        }
    }

    fn start(&self, order: SlotOrder) -> (watch::Sender<SlotMode>, watch::Receiver<SlotReport>) {
        let (mode, modes) = watch::channel(order.mode);
        let (reports, report) =
            watch::channel(SlotReport { key: order.key, progress: order.progress, failure: None, has_ended: false, was_cut: false });
        let (context, ended, busy) = (self.context.clone(), self.ended.clone(), self.busy.hold(order.key.placement));
        self.running.spawn(async move {
            let was_cut = context.run(&order, modes, &reports).await;
            reports.send_modify(|report| (report.has_ended, report.was_cut) = (true, was_cut));
            drop(busy);
            ended.send_replace(());
        });
        (mode, report)
    }

    fn report(&self, instances: &[PlacementId]) -> TaskReport {
        let ready: Vec<PlacementId> = instances.iter().copied().filter(|placement| self.context.instance(*placement).is_some()).collect();
        let slots: Vec<SlotReport> = self.slots().by_key.values().map(|(_, report)| report.borrow().clone()).collect();
        let mut tag = DefaultHasher::new();
        (self.process, &ready).hash(&mut tag);
        slots.iter().filter(|slot| slot.has_ended).for_each(|slot| slot.key.hash(&mut tag));
        TaskReport { process: self.process, tag: tag.finish(), ready, slots }
    }

    fn slots(&self) -> MutexGuard<'_, Slots> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
