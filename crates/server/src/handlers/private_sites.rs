//! Sites that a CLI of 0.5 has packed. It does not leave out the inputs of `apply`, or private keys.

use std::collections::BTreeSet;

use api::v1::{Effect, Finding};
use model::{
    app::App,
    id::{AppId, Digest, Name},
};
use state::{Revision, State};

use super::why_site;
use crate::context::ServerContext;

/// A site of `app`, and a file in it that is named like a private file.
pub(super) async fn private_file(context: &ServerContext, app: &App) -> Option<(Name, String)> {
    for (name, component) in app.spec.components.iter().filter(|(_, one)| !one.routes.is_empty() && one.upstream.is_none()) {
        if let Some(Some(path)) = why_site::examine(context, component, |site| site.private_file()).await {
            return Some((name.clone(), path));
        }
    }
    None
}

/// As [`private_file`], if `revision` has an artifact from before the upgrade. An undo copies such artifacts to a new revision.
async fn published_file(context: &ServerContext, state: &State, revision: &Revision) -> Option<(Name, String)> {
    let digests = |revision: &Revision| revision.frozen.spec.components.iter().map(|one| one.digest).collect::<BTreeSet<Digest>>();
    let exempt: BTreeSet<Digest> = state.revisions(&revision.app).filter(|one| state.is_exempt(one)).flat_map(digests).collect();
    let app = context.apps.get(revision).filter(|_| !exempt.is_disjoint(&digests(revision)))?;
    private_file(context, &app).await
}

pub(super) async fn findings(context: &ServerContext, state: &State) -> Vec<Finding> {
    let apps = state.apps().filter(|record| !record.is_deleting);
    let routed: Vec<&Revision> = apps.filter_map(|record| state.revision(&record.id, record.routed_revision()?)).collect();
    let mut found = Vec::new();
    for revision in routed {
        let Some((name, path)) = published_file(context, state, revision).await else { continue };
        let help = "apply its manifest again, and rotate the keys and values that it has published".to_owned();
        found.push(Finding { subject: format!("app {}", revision.app), message: format!("the site `{name}` publishes /{path}"), help });
    }
    found
}

/// The effect of an undo that returns to a site with a private file.
pub(super) async fn of_undo(context: &ServerContext, before: &State, after: &State, app: &AppId) -> Option<Effect> {
    let (name, path) = published_file(context, after, after.revision(app, after.app(app)?.wanted)?).await?;
    let is_published = published_file(context, before, before.revision(app, before.app(app)?.routed_revision()?)?).await.is_some();
    (!is_published).then(|| Effect::ProtectionRemoved { object: format!("the site `{name}`"), field: format!("/{path}") })
}
