//! Frees the routes of an app that `--prune` deletes, when an app of the manifests takes one of them.
//!
//! The apply includes a last revision of the old app without routes. For the server this is an ordinary route move: both
//! apps switch in one step, or the old revision keeps serving.

use api::v1::AppView;
use model::{
    Code,
    app::{App, AppSpec},
    frozen::RouteKeyV1,
    id::ObjectId,
    problem::Problem,
    rollout::RolloutSpec,
    routing::route_collision::{HANDOVER_ANNOTATION, collide},
    scale::Scale,
};
use serde::Deserialize as _;

use crate::{failure::Failure, input::documents::Documents};

/// The last revision of `old`, or `None` if `documents` need none of its routes.
pub(super) fn last_revision(old: &AppView, documents: &Documents) -> Option<App> {
    // The metadata has the current version, so the write cannot undo a concurrent change or deletion.
    let mut app = wanted_revision(old)?;
    let is_needed = is_pending(old) || documents.apps.iter().any(|loaded| have_colliding_routes(&app, &loaded.app));
    if old.status.deleting || !is_needed {
        return None;
    }
    app.metadata.annotations.insert(HANDOVER_ANNOTATION.to_owned(), "true".to_owned());
    app.spec.rollout = RolloutSpec::default();
    app.spec.rollout.auto_rollback &= volumes_of(&app).is_empty();
    for component in app.spec.components.values_mut() {
        // All routes go: an open route that stayed could receive the requests of a removed route with `auth`.
        component.routes.clear();
        component.scale = Scale::Unset;
    }
    Some(app)
}

/// Both apps run during a rename, and only one app can mount a Volume.
pub(super) fn refuse_shared_volume(old: &AppView, documents: &Documents) -> Result<(), Failure> {
    let Some(old) = wanted_revision(old).filter(|app| app.spec.job.is_none()) else { return Ok(()) };
    let (id, held) = (old.id(), volumes_of(&old));
    let apps = documents.apps.iter().map(|loaded| &loaded.app).filter(|new| new.spec.job.is_none());
    let Some(volume) = apps.flat_map(volumes_of).find(|volume| held.contains(volume)) else { return Ok(()) };
    let message = format!("the Volume `{}` cannot move to another app while `{}` runs", volume.name, id.name);
    let help = format!("delete the old app first, which keeps the files:   shoal delete app {}{}", id.name, id.namespace.within());
    Err(Failure::from_problem(Problem::new(Code::E0417, message).help(help)))
}

pub(super) fn volumes_of(app: &App) -> Vec<ObjectId> {
    let mounts = app.spec.components.values().filter_map(|component| component.volume.as_ref());
    mounts.map(|mount| ObjectId { namespace: app.id().namespace, name: mount.to.clone() }).collect()
}

/// Whether `app` still serves the routes that it is handing over.
pub(super) fn is_pending(app: &AppView) -> bool {
    app.metadata.annotations.contains_key(HANDOVER_ANNOTATION) && app.status.serving.is_some_and(|serving| serving != app.status.wanted)
}

pub(super) fn wanted_revision(app: &AppView) -> Option<App> {
    Some(App { metadata: app.metadata.clone(), spec: AppSpec::deserialize(&app.spec).ok()? })
}

pub(super) fn have_colliding_routes(old: &App, new: &App) -> bool {
    old.routes().any(|(_, _, held)| {
        new.routes().any(|(_, _, wanted)| held.host == wanted.host && collide(&RouteKeyV1::of(held), &RouteKeyV1::of(wanted)))
    })
}
