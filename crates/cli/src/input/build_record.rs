//! Tells whether a component was built from the sources that are there now. Each build records their contents in the user's cache, so
//! that a checkout, which changes only the times of files, changes nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, Metadata},
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use model::id::Digest;
use serde::{Deserialize, Serialize};

/// Files and directories below the watched paths that are compared.
const ENTRIES_MAX: usize = 200_000;

/// Larger files are data, and are compared by their size.
const READ_BYTES_MAX: u64 = 256 << 20;

/// A checkout writes sources and a committed component in any order.
const CHECKOUT_SPAN: Duration = Duration::from_secs(1);

/// Written by tools, also by the build itself and by tests.
const GENERATED: [&str; 2] = ["node_modules", "__pycache__"];

/// What a build makes, and from what. The paths are absolute.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Product {
    /// A component, or the directory of a site.
    pub output: PathBuf,
    pub watch: Vec<PathBuf>,
}

/// Why a product is outdated.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Difference {
    Changed(PathBuf),
    Added(PathBuf),
    Removed(PathBuf),
    Command,
    /// Another program has built the product, so only the times of the files are known.
    Newer(PathBuf),
}

#[derive(Serialize, Deserialize)]
struct Record {
    command: String,
    output: BTreeMap<PathBuf, Digest>,
    sources: BTreeMap<PathBuf, Digest>,
}

impl Product {
    /// Call it after `command` has succeeded. `records` is their directory.
    pub(super) fn record(&self, command: &str, records: &Path) -> io::Result<()> {
        let record = Record { command: command.to_owned(), output: contents(&self.outputs()), sources: contents(&files(&self.watch)) };
        fs::create_dir_all(records)?;
        atomic_file::write(&self.record_path(records)?, &serde_json::to_vec(&record)?)
    }

    /// `commands` are those that make the product now. No path at or below `ignored` is a source.
    pub(super) fn difference(&self, commands: &[&str], ignored: &BTreeSet<PathBuf>, records: Option<&Path>) -> Option<Difference> {
        let is_source = |path: &Path| !path.ancestors().any(|above| ignored.contains(above));
        let (outputs, mut sources) = (self.outputs(), files(&self.watch));
        sources.retain(|path, _| is_source(path));
        let record = records.and_then(|records| serde_json::from_slice::<Record>(&fs::read(self.record_path(records).ok()?).ok()?).ok());
        let Some(record) = record.filter(|record| !outputs.is_empty() && record.output == contents(&outputs)) else {
            let built_at = outputs.values().filter_map(|file| file.modified().ok()).max()?;
            let (changed_at, path) = sources.into_iter().filter_map(|(path, file)| Some((file.modified().ok()?, path))).max()?;
            return (changed_at > built_at + CHECKOUT_SPAN).then_some(Difference::Newer(path));
        };
        let now = contents(&sources);
        let changed = now.iter().find_map(|(path, digest)| match record.sources.get(path) {
            None => Some(Difference::Added(path.clone())),
            Some(recorded) => (recorded != digest).then(|| Difference::Changed(path.clone())),
        });
        let removed = || record.sources.keys().find(|path| is_source(path) && !now.contains_key(*path)).cloned().map(Difference::Removed);
        changed.or_else(removed).or((!commands.contains(&record.command.as_str())).then_some(Difference::Command))
    }

    fn outputs(&self) -> BTreeMap<PathBuf, Metadata> {
        files(std::slice::from_ref(&self.output))
    }

    fn record_path(&self, records: &Path) -> io::Result<PathBuf> {
        Ok(records.join(Digest::of(&serde_json::to_vec(self)?).to_string().replace(':', "-")))
    }
}

/// The files at or below `paths`, without hidden and generated ones.
fn files(paths: &[PathBuf]) -> BTreeMap<PathBuf, Metadata> {
    let (mut open, mut found, mut visited) = (paths.to_vec(), BTreeMap::new(), BTreeSet::new());
    for _ in 0..ENTRIES_MAX {
        let Some(path) = open.pop() else { break };
        let Ok(metadata) = path.metadata() else { continue };
        if metadata.is_file() {
            found.insert(path, metadata);
        } else if metadata.is_dir() && !is_cache(&path) && path.canonicalize().is_ok_and(|real| visited.insert(real)) {
            let is_source = |name: &str| !name.starts_with('.') && !name.ends_with('~') && !GENERATED.contains(&name);
            let entries =
                fs::read_dir(&path).into_iter().flatten().flatten().filter(|entry| entry.file_name().to_str().is_some_and(is_source));
            // In order, so that the limit and the links always leave out the same files.
            open.extend(entries.map(|entry| entry.path()).collect::<BTreeSet<_>>());
        }
    }
    found
}

/// Cargo marks its output, so a module named `target` is a source.
fn is_cache(directory: &Path) -> bool {
    directory.join("CACHEDIR.TAG").exists() || directory.ends_with("target") && directory.with_file_name("Cargo.toml").exists()
}

fn contents(files: &BTreeMap<PathBuf, Metadata>) -> BTreeMap<PathBuf, Digest> {
    let digest = |path: &Path, size: u64| {
        Digest::of(&(size <= READ_BYTES_MAX).then(|| fs::read(path).ok()).flatten().unwrap_or_else(|| size.to_be_bytes().into()))
    };
    files.iter().map(|(path, file)| (path.clone(), digest(path, file.len()))).collect()
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn a_recorded_build_is_compared_by_contents_and_another_by_times() {
        let root = tempfile::tempdir().unwrap();
        let at = |name: &str| root.path().join(name);
        let write = |name: &str, text: &str, age_seconds| {
            fs::write(at(name), text).unwrap();
            fs::File::open(at(name)).unwrap().set_modified(SystemTime::now() - Duration::from_secs(age_seconds)).unwrap();
        };
        let (product, records) = (Product { output: at("a.wasm"), watch: vec![root.path().to_owned()] }, at(".records"));
        let difference = |command| product.difference(&[command], &[at("a.wasm"), at("app.yaml")].into(), Some(&records));
        write("main.rs", "one", 900);
        assert_eq!(difference("make"), None, "a missing output has its own error");
        write("a.wasm", "built", 600);
        product.record("make", &records).unwrap();

        write("main.rs", "one", 0);
        write("app.yaml", "edited", 0);
        write(".main.rs.swp", "", 0);
        assert_eq!(difference("make"), None);
        assert_eq!(difference("make release"), Some(Difference::Command));
        write("main.rs", "two", 900);
        assert_eq!(difference("make"), Some(Difference::Changed(at("main.rs"))));
        fs::rename(at("main.rs"), at("lib.rs")).unwrap();
        assert_eq!(difference("make"), Some(Difference::Added(at("lib.rs"))));
        fs::remove_file(at("lib.rs")).unwrap();
        assert_eq!(difference("make"), Some(Difference::Removed(at("main.rs"))));

        write("main.rs", "three", 900);
        write("a.wasm", "built by hand", 600);
        assert_eq!(difference("make"), None);
        write("main.rs", "four", 0);
        assert_eq!(difference("make"), Some(Difference::Newer(at("main.rs"))));
    }
}
