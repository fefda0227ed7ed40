//! The manifest of an app that consists of a bare .wasm file, for `shoal run` and `shoal dev`. Pure.

use std::path::Path;

use model::id::{NAME_BYTES_MAX, Name};
use serde_json::json;

/// The file's name, converted to a valid host name.
pub fn name_for_file(file: &Path) -> Name {
    let stem = file.file_stem().unwrap_or_default().to_string_lossy().to_lowercase();
    let fit: String = stem.chars().map(|one| if one.is_ascii_lowercase() || one.is_ascii_digit() { one } else { '-' }).collect();
    let fit: String = fit.trim_matches('-').chars().take(NAME_BYTES_MAX).collect();
    fit.trim_end_matches('-').parse().unwrap_or_else(|_| "app".parse().expect("`app` is a name"))
}

/// Runs `file` as component `web` of the app `name` under `name.localhost`.
pub fn manifest(name: &Name, file: &Path) -> String {
    manifest_with_host(name, file, &format!("{name}.localhost"))
}

pub fn manifest_with_host(name: &Name, file: &Path, host: &str) -> String {
    let host = json!(host);
    let source = json!(file.display().to_string());
    format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {name}}}\nspec:\n  components:\n    web:\n      source: {source}\n      \
         routes: [{{host: {host}}}]\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_valid_host_names() {
        for (file, name) in [("a/hello.wasm", "hello"), ("My_App.v2.wasm", "my-app-v2"), ("__.wasm", "app"), ("ä.wasm", "app")] {
            assert_eq!(name_for_file(Path::new(file)).as_str(), name, "{file}");
        }
        assert_eq!(name_for_file(Path::new(&"x".repeat(99))).as_str().len(), NAME_BYTES_MAX);
    }

    #[test]
    fn generates_valid_manifest() {
        let name = name_for_file(Path::new("hello.wasm"));
        let text = manifest(&name, Path::new("./odd \"name.wasm"));
        assert!(model::manifest::parse(&text, "generated", &Default::default()).is_ok(), "{text}");
    }
}
