//! Reads the packages that a project depends on, from its lock file and its lists. Nothing is installed or resolved.

use std::{collections::BTreeMap, fs, path::Path};

use serde_json::Value;
use toolchains::Language;

/// In the order of their precedence: a lock file has the exact versions.
const PYTHON_LOCK_FILES: [&str; 3] = ["uv.lock", "poetry.lock", "pdm.lock"];
const PYTHON_LISTS: [&str; 6] =
    ["requirements.txt", "requirements/base.txt", "requirements/production.txt", "requirements/prod.txt", "pyproject.toml", "Pipfile"];
const OTHER_PYTHON_LISTS: [&str; 3] = ["Pipfile.lock", "setup.py", "setup.cfg"];

/// A package that depends on one of these loads or builds a native addon.
const ADDON_TOOLS: [&str; 6] = ["node-gyp-build", "node-addon-api", "nan", "bindings", "prebuild-install", "@mapbox/node-pre-gyp"];

/// Native addons that the engine replaces with its own code.
const REPLACED_ADDONS: [&str; 5] = ["bcrypt", "argon2", "@node-rs/bcrypt", "@node-rs/argon2", "better-sqlite3"];

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Dependency {
    /// Only if the project pins it.
    pub version: Option<String>,
    pub is_native_addon: bool,
}

/// For JavaScript, only the direct dependencies of a production install. Python's names are normalized.
pub fn of(project: &Path, language: Language) -> BTreeMap<String, Dependency> {
    match language {
        Language::Go => of_go(&read(project, "go.mod")),
        Language::Javascript => of_javascript(project),
        Language::Python => of_python(project),
    }
}

/// Whether a project in Python has any file that lists its packages.
pub fn has_python_list(project: &Path) -> bool {
    PYTHON_LISTS.iter().chain(&OTHER_PYTHON_LISTS).any(|name| project.join(name).is_file())
}

pub fn normalized(python_name: &str) -> String {
    python_name.to_lowercase().replace(['_', '.'], "-")
}

/// Empty if the file is missing. Every text that matters here is ASCII, so dropping zeros also reads UTF-16.
fn read(project: &Path, name: &str) -> String {
    String::from_utf8_lossy(&fs::read(project.join(name)).unwrap_or_default()).replace(['\0', '\u{feff}', '\u{fffd}'], "")
}

fn of_go(module: &str) -> BTreeMap<String, Dependency> {
    let requirements = module.lines().filter_map(|line| line.trim().trim_start_matches("require ").split_once(" v"));
    let without_major = |path: &str| match path.rsplit_once("/v") {
        Some((base, major)) if major.parse::<u32>().is_ok() => base.to_owned(),
        _ => path.to_owned(),
    };
    requirements.map(|(path, _)| (without_major(path), Dependency::default())).collect()
}

fn of_javascript(project: &Path) -> BTreeMap<String, Dependency> {
    let json = |name: &str| serde_json::from_str::<Value>(&read(project, name)).unwrap_or_default();
    let (package, lock) = (json("package.json"), json("package-lock.json"));
    let locked = |name: &str| &lock["packages"][format!("node_modules/{name}")];
    let is_addon = |name: &str| {
        let has_tool = ADDON_TOOLS.iter().any(|tool| locked(name)["dependencies"][tool].is_string());
        let has_binaries = keys(&locked(name)["optionalDependencies"]).any(|other| locked(other)["cpu"].is_array());
        has_tool || has_binaries || project.join("node_modules").join(name).join("binding.gyp").is_file()
    };
    let dependency = |name: &str| Dependency { version: None, is_native_addon: is_addon(name) && !REPLACED_ADDONS.contains(&name) };
    keys(&package["dependencies"]).map(|name| (name.to_owned(), dependency(name))).collect()
}

fn keys(object: &Value) -> impl Iterator<Item = &str> {
    object.as_object().into_iter().flatten().map(|(key, _)| key.as_str())
}

fn of_python(project: &Path) -> BTreeMap<String, Dependency> {
    let mut found: BTreeMap<String, Dependency> = BTreeMap::new();
    let mut add = |name: &str, version: Option<&str>| {
        let known = &mut found.entry(normalized(name)).or_default().version;
        *known = known.take().or(version.map(str::to_owned));
    };
    for lock in PYTHON_LOCK_FILES.iter().filter_map(|name| read(project, name).parse::<toml::Table>().ok()) {
        // Of several versions, the version for the newest Python comes last.
        for package in lock.get("package").and_then(toml::Value::as_array).into_iter().flatten().rev() {
            let text = |key: &str| package.get(key).and_then(toml::Value::as_str);
            add(text("name").unwrap_or_default(), text("version"));
        }
    }
    let pipenv: Value = serde_json::from_str(&read(project, "Pipfile.lock")).unwrap_or_default();
    keys(&pipenv["default"]).for_each(|name| add(name, pipenv["default"][name]["version"].as_str().and_then(|pin| pin.strip_prefix("=="))));
    for text in PYTHON_LISTS.map(|name| read(project, name)) {
        // In TOML, a requirement is a string or a key.
        let candidates = text.lines().flat_map(|line| line.split('#').next().unwrap_or_default().split(['"', '\'']));
        candidates.filter_map(requirement).for_each(|(name, version)| add(name, version));
    }
    found
}

/// The name and the pinned version in `Django[argon2]==5.2.1 ; python_version > "3"`.
fn requirement(text: &str) -> Option<(&str, Option<&str>)> {
    let is_in_word = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
    let name = text.trim_start().split(|letter| !is_in_word(letter)).next().filter(|name| name.starts_with(char::is_alphanumeric))?;
    let pin = text.split(';').next()?.split_once("==").map(|(_, rest)| rest.trim_start());
    Some((name, pin.and_then(|pin| pin.split(|letter| !is_in_word(letter)).next()).filter(|version| !version.ends_with('.'))))
}
