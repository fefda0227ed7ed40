//! Parsing and errors of manifests, as tables of texts. Goal: every error has the place and the remedy, and all are reported
//! together. Method: one `check` renders all problems, or prints the app as a manifest again.

use std::collections::BTreeMap;

use expect_test::{Expect, expect};

use super::*;
use crate::syntax::render::render;

fn vars(given: &[(&str, &str)]) -> BTreeMap<String, String> {
    given.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

/// The result of parsing `text` with `given`: the problems as the terminal shows them, or the apps as manifests.
fn outcome(text: &str, overlay: Option<&str>, given: &[(&str, &str)]) -> String {
    let overlays: Vec<File<'_>> = overlay.map(|text| File { name: "overlay.yaml", text }).into_iter().collect();
    let source = |file: &str| Some(if file == "overlay.yaml" { overlay.unwrap_or_default() } else { text }.to_owned());
    match merge_overlay(File { name: "app.yaml", text }, &overlays, &vars(given)) {
        Ok(parsed) => parsed.documents.iter().map(shown).collect::<Vec<_>>().join("---\n"),
        Err(problems) => render(&problems, source, false),
    }
}

fn shown(document: &Document) -> String {
    match document {
        Document::App(app) => to_yaml(app),
        Document::Config(config) => config_to_yaml(config),
        Document::Secret(secret) => format!("{secret:#?}\n"),
        Document::Namespace(namespace) => namespace_to_yaml(namespace),
        Document::Cluster(cluster) => crate::syntax::yaml::write(&super::cluster_to_value(cluster)),
        Document::Store(store) => crate::syntax::yaml::write(&super::store_to_value(store)),
        Document::Queue(queue) => crate::syntax::yaml::write(&super::queue_to_value(queue)),
        Document::Volume(volume) => crate::syntax::yaml::write(&super::volume_to_value(volume)),
    }
}

fn check(text: &str, expected: Expect) {
    expected.assert_eq(&outcome(text, None, &[]));
}

/// The app `hello` with `component` as its component `web`.
fn hello(component: &str) -> String {
    format!("apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: hello}}\nspec:\n  components:\n    web: {component}\n")
}

/// The app `hello` with `rollout`.
fn rolled_out(rollout: &str) -> String {
    format!("{}  rollout: {rollout}\n", hello("{source: ./hello.wasm}"))
}

/// The canonical JSON of the one document of `text`.
fn canonical_bytes(text: &str) -> String {
    let documents = parse(text, "app.yaml", &vars(&[])).unwrap_or_else(|problems| panic!("{text} is refused: {problems:?}"));
    match documents.as_slice() {
        [Document::App(app)] => serde_json::to_string(app).expect("an app is JSON"),
        [document] => document.to_canonical().to_string(),
        _ => panic!("{text} is one document"),
    }
}

/// The app `hello` with `routes`.
fn routed(routes: &str) -> String {
    hello(&format!("{{source: ./hello.wasm, routes: {routes}}}"))
}

mod alternatives;
mod composition;
mod egress_warnings;
mod form;
mod jobs;
mod keep_running;
mod listen;
mod objects;
mod parsing;
mod placement;
mod policies;
mod properties;
mod refusals;
mod resource_defaults;
mod rollout;
mod routes;
mod schedules;
mod timeouts;
mod unsupported;
mod upstreams;
mod volumes;
