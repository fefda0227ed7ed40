//! Reads the packages that a project depends on, from its lock file and its lists. Nothing is installed or resolved.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use serde_json::Value;
use toolchains::{Language, rust::Workspace};

use super::project::read_text;

const PYTHON_LOCK_FILES: [&str; 3] = ["uv.lock", "poetry.lock", "pdm.lock"];
const PYTHON_LISTS: [&str; 4] = ["requirements.txt", "requirements/base.txt", "requirements/production.txt", "requirements/prod.txt"];

/// Files that list packages only if they contain this text. Otherwise they have settings of tools.
const OTHER_PYTHON_LISTS: [(&str, &str); 5] = [
    ("pyproject.toml", "dependencies"),
    ("Pipfile", "packages"),
    ("Pipfile.lock", "default"),
    ("setup.py", "install_requires"),
    ("setup.cfg", "install_requires"),
];

/// The name of a client of a database server has one of these words.
const DATABASE_CLIENTS: [&str; 19] = [
    "pg", "pgx", "pq", "pg8000", "asyncpg", "postgres", "psycopg", "psycopg2", "mysql", "mysql2", "pymysql", "mariadb", "mongo", "mongodb",
    "mongoose", "pymongo", "motor", "redis", "ioredis",
];

/// The versions by the names of the packages. A version is known only if a project in Python pins it.
pub type Dependencies = BTreeMap<String, Option<String>>;

/// For JavaScript and Rust, only the direct dependencies of a production install. Python's names are normalized.
pub fn of(project: &Path, language: Language) -> Dependencies {
    match language {
        Language::Go => of_go(&read(project, "go.mod")),
        Language::Javascript => of_javascript(project),
        Language::Python => of_python(project),
        Language::Rust => of_rust(project),
    }
}

/// A crate such as sqlx selects its server by a feature, so the words of Cargo.toml count too.
pub fn has_database_client(project: &Path, language: Language) -> bool {
    let texts: Vec<_> = of(project, language).into_keys().chain([read(project, "Cargo.toml")]).collect();
    texts.iter().flat_map(|text| text.split(|letter: char| !letter.is_ascii_alphanumeric())).any(|word| DATABASE_CLIENTS.contains(&word))
}

/// Whether a project in Python has any file that lists its packages.
pub fn has_python_list(project: &Path) -> bool {
    PYTHON_LISTS.iter().any(|name| project.join(name).is_file())
        || OTHER_PYTHON_LISTS.iter().any(|(name, text)| read(project, name).contains(text))
}

pub fn version_numbers(version: &str) -> Vec<u32> {
    version.split('.').map_while(|part| part.parse().ok()).chain([0, 0]).take(3).collect()
}

pub fn normalized(python_name: &str) -> String {
    python_name.to_lowercase().replace(['_', '.'], "-")
}

/// Empty if the file is missing.
fn read(project: &Path, name: impl AsRef<Path>) -> String {
    read_text(project.join(name)).unwrap_or_default()
}

fn of_go(module: &str) -> Dependencies {
    let requirements = module.lines().filter_map(|line| line.trim().trim_start_matches("require ").split_once(" v"));
    let without_major = |path: &str| match path.rsplit_once("/v") {
        Some((base, major)) if major.parse::<u32>().is_ok() => base.to_owned(),
        _ => path.to_owned(),
    };
    requirements.map(|(path, _)| (without_major(path), None)).collect()
}

/// The build checks the indirect dependencies.
fn of_rust(project: &Path) -> Dependencies {
    let programs = Workspace::around(project).map(|workspace| workspace.programs).unwrap_or_default();
    programs.into_iter().flat_map(|program| program.dependencies).map(|name| (name, None)).collect()
}

fn of_javascript(project: &Path) -> Dependencies {
    let package: Value = serde_json::from_str(&read(project, "package.json")).unwrap_or_default();
    keys(&package["dependencies"]).map(|name| (name.to_owned(), None)).collect()
}

fn keys(object: &Value) -> impl Iterator<Item = &str> {
    object.as_object().into_iter().flatten().map(|(key, _)| key.as_str())
}

/// Like the build, this omits groups and extras.
fn of_python(project: &Path) -> Dependencies {
    let toml = |name: &str| toml::from_str::<Value>(&read(project, name)).unwrap_or_default();
    let (description, pipfile) = (toml("pyproject.toml"), toml("Pipfile"));
    let pipenv: Value = serde_json::from_str(&read(project, "Pipfile.lock")).unwrap_or_default();
    let lists = [&description["project"]["dependencies"], &description["tool"]["poetry"]["dependencies"], &pipfile["packages"]];
    let mut pending: Vec<String> = lists.into_iter().flat_map(requirements_in).chain(listed_lines(project)).collect();
    let pinned = |name| format!("{name}{}", pipenv["default"][name]["version"].as_str().unwrap_or_default());
    pending.extend(keys(&pipenv["default"]).map(pinned));
    let locks = PYTHON_LOCK_FILES.map(toml);
    let mut locked: Vec<&Value> = locks.iter().filter_map(|lock| lock["package"].as_array()).flatten().collect();
    let mut found = Dependencies::new();
    while let Some(line) = pending.pop() {
        let Some((name, pin)) = requirement(&line).map(|(name, pin)| (normalized(name), pin)) else { continue };
        let entries: Vec<_> =
            locked.extract_if(.., |entry| entry["name"].as_str().is_some_and(|other| normalized(other) == name)).collect();
        pending.extend(entries.iter().flat_map(|entry| requirements_in(&entry["dependencies"])));
        let known = found.entry(name).or_default();
        // Of several versions, the newest version is for the newest Python.
        let versions = entries.iter().filter_map(|entry| entry["version"].as_str()).chain(pin).chain(known.as_deref());
        *known = versions.max_by_key(|version| version_numbers(version)).map(str::to_owned);
    }
    found
}

/// In TOML, a requirement is a string, a key, or a table with a name.
fn requirements_in(list: &Value) -> Vec<String> {
    let items = list.as_array().into_iter().flatten().filter_map(|item| item.as_str().or(item["name"].as_str()));
    items.chain(keys(list)).map(str::to_owned).collect()
}

/// The lines of requirements.txt and its alternatives, and of the files that they include.
fn listed_lines(project: &Path) -> Vec<String> {
    let (mut pending, mut seen, mut lines) = (PYTHON_LISTS.map(|name| project.join(name)).to_vec(), BTreeSet::new(), Vec::new());
    while let Some(file) = pending.pop() {
        let Some(file) = file.canonicalize().ok().filter(|file| file.is_file() && seen.insert(file.clone())) else { continue };
        for line in read(project, &file).lines().filter_map(|line| line.split('#').next()).map(str::trim) {
            match line.strip_prefix("--requirement").or(line.strip_prefix("-r")) {
                Some(included) => pending.extend(file.parent().map(|parent| parent.join(included.trim_start_matches([' ', '='])))),
                None => lines.push(line.to_owned()),
            }
        }
    }
    lines
}

/// The name and the pinned version in `Django[argon2]==5.2.1 ; python_version > "3"`.
fn requirement(text: &str) -> Option<(&str, Option<&str>)> {
    let is_in_word = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
    let name = text.trim_start().split(|letter| !is_in_word(letter)).next().filter(|name| name.starts_with(char::is_alphanumeric))?;
    let pin = text.split(';').next()?.split_once("==").map(|(_, rest)| rest.trim_start());
    Some((name, pin.and_then(|pin| pin.split(|letter| !is_in_word(letter)).next()).filter(|version| !version.ends_with('.'))))
}
