//! Finds the manifests in directories, and names those that it leaves out.

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
};

use model::{Code, problem::Problem};

use crate::{
    commands::schema,
    failure::{Failure, io_error_text},
    spin,
};

const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];

/// Of build tools. They have thousands of JSON files.
const GENERATED: [&str; 5] = ["node_modules", "__pycache__", ".git", ".venv", ".shoal"];

#[derive(Default)]
pub(super) struct ManifestFiles {
    /// Those of a directory by name, and before those of its subdirectories.
    pub(super) paths: Vec<PathBuf>,
    pub(super) skipped: Vec<String>,
    named: BTreeSet<PathBuf>,
}

impl ManifestFiles {
    pub(super) fn find(named: &[PathBuf], overlays: &[PathBuf], is_recursive: bool) -> Result<Self, Failure> {
        // What the command names is not found a second time, and links lead in no circle.
        let mut seen: BTreeSet<PathBuf> = named.iter().chain(overlays).filter_map(|path| path.canonicalize().ok()).collect();
        let mut found = Self { named: seen.clone(), ..Self::default() };
        let overlays: BTreeSet<PathBuf> = overlays.iter().filter_map(|path| path.canonicalize().ok()).collect();
        let is_overlay = |path: &Path| path.canonicalize().is_ok_and(|path| overlays.contains(&path));
        for path in named {
            if !path.is_dir() {
                found.paths.push(path.clone());
                continue;
            }
            for directory in found.add_directory(path, |path| !is_project_file(path) && !is_overlay(path))? {
                if is_recursive {
                    found.add_tree(&directory, &mut seen)?;
                    continue;
                }
                let mut below = Self { named: found.named.clone(), ..Self::default() };
                if below.add_tree(&directory, &mut seen).is_err() || !below.paths.is_empty() || !below.skipped.is_empty() {
                    found.skipped.push(format!("{} is skipped; -R reads subdirectories", directory.display()));
                }
            }
        }
        Ok(found)
    }

    fn add_tree(&mut self, directory: &Path, seen: &mut BTreeSet<PathBuf>) -> Result<(), Failure> {
        let mut is_new = |path: &Path| path.canonicalize().is_ok_and(|path| seen.insert(path));
        if !is_new(directory) {
            return Ok(());
        }
        self.add_directory(directory, |path| may_be_manifest(path) && is_new(path))?.iter().try_for_each(|below| self.add_tree(below, seen))
    }

    /// Returns its subdirectories. Hidden entries belong to other tools, and are not read.
    fn add_directory(&mut self, directory: &Path, mut is_wanted: impl FnMut(&Path) -> bool) -> Result<Vec<PathBuf>, Failure> {
        let entries = std::fs::read_dir(directory).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let entries = entries.map_err(|error| Failure::from_problem(unreadable(directory, &error)))?;
        let (hidden, visible): (Vec<_>, Vec<_>) = entries.iter().partition(|entry| entry.file_name().as_encoded_bytes().starts_with(b"."));
        let unread: BTreeSet<PathBuf> =
            hidden.iter().filter_map(|entry| Self::unread_manifest(&entry.path(), &mut self.named.clone())).collect();
        self.skipped.extend(unread.iter().map(|path| format!("{} is skipped: it is hidden; name it with -f", path.display())));
        let (before, mut directories) = (self.paths.len(), Vec::new());
        for path in visible.iter().map(|entry| entry.path()).collect::<BTreeSet<_>>() {
            let has_extension = has_extension(&path);
            if path.is_dir() {
                directories.extend(Some(path).filter(|path| !is_generated(path)));
            } else if !path.exists() && (has_extension || path.extension().is_none()) {
                self.skipped.push(format!("{} is skipped: it is a broken symbolic link", path.display()));
            } else if has_extension && path.is_file() && is_wanted(&path) {
                self.paths.push(path);
            } else if has_extension && path.is_file() && !path.canonicalize().is_ok_and(|path| self.named.contains(&path)) {
                self.skipped.extend(missing_document(&path).map(|why| format!("{} is skipped: {why}", path.display())));
            }
        }
        let (spin, own) = (directory.join(spin::MANIFEST), &self.paths[before..]);
        // Beside an App it is what `shoal convert` has read.
        if spin.is_file() && !own.iter().any(|path| text_of(path).is_some_and(|text| text.contains("components"))) && is_wanted(&spin) {
            if own.is_empty() {
                self.paths.push(spin);
            } else if !spin.canonicalize().is_ok_and(|spin| self.named.contains(&spin)) {
                self.skipped.push(format!("{} is skipped because the directory has manifests; name it with -f", spin.display()));
            }
        }
        Ok(directories)
    }

    /// A manifest at or below `path` that was not `seen`, also behind links.
    fn unread_manifest(path: &Path, seen: &mut BTreeSet<PathBuf>) -> Option<PathBuf> {
        if !seen.insert(path.canonicalize().ok()?) {
            return None;
        }
        if path.is_dir() {
            // Kubernetes mounts files as links into a directory that begins with two dots.
            let is_copy = path.file_name()?.as_encoded_bytes().starts_with(b"..") || path.join("children.lock").exists();
            let entries = std::fs::read_dir(path).ok().filter(|_| !is_copy && !is_generated(path))?;
            return entries.flatten().find_map(|entry| Self::unread_manifest(&entry.path(), seen));
        }
        // A workflow may quote a manifest in a script.
        let is_manifest = |text: String| {
            text.contains("shoal.dev/v") && !text.lines().any(|line| line.starts_with("jobs:") || line.trim().starts_with("script:"))
        };
        let is_own = has_extension(path) && !path.ends_with(schema::PROJECT_FILE) && path.is_file() && is_manifest(text_of(path)?);
        (is_own || path.ends_with(spin::MANIFEST)).then(|| path.to_owned())
    }
}

/// Subdirectories also hold package.json and the data of sites. What cannot be read counts, so that it is reported.
fn may_be_manifest(path: &Path) -> bool {
    let has_marks =
        |text: String| text.contains("apiVersion") || text.contains("shoal.dev/v") || text.lines().any(|line| line.starts_with("kind:"));
    spin::is_manifest(path) || text_of(path).is_none_or(has_marks)
}

/// Why `path` holds neither a manifest nor the data of another tool. A generator that fails leaves such a file in place of a manifest.
fn missing_document(path: &Path) -> Option<&'static str> {
    let text = text_of(path).filter(|_| !may_be_manifest(path))?;
    let is_blank = |line: &str| matches!(line, "" | "..." | "null" | "~") || line.starts_with("---") || line.starts_with('%');
    let lines: Vec<&str> = text.lines().map(str::trim).filter(|line| !is_blank(line)).collect();
    let Some(first) = lines.iter().find(|line| !line.starts_with('#')) else { return Some("it has no document") };
    if is_json(path) {
        // Files such as tsconfig.json have comments.
        let is_data =
            ["{", "//", "/*"].iter().any(|start| first.starts_with(start)) || first.starts_with('[') && text.trim_end().ends_with(']');
        return (!is_data).then_some("it has text instead of a document");
    }
    let is_structure = |line: &&str| line.starts_with('#') || begins_yaml_data(line) && !is_message(line);
    let is_data = begins_yaml_data(first) && lines.iter().any(is_structure);
    (!is_data).then_some("it looks like an error message; if it is data, add a comment and quote its first key")
}

/// `sh: helm not found` and `403: Forbidden` are valid YAML too.
fn is_message(line: &str) -> bool {
    let Some((key, value)) = line.split_once(": ") else { return false };
    let value = value.split(" #").next().unwrap_or_default().trim();
    key.parse::<u16>().is_ok() || value.contains(' ') && !value.starts_with(['"', '\'', '[', '{'])
}

fn begins_yaml_data(line: &str) -> bool {
    let is_entry = |(key, value): (&str, &str)| {
        let is_severity = ["error", "fatal", "panic", "warning", "usage"].iter().any(|word| key.to_lowercase().ends_with(word));
        !key.contains(' ') && (value.is_empty() || value.starts_with(' ') && !is_severity)
    };
    matches!(line, "[" | "[]") || line.starts_with(['-', '{', '"', '\'']) || line.split_once(':').is_some_and(is_entry)
}

/// Like the package.json beside an app.yaml.
fn is_project_file(path: &Path) -> bool {
    is_json(path) && !may_be_manifest(path)
}

fn is_json(path: &Path) -> bool {
    path.extension().is_some_and(|ending| ending.eq_ignore_ascii_case("json"))
}

fn has_extension(path: &Path) -> bool {
    path.extension().is_some_and(|ending| EXTENSIONS.iter().any(|known| ending.eq_ignore_ascii_case(known)))
}

fn text_of(path: &Path) -> Option<String> {
    model::syntax::text::decode(std::fs::read(path).ok()?).ok()
}

fn is_generated(directory: &Path) -> bool {
    let is_of_cargo = directory.ends_with("target") && directory.with_file_name("Cargo.toml").exists();
    is_of_cargo || directory.join("CACHEDIR.TAG").exists() || GENERATED.iter().any(|name| directory.ends_with(name))
}

pub(super) fn unreadable(path: &Path, error: &io::Error) -> Problem {
    Problem::new(Code::E0207, format!("cannot read {}: {}", path.display(), io_error_text(error)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_without_a_document_is_noticed_at_any_depth() {
        let is_noticed = |name: &str, text: &str| {
            let root = tempfile::tempdir().expect("a directory");
            std::fs::create_dir_all(root.path().join("a/b")).expect("directories");
            std::fs::write(root.path().join(name), text).expect("a file");
            let found = ManifestFiles::find(&[root.path().to_owned()], &[], true).expect("a listing");
            !found.paths.is_empty() || !found.skipped.is_empty()
        };
        for text in [
            "",
            "---\n",
            "---\n# Source: shop\n...\n",
            "null\n",
            "rendering failed\n",
            "403: Forbidden",
            "sh: helm not found",
            "Error: EOF",
            "sh: 1: helm: not found\nmake: *** Error 127\n",
            "[ERROR] no input\n",
            "Error: no chart\nHint: add it\n",
            "Traceback (most recent call last):\n  File a.py\n",
            "<html>\n</html>\n",
        ] {
            for name in ["app.yaml", "app.json", "a/app.yml", "a/b/app.yaml", "a/b/app.json"] {
                assert!(is_noticed(name, text), "{name}: {text}");
            }
        }
        for (name, text) in [
            ("package.json", "{}"),
            ("a/values.yaml", "{}"),
            ("a/values.yaml", "replicas: 3 # at least"),
            ("a/workspace.yaml", "packages: [a, b]"),
            ("a/tsconfig.json", "// strict\n{}"),
            ("a/list.json", "[1, 2]\n"),
            ("a/compose.yaml", "---\nservices:\n  db: {}\n"),
            ("a/en.yml", "error:\n  missing: Not found\n"),
            ("a/menu.yml", "- home\n- shop\n"),
            ("a/site.yml", "# data\n\"site name\": Shop\n"),
        ] {
            assert!(!is_noticed(name, text), "{name}");
        }
    }

    #[test]
    fn an_overlay_is_not_a_manifest_at_any_depth() {
        let root = tempfile::tempdir().expect("a directory");
        std::fs::create_dir(root.path().join("a")).expect("a directory");
        let files = ["app.yaml", "a/../production.yaml", "a/production.yaml"].map(|name| root.path().join(name));
        files.iter().for_each(|path| std::fs::write(path, "kind: App").expect("a file"));
        for is_recursive in [false, true] {
            let found = ManifestFiles::find(&[root.path().to_owned()], &files[1..], is_recursive).expect("a listing");
            assert_eq!((found.paths.as_slice(), found.skipped.len()), (&files[..1], 0));
        }
    }

    #[test]
    fn what_may_hold_an_app_is_read_or_named_as_skipped() {
        let cases: [(&[(&str, &str)], _); 7] = [
            (&[(".app.yaml", "  apiVersion: shoal.dev/v1")], (0, 1)),
            (&[(".ci.yml", "jobs:\n  apiVersion: shoal.dev/v1")], (0, 0)),
            (&[("app.yaml", "\n")], (0, 1)),
            (&[("app.yaml", "kind: App")], (1, 0)),
            (&[("app.yaml", "kind: App"), ("CACHEDIR.TAG", "")], (0, 0)),
            (&[("config.yaml", "kind: Config"), ("spin.toml", "")], (1, 1)),
            (&[("app.yaml", "kind: App\nspec: {components: {}}"), ("spin.toml", "")], (1, 0)),
        ];
        for (files, expected) in cases {
            let root = tempfile::tempdir().expect("a directory");
            let below = root.path().join("target");
            std::fs::create_dir(&below).expect("a directory");
            files.iter().for_each(|(name, text)| std::fs::write(below.join(name), text).expect("a file"));
            let found = ManifestFiles::find(&[root.path().to_owned()], &[], true).expect("a listing");
            assert_eq!((found.paths.len(), found.skipped.len()), expected, "{files:?}");
        }
    }
}
