//! Runs a consumer for each component with `triggers.messages` that has ready instances on this node.

use std::{collections::BTreeMap, sync::Arc};

use api::node::AssignedProgram;
use gateway::BackendService;
use tokio::{sync::watch, task::JoinSet, time::sleep};

use crate::{
    assignment_state::{AgentStatus, AssignmentState, ProgramKey},
    consumer::{self, ConsumerContext},
    limits::TRIGGERS_PAUSE,
    next_step::PlacementState,
};

/// Ends with the agent.
pub async fn run<S: BackendService>(mut status: watch::Receiver<AgentStatus>, context: Arc<ConsumerContext<S>>) {
    // A consumer finishes its messages and ends when its sender is dropped.
    let mut capacities: BTreeMap<ProgramKey, watch::Sender<usize>> = BTreeMap::new();
    let mut consumers = JoinSet::new();
    while status.changed().await.is_ok() {
        let assignment = status.borrow_and_update().assignment.clone();
        let wanted = consuming_programs(&assignment);
        capacities.retain(|key, _| wanted.contains_key(key));
        for (key, (program, capacity)) in wanted {
            let sender = capacities.entry(key).or_insert_with(|| {
                let (sender, receiver) = watch::channel(capacity);
                consumers.spawn(consumer::run(context.clone(), program.clone(), receiver));
                sender
            });
            sender.send_if_modified(|known| std::mem::replace(known, capacity) != capacity);
        }
        while consumers.try_join_next().is_some() {}
        sleep(TRIGGERS_PAUSE).await;
    }
}

/// The programs of serving revisions that take messages here, each with how many at once.
fn consuming_programs(state: &AssignmentState) -> BTreeMap<ProgramKey, (&Arc<AssignedProgram>, usize)> {
    let serving = state.apps().values().flat_map(|app| app.programs.iter().filter(|program| app.serving == Some(program.revision)));
    let with_capacity = serving.filter_map(|program| {
        let slots = program.trigger.as_ref()?.max_in_flight.min(program.resources.max_in_flight) as usize;
        let key = ProgramKey::of(program);
        let placements = state.placements_of_program(&key).into_iter().filter_map(|id| state.placements().get(&id));
        let ready = placements.filter(|local| local.state == PlacementState::Ready).count();
        (ready > 0).then_some((key, (program, ready * slots)))
    });
    with_capacity.collect()
}
