//! `build.watch`: which paths are the sources of a build. Patterns are expanded on every use, so that they find new files.

use std::{
    fs,
    path::{Path, PathBuf},
};

use glob::Pattern;
use serde::Serialize;

/// Written by tools, also by the build itself and by tests.
const GENERATED: [&str; 2] = ["node_modules", "__pycache__"];

/// The entries of `build.watch`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct WatchList {
    /// The entries without a wildcard.
    pub paths: Vec<PathBuf>,
    pub patterns: Vec<NamePattern>,
    excluded: Vec<PathBuf>,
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
                list.excluded.push(place(excluded));
            } else if let Some(wildcard) = entry.find(['*', '?']) {
                let (directory, name) = entry.split_at(entry[..wildcard].rfind('/').map_or(0, |slash| slash + 1));
                let is_one_name = !name.trim_end_matches('/').contains('/') && Pattern::new(name).is_ok();
                list.patterns.push(NamePattern { directory: place(directory), name: if is_one_name { name } else { "*" }.to_owned() });
            } else {
                list.paths.push(place(entry));
            }
        }
        list
    }

    /// The files and directories that the entries stand for now.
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
    }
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
    path.file_name().and_then(|name| name.to_str()).is_some_and(is_own) && !(path.is_dir() && is_output())
}

#[cfg(test)]
mod tests {
    use super::*;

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
