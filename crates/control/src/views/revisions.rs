//! The revisions of an app as the API shows them. Needs no reports, which take long to collect in a large cluster.

use std::sync::Arc;

use api::v1::{Change, RevisionComponent, RevisionView, Unserved};
use model::app::App;
use state::{AppRecord, Revision, State};

use crate::views::app_cache::AppCache;

/// Newest first.
pub fn views(state: &State, apps: &AppCache, record: &AppRecord) -> Vec<RevisionView> {
    let mut views = Vec::new();
    let mut before: Option<Arc<App>> = None;
    for revision in state.revisions(&record.id) {
        let app = apps.get(revision);
        // The oldest kept revision has no predecessor to compare with, unless it is the first one.
        let comparable = before.is_some() || revision.number.0 == 1;
        let changes = if comparable { changes(before.as_deref(), app.as_deref()) } else { Vec::new() };
        let unserved = if revision.number == record.wanted { state.unserved_reason(record) } else { revision.unserved };
        views.push(revision_view(record, revision, unserved, changes));
        before = app;
    }
    views.reverse();
    views
}

fn revision_view(record: &AppRecord, revision: &Revision, unserved: Option<state::Unserved>, changes: Vec<Change>) -> RevisionView {
    let components = revision.frozen.spec.components.iter();
    RevisionView {
        app: record.id.clone(),
        number: revision.number,
        at: revision.at.into(),
        by: revision.by.clone(),
        note: revision.note.clone(),
        serving: record.serving == Some(revision.number),
        wanted: record.wanted == revision.number,
        unserved: unserved.map(|why| match why {
            state::Unserved::Failed => Unserved::Failed,
            state::Unserved::Unready => Unserved::Unready,
        }),
        components: components.map(|spec| RevisionComponent { name: spec.name.clone(), digest: spec.digest }).collect(),
        changes,
    }
}

fn changes(before: Option<&App>, after: Option<&App>) -> Vec<Change> {
    model::difference::app_changes(before, after).into_iter().map(Change::from).collect()
}
