//! Predicts whether a project can run in a sandbox, from its dependencies and its sources. It knows only common packages.

use std::{collections::BTreeMap, path::Path};

use toolchains::{Language, Unsupported};

use super::{
    dependencies::{self, Dependency},
    project::{self, Source, imports},
    python_server,
};

const NATIVE_ADDON: &str = "is a native addon, which no sandbox can load; use a package of pure JavaScript";
/// A server that renders pages also runs these files.
const PAGE_EXTENSIONS: [&str; 5] = [".tsx", ".jsx", ".astro", ".vue", ".svelte"];
const EVENT_STREAM_SIGNS: [&str; 2] = ["text/event-stream", "EventSourceResponse"];

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// Why the program cannot run. Each sentence names a package and a remedy.
    pub blockers: Vec<String>,
    /// What fails in a program that otherwise runs.
    pub limits: Vec<String>,
    /// Whether the first blocker is the framework that provides the server.
    pub is_server_unsupported: bool,
}

impl Verdict {
    pub fn of_project(directory: &Path, language: Language) -> Self {
        let mut sources = project::sources(directory, language);
        if language == Language::Javascript {
            sources.extend(project::files_with(directory, &PAGE_EXTENSIONS));
        }
        // Tools read these files, and the server does not.
        sources
            .retain(|source| !source.path.contains(".config.") && !source.path.ends_with("conf.py") && !source.path.starts_with("tools/"));
        Self::of(&dependencies::of(directory, language), &sources, language)
    }

    fn of(dependencies: &BTreeMap<String, Dependency>, sources: &[Source], language: Language) -> Self {
        let mut known = language.unsupported_packages();
        let is_new = |name: &&String| !known.iter().any(|row| row.packages.contains(name));
        let packages = dependencies.iter().filter(|(_, one)| one.is_native_addon).map(|(name, _)| name).filter(is_new).cloned().collect();
        known.push(Unsupported { packages, problem: NATIVE_ADDON.to_owned(), blocks: true, ..Unsupported::default() });
        let mut verdict = Self::default();
        for (row, name) in known.iter().flat_map(|row| row.packages.iter().map(move |name| (row, name))) {
            let listed_as = if language == Language::Python { dependencies::normalized(name) } else { name.clone() };
            let Some(subject) = dependencies.get(&listed_as).and_then(|dependency| affected(row, name, dependency)) else { continue };
            let is_sign = |line: &str| match &row.signs[..] {
                [] => imports(line, name, language),
                signs => signs.iter().any(|sign| line.contains(sign)),
            };
            // Lists of packages often have entries that the program never loads.
            let has_alternative = row.alternatives.iter().any(|other| dependencies.contains_key(other));
            if row.signs.contains(&String::new()) {
                verdict.blockers.splice(..0, (!has_alternative).then(|| format!("{subject} {}", row.problem)));
                verdict.is_server_unsupported |= !has_alternative;
                continue;
            }
            // An indented import of Python runs only for one feature, or has a fallback.
            let is_lazy = |line: &str| language == Language::Python && row.signs.is_empty() && line.starts_with([' ', '\t']);
            if let Some(place) = first_place(sources, |line| row.blocks && !has_alternative && is_sign(line) && !is_lazy(line)) {
                verdict.blockers.push(format!("{place}{subject} {}", row.problem));
            } else if let Some(place) = first_place(sources, is_sign) {
                verdict.limits.push(format!("{place}{subject} {}", row.problem));
            }
        }
        // An ASGI application gets `listen`, and then serves other requests during a stream.
        if language == Language::Python && !python_server::has_asgi("", sources) {
            let place = first_place(sources, |line| EVENT_STREAM_SIGNS.iter().any(|sign| line.contains(sign)));
            let problem = "an event stream occupies a Python sandbox until it ends, so other requests can wait; see `shoal explain E0317`";
            verdict.limits.extend(place.map(|place| format!("{place}{problem}")));
        }
        verdict
    }
}

/// The name of the package, with its version if that matters. None if this version does not have the problem.
fn affected(row: &Unsupported, name: &str, dependency: &Dependency) -> Option<String> {
    let Some(first_good) = &row.below else { return Some(name.to_owned()) };
    let numbers = dependencies::version_numbers;
    dependency.version.as_ref().filter(|version| numbers(version) < numbers(first_good)).map(|version| format!("{name} {version}"))
}

/// `FILE:LINE: ` of the first line of code that matches.
fn first_place(sources: &[Source], matches: impl Fn(&str) -> bool) -> Option<String> {
    sources.iter().find_map(|Source { path, text }| {
        let (_, number) = project::code_lines(text).find(|(line, _)| matches(line))?;
        Some(format!("{}:{number}: ", path.escape_debug()))
    })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// The start of each blocker, and of each limit after a `?`.
    fn check(files: &[(&str, &str)], expected: &[&str]) {
        let project = tempfile::tempdir().unwrap();
        files.iter().for_each(|(name, text)| fs::write(project.path().join(name), text).unwrap());
        let verdict = Verdict::of_project(project.path(), Language::of_project(project.path()));
        let found: Vec<_> = verdict.blockers.into_iter().chain(verdict.limits.iter().map(|limit| format!("?{limit}"))).collect();
        assert!(found.len() == expected.len() && found.iter().zip(expected).all(|(one, start)| one.starts_with(start)), "{found:?}");
    }

    #[test]
    fn a_javascript_package_counts_if_the_server_imports_it() {
        let package = r#"{"dependencies": {"sharp": "1", "@nestjs/observe": "8", "fast": "1", "vite": "7", "bcrypt": "6"}, "devDependencies": {"next": "1"}}"#;
        let lock = r#"{"packages": {"node_modules/fast": {"dependencies": {"nan": "2"}}, "node_modules/bcrypt": {"dependencies": {"nan": "2"}},
            "node_modules/vite": {"optionalDependencies": {"vite-linux": "1"}}, "node_modules/vite-linux": {"cpu": ["x64"]}}}"#;
        let with = |source| [("package.json", package), ("package-lock.json", lock), ("vite.config.ts", "import 'vite'"), ("a.ts", source)];
        check(&with("import bcrypt from 'bcrypt';\n// import 'sharp';\nimport type A from 'sharp';\nconst mode = 'fast';"), &[]);
        check(
            &with("import ob from \"@nestjs/observe\";\nconst sharp = require('sharp');"),
            &["a.ts:2: sharp is a native", "?a.ts:1: @nestjs/observe sends"],
        );
        check(&with("import 'fast/a.js';\nimport('vite');"), &["a.ts:1: fast is a native", "a.ts:2: vite is a native"]);
        check(&[("package.json", "\u{feff}{\"dependencies\": {\"next\": \"16\"}}")], &["next has a server"]);
        check(&[("package.json", package), ("page.tsx", "import sharp from 'sharp';")], &["page.tsx:1: sharp is a native"]);
        let settings = ("db.js", "dialect: 'sqlite'");
        check(&[("package.json", r#"{"dependencies": {"sqlite3": "5"}}"#), settings], &["db.js:1: sqlite3 is"]);
        check(&[("package.json", r#"{"dependencies": {"sqlite3": "5", "pg": "8"}}"#), settings], &["?db.js:1: sqlite3 is"]);
    }

    #[test]
    fn a_python_package_counts_by_its_pinned_version() {
        let app = ("app.py", "import os, numpy as np\nfrom fastapi import FastAPI");
        check(&[app, ("requirements.txt", "fastapi\npydantic>=1.9\npsutil==7\n# numpy\nbcrypt==3.2")], &[]);
        check(
            &[app, ("requirements.txt", "NumPy\r\npydantic[email] == 1.9.0\r\n")],
            &["app.py:1: numpy has", "app.py:2: pydantic 1.9.0 is"],
        );
        check(&[app, ("requirements.txt", "\u{feff}numpy\r\n")], &["app.py:1: numpy has"]);
        check(&[app, ("pyproject.toml", "[project]\ndependencies = [\"pydantic==2.12\", \"numpy>2\"]")], &["app.py:1: numpy has"]);
        let lock = "package = [{name = 'fastapi', dependencies = [{name = 'pydantic'}]}, {name = 'pydantic', version = '2.11.7'}, {name = 'numpy'}]";
        let description = "project.dependencies = ['fastapi']\ndependency-groups.dev = ['numpy']";
        check(&[app, ("uv.lock", lock), ("pyproject.toml", description)], &["app.py:2: pydantic 2.11.7 is too old"]);
        check(&[app, ("requirements.txt", "pydantic==2.12.1 ; python_version >= '3.9'\npydantic==2.9 ; python_version < '3.9'")], &[]);
        check(&[app, ("requirements.txt", "-r common.txt"), ("common.txt", "numpy\n-r requirements.txt")], &["app.py:1: numpy has"]);
        check(&[("app.py", "try:\n    import psutil"), ("requirements.txt", "psutil")], &["?app.py:2: psutil has"]);
        check(&[("app.py", "Response(events(), mimetype='text/event-stream')")], &["?app.py:1: an event stream"]);
    }

    #[test]
    fn a_go_module_counts_in_any_major_version() {
        let module =
            ("go.mod", "module shop\n\nrequire (\n\tgithub.com/dgraph-io/badger/v4 v4.1.0\n\tgo.etcd.io/bbolt v1.3.0 // indirect\n)");
        check(
            &[module, ("main.go", "import (\n\tdb \"github.com/dgraph-io/badger/v4\"\n)")],
            &["main.go:2: github.com/dgraph-io/badger maps"],
        );
    }
}
