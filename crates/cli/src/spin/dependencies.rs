//! Translates the dependencies of a Spin component into `uses`, and the middleware of a trigger into components with `next`.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::component::{App, Layer, entries, is_empty, items, texts, without_empty};

/// The fields of a component that a dependency may inherit, each with its group.
const GROUPS: [(&str, &str); 5] = [
    ("allowed_outbound_hosts", "egress"),
    ("environment", "env"),
    ("variables", "env"),
    ("files", "files"),
    ("key_value_stores", "stores"),
];

/// The components of the app by their ids, as `spin.toml` has them.
pub(super) type Specs = Map<String, Value>;

/// `uses` for the component `id`.
pub(super) fn uses(app: &mut App<'_>, id: &str, specs: &Specs) -> Value {
    let (given, mut uses) = (&specs[id], Map::new());
    if !is_empty(&given["dependencies"]) && !given["dependencies"].is_object() {
        app.refuse(
            &format!("component.{id}.dependencies"),
            "is not supported in an app from a registry",
            "apply the app from its spin.toml",
        );
    }
    for (key, dependency) in entries(&given["dependencies"]) {
        let field = format!("component.{id}.dependencies.{key}");
        let setting = dependency.get("inherit_configuration").unwrap_or(&given["dependencies_inherit_configuration"]);
        let groups: BTreeSet<&str> = GROUPS.iter().filter(|(name, _)| inherits(setting, name)).map(|(_, group)| *group).collect();
        for (name, group) in
            GROUPS.iter().filter(|(name, group)| groups.contains(group) && !inherits(setting, name) && !is_empty(&given[name]))
        {
            let why = format!("does not inherit `{name}`, but the group `{group}` of Shoal includes it");
            app.refuse(&field, &why, &format!("add \"{name}\" to `inherit_configuration`, if the library may read it"));
        }
        if groups.contains("egress") && !groups.contains("stores") && !is_empty(&given["key_value_stores"]) {
            let why = "inherits `allowed_outbound_hosts`, through which it could also reach the `key_value_stores`";
            app.refuse(&field, why, "add \"key_value_stores\" to `inherit_configuration`, if the library may use them");
        }
        let Some(library) = library(app, &field, key, dependency, specs) else { continue };
        let (source, build) = (app.source(&field, &library["source"]), app.build(&library["build"]));
        uses.insert(
            key.clone(),
            without_empty(json!({"source": source, "build": build, "export": dependency["export"], "inherit": groups})),
        );
    }
    uses.into()
}

/// Adds a component to `specs` for each middleware of the trigger `index`, which leads to the component `id`. Returns the first of them.
pub(super) fn add_middleware(app: &mut App<'_>, specs: &mut Specs, (index, trigger): (usize, &Value), id: &str) -> Option<String> {
    let (chain, parent) = (items(&trigger["dependencies"]["middleware"]), specs.get(id)?.clone());
    let mut names = Vec::new();
    for (place, dependency) in chain.iter().enumerate() {
        let mut layer = library(app, &format!("trigger.http[{index}].dependencies.middleware[{place}]"), "", dependency, specs)?;
        for (name, _) in GROUPS.iter().filter(|(name, _)| inherits(&dependency["inherit_configuration"], name)) {
            layer[name] = parent[name].clone();
        }
        layer["exclude_files"] = parent["exclude_files"].clone();
        let base = format!("{id}-{}", dependency["component"].as_str().unwrap_or("middleware"));
        let name =
            [base.clone()].into_iter().chain((2..).map(|number| format!("{base}-{number}"))).find(|name| !specs.contains_key(name))?;
        specs.insert(name.clone(), layer);
        names.push(name);
    }
    let nexts = names.iter().skip(1).map(String::as_str).chain([id]);
    app.layers.extend(names.iter().zip(nexts).map(|(name, next)| Layer {
        name: name.clone(),
        next: next.to_owned(),
        behind: id.to_owned(),
    }));
    names.into_iter().next()
}

/// The components that exist only as the source of a dependency.
pub(super) fn libraries(given: &Value, specs: &Specs) -> BTreeSet<String> {
    let triggers = items(&given["trigger"]["http"]);
    let of_triggers = triggers.iter().flat_map(|trigger| items(&trigger["dependencies"]["middleware"]));
    let of_components = specs.values().flat_map(|spec| entries(&spec["dependencies"]).map(|(_, dependency)| dependency));
    let named = of_triggers.chain(of_components).filter_map(|dependency| dependency["component"].as_str());
    named.filter(|name| triggers.iter().all(|trigger| trigger["component"] != *name)).map(str::to_owned).collect()
}

/// `source` and `build` of a dependency, as a component would have them. `key` names its package unless it has `package`.
fn library(app: &mut App<'_>, field: &str, key: &str, dependency: &Value, specs: &Specs) -> Option<Value> {
    if let Some(name) = dependency["component"].as_str() {
        let found = specs.get(name).filter(|spec| is_empty(&spec["dependencies"]));
        if found.is_none() {
            app.refuse(
                field,
                "names no component of the app that is free of dependencies",
                "correct the name, or compose it with `wac plug`",
            );
        }
        return found.map(|spec| json!({"source": spec["source"], "build": spec["build"]}));
    }
    if dependency.is_string() || dependency["version"].is_string() && dependency["registry"].is_null() {
        app.refuse(field, "names no registry, and Shoal has no default registry", "write {version, registry}, {url, digest} or {path}");
        return None;
    }
    let mut source = dependency.get("path").unwrap_or(dependency).clone();
    if source["version"].is_string() && source["package"].is_null() {
        source["package"] = key.split(['/', '@']).next().into();
    }
    Some(json!({"source": source}))
}

/// `setting` is `true`, `false` or a list of fields.
fn inherits(setting: &Value, field: &str) -> bool {
    *setting == true || texts(setting).contains(&field)
}
