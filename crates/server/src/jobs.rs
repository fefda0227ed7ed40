//! Runs Jobs, on the leader. `control::jobs` decides; this asks each worker with tasks again and again, and writes the steps. Workers
//! keep what they have done, so a new leader only has to ask.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use api::pace::Pace;
use api::tasks::{TaskOrder, TaskReport};
use control::jobs::{self, Decision, Planner, WorkerTasks, Workers};
use control::views::liveness::pace_of;
use model::{id::NodeId, job::task_component};
use state::{
    Applied, Command, State,
    command::{AdvanceJobs, CommandV1},
};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep},
};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    clock,
    context::ServerContext,
    leading::while_deciding,
    limits::{CRON_IDLE_EVERY, JOB_PAUSE, JOB_PROGRESS_EVERY, JOB_STEPS_MAX},
    streams::app_scan_pause,
    workers::worker_client::WorkerNode,
};

/// The questions to one worker; they end when this is dropped.
struct Conversation {
    order: watch::Sender<TaskOrder>,
    heard: watch::Receiver<Heard>,
    _task: AbortOnDropHandle<()>,
}

#[derive(Debug, Default)]
struct Heard {
    report: Option<TaskReport>,
    silent_since: Option<Instant>,
}

/// Runs until the process stops.
pub(crate) async fn run(context: Arc<ServerContext>) {
    while_deciding(&context.replica, || lead(&context)).await;
}

async fn lead(context: &Arc<ServerContext>) {
    let mut applied = context.replica.consensus.applied_index();
    let (mut planner, mut conversations, answered) = (Planner::default(), BTreeMap::new(), Arc::new(Notify::new()));
    let mut progress_due = Instant::now();
    loop {
        applied.mark_unchanged();
        let (state, begin) = (context.state(), Instant::now());
        give_orders(context, &state, &mut conversations, &answered);
        let decision = planner.decide(&state, &workers(context, &state, &conversations), clock::now());
        // The clock may be set while it sleeps.
        let mut wait = decision.next.map_or(CRON_IDLE_EVERY, |next| Duration::from_millis(next.millis_since(clock::now())));
        if decision.is_urgent() || !decision.steps.is_empty() && progress_due <= Instant::now() {
            progress_due = Instant::now() + JOB_PROGRESS_EVERY;
            write(context, &state, decision).await;
            continue;
        } else if !decision.steps.is_empty() {
            wait = wait.min(progress_due.saturating_duration_since(Instant::now()));
        }
        let pause = if pace_of(&state) == Pace::Slow { app_scan_pause(begin.elapsed()) } else { Duration::ZERO };
        drop(state);
        let changed = async {
            if !pause.is_zero() {
                sleep(pause).await;
            }
            applied.changed().await
        };
        tokio::select! {
            Ok(()) = changed => {}
            () = answered.notified() => {}
            () = sleep(wait.min(CRON_IDLE_EVERY)) => {}
        }
    }
}

fn give_orders(context: &Arc<ServerContext>, state: &State, conversations: &mut BTreeMap<NodeId, Conversation>, answered: &Arc<Notify>) {
    let mut orders = jobs::orders(state, clock::now());
    hold_for_databases(context, state, &mut orders);
    conversations.retain(|node, _| orders.contains_key(node));
    for (node, order) in orders {
        let conversation = conversations.entry(node).or_insert_with(|| {
            let ((order, orders), (hears, heard)) = (watch::channel(order.clone()), watch::channel(Heard::default()));
            let task = tokio::spawn(ask(context.clone(), node, orders, hears, answered.clone()));
            Conversation { order, heard, _task: AbortOnDropHandle::new(task) }
        });
        conversation.order.send_if_modified(|known| {
            known.index = order.index;
            std::mem::replace(known, order) != *known
        });
    }
}

/// An attempt that starts while its database is away would fail, and may be the only one. A drill never gets its databases.
fn hold_for_databases(context: &ServerContext, state: &State, orders: &mut BTreeMap<NodeId, TaskOrder>) {
    let mut known = BTreeMap::new();
    for slot in orders.values_mut().flat_map(|order| &mut order.slots).filter(|_| !state.is_drill()) {
        let failure = || {
            let revision = state.job(&slot.job)?.run(slot.run)?.revision;
            context.stores.member.linked_failure(&slot.job.component(task_component()), revision).map(|error| error.to_string())
        };
        slot.held_for = known.entry((slot.job.clone(), slot.run)).or_insert_with(failure).clone();
    }
}

fn workers(context: &ServerContext, state: &State, conversations: &BTreeMap<NodeId, Conversation>) -> Workers {
    let tasks = |heard: &Heard| WorkerTasks {
        report: heard.report.clone(),
        silent_millis: heard.silent_since.map(|since| u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX)),
    };
    let nodes: BTreeMap<_, _> = conversations.iter().map(|(node, conversation)| (*node, tasks(&conversation.heard.borrow()))).collect();
    let mass_silence = nodes.values().any(|worker| worker.silent_millis.is_some()) && context.live.observed(state).mass_silence;
    Workers { nodes, mass_silence }
}

/// A new order replaces the open question.
async fn ask(
    context: Arc<ServerContext>,
    node: NodeId,
    mut orders: watch::Receiver<TaskOrder>,
    hears: watch::Sender<Heard>,
    answered: Arc<Notify>,
) {
    let worker = WorkerNode { id: node, name: context.peers.name(node.0) };
    let (mut seen, mut answered_at) = (None, Instant::now());
    loop {
        let order = TaskOrder { seen, ..orders.borrow_and_update().clone() };
        // Orders that change all the time must not keep every question from its end.
        let is_fresh = answered_at.elapsed() < JOB_PROGRESS_EVERY;
        let answer = tokio::select! {
            answer = context.worker_client.order_tasks(&worker, &order) => answer.ok(),
            Ok(()) = orders.changed(), if is_fresh => continue,
        };
        seen = answer.as_ref().map(|report| report.tag);
        match answer {
            Some(report) => {
                answered_at = Instant::now();
                hears.send_replace(Heard { report: Some(report), silent_since: None });
            }
            None => hears.send_modify(|heard| heard.silent_since = Some(answered_at)),
        }
        answered.notify_one();
        if seen.is_none() {
            sleep(JOB_PAUSE).await;
        }
    }
}

/// Pauses if nothing came of it, which an immediate retry would meet again.
async fn write(context: &ServerContext, before: &State, Decision { mut steps, .. }: Decision) {
    steps.truncate(JOB_STEPS_MAX);
    let command = Command::V1(CommandV1::AdvanceJobs(AdvanceJobs { at: clock::now(), steps }));
    match context.replica.consensus.propose_batch(vec![command]).await.as_deref() {
        Ok([(_, Ok(Applied::JobsAdvanced { done: 1.. }))]) => context.metrics.count_runs(before, &context.state()),
        _ => sleep(JOB_PAUSE).await,
    }
}
