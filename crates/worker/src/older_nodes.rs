//! What a worker does for servers of older releases. See docs/design/mixed-versions.md.

pub(crate) mod endpoints;
mod journal;
pub(crate) mod pulls;

use model::start::StartRetries;

use crate::assignment::state::{AssignmentState, ProgramKey};

/// Servers of release 0.4 ask for a start check without saying how to repeat it.
pub(crate) fn start_retries(state: &AssignmentState, key: &ProgramKey) -> StartRetries {
    let programs = state.apps().get(&key.component.app).into_iter().flat_map(|app| &app.programs);
    let later = programs.filter(|other| other.component == key.component && other.revision > key.revision);
    if later.flat_map(|other| &other.placements).any(|placement| placement.wanted == api::node::Wanted::Run) {
        StartRetries::Paused
    } else if state.serving_ordinals(key).is_empty() {
        StartRetries::Limited
    } else {
        StartRetries::Unlimited
    }
}
