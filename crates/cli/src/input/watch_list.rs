//! `build.watch`: which paths are the sources of a build. Patterns are expanded on every use, so that they find new files.

use std::{
    fs,
    path::{Path, PathBuf},
};

use glob::{MatchOptions, Pattern};
use serde::Serialize;

/// Written by tools, also by the build itself and by tests.
const GENERATED: [&str; 2] = ["node_modules", "__pycache__"];

/// How the names of logs and of SQLite's journals end. A local run of the program writes them.
const RUN_FILE_ENDS: [&str; 4] = [".log", "-wal", "-shm", "-journal"];

/// The entries of `build.watch`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct WatchList {
    /// The entries without a wildcard.
    pub paths: Vec<PathBuf>,
    pub patterns: Vec<NamePattern>,
    excluded: Vec<PathBuf>,
    /// Each is a directory, and a pattern for the paths below it.
    excluded_patterns: Vec<(PathBuf, String)>,
}

/// Some of the names in one directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NamePattern {
    pub directory: PathBuf,
    /// With a final slash, it matches only directories.
    name: String,
}

impl WatchList {
    /// `place` gives the path of an entry. A wildcard before the last name stands for the whole directory above it.
    pub fn new(entries: &[String], place: impl Fn(&str) -> PathBuf) -> Self {
        let mut list = Self::default();
        for entry in entries {
            if let Some(excluded) = entry.strip_prefix('!') {
                match split_pattern(excluded) {
                    Some((directory, pattern)) => list.excluded_patterns.push((place(directory), pattern.to_owned())),
                    None => list.excluded.push(place(excluded)),
                }
            } else if let Some((directory, name)) = split_pattern(entry) {
                let is_one_name = !name.trim_end_matches('/').contains('/') && Pattern::new(name).is_ok();
                list.patterns.push(NamePattern { directory: place(directory), name: if is_one_name { name } else { "*" }.to_owned() });
            } else {
                list.paths.push(place(entry));
            }
        }
        list
    }

    /// The files and directories that the entries currently match.
    pub fn expand(&self) -> Vec<PathBuf> {
        let matched = self.patterns.iter().flat_map(|pattern| {
            let entries = fs::read_dir(&pattern.directory).into_iter().flatten().flatten();
            entries.filter(|entry| pattern.matches(&entry.path())).map(|entry| entry.path())
        });
        let mut matched: Vec<_> = matched.filter(|path| !self.excludes(path)).collect();
        matched.sort();
        [self.paths.clone(), matched].concat()
    }

    pub fn excludes(&self, path: &Path) -> bool {
        self.excluded.iter().any(|excluded| path.starts_with(excluded))
            || self.excluded_patterns.iter().any(|(directory, pattern)| is_at_or_below_match(path, directory, pattern))
    }
}

/// The directory before the first wildcard, and the rest. None without a wildcard.
fn split_pattern(entry: &str) -> Option<(&str, &str)> {
    let wildcard = entry.find(['*', '?'])?;
    Some(entry.split_at(entry[..wildcard].rfind('/').map_or(0, |slash| slash + 1)))
}

fn is_at_or_below_match(path: &Path, directory: &Path, pattern: &str) -> bool {
    let (Ok(relative), Ok(compiled)) = (path.strip_prefix(directory), Pattern::new(pattern.trim_end_matches('/'))) else { return false };
    let options = MatchOptions { require_literal_separator: true, ..MatchOptions::new() };
    let is_match = |above: &Path| compiled.matches_path_with(above, options) && (!pattern.ends_with('/') || directory.join(above).is_dir());
    relative.ancestors().filter(|above| !above.as_os_str().is_empty()).any(is_match)
}

/// The first entry with alternatives in braces, which would match nothing.
pub(super) fn entry_with_braces(entries: &[String]) -> Option<&String> {
    entries
        .iter()
        .find(|entry| entry.split_once('{').and_then(|(_, rest)| rest.split_once('}')).is_some_and(|(inner, _)| inner.contains(',')))
}

impl NamePattern {
    /// For a `path` in its directory.
    pub fn matches(&self, path: &Path) -> bool {
        let is_named = |name: &str| Pattern::new(self.name.trim_end_matches('/')).is_ok_and(|pattern| pattern.matches(name));
        path.file_name().and_then(|name| name.to_str()).is_some_and(is_named)
            && may_be_source(path)
            && (!self.name.ends_with('/') || path.is_dir())
    }
}

/// False for hidden files, and for what tools write. Cargo marks its output, so a module named `target` is a source.
pub(super) fn may_be_source(path: &Path) -> bool {
    let is_own = |name: &str| !name.starts_with('.') && !name.ends_with('~') && !GENERATED.contains(&name);
    let is_output = || {
        ["CACHEDIR.TAG", "pyvenv.cfg"].iter().any(|mark| path.join(mark).exists())
            || path.ends_with("target") && path.with_file_name("Cargo.toml").exists()
    };
    let Some(name) = path.file_name().and_then(|name| name.to_str()).filter(|name| is_own(name)) else { return false };
    if path.is_dir() { !is_output() } else { !RUN_FILE_ENDS.iter().any(|end| name.ends_with(end)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exclusion_may_be_a_pattern() {
        for (entry, path, is_excluded) in [
            ("!*_test.py", "a_test.py", true),
            ("!*_test.py", "a.py", false),
            ("!*_test.py", "api/a_test.py", false),
            ("!**/*.db", "a.db", true),
            ("!**/*.db", "instance/dev/a.db", true),
            ("!**/*.db", "instance/db.py", false),
            ("!data/*.csv", "data/a.csv", true),
            ("!data/*.csv", "a.csv", false),
            ("!tmp*", "tmp1/a.py", true),
            ("!tmp*/", "tmp.py", false),
        ] {
            let at = |name: &str| Path::new("/project").join(name);
            assert_eq!(WatchList::new(&[entry.to_owned()], at).excludes(&at(path)), is_excluded, "{entry} {path}");
        }
    }

    #[test]
    fn logs_and_journals_are_not_sources() {
        for (name, is_source) in [("app.log", false), ("a.db-wal", false), ("a.db-journal", false), ("log.py", true), ("a.db", true)] {
            assert_eq!(may_be_source(&Path::new("/project").join(name)), is_source, "{name}");
        }
    }

    #[test]
    fn only_alternatives_count_as_braces() {
        for (entry, has_braces) in [("*.{py,toml}", true), ("!{a,b}", true), ("*.py", false), ("routes/{id}.ts", false)] {
            assert_eq!(entry_with_braces(&[entry.to_owned()]).is_some(), has_braces, "{entry}");
        }
    }

    #[test]
    fn patterns_match_the_present_names_except_those_of_tools() {
        let root = tempfile::tempdir().unwrap();
        for file in ["a.py", ".b.py", "notes.md", "api/v1/c.py", "dist/d.py", "env/pyvenv.cfg", "node_modules/e.js"] {
            fs::create_dir_all(root.path().join(file).parent().unwrap()).unwrap();
            fs::write(root.path().join(file), "").unwrap();
        }
        for (entries, expected) in
            [("*.py missing", "missing a.py"), ("*/ !dist", "api"), ("api/v1/*.py", "api/v1/c.py"), ("api/**/*.py", "api/v1")]
        {
            let list = WatchList::new(&entries.split(' ').map(str::to_owned).collect::<Vec<_>>(), |entry| root.path().join(entry));
            assert_eq!(list.expand(), expected.split(' ').map(|path| root.path().join(path)).collect::<Vec<_>>(), "{entries}");
        }
    }
}
