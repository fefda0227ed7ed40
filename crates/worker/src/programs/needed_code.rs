//! Reports to the supervisor which artifacts need their code on this node, because it removes other code. The list has
//! everything that is assigned and everything that still drains. Sites are removed here, by the same list.

use std::collections::BTreeSet;

use model::id::Digest;
use tokio::sync::watch;

use crate::{
    assignment::state::{AgentStatus, AssignmentState},
    limits::NEEDED_CODE_INTERVAL_MIN,
    programs::site_files::SiteFiles,
    supervisor_link::SupervisorLink,
};

/// Reports the needed code to the supervisor after each change, until the agent ends. Before the first assignment it
/// reports nothing, because the list is unknown.
pub async fn report_changes(mut status: watch::Receiver<AgentStatus>, supervisor: SupervisorLink, sites: SiteFiles) {
    let mut reported: Option<BTreeSet<Digest>> = None;
    loop {
        let state = status.borrow_and_update().assignment.clone();
        if let Some(needed) = needed(&state).filter(|needed| reported.as_ref() != Some(needed)) {
            supervisor.report_needed_code(needed.iter().copied().collect()).await;
            let earlier = state.apps().values().flat_map(|part| &part.programs).flat_map(|program| &program.earlier);
            let (sites, kept) = (sites.clone(), needed.iter().chain(earlier).copied().collect());
            let _ = tokio::task::spawn_blocking(move || sites.remove_unused(&kept)).await;
            reported = Some(needed);
            tokio::time::sleep(NEEDED_CODE_INTERVAL_MIN).await;
        }
        if status.changed().await.is_err() {
            return;
        }
    }
}

fn needed(state: &AssignmentState) -> Option<BTreeSet<Digest>> {
    let programs = state.apps().values().flat_map(|part| &part.programs).map(|program| program.digest);
    let placed = state.placements().values().map(|local| local.digest);
    state.is_assigned().then(|| programs.chain(placed).chain(state.digests_to_precompile()).collect())
}

#[cfg(test)]
mod tests {
    use api::node::Wanted;

    use super::*;
    use crate::fixtures::{assignment, place};

    #[test]
    fn needs_code_of_assigned_and_draining_placements() {
        let mut state = AssignmentState::default();
        assert_eq!(needed(&state), None);
        state.accept(assignment(1, vec![place("hello/web", 1, 1, Wanted::Run), place("other/web", 1, 2, Wanted::Stop)]).into()).unwrap();
        assert_eq!(needed(&state).unwrap().len(), 2);
        state.accept(assignment(2, vec![]).into()).unwrap();
        assert_eq!(needed(&state).unwrap().len(), 2, "they have not stopped yet");
        [1, 2]
            .into_iter()
            .for_each(|id| state.set_state(model::id::PlacementId(id), crate::assignment::next_step::PlacementState::Stopped));
        state.accept(assignment(3, vec![]).into()).unwrap();
        assert_eq!(needed(&state), Some(BTreeSet::new()));
    }
}
