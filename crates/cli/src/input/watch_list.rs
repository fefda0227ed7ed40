//! `build.watch`: which paths are the sources of a build. Patterns are expanded on every use, so that they find new files.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, Metadata},
    path::{Path, PathBuf},
};

use glob::{MatchOptions, Pattern};
use serde::Serialize;

/// Files and directories below the watched paths that are compared.
const ENTRIES_MAX: usize = 200_000;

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

    /// The files and directories that the entries currently match, and those that the Go files among them embed.
    pub fn expand(&self) -> Vec<PathBuf> {
        let named = self.named();
        let files = self.walk(named.clone());
        let embedded: BTreeSet<_> = embedded_by(&files).filter(|path| !files.contains_key(path)).collect();
        named.into_iter().chain(embedded).collect()
    }

    /// The files at or below [`Self::expand`]. No exclusion applies to what a program embeds.
    pub(super) fn files(&self) -> BTreeMap<PathBuf, Metadata> {
        let mut files = self.walk(self.named());
        files.extend(walk(embedded_by(&files).collect(), |_| true));
        files
    }

    /// The files at or below the paths in `open`, without hidden and generated files, and without the excluded ones.
    pub(super) fn walk(&self, open: Vec<PathBuf>) -> BTreeMap<PathBuf, Metadata> {
        walk(open, |path| may_be_source(path) && !self.excludes(path))
    }

    fn named(&self) -> Vec<PathBuf> {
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

/// The files at or below the paths in `open`, through the entries for which `is_followed` holds.
pub(super) fn walk(mut open: Vec<PathBuf>, is_followed: impl Fn(&Path) -> bool) -> BTreeMap<PathBuf, Metadata> {
    let (mut found, mut visited) = (BTreeMap::new(), BTreeSet::new());
    for _ in 0..ENTRIES_MAX {
        let Some(path) = open.pop() else { break };
        let Ok(metadata) = path.metadata() else { continue };
        if metadata.is_file() {
            found.insert(path, metadata);
        } else if metadata.is_dir() && path.canonicalize().is_ok_and(|real| visited.insert(real)) {
            let entries = fs::read_dir(&path).into_iter().flatten().flatten().map(|entry| entry.path());
            // In order, so that the limit and the links always leave out the same files.
            open.extend(entries.filter(|path| is_followed(path)).collect::<BTreeSet<_>>());
        }
    }
    found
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

/// The paths that the `//go:embed` directives in `files` match.
fn embedded_by(files: &BTreeMap<PathBuf, Metadata>) -> impl Iterator<Item = PathBuf> {
    files.keys().filter(|path| path.extension().is_some_and(|extension| extension == "go")).flat_map(|path| {
        let package = Pattern::escape(&path.with_file_name("").to_string_lossy());
        let bytes = fs::read(path).unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        let directives = text.lines().filter_map(|line| line.trim().strip_prefix("//go:embed"));
        let operands = directives.flat_map(|rest| shlex::split(&rest.replace('`', "'")).unwrap_or_default());
        let matches = operands.filter_map(|operand| glob::glob(&format!("{package}{}", operand.trim_start_matches("all:"))).ok());
        matches.flatten().flatten().collect::<Vec<_>>()
    })
}

/// Why `entries` would miss a source below `directory`, and the remedy. A single pattern may be meant for files that come later.
pub(super) fn mistake(entries: &[String], directory: &Path) -> Option<(String, &'static str)> {
    const LIST_SOURCES: &str = "list the sources of the build in `watch`, relative to `build.dir`; its default is [src]. \
                                If the sources are not on this machine, add --prebuilt";
    let has_braces =
        |entry: &&String| entry.split_once('{').and_then(|(_, rest)| rest.split_once('}')).is_some_and(|(inner, _)| inner.contains(','));
    if let Some(entry) = entries.iter().find(has_braces) {
        return Some((format!("`{}` has braces, which are not expanded", entry.escape_debug()), "write one entry for each alternative"));
    }
    let included = entries.iter().filter(|entry| !entry.starts_with('!'));
    let mut fixed = included.map(|entry| split_pattern(entry).map_or(entry.as_str(), |(above, _)| above));
    if let Some(missing) = fixed.find(|path| !directory.join(path).exists()) {
        return Some((format!("`{}` does not exist", missing.escape_debug()), LIST_SOURCES));
    }
    let matches_nothing = !entries.is_empty() && WatchList::new(entries, |entry| directory.join(entry)).named().is_empty();
    matches_nothing.then(|| ("no entry matches a file".to_owned(), LIST_SOURCES))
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
    fn an_entry_that_cannot_match_is_a_mistake() {
        let root = project(&[("a.py", ""), ("routes/{id}.ts", "")]);
        for (entries, expected) in [
            ("", None),
            ("*.py *.lock routes routes/{id}.ts !dist", None),
            ("*.py *.{lock,toml}", Some("`*.{lock,toml}` has braces, which are not expanded")),
            ("*.py !{a,b}", Some("`!{a,b}` has braces, which are not expanded")),
            ("*.py routs", Some("`routs` does not exist")),
            ("*.py routs/*.ts", Some("`routs/` does not exist")),
            ("*.pyy", Some("no entry matches a file")),
        ] {
            let entries: Vec<_> = entries.split_whitespace().map(str::to_owned).collect();
            assert_eq!(mistake(&entries, root.path()).map(|(what, _)| what).as_deref(), expected, "{entries:?}");
        }
    }

    #[test]
    fn what_a_go_file_embeds_is_a_source() {
        for (file, text, expected) in [
            ("main.go", "// go:embed VERSION", "main.go"),
            ("main.go", "//go:embed VERSION `a b.txt`\n\t//go:embed \"*.[c]ss\"", "VERSION,a b.txt,a.css,main.go"),
            ("main.go", "//go:embed all:dist", "dist/.a.log,dist/js/a.js,main.go"),
            ("dist/embed.go", "//go:embed js/*", ""),
            ("web/web.go", "//go:embed *.log", "web/a.log,web/web.go"),
        ] {
            let others = ["VERSION", "a b.txt", "a.css", "dist/js/a.js", "dist/.a.log", "web/a.log"].map(|name| (name, ""));
            let root = project(&[&[(file, text)], &others[..]].concat());
            let list = WatchList::new(&["*.go", "*/", "!dist"].map(str::to_owned), |entry| root.path().join(entry));
            let expected: Vec<_> = expected.split_terminator(',').map(|path| root.path().join(path)).collect();
            assert_eq!(list.files().into_keys().collect::<Vec<_>>(), expected, "{text}");
            assert!(expected.iter().all(|file| list.expand().iter().any(|path| file.starts_with(path))), "{text}");
        }
    }

    fn project(files: &[(&str, &str)]) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        for (file, text) in files {
            fs::create_dir_all(root.path().join(file).parent().unwrap()).unwrap();
            fs::write(root.path().join(file), text).unwrap();
        }
        root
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
