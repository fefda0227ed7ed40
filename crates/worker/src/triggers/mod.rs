//! Work that no request starts: messages of Queues, cron calls, and tasks of Jobs.
//!
//! This file runs a consumer for each component with `triggers.messages` that has ready instances on this node.

pub(crate) mod consumer;
pub(crate) mod cron_calls;
pub(crate) mod tasks;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use api::node::AssignedProgram;
use gateway::BackendService;
use model::id::AppId;
use tokio::{sync::watch, task::JoinSet, time::sleep};
use tokio_util::sync::CancellationToken;

use crate::{
    assignment::{
        next_step::PlacementState,
        state::{AgentStatus, AssignmentState, ProgramKey},
    },
    limits::{GIVE_BACK_MAX, TRIGGERS_PAUSE, WORKER_DRAIN_MAX},
    programs::{engine::Engine, health::upstream_poll},
    supervisor_link::SupervisorLink,
    triggers::consumer::{Capacity, ConsumerContext, IdleCheck},
};

/// Consumes until the node is about to stop or the worker drains, and then finishes the running messages within the drain timeout. The returned token
/// is cancelled after that.
pub fn spawn<S: BackendService, E: Engine>(
    status: watch::Receiver<AgentStatus>,
    is_duplicate: watch::Receiver<bool>,
    context: Arc<ConsumerContext<S, E>>,
    (supervisor, stop): (SupervisorLink, CancellationToken),
    tasks: &mut JoinSet<()>,
) -> CancellationToken {
    let ended = CancellationToken::new();
    let running = ended.clone().drop_guard();
    tasks.spawn(async move {
        let mut consumers = JoinSet::new();
        tokio::select! {
            () = follow_unless_duplicate(status, is_duplicate, &context, &mut consumers) => {}
            () = context.pulls.watch() => {}
            () = supervisor.wait_for_stop() => {}
            () = stop.cancelled() => {}
        }
        let drain_timeout = async {
            stop.cancelled().await;
            sleep(WORKER_DRAIN_MAX).await;
            context.abort.cancel();
            sleep(GIVE_BACK_MAX).await;
        };
        tokio::select! {
            () = async { while consumers.join_next().await.is_some() {} } => {}
            () = drain_timeout => tracing::warn!(consumers = consumers.len(), "messages were not acknowledged, and will be delivered again"),
        }
        drop((consumers, running));
        // The worker treats an earlier end of a task as a failure.
        stop.cancelled().await;
    });
    ended
}

/// As [`follow`], but takes no messages while the servers refuse this worker as a copy of another machine.
async fn follow_unless_duplicate<S: BackendService, E: Engine>(
    status: watch::Receiver<AgentStatus>,
    mut is_duplicate: watch::Receiver<bool>,
    context: &Arc<ConsumerContext<S, E>>,
    consumers: &mut JoinSet<()>,
) {
    while is_duplicate.wait_for(|is_duplicate| !is_duplicate).await.is_ok() {
        tokio::select! {
            () = follow(status.clone(), context, consumers) => return,
            true = async { is_duplicate.wait_for(|is_duplicate| *is_duplicate).await.is_ok() } => {}
        }
    }
}

/// Ends with the agent. When it ends or is dropped, the consumers take no more messages.
async fn follow<S: BackendService, E: Engine>(
    mut status: watch::Receiver<AgentStatus>,
    context: &Arc<ConsumerContext<S, E>>,
    consumers: &mut JoinSet<()>,
) {
    // A consumer finishes its messages and ends when its sender is dropped.
    let mut capacities: BTreeMap<ProgramKey, watch::Sender<Capacity>> = BTreeMap::new();
    let mut assignment = AssignmentState::default();
    status.mark_changed();
    while status.changed().await.is_ok() {
        let earlier = std::mem::replace(&mut assignment, status.borrow_and_update().assignment.clone());
        let changed = assignment.apps_changed_since(&earlier);
        let wanted = consuming_programs(&assignment, &changed);
        for key in consuming_programs(&earlier, &changed).keys().filter(|key| !wanted.contains_key(key)) {
            capacities.remove(key);
        }
        for (key, (program, mut capacity)) in wanted {
            let sender = capacities.entry(key).or_insert_with(|| {
                let (sender, receiver) = watch::channel(capacity.clone());
                consumers.spawn(consumer::run(context.clone(), program.clone(), receiver));
                sender
            });
            sender.send_if_modified(|known| {
                capacity.idle_check = capacity.idle_check.take().or_else(|| known.idle_check.clone().map(IdleCheck::woken));
                std::mem::replace(known, capacity) != *known
            });
        }
        while consumers.try_join_next().is_some() {}
        sleep(TRIGGERS_PAUSE).await;
    }
}

/// The programs of serving revisions of `apps` that take messages here.
fn consuming_programs<'a>(
    state: &'a AssignmentState,
    apps: &BTreeSet<AppId>,
) -> BTreeMap<ProgramKey, (&'a Arc<AssignedProgram>, Capacity)> {
    let parts = apps.iter().filter_map(|app| state.apps().get(app));
    let serving = parts.flat_map(|app| app.programs.iter().filter(|program| app.serving == Some(program.revision)));
    let with_capacity = serving.filter_map(|program| {
        let slots = program.trigger.as_ref()?.max_in_flight.min(program.resources.max_in_flight) as usize;
        let key = ProgramKey::of(program);
        let placements = state.placements_of_program(&key).into_iter().filter_map(|id| state.placements().get(&id));
        let mut ready = placements.filter(|local| local.state == PlacementState::Ready);
        let ordinal = ready.next()?.ordinal;
        // An upstream stays ready without a target, and its messages would use up their attempts.
        let check = program.upstream.is_some().then(upstream_poll).or_else(|| Some(program.idle_health.as_ref()?.http.clone()));
        let idle_check = check.map(|check| IdleCheck::new(check, ordinal));
        Some((key, (program, Capacity { slots: (1 + ready.count()) * slots, idle_check })))
    });
    with_capacity.collect()
}
