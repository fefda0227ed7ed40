//! The routes of a pruned app move only to components that already serve, with the same code and settings.
//!
//! The release gate compares revisions of one app, and `--prune` deletes the old app with all its revisions. A change that came
//! with a rename could therefore be neither checked nor undone.

use std::collections::BTreeSet;

use api::v1::{AppView, Outcome, PlanRequest};
use model::{
    app::{App, Component},
    id::{AppId, Name},
    manifest::Document,
};
use serde_json::{Map, Value};

use super::route_handover::{have_colliding_routes, is_pending, wanted_revision};
use crate::{
    failure::{Exit, Failure},
    input::desired_objects::DesiredObjects,
    session::Session,
};

const HELP: &str =
    "use two applies: first rename the app without other changes, then make the change; or accept the risk with `apply --no-gate`";

/// The fields of a component that do not affect how it answers a request.
const FREE_FIELDS: [&str; 6] = ["build", "routes", "scale", "placement", "health", "triggers"];

/// Refuses a rename that includes a change.
pub(super) async fn check(desired: &DesiredObjects, session: &Session) -> Result<(), Failure> {
    let Some(change) = find_change(desired, session).await? else { return Ok(()) };
    Err(Failure::new(Exit::Error, format!("nothing was changed: a rename has no rollback, and {change}"), HELP))
}

/// Announces what [`check`] would refuse.
pub(super) async fn warn(desired: &DesiredObjects, session: &Session) -> Result<(), Failure> {
    if let Some(change) = find_change(desired, session).await? {
        session.terminal.eprint(format!("warning: apply will refuse this: a rename has no rollback, and {change}\n  = help: {HELP}"));
    }
    Ok(())
}

async fn find_change(desired: &DesiredObjects, session: &Session) -> Result<Option<String>, Failure> {
    if desired.replaced.is_empty() {
        return Ok(None);
    }
    let declared: Vec<&App> = desired.documents.apps.iter().map(|loaded| &loaded.app).collect();
    let ids: BTreeSet<AppId> = declared.iter().map(|app| app.id()).chain(desired.replaced.iter().cloned()).collect();
    let mut deployed: Vec<AppView> = Vec::new();
    for namespace in ids.iter().map(|id| &id.namespace).collect::<BTreeSet<_>>() {
        deployed.extend(session.client().await?.apps(Some(namespace)).await?.items);
    }
    let settled = |app: &App| deployed.iter().find(|view| view.id() == app.id() && is_settled(view));
    let mut serving: Vec<App> = Vec::new();
    let mut successors: Vec<&App> = Vec::new();
    for view in deployed.iter().filter(|view| desired.replaced.contains(&view.id()) && view.status.serving.is_some()) {
        let Some(old) = wanted_revision(view).filter(|_| is_settled(view) || is_pending(view)) else {
            return Ok(Some(format!("the latest revision of {} is not serving: finish or undo its rollout first", view.id())));
        };
        // The revision of a pending handover has no routes to compare. Its successor is among the apps that have not switched yet.
        let may_resume = |new: &App| is_pending(view) && new.routes().next().is_some() && settled(new).is_none();
        successors.extend(declared.iter().copied().filter(|new| have_colliding_routes(&old, new) || may_resume(new)));
        serving.push(old);
    }
    serving.extend(successors.iter().filter_map(|new| wanted_revision(settled(new)?)));
    match changed_component(&serving, &successors) {
        Some(change) => Ok(Some(change)),
        None => changed_value(&successors, desired, session).await,
    }
}

fn is_settled(app: &AppView) -> bool {
    app.status.serving == Some(app.status.wanted)
}

/// Describes the first component of `successors` that equals no component of `serving`.
fn changed_component(serving: &[App], successors: &[&App]) -> Option<String> {
    let renamed: BTreeSet<&Name> = serving.iter().chain(successors.iter().copied()).map(|app| &app.metadata.name).collect();
    let known: Vec<_> = serving.iter().flat_map(|app| app.spec.components.values()).map(|old| behavior(old, &renamed)).collect();
    for app in successors {
        for (name, component) in &app.spec.components {
            let new = behavior(component, &renamed);
            let differences = known.iter().map(|old| {
                let fields = old.keys().chain(new.keys()).filter(|field| old.get(*field) != new.get(*field));
                fields.map(|field| format!("`{}`", field.replace("configFrom", "config"))).collect::<BTreeSet<_>>()
            });
            let fields = Vec::from_iter(differences.min_by_key(BTreeSet::len)?).join(", ");
            if !fields.is_empty() {
                return Some(format!("component `{name}` of {} also changes {fields}", app.id()));
            }
        }
    }
    None
}

/// The fields that decide how `component` answers, without local paths and without the names of the `renamed` apps.
fn behavior(component: &Component, renamed: &BTreeSet<&Name>) -> Map<String, Value> {
    let mut component = component.clone();
    component.forget_written_sources();
    for link in component.links.http.values_mut() {
        link.to.app.take_if(|app| renamed.contains(&*app));
    }
    let mut fields = serde_json::json!(component).as_object().cloned().expect("a component is an object");
    fields.retain(|field, _| !FREE_FIELDS.contains(&field.as_str()));
    fields
}

/// Describes the first Config or Secret that `successors` read and that the apply changes.
async fn changed_value(successors: &[&App], desired: &DesiredObjects, session: &Session) -> Result<Option<String>, Failure> {
    let is_read = |document: &&Document| {
        let metadata = document.metadata();
        let apps = successors.iter().filter(|app| app.metadata.namespace == metadata.namespace);
        apps.flat_map(|app| app.spec.components.values()).any(|component| match document {
            Document::Config(_) => component.config_from.as_ref() == Some(&metadata.name),
            Document::Secret(_) => component.secrets.values().any(|reference| reference.secret == metadata.name),
            _ => false,
        })
    };
    let documents: Vec<Value> =
        desired.documents.objects.iter().map(|object| &object.document).filter(is_read).map(Document::to_canonical).collect();
    if documents.is_empty() {
        return Ok(None);
    }
    let defaults = desired.defaults();
    let request = PlanRequest { documents, expect: None, artifacts: Vec::new(), signatures: Vec::new(), defaults };
    let values = session.client().await?.plan(&request).await?.values;
    let changed = values.iter().find(|value| value.outcome == Outcome::Changed);
    Ok(changed.map(|value| format!("the apply also changes the {} `{}`, which the app reads", value.kind, value.name)))
}

#[cfg(test)]
mod tests {
    use model::app::Source;
    use std::collections::BTreeMap;

    use model::id::Digest;

    use super::*;

    /// An app whose sources have the same content if they have the same file name.
    fn app(name: &str, web: &str) -> App {
        let spec = format!("{{components: {{api: {{source: ./api.wasm}}, {web}}}}}");
        let text = format!("apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {name}}}\nspec: {spec}\n");
        let mut documents = model::manifest::parse(&text, "app.yaml", &BTreeMap::new()).expect("a valid manifest");
        let Some(Document::App(mut app)) = documents.pop() else { panic!("an app was read") };
        for component in app.spec.components.values_mut() {
            let Source::File(from) = component.source.clone() else { panic!("a local file") };
            component.source = Source::Digest { digest: Digest::of(from.rsplit('/').next().expect("a name").as_bytes()), from };
        }
        app
    }

    #[test]
    fn a_rename_may_change_only_what_does_not_affect_responses() {
        let serving = [app("shop", "web: {source: ./a.wasm, links: {http: {api: {to: shop/api}}}}")];
        for (web, expected) in [
            ("web: {source: ./store/a.wasm, links: {http: {api: {to: store/api}}}}", None),
            ("front: {source: ./a.wasm, links: {http: {api: {to: api}}}, scale: {replicas: 3}, routes: [{host: a.test}]}", None),
            ("web: {source: ./b.wasm, links: {http: {api: {to: api}}}}", Some("`source`")),
            ("web: {source: ./a.wasm, links: {http: {api: {to: api}}}, env: {A: b}}", Some("`env`")),
            ("web: {source: ./a.wasm, links: {http: {api: {to: other/api}}}}", Some("`links`")),
        ] {
            let change = changed_component(&serving, &[&app("store", web)]);
            assert_eq!(change, expected.map(|field| format!("component `web` of store also changes {field}")), "{web}");
        }
    }
}
