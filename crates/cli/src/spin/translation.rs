//! A Spin app as a whole: its triggers, its variables, and the documents that it becomes.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use model::{Code, id::Name, kinds::Kind, problem::Problem, routing::path_pattern, spin::without_wildcard};
use serde_json::{Map, Value, json};

use super::{
    component::{App, entries, is_empty, items, without_empty},
    dependencies,
    variables::{self, Variables, environment_name, literal},
};
use crate::{input::temporary_app, output::yaml};

/// A Spin app as a manifest.
#[derive(Debug, Clone)]
pub struct Converted {
    /// YAML, without any secret value.
    pub manifest: String,
    /// Where it behaves otherwise than in Spin.
    pub notes: Vec<String>,
    pub variables: Variables,
    /// The template of each key of its Secret.
    pub secrets: BTreeMap<String, String>,
}

/// What a value of a Secret is made of.
#[derive(Debug, Clone, Default)]
pub struct Origin {
    /// Where its given parts come from.
    pub given: Vec<String>,
    /// Its variables that have their default.
    pub plain_defaults: BTreeSet<String>,
    pub secret_defaults: BTreeSet<String>,
}

impl Origin {
    /// None for a value that must replace no stored one.
    pub fn text(&self) -> Option<String> {
        let parts = self.given.iter().cloned().chain(self.plain_defaults.iter().map(|name| format!("the default of {name}")));
        self.secret_defaults.is_empty().then(|| parts.collect::<Vec<_>>().join(" and "))
    }
}

impl Converted {
    /// Where the value of `key` of its Secret comes from, by the `origins` of the given variables.
    pub fn origin_of(&self, key: &str, origins: &BTreeMap<String, String>) -> Origin {
        let mut origin = Origin::default();
        let is_used = |name: &str| variables::render(&self.secrets[key], literal, |used| (used != name).then(String::new)).is_err();
        for (name, variable) in self.variables.iter().filter(|(name, _)| is_used(name)) {
            match origins.get(name) {
                Some(given) => origin.given.push(given.clone()),
                None if variable.is_secret => _ = origin.secret_defaults.insert(name.clone()),
                None => _ = origin.plain_defaults.insert(name.clone()),
            }
        }
        origin
    }

    /// The values of its Secret, from `given` variables and the defaults.
    ///
    /// # Errors
    /// E0111 for a variable without a value.
    pub fn secret_values(&self, given: &BTreeMap<String, String>) -> Result<BTreeMap<String, String>, Box<Problem>> {
        let value = |name: &str| given.get(name).cloned().or_else(|| self.variables.get(name)?.default.clone());
        let missing = |name: String| {
            let help = format!("set {}, or give --var {name}=VALUE", environment_name(&name));
            Box::new(Problem::new(Code::E0111, format!("the variable `{name}` has no value")).help(help))
        };
        self.secrets
            .iter()
            .map(|(key, template)| Ok((key.clone(), variables::render(template, str::to_owned, value).map_err(missing)?)))
            .collect()
    }
}

pub(super) fn translate(given: &Value, directory: &Path, values: &BTreeMap<String, String>) -> Result<Converted, Vec<Problem>> {
    let name = given["application"]["name"].as_str().filter(|_| given["spin_manifest_version"] == 2).ok_or_else(|| {
        let help = "it needs `spin_manifest_version = 2` and `[application]` with a `name`; `spin doctor` upgrades version 1";
        vec![Problem::new(Code::E0215, "this is not a version 2 Spin manifest").help(help)]
    })?;
    let name: Name = temporary_app::name_for_file(Path::new(&format!("{}.toml", name.replace('/', "-"))));
    let variables = variables::declared(&given["variables"]);
    let host = if variables.contains_key("host") { "route-host" } else { "host" };
    let (components, routes, layers, entrances, buckets, secrets, notes, problems) = Default::default();
    let mut app = App {
        name: name.to_string(),
        directory,
        variables,
        values,
        host,
        components,
        routes,
        layers,
        entrances,
        buckets,
        secrets,
        notes,
        problems,
    };
    let mut specs: Map<String, Value> = entries(&given["component"]).map(|(id, spec)| (id.clone(), spec.clone())).collect();
    read_triggers(&mut app, given, &mut specs);
    let libraries = dependencies::libraries(given, &specs);
    let running = || specs.iter().filter(|(id, _)| !libraries.contains(*id));
    app.components = running().map(|(id, _)| id.clone()).filter(|id| app.layers.iter().all(|layer| layer.name != *id)).collect();
    let translate = |(id, spec): (&String, &Value)| {
        let mut component = app.component(id, spec);
        component["uses"] = dependencies::uses(&mut app, id, &specs);
        (id.clone(), without_empty(component))
    };
    let components: Map<String, Value> = running().map(translate).collect();
    if !app.problems.is_empty() {
        return Err(app.problems);
    }
    let manifest = documents(&app, &components).iter().map(yaml::to_yaml).collect::<Vec<_>>().join("\n---\n");
    Ok(Converted { manifest, notes: app.notes, variables: app.variables, secrets: app.secrets })
}

/// Collects the routes, and adds components that are written inside a trigger to `specs`.
fn read_triggers(app: &mut App<'_>, given: &Value, specs: &mut Map<String, Value>) {
    for (kind, _) in entries(&given["trigger"]).filter(|(kind, _)| *kind != "http") {
        let help = match kind.as_str() {
            "cron" | "command" => "make it a Job, or give an HTTP component `triggers.cron`",
            _ => "let an HTTP component consume a Queue with `triggers.messages`",
        };
        app.refuse(&format!("trigger.{kind}"), "is not supported", help);
    }
    let base = given["application"]["trigger"]["http"]["base"].as_str().unwrap_or_default().trim_end_matches('/');
    for (index, trigger) in items(&given["trigger"]["http"]).iter().enumerate() {
        let has_only_middleware = entries(&trigger["dependencies"]).all(|(kind, list)| kind == "middleware" && list.is_array());
        let is_usual = |field: &str, value: &Value| {
            ["id", "route", "component"].contains(&field)
                || is_empty(value)
                || value["type"] == "http"
                || field == "dependencies" && value.is_object() && has_only_middleware
        };
        for (field, _) in entries(trigger).filter(|(field, value)| !is_usual(field, value)) {
            let help = if field == "dependencies" { "write   dependencies.middleware = [{ … }]" } else { "use a `wasi:http` component" };
            app.refuse(&format!("trigger.http[{index}].{field}"), "is not supported", help);
        }
        let id =
            trigger["component"].as_str().or_else(|| trigger["id"].as_str()).map_or_else(|| format!("http-{}", index + 1), str::to_owned);
        if trigger["component"].is_object() {
            specs.insert(id.clone(), trigger["component"].clone());
        } else if !specs.contains_key(&id) && trigger["static_response"].is_null() {
            app.refuse(&format!("trigger.http[{index}].component"), "names no component of the app", "correct the name");
        }
        let entry = dependencies::add_middleware(app, specs, (index, trigger), &id).unwrap_or_else(|| id.clone());
        app.entrances.entry(id).or_default().push(entry.clone());
        let id = entry;
        let Some(route) = trigger["route"].as_str().map(|route| format!("{base}/{}", route.trim_start_matches('/'))) else { continue };
        let route = model::spin::encoded(&route);
        let key = |route| (path_pattern::shape(without_wildcard(route).0), without_wildcard(route).1);
        if let Some(place) = app.routes.iter().position(|(other, _)| key(other) == key(&route)) {
            let (other, to) = app.routes.remove(place);
            if to != id {
                let why = format!("is {route}, and {other} of another component matches the same requests");
                app.refuse(&format!("trigger.http[{index}].route"), &why, "assign both routes to one component");
            }
        }
        app.routes.push((route, id));
    }
}

fn documents(app: &App<'_>, components: &Map<String, Value>) -> Vec<Value> {
    let document = |kind: Kind, name: &str, spec: Value| json!({"apiVersion": "shoal.dev/v1", "kind": kind.name(), "metadata": {"name": name}, "spec": spec});
    let buckets: Map<_, _> = app.buckets.iter().map(|bucket| (bucket.clone(), json!({}))).collect();
    let secrets: Map<_, _> = app.secrets.keys().map(|key| (key.clone(), json!({"fromEnv": environment_name(key)}))).collect();
    let mut vars = json!({app.host: {"default": format!("{}.localhost", app.name)}});
    // A secret is declared only where the manifest itself needs it: in a host.
    let text = json!(components).to_string();
    for (name, variable) in
        app.variables.iter().filter(|(name, variable)| !variable.is_secret || text.contains(&format!("${{var.{name}}}")))
    {
        vars[name] = without_empty(json!({"default": variable.default}));
    }
    let store = (!buckets.is_empty()).then(|| document(Kind::Store, &app.name, json!({"buckets": buckets})));
    let secret = (!secrets.is_empty()).then(|| document(Kind::Secret, &format!("{}-variables", app.name), json!({"data": secrets})));
    store
        .into_iter()
        .chain(secret)
        .chain([document(Kind::App, &literal(&app.name), json!({"vars": vars, "components": components}))])
        .collect()
}
