//! Compares the middleware of an app's revisions, for the requests that outlast a switch.

use std::sync::Arc;

use model::{app::App, release::MiddlewareChanges};
use state::{AppRecord, Revision, State};

pub(super) fn of(state: &State, record: &AppRecord, parsed: impl Fn(&Revision) -> Option<Arc<App>>) -> MiddlewareChanges {
    let with_middleware = |number| parsed(state.revision(&record.id, number).filter(|revision| revision.frozen.has_middleware())?);
    let (serving, wanted) = (record.routed_revision().and_then(with_middleware), with_middleware(record.wanted));
    let mut changes = MiddlewareChanges::default();
    for revision in state.revisions(&record.id).filter(|_| serving.is_some() || wanted.is_some()) {
        let Some(other) = parsed(revision) else { continue };
        if serving.iter().chain(&wanted).any(|app| other.routes_bypassing_since(app).next().is_some()) {
            changes.unguarded.push(revision.number);
        }
        let Some(components) = serving.as_ref().map(|app| &app.spec.components) else { continue };
        let nexts = other.spec.components.iter().filter_map(|(name, one)| one.next.clone().zip(components.get(name)?.next.clone()));
        changes.renamed.extend(nexts.filter(|(earlier, _)| !components.contains_key(earlier)));
    }
    changes
}
