//! Finds the uses of packages that are known not to work in a sandbox. A trial reaches only the start and the first page, and its error
//! rarely names the remedy.

use std::path::Path;

use toolchains::{Language, Unsupported};

use super::{
    dependencies,
    project::{self, Source, imports},
};

/// A server that renders pages also runs these files.
const PAGE_EXTENSIONS: [&str; 5] = [".tsx", ".jsx", ".astro", ".vue", ".svelte"];

/// Each sentence names a package and a remedy.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// The framework that provides the server. There is nothing to try then.
    pub unsupported_server: Option<String>,
    /// What fails when the program reaches it.
    pub limits: Vec<String>,
    /// The first of the limits that a program can hardly do without.
    pub blocker: Option<String>,
}

impl Findings {
    pub fn of_project(directory: &Path, language: Language) -> Self {
        let mut sources = project::sources(directory, language);
        if language == Language::Javascript {
            sources.extend(project::files_with(directory, &PAGE_EXTENSIONS));
        }
        // Tools read these files, and the server does not.
        sources
            .retain(|source| !source.path.contains(".config.") && !source.path.ends_with("conf.py") && !source.path.starts_with("tools/"));
        let (dependencies, known, mut found) = (dependencies::of(directory, language), language.unsupported_packages(), Self::default());
        for (row, name) in known.iter().flat_map(|row| row.packages.iter().map(move |name| (row, name))) {
            let listed_as = if language == Language::Python { dependencies::normalized(name) } else { name.clone() };
            let Some(subject) = dependencies.get(&listed_as).and_then(|version| affected(row, name, version.as_ref())) else { continue };
            let is_sign = |line: &str| match &row.signs[..] {
                [] => imports(line, name, language),
                signs => signs.iter().any(|sign| line.contains(sign)),
            };
            let blocks = row.blocks && !row.alternatives.iter().any(|other| dependencies.contains_key(other));
            if row.signs.contains(&String::new()) {
                found.unsupported_server = found.unsupported_server.or(blocks.then(|| format!("{subject} {}", row.problem)));
            } else if let Some(place) = first_place(&sources, is_sign) {
                // Lists of packages often have entries that the program never loads, so only a use counts.
                let limit = format!("{place}{subject} {}", row.problem);
                found.blocker = found.blocker.or(blocks.then(|| limit.clone()));
                found.limits.push(limit);
            }
        }
        found
    }
}

/// The name of the package, with its version if that matters. None if this version does not have the problem.
fn affected(row: &Unsupported, name: &str, version: Option<&String>) -> Option<String> {
    let Some(first_good) = &row.below else { return Some(name.to_owned()) };
    let numbers = dependencies::version_numbers;
    version.filter(|version| numbers(version) < numbers(first_good)).map(|version| format!("{name} {version}"))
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

    /// The start of each finding.
    fn check(files: &[(&str, &str)], expected: &[&str]) {
        let project = tempfile::tempdir().unwrap();
        files.iter().for_each(|(name, text)| fs::write(project.path().join(name), text).unwrap());
        let findings = Findings::of_project(project.path(), Language::of_project(project.path()));
        let found: Vec<_> = findings.unsupported_server.into_iter().chain(findings.limits).collect();
        assert!(found.len() == expected.len() && found.iter().zip(expected).all(|(one, start)| one.starts_with(start)), "{found:?}");
    }

    #[test]
    fn a_javascript_package_counts_if_the_server_imports_it() {
        let package = r#"{"dependencies": {"sharp": "1", "@nestjs/observe": "8", "bcrypt": "6"}, "devDependencies": {"next": "1"}}"#;
        let with = |source| [("package.json", package), ("vite.config.ts", "import 'sharp'"), ("a.ts", source)];
        check(&with("import bcrypt from 'bcrypt';\n// import 'sharp';\nimport type A from 'sharp';"), &[]);
        check(
            &with("import ob from \"@nestjs/observe\";\nconst sharp = require('sharp');"),
            &["a.ts:1: @nestjs/observe sends", "a.ts:2: sharp is a native"],
        );
        check(&[("package.json", "\u{feff}{\"dependencies\": {\"next\": \"16\"}}")], &["next has a server"]);
        check(&[("package.json", package), ("page.tsx", "import sharp from 'sharp';")], &["page.tsx:1: sharp is a native"]);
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
        check(&[("app.py", "try:\n    import psutil"), ("requirements.txt", "psutil")], &["app.py:2: psutil has"]);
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
