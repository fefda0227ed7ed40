//! Admission of Volumes and of their users. The rules that depend on other objects are checked on the state after the dry run, so they
//! cover `apply`, `scale` and `rollout undo` alike, and two requests at once cannot both pass.

use api::v1::Effect;
use model::{
    Code,
    app::App,
    id::{AppId, ComponentId, Name, ObjectId},
    problem::Problem,
};
use state::{AppRecord, State, command::Change};

/// The first rule that `change` breaks. `after` has all changes of its request.
pub(super) fn problem(after: &State, change: &Change) -> Option<Problem> {
    let app = || after.app(change.app()?).filter(|app| !app.is_deleting);
    match change {
        Change::DeleteVolume(delete) => use_problem(after, &delete.id),
        Change::Deploy(_) | Change::DeployScaled(_) => app().and_then(|app| app_problem(after, app).or_else(|| rename_problem(after, app))),
        Change::SetScale(_) | Change::Undo(_) | Change::UndoScaled(_) => app_problem(after, app()?),
        _ => None,
    }
}

/// E0417 if an App or a Job names the Volume `id` in a revision that runs or may run again.
pub fn use_problem(state: &State, id: &ObjectId) -> Option<Problem> {
    let (app, component) = state.volume_users(id).next()?;
    let (name, within) = (&app.id.name, id.namespace.within());
    let (user, kind) =
        if state.is_job(app) { (format!("the Job `{name}`"), "job") } else { (format!("component `{name}/{component}`"), "app") };
    let help = format!(
        "apply `{name}` without `volume` and wait until that release has ended, or delete it:   shoal delete {kind} {name}{within}"
    );
    Some(Problem::new(Code::E0417, format!("the Volume `{}` is still in use by {user}", id.name)).help(help))
}

fn app_problem(state: &State, app: &AppRecord) -> Option<Problem> {
    let wanted = state.revision(&app.id, app.wanted)?;
    let is_job = state.is_job(app);
    let of_wanted = wanted.frozen.volumes().iter().find_map(|(component, volume)| {
        let id = ObjectId { namespace: app.id.namespace.clone(), name: volume.clone() };
        let at = if is_job { "spec.volume.to".to_owned() } else { format!("spec.components.{component}.volume.to") };
        if state.volume(&id).is_none() {
            let message = format!("component `{component}` uses the Volume `{volume}`, which does not exist");
            return Some(Problem::new(Code::E0402, message).at(at).help("declare it again, or apply the app without `volume`"));
        }
        let other = services(state, &id).find(|other| other.app != app.id && !is_job);
        let is_single = is_job || app.scale.get(component).is_some_and(|scale| scale.is_single());
        other.map(|other| second_service(&id, &other).at(at)).or_else(|| (!is_single).then(|| scale_problem(&app.id, component, volume)))
    });
    // The scheduler limits the size of a revision with a Volume to 1, but a component that runs on every node has no size.
    let serving = app.serving.and_then(|serving| state.revision(&app.id, serving)).filter(|_| !is_job);
    let mut mounted = serving.into_iter().flat_map(|serving| serving.frozen.volumes());
    let per_node = mounted.find(|(component, _)| wanted.component(component.as_str()).is_some() && !app.scale.contains_key(*component));
    of_wanted.or_else(|| {
        let (component, volume) = per_node?;
        let message = format!("component `{component}` cannot run on every node while its serving revision mounts the Volume `{volume}`");
        let help = "remove `volume` first, and change `scale` when that release has ended";
        Some(Problem::new(Code::E0106, message).at(format!("spec.components.{component}.scale")).help(help))
    })
}

/// The serving revision calls a component by its name, and would find no instance once the Volume has gone to another name.
fn rename_problem(state: &State, app: &AppRecord) -> Option<Problem> {
    let (serving, wanted) = (state.revision(&app.id, app.serving?)?, state.revision(&app.id, app.wanted)?);
    serving.frozen.volumes().iter().find_map(|(old, volume)| {
        let (new, _) = wanted.frozen.volumes().iter().find(|(new, mounted)| *mounted == volume && *new != old)?;
        let components = serde_json::from_str::<App>(&serving.frozen.canonical).ok()?.spec.components;
        let target = app.id.component(old.clone());
        let is_stopped = |name: &Name| app.scaled_replicas(name.as_str()) == Some(0) && !app.is_idle(name);
        let mut callers = components.iter().filter(|(name, _)| *name != old && !is_stopped(name) && !is_stopped(old));
        let (caller, _) = callers.find(|(_, one)| one.http_links().any(|(_, to)| to.of(&app.id) == target))?;
        let message = format!("the Volume `{volume}` cannot move from component `{old}` to `{new}` while `{caller}` calls `{old}`");
        let help = format!("keep the name, or stop it first:   shoal scale {}/{old}=0{}", app.id.name, app.id.namespace.within());
        Some(Problem::new(Code::E0417, message).at(format!("spec.components.{new}.volume.to")).help(help))
    })
}

fn second_service(volume: &ObjectId, other: &ComponentId) -> Problem {
    let (app, within) = (&other.app.name, volume.namespace.within());
    let message =
        format!("the Volume `{}` is already mounted by component `{app}/{}`, and only one can hold it", volume.name, other.component);
    let help = format!(
        "declare a second Volume, or call that component over `links.http`; to move the Volume here, delete that app first, which keeps the \
         files:   shoal delete app {app}{within}"
    );
    Problem::new(Code::E0417, message).label("in use").help(help)
}

fn scale_problem(app: &AppId, component: &Name, volume: &Name) -> Problem {
    let message = format!("component `{component}` mounts the Volume `{volume}`, so it can have at most one instance");
    let help = format!("scale it down first:   shoal scale {}/{component}=1{}", app.name, app.namespace.within());
    Problem::new(Code::E0106, message).at(format!("spec.components.{component}.scale")).help(help)
}

/// The components of Apps that mount the Volume `id`. Admission allows one.
fn services<'a>(state: &'a State, id: &'a ObjectId) -> impl Iterator<Item = ComponentId> {
    state.volume_users(id).filter(|(app, _)| !state.is_job(app)).map(|(app, component)| app.id.component(component.clone()))
}

/// The interruptions that follow from a new revision of `app`.
pub(super) fn effects(before: &State, after: &State, app: &AppRecord) -> Vec<Effect> {
    let is_new = before.app(&app.id).is_none_or(|earlier| earlier.wanted != app.wanted);
    let mounts = after.revision(&app.id, app.wanted).filter(|_| is_new).into_iter().flat_map(|wanted| wanted.frozen.volumes());
    let effect = |(component, name): (&Name, &Name)| {
        let volume = ObjectId { namespace: app.id.namespace.clone(), name: name.clone() };
        if after.is_job(app) {
            let component = services(after, &volume).next()?;
            return Some(Effect::VolumeBorrowed { job: app.id.clone(), volume, component });
        }
        let serving = after.revision(&app.id, app.serving.filter(|_| app.is_switching())?)?;
        let is_held = serving.frozen.volumes().values().any(|held| held == name);
        is_held.then(|| Effect::VolumePauses { component: app.id.component(component.clone()), volume })
    };
    mounts.filter_map(effect).collect()
}
