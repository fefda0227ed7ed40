//! Frees the routes of an app that `--prune` deletes, when an app of the manifests takes one of them.
//!
//! The apply includes a last revision of the old app without routes. For the server this is an ordinary route move: both
//! apps switch in one step, or the old revision keeps serving.

use api::v1::AppView;
use model::{
    app::{App, AppSpec},
    frozen::RouteKeyV1,
    rollout::RolloutSpec,
    route_collision::collide,
    scale::Scale,
};
use serde::Deserialize as _;

use crate::input::documents::Documents;

/// Marks the last revision, so that a later apply can resume a handover that failed or was interrupted.
const ANNOTATION: &str = "shoal.dev/route-handover";

/// The last revision of `old`, or `None` if `documents` need none of its routes.
pub(super) fn last_revision(old: &AppView, documents: &Documents) -> Option<App> {
    // The metadata has the current version, so the write cannot undo a concurrent change or deletion.
    let mut app = App { metadata: old.metadata.clone(), spec: AppSpec::deserialize(&old.spec).ok()? };
    let is_needed = is_pending(old) || documents.apps.iter().any(|loaded| have_colliding_routes(&app, &loaded.app));
    if old.status.deleting || !is_needed {
        return None;
    }
    app.metadata.annotations.insert(ANNOTATION.to_owned(), "true".to_owned());
    app.spec.rollout = RolloutSpec::default();
    for component in app.spec.components.values_mut() {
        // All routes go: an open route that stayed could receive the requests of a removed route with `auth`.
        component.routes.clear();
        component.scale = Scale::Unset;
    }
    Some(app)
}

/// Whether `app` still serves the routes that it is handing over.
pub(super) fn is_pending(app: &AppView) -> bool {
    app.metadata.annotations.contains_key(ANNOTATION) && app.status.serving.is_some_and(|serving| serving != app.status.wanted)
}

fn have_colliding_routes(old: &App, new: &App) -> bool {
    old.routes().any(|(_, _, held)| {
        new.routes().any(|(_, _, wanted)| held.host == wanted.host && collide(&RouteKeyV1::of(held), &RouteKeyV1::of(wanted)))
    })
}
