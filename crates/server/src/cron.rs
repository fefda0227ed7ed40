//! Runs cron triggers, on the leader. `control::cron` decides; a worker makes each call and keeps its result, so that a new leader
//! asks for that instead of calling again.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use api::mesh::{CronCall, CronFailure, CronProgress};
use control::cron::{self, Planner};
use model::{
    cron::TimerId,
    id::{Index, NodeId},
};
use state::{
    Applied, Command,
    command::{AdvanceTimer, CommandV1, TimerStep},
    record::{CronRun, RunPhase},
};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::{
    clock,
    context::ServerContext,
    leading::while_deciding,
    limits::{CRON_BATCH_MAX, CRON_IDLE_EVERY, CRON_PAUSE, CRON_SILENCE_MAX},
    streams::app_scan_pause,
    workers::worker_client::WorkerNode,
};

/// A run and one of its attempts.
type Attempt = (Index, u32);

/// Runs until the process stops.
pub(crate) async fn run(context: Arc<ServerContext>) {
    while_deciding(&context.replica, || lead(&context)).await;
}

async fn lead(context: &Arc<ServerContext>) {
    let mut applied = context.replica.consensus.applied_index();
    let (mut planner, mut calls, mut followed) = (Planner::default(), JoinSet::new(), BTreeSet::<Attempt>::new());
    loop {
        applied.mark_unchanged();
        let begin = Instant::now();
        let mut decision = planner.decide(&context.state(), &context.live.unfit_nodes(), clock::now());
        let pause = CRON_PAUSE.max(app_scan_pause(begin.elapsed()));
        decision.steps.truncate(CRON_BATCH_MAX);
        let done = write(context, decision.steps).await;
        let begun = |step: &AdvanceTimer| if let TimerStep::Begin { run, attempt, .. } = step.step { Some((run, attempt)) } else { None };
        let begun: BTreeSet<Attempt> = done.iter().filter_map(begun).collect();
        for (id, run) in context.state().timers().filter_map(|(id, timer)| Some((id, timer.open_run()?))) {
            let attempt = (run.id, run.attempt);
            if let RunPhase::Running(node) = run.phase
                && followed.insert(attempt)
            {
                calls.spawn(follow(context.clone(), id.clone(), run.clone(), node, begun.contains(&attempt)));
            }
        }
        if !done.is_empty() {
            continue;
        }
        // The clock may be set while it sleeps.
        let wait =
            decision.next.map_or(CRON_IDLE_EVERY, |next| Duration::from_millis(next.millis_since(clock::now())).min(CRON_IDLE_EVERY));
        tokio::select! {
            Some(ended) = calls.join_next() => drop(followed.remove(&ended.expect("a call neither panics nor is aborted"))),
            Ok(()) = async { sleep(pause).await; applied.changed().await } => {}
            () = sleep(wait) => {}
        }
    }
}

/// Returns the steps that had an effect. Pauses after a failure, which an immediate retry would meet again.
async fn write(context: &ServerContext, steps: Vec<AdvanceTimer>) -> Vec<AdvanceTimer> {
    if steps.is_empty() {
        return steps;
    }
    let commands = steps.iter().cloned().map(CommandV1::AdvanceTimer).map(Command::V1).collect();
    let Ok(answers) = context.replica.consensus.propose_batch(commands).await else {
        sleep(CRON_IDLE_EVERY).await;
        return Vec::new();
    };
    let done = steps.into_iter().zip(answers).filter(|(_, (_, answer))| matches!(answer, Ok(Applied::TimerAdvanced { is_done: true })));
    done.map(|(step, _)| step).inspect(|step| context.metrics.count_timer_step(&step.step)).collect()
}

/// Asks `node` until the attempt has a result, and writes it. Only the first question of the leader that began it starts the call.
async fn follow(context: Arc<ServerContext>, id: TimerId, run: CronRun, node: NodeId, start: bool) -> Attempt {
    let revision = context.state().app(&id.component.app).and_then(|app| app.routed_revision());
    let worker = WorkerNode { id: node, name: context.peers.name(node.0) };
    let (component, path) = (id.component.clone(), id.path.clone());
    let mut call = CronCall { component, path, revision, run: run.id, attempt: run.attempt, time: run.time.into(), start };
    let mut heard_at = Instant::now();
    let failure = loop {
        let answer = context.worker_client.call_cron(&worker, &call).await;
        call.start = false;
        match answer {
            Ok(CronProgress::Running) => heard_at = Instant::now(),
            Ok(CronProgress::Ended { failure }) => break failure,
            Err(_) if heard_at.elapsed() < CRON_SILENCE_MAX => sleep(CRON_PAUSE).await,
            Err(_) => break Some(CronFailure::lost(&format!("node {} does not answer", worker.name))),
        }
    };
    let step = cron::end(&context.state(), &id, &run, failure, clock::now());
    write(&context, vec![step]).await;
    (run.id, run.attempt)
}
