//! Reports to the supervisor which artifacts need their code on this node, because it removes other code. The list has
//! everything that is assigned and everything that still drains. Sites are removed here, by the same list.

use tokio::sync::watch;

use crate::{
    assignment::state::AgentStatus, limits::NEEDED_CODE_INTERVAL_MIN, programs::site_files::SiteFiles, supervisor_link::SupervisorLink,
};

/// Reports the needed code to the supervisor after each change, until the agent ends. Before the first assignment it
/// reports nothing, because the list is unknown.
pub async fn report_changes(mut status: watch::Receiver<AgentStatus>, supervisor: SupervisorLink, sites: SiteFiles) {
    let mut reported = None;
    loop {
        let state = status.borrow_and_update().assignment.clone();
        let needed = state.needed_artifacts();
        if state.is_assigned() && reported != Some(needed.version()) {
            supervisor.report_needed_code(needed.keys().copied().collect()).await;
            let earlier = state.apps().values().flat_map(|part| &part.programs).flat_map(|program| &program.earlier);
            let (sites, kept) = (sites.clone(), needed.keys().chain(earlier).copied().collect());
            let _ = tokio::task::spawn_blocking(move || sites.remove_unused(&kept)).await;
            reported = Some(needed.version());
            tokio::time::sleep(NEEDED_CODE_INTERVAL_MIN).await;
        }
        if status.changed().await.is_err() {
            return;
        }
    }
}
