//! The app.yaml of a project for Node.js.

use std::{fs, path::Path};

use anyhow::Context as _;
use model::id::Name;
use serde_json::{Value, json};

use super::project::shell_word;
use crate::failure::Failure;

const EXTENSIONS: [&str; 6] = ["ts", "js", "mts", "mjs", "cjs", "tsx"];
const USUAL_ENTRIES: [&str; 7] = ["src/server", "src/main", "src/index", "src/app", "server", "index", "app"];

/// What programs read while they run.
const USUAL_FILES: [&str; 6] = ["public", "static", "views", "templates", "migrations", "drizzle"];

/// What builds and tests write.
const OUTPUTS: [&str; 5] = ["node_modules", "build", "dist", "out", "coverage"];

pub fn manifest(directory: &Path, name: &Name, entry: Option<String>) -> Result<String, Failure> {
    let text = fs::read_to_string(directory.join("package.json")).context("reading package.json")?;
    let package: Value = serde_json::from_str(text.trim_start_matches('\u{feff}')).context("reading package.json")?;
    let is_svelte = ["dependencies", "devDependencies"].iter().any(|list| package[list]["@sveltejs/adapter-node"].is_string());
    let entry = entry.or_else(|| is_svelte.then(|| "build/index.js".to_owned())).or_else(|| find_entry(directory, &package));
    let entry =
        entry.ok_or_else(|| Failure::usage("package.json names no file that starts a server", "name it: shoal init src/server.js"))?;
    let word = shell_word(&entry);
    let command = json!(format!("shoal componentize {word}{} --preload", if is_built(&entry, &package) { " --run build" } else { "" }));
    let files = if is_svelte { vec!["build"] } else { USUAL_FILES.into_iter().filter(|name| directory.join(name).is_dir()).collect() };
    let watch = json!(sources(directory, &files).context("listing the project")?);
    let files = files.iter().map(|name| format!("{{from: ./{name}, to: /app/{name}}}")).collect::<Vec<_>>().join(", ");
    // SvelteKit takes every request for one of HTTPS, and then refuses the forms of its own pages.
    let settings = if is_svelte { ", PROTOCOL_HEADER: x-forwarded-proto" } else { "" };
    Ok(format!(
        include_str!("../../../templates/javascript/existing.yaml"),
        name = name,
        command = command,
        watch = watch,
        files = files,
        settings = settings
    ))
}

fn find_entry(directory: &Path, package: &Value) -> Option<String> {
    let started =
        package["scripts"]["start"].as_str().unwrap_or_default().split_whitespace().rev().filter(|word| !word.starts_with(['-', '/']));
    let mut named = started.chain(package["main"].as_str()).chain(USUAL_ENTRIES).map(|path| path.trim_start_matches("./"));
    named.find_map(|path| {
        let mut files = [path.to_owned()].into_iter().chain(EXTENSIONS.map(|extension| format!("{path}.{extension}")));
        files.find(|file| is_built(file, package) || directory.join(file).is_file())
    })
}

fn is_built(entry: &str, package: &Value) -> bool {
    let is_output = |(first, _): (&str, &str)| OUTPUTS[1..].contains(&first) || first == ".output";
    package["scripts"]["build"].is_string() && entry.trim_start_matches("./").split_once('/').is_some_and(is_output)
}

/// The names at the top of the project whose change calls for a build.
fn sources(directory: &Path, files: &[&str]) -> std::io::Result<Vec<String>> {
    let mut names = vec!["package.json".to_owned()];
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let is_code = directory.join(&name).is_dir() || name.rsplit_once('.').is_some_and(|(_, extension)| EXTENSIONS.contains(&extension));
        if is_code && !name.starts_with('.') && !OUTPUTS.iter().chain(files).any(|other| *other == name) {
            names.push(name);
        }
    }
    names.sort();
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::input::documents::{Documents, FileArgs};

    fn command(package: &str, files: &[&str]) -> Option<String> {
        let project = tempfile::tempdir().unwrap();
        for path in files.iter().chain(&["package.json"]).map(|file| project.path().join(file)) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, package).unwrap();
        }
        let path = project.path().join("app.yaml");
        fs::write(&path, manifest(project.path(), &"shop".parse().unwrap(), None).ok()?).unwrap();
        let documents = Documents::load(&FileArgs::single(path), None).expect("a valid manifest");
        let build = documents.apps[0].app.spec.components.values().next()?.build.as_ref()?;
        Some(build.command.strip_prefix("shoal componentize ")?.strip_suffix(" --preload")?.to_owned())
    }

    #[test]
    fn the_entry_is_what_npm_would_start() {
        for (package, files, expected) in [
            (
                r#"{"scripts": {"start": "node --env-file .env ./bin/www"}}"#,
                &[".env", "bin/www", "app.js", "public/a.css"][..],
                Some("bin/www"),
            ),
            (r#"{"scripts": {"start": "node dist/main", "build": "tsc"}}"#, &["src/main.ts"], Some("dist/main --run build")),
            ("\u{feff}{\"main\": \"gone.js\"}", &["src/index.ts"], Some("src/index.ts")),
            (r#"{"main": "my app;.js"}"#, &["my app;.js"], Some("'my app;.js'")),
            ("{}", &[], None),
        ] {
            assert_eq!(command(package, files).as_deref(), expected, "{package}");
        }
    }
}
