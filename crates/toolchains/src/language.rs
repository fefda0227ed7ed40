//! Tells which toolchain builds a program.

use std::{fs, path::Path};

/// Files that mark a project in Python.
const PYTHON_PROJECT: [&str; 7] = ["requirements.txt", "pyproject.toml", "Pipfile", "manage.py", "app.py", "main.py", "wsgi.py"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Language {
    Go,
    Javascript,
    Python,
    Rust,
}

impl Language {
    /// The language of `entry`, an argument of `shoal componentize` in `project`.
    pub fn of_entry(project: &Path, entry: &Path) -> Self {
        let path = project.join(entry);
        let names_application = entry.to_string_lossy().contains(':') && !path.exists();
        if has_extension(entry, "py") || names_application || path.join("__init__.py").is_file() {
            return Self::Python;
        }
        let has_go_files = fs::read_dir(&path).into_iter().flatten().flatten().any(|file| has_extension(&file.path(), "go"));
        if has_go_files || has_extension(entry, "go") {
            return Self::Go;
        }
        let is_cargo = has_extension(entry, "rs") || entry.ends_with("Cargo.toml") || path.join("Cargo.toml").is_file();
        if is_cargo { Self::Rust } else { Self::Javascript }
    }

    /// The language of the server in `project`. Projects in other languages often have a package.json for their pages, and a
    /// Cargo.toml without src/main.rs may describe an extension for Python or Node.js.
    pub fn of_project(project: &Path) -> Self {
        let package = fs::read(project.join("package.json")).unwrap_or_default();
        let package = model::syntax::text::decode_lossy(&package);
        let (is_python, runs_node) = (PYTHON_PROJECT.iter().any(|name| project.join(name).is_file()), package.contains("\"node "));
        let is_extension = (is_python || runs_node) && !project.join("src/main.rs").is_file();
        if project.join("go.mod").is_file() {
            Self::Go
        } else if project.join("Cargo.toml").is_file() && !is_extension {
            Self::Rust
        } else if is_python && !runs_node {
            Self::Python
        } else {
            Self::Javascript
        }
    }
}

fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension().is_some_and(|found| found == extension)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_entry_names_the_language() {
        let project = tempfile::tempdir().unwrap();
        fs::write(project.path().join("main.go"), "").unwrap();
        fs::write(project.path().join("a:b.js"), "").unwrap();
        fs::create_dir(project.path().join("shop")).unwrap();
        fs::write(project.path().join("shop/__init__.py"), "").unwrap();
        fs::create_dir(project.path().join("api")).and_then(|()| fs::write(project.path().join("api/Cargo.toml"), "")).unwrap();
        for (entry, expected) in [
            ("api", Language::Rust),
            ("api/Cargo.toml", Language::Rust),
            ("src/bin/api.rs", Language::Rust),
            (".", Language::Go),
            ("main.go", Language::Go),
            ("src/app.py", Language::Python),
            ("shop.wsgi:application", Language::Python),
            ("shop", Language::Python),
            ("a:b.js", Language::Javascript),
            ("bin/www", Language::Javascript),
        ] {
            assert_eq!(Language::of_entry(project.path(), Path::new(entry)), expected, "{entry}");
        }
    }
}
