//! A worker without ingress learns of the target of a link together with its caller, but in two streams. The assignment waits for the
//! endpoints, so that the first call of a new instance finds its target.

use std::collections::BTreeSet;

use api::node::AssignmentPart;
use model::id::AppId;
use tokio::{sync::watch, time::timeout};

use crate::{assignment::endpoints::Endpoints, limits::LINK_TARGETS_WAIT_MAX};

pub(super) async fn wait_for_endpoints(part: &AssignmentPart, mut endpoints: watch::Receiver<Endpoints>) {
    let targets = served_targets(part);
    if targets.is_empty() {
        return;
    }
    let is_complete = |endpoints: &Endpoints| match endpoints {
        Endpoints::Known(table) => targets.iter().all(|app| table.has_app(app)),
        Endpoints::Pending => false,
    };
    if timeout(LINK_TARGETS_WAIT_MAX, endpoints.wait_for(is_complete)).await.is_err() {
        tracing::warn!(waited.ms = LINK_TARGETS_WAIT_MAX.as_millis(), "the endpoints of a linked app are late; applying the assignment");
    }
}

/// The apps of `part` that serve, and that a program of `part` calls.
fn served_targets(part: &AssignmentPart) -> Vec<&AppId> {
    let programs = part.apps.iter().flat_map(|app| &app.programs);
    let called: BTreeSet<&AppId> = programs.flat_map(|program| program.links.values()).map(|component| &component.app).collect();
    part.apps.iter().filter(|app| app.serving.is_some() && called.contains(&app.app)).map(|app| &app.app).collect()
}
