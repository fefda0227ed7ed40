//! Decides whether a program that did not start is started again. See docs/design/lifecycle.md.

use model::{id::Name, start::StartRetries};
use state::{AppRecord, Placement, Revision, State};

use crate::observed_state::ObservedState;

/// How a worker repeats the start check of `component` in `revision`. `on_node` has the instances of the app on that worker.
pub fn on_worker(app: &AppRecord, revision: &Revision, component: &Name, on_node: &[&Placement]) -> StartRetries {
    let is_successor =
        |one: &&Placement| one.should_run() && one.revision > revision.number && one.instance.component.component == *component;
    if on_node.iter().any(is_successor) {
        // Another attempt could take a lock that the later revision needs.
        StartRetries::Paused
    } else if app.serving == Some(revision.number) {
        // No other revision could serve, and a migration may still be running.
        StartRetries::Unlimited
    } else {
        StartRetries::Limited
    }
}

/// Whether the scheduler leaves `placement` failed: it cannot start, and another revision was deployed before its revision had ever served.
/// Its startup work, such as a migration, would interfere with that revision.
pub(crate) fn is_abandoned(state: &State, observed: &ObservedState, placement: &Placement) -> bool {
    let revision = state.revision(&placement.instance.component.app, placement.revision);
    observed.phase(placement).is_start_failure() && revision.is_some_and(|revision| revision.unserved.is_some())
}
