//! Arbitrary text as a manifest: it is parsed or rejected with problems that can be rendered, and a parsed document prints to a manifest that parses
//! to the same object. A zero byte in the input starts an overlay. Must never touch a file.
#![no_main]

use std::collections::BTreeMap;

use libfuzzer_sys::fuzz_target;
use model::{
    manifest::{self, Document, File},
    object::Secret,
    syntax::render,
};

fuzz_target!(|text: &str| {
    let (base, overlay) = text.split_once('\0').unwrap_or((text, ""));
    let overlays: &[File<'_>] = if overlay.is_empty() { &[] } else { &[File { name: "overlay.yaml", text: overlay }] };
    let vars = BTreeMap::from([("tag".to_owned(), "1".to_owned())]);
    match manifest::merge_overlay(File { name: "app.yaml", text: base }, overlays, &vars) {
        Ok(parsed) => parsed.documents.iter().for_each(check_round_trip),
        Err(problems) => {
            assert!(!problems.is_empty(), "a rejected manifest has problems");
            let source = |name: &str| Some(if name == "app.yaml" { base } else { overlay }.to_owned());
            assert!(render::render(&problems, source, true).starts_with('\u{1b}'));
        }
    }
});

fn check_round_trip(document: &Document) {
    let printed = match document {
        Document::App(app) => manifest::to_yaml(app),
        Document::Config(config) => manifest::config_to_yaml(config),
        Document::Namespace(namespace) => manifest::namespace_to_yaml(namespace),
        Document::Secret(secret) => return check_canonical_form(secret),
    };
    let again = manifest::parse(&printed, "printed.yaml", &BTreeMap::new());
    assert_eq!(again.as_deref().ok(), Some(std::slice::from_ref(document)), "{printed}\n{again:?}");
}

/// Secrets are never printed; the server receives their canonical form.
fn check_canonical_form(secret: &Secret) {
    if secret.spec.data.values().all(|value| value.text().is_some()) {
        let sent = serde_json::to_value(secret).expect("a canonical form has string keys only");
        assert_eq!(manifest::secret_from_canonical(sent).as_ref(), Ok(secret));
    }
}
