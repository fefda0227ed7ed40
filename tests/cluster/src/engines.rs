//! Keeps a test from building an engine, which takes minutes.

use std::process::Command;

use serde_json::Value;

/// Whether the cache has all of `names`; otherwise the test counts as skipped. A package without a version matches any version.
pub fn available(names: &[&str]) -> bool {
    let output = Command::new(crate::binary()).args(["engines", "list", "-o", "json"]).output().expect("shoal runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let list: Value = serde_json::from_slice(&output.stdout).expect("the list is JSON");
    let items = list["items"].as_array().expect("the list has items");
    let ready: Vec<&str> = items.iter().filter(|item| item["ready"] == true).filter_map(|item| item["name"].as_str()).collect();
    let is_ready = |name: &str| ready.iter().any(|engine| *engine == name || engine.starts_with(&format!("{name}==")));
    let Some(&missing) = names.iter().find(|name| !is_ready(name)) else { return true };
    let argument = if ["javascript", "python"].contains(&missing) || missing.contains("==") { missing } else { "python-packages" };
    test_support::skip(format!("needs an engine: `cargo xtask engines {argument}` builds it"));
    false
}
