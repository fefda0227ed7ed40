//! The slots of Jobs that the leader has given to this node: takes its orders, and reports. Each binding runs once and its result is
//! kept, whichever leader asks and how often.

mod output;
mod pipe;
mod runner;
mod slot;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

use antidote::Mutex;
use api::{
    tasks::{OUTPUT_PATH, OutputOrder, SlotKey, SlotOrder, SlotReport, TASKS_PATH, TaskOrder, TaskReport},
    v1::RunOutput,
};
use axum::{
    Json, Router,
    extract::{DefaultBodyLimit, State},
    routing::post,
};
use model::id::{AppId, Index, PlacementId};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub use self::runner::{ProgramRunner, TaskRunner};
use self::{
    pipe::Pipe,
    slot::{SlotContext, Steering},
};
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
    by_key: BTreeMap<SlotKey, Slot>,
    /// By Job and run.
    pipes: BTreeMap<(AppId, u64), Arc<Pipe>>,
}

/// It is cut when this is dropped.
struct Slot {
    steering: watch::Sender<Steering>,
    report: watch::Receiver<SlotReport>,
    pipe: Option<Arc<Pipe>>,
}

impl<R: TaskRunner> Tasks<R> {
    /// No task starts after `stopping`.
    pub fn new(runner: Arc<R>, status: watch::Receiver<AgentStatus>, busy: BusyInstances, stopping: CancellationToken) -> Arc<Self> {
        let context = Arc::new(SlotContext { runner, status, ordered_at: watch::Sender::new(Instant::now()), stopping });
        let process = u64::from_le_bytes(transport::random());
        Arc::new(Self { context, busy, process, slots: Mutex::default(), ended: watch::Sender::new(()), running: TaskTracker::new() })
    }

    /// The routes for control planes.
    pub fn router(self: &Arc<Self>) -> Router {
        let answer = async |State(tasks): State<Arc<Self>>, Json(order)| Json(tasks.answer(order).await);
        let output = async |State(tasks): State<Arc<Self>>, Json(order)| Json(tasks.output(order));
        Router::new()
            .route(TASKS_PATH, post(answer))
            .route(OUTPUT_PATH, post(output))
            .layer(DefaultBodyLimit::max(TASK_ORDER_BYTES_MAX))
            .with_state(self.clone())
    }

    /// Waits for the tasks that are under way when the worker stops, and a moment for the leader to hear of their end.
    pub async fn finish(&self) {
        self.context.stopping.cancel();
        self.running.close();
        let _ = timeout(WORKER_DRAIN_MAX, self.running.wait()).await;
        if !self.slots.lock().by_key.is_empty() {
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

    fn output(&self, OutputOrder { job, request, bytes }: OutputOrder) -> RunOutput {
        let pipe = self.slots.lock().pipes.get(&(job, request.run)).cloned();
        RunOutput { chunks: pipe.map(|pipe| pipe.read(&request.acknowledged, bytes)).unwrap_or_default() }
    }

    fn accept(&self, order: &TaskOrder) {
        let mut slots = self.slots.lock();
        if order.index < slots.index {
            return;
        }
        slots.index = order.index;
        self.context.ordered_at.send_replace(Instant::now());
        let named: BTreeSet<SlotKey> = order.slots.iter().map(|slot| slot.key).collect();
        slots.by_key.retain(|key, _| named.contains(key));
        let mut unread = std::mem::take(&mut slots.pipes);
        for of_run in order.slots.chunk_by(|one, other| (&one.job, one.run) == (&other.job, other.run)) {
            let run = (of_run[0].job.clone(), of_run[0].run);
            let pipe = of_run[0].is_attached.then(|| unread.remove(&run).unwrap_or_else(|| Arc::new(Pipe::new())));
            for slot in of_run.iter().filter(|slot| slot.process == self.process) {
                let start = || self.start(SlotOrder { args: of_run[0].args.clone(), ..slot.clone() }, pipe.clone());
                let steering = &slots.by_key.entry(slot.key).or_insert_with(start).steering;
                steering.send_if_modified(|known| std::mem::replace(known, Steering::of(slot)) != *known);
            }
            slots.pipes.extend(pipe.map(|pipe| (run, pipe)));
        }
        unread.values().for_each(|pipe| pipe.close());
    }

    fn start(&self, order: SlotOrder, pipe: Option<Arc<Pipe>>) -> Slot {
        let (steering, steered) = watch::channel(Steering::of(&order));
        let (reports, report) = watch::channel(SlotReport::new(order.key, order.progress));
        let (context, ended, busy) = (self.context.clone(), self.ended.clone(), self.busy.hold(order.key.placement));
        let slot = Slot { steering, report, pipe: pipe.clone() };
        self.running.spawn(async move {
            let was_cut = context.run(&order, steered, pipe.clone(), &reports).await;
            // So the reader of a run that has ended has all of its output.
            if let Some(pipe) = pipe {
                pipe.flush().await;
            }
            reports.send_modify(|report| (report.has_ended, report.was_cut) = (true, was_cut));
            drop(busy);
            ended.send_replace(());
        });
        slot
    }

    fn report(&self, instances: &[PlacementId]) -> TaskReport {
        let ready: Vec<PlacementId> = instances.iter().copied().filter(|placement| self.context.instance(*placement).is_some()).collect();
        let report = |slot: &Slot| {
            // In this order: a slot may end because its reader is dropped.
            let report = slot.report.borrow().clone();
            SlotReport { lost_output: slot.pipe.as_ref().and_then(|pipe| pipe.lost()), ..report }
        };
        let slots: Vec<SlotReport> = self.slots.lock().by_key.values().map(report).collect();
        let mut tag = DefaultHasher::new();
        (self.process, &ready).hash(&mut tag);
        slots.iter().filter(|slot| slot.has_ended).for_each(|slot| slot.key.hash(&mut tag));
        TaskReport { process: self.process, tag: tag.finish(), ready, slots }
    }
}
