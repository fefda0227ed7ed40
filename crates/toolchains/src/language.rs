//! Tells which toolchain builds a program.

use std::{fs, path::Path};

/// Files that mark a project in Python.
const PYTHON_PROJECT: [&str; 7] = ["requirements.txt", "pyproject.toml", "Pipfile", "manage.py", "app.py", "main.py", "wsgi.py"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Language {
    Go,
    Javascript,
    Python,
}

impl Language {
    /// The language of `entry`, an argument of `shoal componentize` in `project`.
    pub fn of_entry(project: &Path, entry: &Path) -> Self {
        let path = project.join(entry);
        let names_application = entry.to_string_lossy().contains(':') && !path.exists();
        if has_extension(entry, "py") || names_application || path.join("__init__.py").is_file() {
            return Self::Python;
        }
        let has_go_files = fs::read_dir(path).into_iter().flatten().flatten().any(|file| has_extension(&file.path(), "go"));
        if has_go_files || has_extension(entry, "go") { Self::Go } else { Self::Javascript }
    }

    /// The language of the server in `project`. Projects in Python and Go often have a package.json for their pages.
    pub fn of_project(project: &Path) -> Self {
        let package = fs::read(project.join("package.json")).unwrap_or_default();
        let package = model::syntax::text::decode_lossy(&package);
        if project.join("go.mod").is_file() {
            Self::Go
        } else if PYTHON_PROJECT.iter().any(|name| project.join(name).is_file()) && !package.contains("\"node ") {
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
        for (entry, expected) in [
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
