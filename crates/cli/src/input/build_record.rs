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

use super::watch_list::WatchList;

/// Larger files are data, and are compared by their size.
const READ_BYTES_MAX: u64 = 256 << 20;

/// A checkout writes sources and a committed component in any order.
const CHECKOUT_SPAN: Duration = Duration::from_secs(1);

/// Package managers update these in a build, and then use the result.
const LOCK_FILE_ENDS: [&str; 4] = [".lock", "-lock.json", "-lock.yaml", "go.sum"];

/// The digests of files.
pub(super) type Contents = BTreeMap<PathBuf, Digest>;

/// What a build makes, and from what. The paths are absolute.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Product {
    /// A component, or the directory of a site.
    pub output: PathBuf,
    pub watch: WatchList,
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
    output: Contents,
    sources: Contents,
    /// The sources that the build itself changes in every run.
    rewritten: BTreeSet<PathBuf>,
}

/// What the runs of one build have seen of its sources. A file that changes during a run was saved by a person or written by the build,
/// and only another run tells which.
pub(super) struct Runs {
    /// At the start of the last run.
    before: Contents,
    /// The files that changed in every run so far.
    rewritten: Option<BTreeSet<PathBuf>>,
    /// The same from the previous record.
    known: BTreeSet<PathBuf>,
    /// The files that changed in the last run and that the build is not known to write.
    unexplained: BTreeSet<PathBuf>,
    after: Contents,
}

/// Where the records are kept.
pub(super) fn directory() -> Option<PathBuf> {
    Some(registry::cache_directory()?.join("builds"))
}

impl Runs {
    pub(super) fn new(product: &Product, records: Option<&Path>) -> Self {
        let known = product.recorded(records).map(|record| record.rewritten).unwrap_or_default();
        Self { before: Contents::new(), rewritten: None, known, unexplained: BTreeSet::new(), after: Contents::new() }
    }

    pub(super) fn start(&mut self, product: &Product) {
        self.before = contents(&product.sources());
    }

    /// Returns a source that the run may have read before it changed. `outputs` lists the outputs of all builds.
    pub(super) fn end(&mut self, product: &Product, outputs: &[&Path]) -> Option<PathBuf> {
        self.after = contents(&product.sources());
        let is_generated = |path: &Path| {
            outputs.iter().any(|output| path.starts_with(output)) || LOCK_FILE_ENDS.iter().any(|end| path.to_string_lossy().ends_with(end))
        };
        let paths = self.before.keys().chain(self.after.keys());
        let changed: BTreeSet<_> =
            paths.filter(|path| self.before.get(*path) != self.after.get(*path) && !is_generated(path)).cloned().collect();
        self.unexplained = &changed - &self.known;
        self.rewritten = Some(self.rewritten.as_ref().map_or_else(|| changed.clone(), |earlier| earlier & &changed));
        self.unexplained.first().cloned()
    }

    /// Call it after `command` has succeeded for the last time. `records` is their directory.
    pub(super) fn record(self, product: &Product, command: &str, records: &Path) -> io::Result<()> {
        let (mut sources, rewritten) = (self.after, self.rewritten.unwrap_or_default());
        // An edit during the last run leaves the product outdated. Files that come and go in every run have generated names.
        for path in self.unexplained.difference(&rewritten) {
            if let Some((digest, earlier)) = sources.get_mut(path).zip(self.before.get(path)) {
                *digest = *earlier;
            }
        }
        let record = Record { command: command.to_owned(), output: contents(&product.outputs()), sources, rewritten };
        fs::create_dir_all(records)?;
        atomic_file::write(&product.record_path(records)?, &serde_json::to_vec(&record)?)
    }
}

impl Product {
    /// Whether no source was written after the recorded build of `command`, not even with the same contents.
    pub(super) fn is_untouched(&self, command: &str, records: &Path) -> bool {
        let Ok(recorded_at) = self.record_path(records).and_then(|path| path.metadata()?.modified()) else { return false };
        self.sources().values().all(|file| file.modified().is_ok_and(|at| at <= recorded_at))
            && self.recorded(Some(records)).is_some_and(|record| record.output == contents(&self.outputs()))
            && self.difference(&[command], &BTreeSet::new(), Some(records)).is_none()
    }

    /// `commands` are those that make the product now. No path at or below `ignored` is a source.
    pub(super) fn difference(&self, commands: &[&str], ignored: &BTreeSet<PathBuf>, records: Option<&Path>) -> Option<Difference> {
        let is_source = |path: &Path| !path.ancestors().any(|above| ignored.contains(above));
        let (outputs, mut sources) = (self.outputs(), self.sources());
        sources.retain(|path, _| is_source(path));
        let Some(record) = self.recorded(records).filter(|record| !outputs.is_empty() && record.output == contents(&outputs)) else {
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
        WatchList::default().walk(vec![self.output.clone()])
    }

    fn sources(&self) -> BTreeMap<PathBuf, Metadata> {
        self.watch.files()
    }

    fn recorded(&self, records: Option<&Path>) -> Option<Record> {
        serde_json::from_slice(&fs::read(self.record_path(records?).ok()?).ok()?).ok()
    }

    fn record_path(&self, records: &Path) -> io::Result<PathBuf> {
        Ok(records.join(Digest::of(&serde_json::to_vec(self)?).to_string().replace(':', "-")))
    }
}

fn contents(files: &BTreeMap<PathBuf, Metadata>) -> Contents {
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
        let (product, records) = (Product { output: at("a.wasm"), watch: WatchList::new(&[String::new()], at) }, at(".records"));
        let difference = |command| product.difference(&[command], &[at("a.wasm"), at("app.yaml")].into(), Some(&records));
        write("main.rs", "one", 900);
        assert_eq!(difference("make"), None, "a missing output has its own error");
        write("a.wasm", "built", 600);
        let mut runs = Runs::new(&product, None);
        runs.start(&product);
        assert_eq!(runs.end(&product, &[]), None);
        runs.record(&product, "make", &records).unwrap();
        assert!(product.is_untouched("make", &records));

        write("main.rs", "one", 0);
        write("app.yaml", "edited", 0);
        write(".main.rs.swp", "", 0);
        assert_eq!(difference("make"), None);
        assert!(!product.is_untouched("make", &records));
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
