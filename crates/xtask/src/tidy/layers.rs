//! Dependency rules: crates depend only on lower layers, each heavy library is used by few crates, pure crates stay light.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use serde_json::Value;

use super::offence::Offence;

/// From the bottom up; a crate may know only crates of layers below its own.
const LAYERS: [(&str, &[&str]); 8] = [
    ("domain", &["model", "atomic_file", "site", "worlds"]),
    ("foundation", &["state", "storage", "inspect", "certificates", "transport", "procfs", "outbound", "web_token"]),
    ("files", &["volume"]),
    ("engines", &["scheduler", "consensus", "runtime", "gateway", "api", "registry", "providers"]),
    ("control", &["bootstrap", "control", "logs", "toolchains"]),
    ("services", &["server", "worker", "cli"]),
    ("node", &["supervisor"]),
    ("binaries", &["shoal", "simulation"]),
];

/// Knows no crate of ours: it is compiled before them.
const TOOL: &str = "xtask";

/// A library and the only crates that may name it. A name that ends in `*` covers every library that starts so.
const OWNERS: [(&str, &[&str]); 22] = [
    ("wasmtime*", &["runtime"]),
    ("openraft", &["consensus"]),
    ("openraft-rt*", &["consensus", "simulation"]),
    ("raft-log", &["consensus"]),
    ("codeq", &["consensus"]),
    ("bincode", &["consensus", "state", "storage", "volume"]),
    ("wasmparser", &["inspect", "toolchains"]),
    ("axum", &["server", "worker"]),
    ("rustls*", &["certificates", "transport", "gateway", "runtime", "outbound", "providers"]),
    ("object_store", &["cli"]),
    ("tokio-postgres*", &["providers"]),
    ("instant-acme", &["server"]),
    ("reqwest", &["outbound", "registry", "cli"]),
    ("backon", &["model"]),
    ("encoding_rs", &["model"]),
    ("indicatif", &["cli"]),
    ("jsonwebtoken", &["web_token"]),
    ("brotli", &["site"]),
    ("serde-saphyr", &["model"]),
    ("clap*", &["cli", "shoal", "supervisor"]),
    ("landlock", &["supervisor"]),
    ("anyhow", &["cli", "shoal", "supervisor", "toolchains", "xtask"]),
];

/// Crates that decide, and libraries that must not come along with them by any way.
const LIGHT: [&str; 5] = ["model", "state", "storage", "inspect", "scheduler"];
const HEAVY: [&str; 4] = ["tokio", "hyper", "wasmtime", "rustls"];

/// The dependency graph of the workspace.
pub struct Graph {
    /// Direct dependencies of the crates of the workspace, of all kinds.
    direct: BTreeMap<String, BTreeSet<String>>,
    /// Crates outside `crates/`: tests that may depend on all others.
    outside: BTreeSet<String>,
    /// Dependencies of each package by package id, without development dependencies.
    built_with: BTreeMap<String, BTreeSet<String>>,
    /// Names by package id.
    names: BTreeMap<String, String>,
}

impl Graph {
    /// Reads what `cargo metadata` prints.
    ///
    /// # Errors
    /// A documented field is missing.
    pub fn read(metadata: &Value) -> Result<Self> {
        let list = |value: &'_ Value, key: &str| -> Result<Vec<Value>> {
            Ok(value[key].as_array().with_context(|| format!("cargo metadata has no list `{key}`"))?.clone())
        };
        let text = |value: &Value, key: &str| -> Result<String> {
            Ok(value[key].as_str().with_context(|| format!("cargo metadata has no text `{key}`"))?.to_owned())
        };
        let members: BTreeSet<String> =
            list(metadata, "workspace_members")?.iter().filter_map(|id| id.as_str().map(str::to_owned)).collect();
        let mut graph = Self { direct: BTreeMap::new(), outside: BTreeSet::new(), built_with: BTreeMap::new(), names: BTreeMap::new() };
        for package in list(metadata, "packages")? {
            let (id, name) = (text(&package, "id")?, text(&package, "name")?);
            if members.contains(&id) {
                let dependencies = list(&package, "dependencies")?.iter().map(|one| text(one, "name")).collect::<Result<_>>()?;
                if !text(&package, "manifest_path")?.contains("/crates/") {
                    graph.outside.insert(name.clone());
                }
                graph.direct.insert(name.clone(), dependencies);
            }
            graph.names.insert(id, name);
        }
        for node in list(&metadata["resolve"], "nodes")? {
            let is_built = |one: &&Value| one["dep_kinds"].as_array().is_some_and(|kinds| kinds.iter().any(|kind| kind["kind"].is_null()));
            let built = list(&node, "deps")?.iter().filter(is_built).map(|one| text(one, "pkg")).collect::<Result<_>>()?;
            graph.built_with.insert(text(&node, "id")?, built);
        }
        Ok(graph)
    }

    /// All direct and indirect dependencies of the crate `name`.
    fn all_of(&self, name: &str) -> BTreeSet<&str> {
        let mut open: Vec<&String> = self.names.iter().filter(|(_, known)| *known == name).map(|(id, _)| id).collect();
        let mut seen = BTreeSet::new();
        while let Some(id) = open.pop() {
            if seen.insert(id) {
                open.extend(self.built_with.get(id).into_iter().flatten());
            }
        }
        seen.into_iter().filter_map(|id| self.names.get(id).map(String::as_str)).collect()
    }
}

/// Checks every crate of the workspace.
pub fn check(graph: &Graph) -> Vec<Offence> {
    let mut offences = Vec::new();
    for (name, dependencies) in graph.direct.iter().filter(|(name, _)| !graph.outside.contains(*name)) {
        let mut report = |rule, message| offences.push(Offence { path: format!("crates/{name}/Cargo.toml"), line: 0, rule, message });
        if layer(name).is_none() && name != TOOL {
            report("layer", format!("`{name}` has no layer: add it to LAYERS"));
        }
        for dependency in dependencies {
            // These depend on no product crate, so the tool still builds when the product does not.
            let is_shared = name == TOOL && ["test-support", "harness"].contains(&dependency.as_str());
            if !is_shared && graph.direct.contains_key(dependency) && layer(dependency) >= layer(name) {
                report("layer", format!("{} must not depend on {}", with_layer(name), with_layer(dependency)));
            }
            for (_, owners) in OWNERS.iter().filter(|(library, owners)| matches(library, dependency) && !owners.contains(&name.as_str())) {
                report("owner", format!("`{dependency}` is used only in {}", owners.join(", ")));
            }
        }
        if LIGHT.contains(&name.as_str()) {
            let all = graph.all_of(name);
            for heavy in HEAVY.iter().filter(|heavy| all.contains(*heavy)) {
                report("light", format!("`{heavy}` is a dependency of a pure crate: `cargo tree -p {name} -i {heavy}` shows how"));
            }
        }
    }
    offences
}

/// Index of the crate's layer; `None`, which sorts below all, for a crate without one.
fn layer(name: &str) -> Option<usize> {
    LAYERS.iter().position(|(_, crates)| crates.contains(&name))
}

fn with_layer(name: &str) -> String {
    let layer = layer(name).map_or("no layer", |height| LAYERS[height].0);
    format!("`{name}` ({layer})")
}

fn matches(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |start| name.starts_with(start))
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use serde_json::json;

    use super::*;
    use crate::tidy::offence::render;

    /// Checks a workspace of `crate: dependencies`; `deep` has the dependencies of libraries.
    fn check_crates(crates: &[(&str, &[&str])], deep: &[(&str, &[&str])], expected: Expect) {
        let mut names: BTreeSet<&str> = crates.iter().chain(deep).flat_map(|(name, list)| list.iter().chain([name])).copied().collect();
        let of = |name: &str| crates.iter().chain(deep).find(|(known, _)| *known == name).map(|(_, list)| *list).unwrap_or_default();
        let members: Vec<&str> = crates.iter().map(|(name, _)| *name).collect();
        names.extend(&members);
        let packages = names.iter().map(|name| {
            let dependencies: Vec<Value> = of(name).iter().map(|one| json!({"name": one})).collect();
            json!({"id": name, "name": name, "manifest_path": format!("/x/crates/{name}/Cargo.toml"), "dependencies": dependencies})
        });
        let nodes = names.iter().map(|name| {
            let dependencies: Vec<Value> = of(name).iter().map(|one| json!({"pkg": one, "dep_kinds": [{"kind": null}]})).collect();
            json!({"id": name, "deps": dependencies})
        });
        let metadata = json!({"workspace_members": members, "packages": packages.collect::<Vec<_>>(), "resolve": {"nodes": nodes.collect::<Vec<_>>()}});
        expected.assert_eq(&render(&check(&Graph::read(&metadata).unwrap())));
    }

    #[test]
    fn crates_depend_only_on_lower_layers() {
        check_crates(&[("model", &["serde"]), ("state", &["model"]), ("server", &["state", "model", "axum"])], &[], expect![""]);
        check_crates(
            &[
                ("model", &[]),
                ("runtime", &["gateway", "model"]),
                ("gateway", &["model"]),
                ("state", &["server"]),
                ("server", &[]),
                ("xtask", &["model"]),
            ],
            &[],
            expect![[r#"
                crates/runtime/Cargo.toml: layer: `runtime` (engines) must not depend on `gateway` (engines)
                crates/state/Cargo.toml: layer: `state` (foundation) must not depend on `server` (services)
                crates/xtask/Cargo.toml: layer: `xtask` (no layer) must not depend on `model` (domain)
            "#]],
        );
    }

    #[test]
    fn reports_a_crate_without_a_layer() {
        check_crates(
            &[("common", &["serde"])],
            &[],
            expect![[r#"
                crates/common/Cargo.toml: layer: `common` has no layer: add it to LAYERS
            "#]],
        );
    }

    #[test]
    fn restricts_heavy_libraries_to_their_crates() {
        check_crates(
            &[("runtime", &["wasmtime", "wasmtime-wasi"]), ("worker", &["wasmtime-wasi"]), ("gateway", &["axum", "anyhow"])],
            &[],
            expect![[r#"
                crates/gateway/Cargo.toml: owner: `anyhow` is used only in cli, shoal, supervisor, toolchains, xtask
                crates/gateway/Cargo.toml: owner: `axum` is used only in server, worker
                crates/worker/Cargo.toml: owner: `wasmtime-wasi` is used only in runtime
            "#]],
        );
    }

    #[test]
    fn finds_indirect_heavy_dependencies_of_light_crates() {
        check_crates(
            &[("scheduler", &["some"])],
            &[("some", &["other"]), ("other", &["tokio"])],
            expect![[r#"
                crates/scheduler/Cargo.toml: light: `tokio` is a dependency of a pure crate: `cargo tree -p scheduler -i tokio` shows how
            "#]],
        );
    }
}
