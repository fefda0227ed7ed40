//! Watches files and reports a burst of changes once. Also detects files whose directory is created later.

use std::{
    collections::BTreeSet,
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::Context;
use cli::input::watch_list::NamePattern;
use model::id::ComponentId;
use notify::{EventKind, RecommendedWatcher, RecursiveMode, Watcher, event::ModifyKind};
use tokio::{sync::watch, time::Instant};

/// A burst ends after this time without a change: editors and linkers write in several steps.
const DEBOUNCE: Duration = Duration::from_millis(80);
/// A longer burst is reported after this time.
const BURST_MAX: Duration = Duration::from_secs(2);
/// Directories may be created and deleted while they are being registered.
const WATCH_ATTEMPTS_MAX: usize = 10;

/// The role of a watched path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchedPath {
    Manifest,
    /// The .wasm file of a component, or the directory that it serves.
    Component(ComponentId),
    /// A source file, or a directory with everything in it.
    Sources(ComponentId),
    /// A directory in which names that match the pattern may appear.
    NewSources(ComponentId, NamePattern),
    /// Another file or directory of the manifest, with its display name.
    Other(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Changes {
    pub manifest: bool,
    /// Components whose .wasm file changed.
    pub components: BTreeSet<ComponentId>,
    /// Components whose sources changed.
    pub sources: BTreeSet<ComponentId>,
    /// Display names of other files, and of objects on the node.
    pub others: BTreeSet<String>,
}

impl Changes {
    /// As if the manifest was just created.
    pub fn all() -> Self {
        Self { manifest: true, ..Self::default() }
    }

    fn record(&mut self, subject: &WatchedPath) {
        match subject {
            WatchedPath::Manifest => self.manifest = true,
            WatchedPath::Component(name) => drop(self.components.insert(name.clone())),
            WatchedPath::Sources(name) | WatchedPath::NewSources(name, _) => drop(self.sources.insert(name.clone())),
            WatchedPath::Other(name) => drop(self.others.insert(name.clone())),
        }
    }
}

impl fmt::Display for Changes {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = Vec::new();
        if self.manifest {
            parts.push("manifest".to_owned());
        }
        parts.extend(self.components.iter().map(|name| format!("component {name}")));
        parts.extend(self.sources.iter().map(|name| format!("sources of {name}")));
        parts.extend(self.others.iter().cloned());
        out.write_str(&parts.join(", "))
    }
}

/// Changes since the last call of [`FileWatch::changed`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct PendingChanges {
    changes: Changes,
    /// A directory that contains or is a watched path was created or removed, so the watched directories change.
    directories_changed: bool,
}

pub struct FileWatch {
    subjects: Arc<[(WatchedPath, PathBuf)]>,
    /// Paths that did not exist when the directories were last registered.
    missing: BTreeSet<PathBuf>,
    seen: watch::Receiver<PendingChanges>,
    noted: watch::Sender<PendingChanges>,
    watcher: RecommendedWatcher,
}

impl FileWatch {
    /// Watches all paths of `subjects`, including those that do not exist yet.
    ///
    /// # Errors
    /// The system limit for watched files is reached.
    pub fn start(subjects: &[(WatchedPath, PathBuf)]) -> anyhow::Result<Self> {
        let (noted, seen) = watch::channel(PendingChanges::default());
        let subjects: Arc<[(WatchedPath, PathBuf)]> = subjects.iter().map(|(subject, path)| (subject.clone(), absolute(path))).collect();
        let known = subjects.clone();
        let sender = noted.clone();
        let handler = move |event: notify::Result<notify::Event>| {
            let Ok(event) = event else { return };
            if is_change(&event.kind) {
                let touched: Vec<&WatchedPath> = event.paths.iter().flat_map(|path| matching_subjects(path, &known)).collect();
                let moved = event.paths.iter().any(|path| affects_directories(path, &known));
                if moved || !touched.is_empty() {
                    sender.send_modify(|noted| {
                        noted.directories_changed |= moved;
                        touched.into_iter().for_each(|subject| noted.changes.record(subject));
                    });
                }
            }
        };
        let watcher = notify::recommended_watcher(handler).context("watching files")?;
        let mut watch = Self { subjects, missing: BTreeSet::new(), seen, noted, watcher };
        watch.watch_directories()?;
        Ok(watch)
    }

    /// Waits for a change and the end of its burst. Includes all changes since the start or the previous call.
    pub async fn changed(&mut self) -> Changes {
        loop {
            if self.seen.wait_for(|noted| *noted != PendingChanges::default()).await.is_err() {
                // `self` holds a sender, so the channel is never closed.
                return std::future::pending().await;
            }
            let end = Instant::now() + BURST_MAX;
            self.seen.mark_unchanged();
            while Instant::now() < end && matches!(tokio::time::timeout(DEBOUNCE, self.seen.changed()).await, Ok(Ok(()))) {}
            if !self.noted.send_if_modified(|noted| std::mem::take(&mut noted.directories_changed)) {
                return self.noted.send_replace(PendingChanges::default()).changes;
            }
            // A path that cannot be watched was removed; the next build or apply reports it.
            drop(self.watch_directories());
        }
    }

    /// Registers the current directories of the watched paths, and records paths that were created since the last time.
    fn watch_directories(&mut self) -> anyhow::Result<()> {
        let mut placed = Vec::new();
        for _ in 0..WATCH_ATTEMPTS_MAX {
            let places = directories_to_watch(&self.subjects);
            if places == placed {
                break;
            }
            for (directory, mode) in &places {
                let watched = self.watcher.watch(directory, *mode);
                // A removed directory is not in the next list.
                if directory.is_dir() {
                    let hint = "is fs.inotify.max_user_watches too low?";
                    watched.with_context(|| format!("watching {} ({hint})", directory.display()))?;
                }
            }
            placed = places;
        }
        let (missing, there): (Vec<_>, Vec<_>) = self.subjects.iter().partition(|(_, path)| !path.exists());
        let came: Vec<&WatchedPath> =
            there.into_iter().filter(|(_, path)| self.missing.contains(path)).map(|(subject, _)| subject).collect();
        if !came.is_empty() {
            self.noted.send_modify(|noted| came.into_iter().for_each(|subject| noted.changes.record(subject)));
        }
        self.missing = missing.into_iter().map(|(_, path)| path.clone()).collect();
        Ok(())
    }
}

/// Ignores reads and changes of metadata.
fn is_change(kind: &EventKind) -> bool {
    match kind {
        EventKind::Create(_) | EventKind::Remove(_) | EventKind::Any => true,
        EventKind::Modify(what) => !matches!(what, ModifyKind::Metadata(_)),
        EventKind::Access(_) | EventKind::Other => false,
    }
}

fn matching_subjects<'a>(path: &'a Path, subjects: &'a [(WatchedPath, PathBuf)]) -> impl Iterator<Item = &'a WatchedPath> {
    subjects
        .iter()
        .filter(move |(subject, watched)| match subject {
            WatchedPath::Manifest => path == watched,
            WatchedPath::NewSources(_, pattern) => path.parent() == Some(watched) && pattern.matches(path),
            // Hidden files of a web site are not served, except for this directory.
            WatchedPath::Component(_) => is_within(watched, path, |name| name.starts_with('.') && name != ".well-known"),
            // The node writes there constantly.
            WatchedPath::Sources(_) | WatchedPath::Other(_) => is_within(watched, path, |name| name == ".shoal"),
        })
        .map(|(subject, _)| subject)
}

/// Whether `path` is a watched directory or a parent of a watched path.
fn affects_directories(path: &Path, subjects: &[(WatchedPath, PathBuf)]) -> bool {
    subjects.iter().any(|(_, watched)| watched.starts_with(path)) && !path.is_file()
}

/// Whether `path` is `watched` or inside it, and not below an ignored name.
fn is_within(watched: &Path, path: &Path, is_left_out: fn(&str) -> bool) -> bool {
    let within = path.strip_prefix(watched);
    within.is_ok_and(|within| !within.iter().any(|name| is_left_out(&name.to_string_lossy())))
}

/// The directories to register. A file is watched through its directory, because editors replace files; a missing
/// directory through its nearest existing parent.
fn directories_to_watch(subjects: &[(WatchedPath, PathBuf)]) -> Vec<(PathBuf, RecursiveMode)> {
    let mut places: Vec<(PathBuf, RecursiveMode)> = Vec::new();
    for (subject, path) in subjects {
        let (directory, mode) = if !matches!(subject, WatchedPath::Manifest) && path.is_dir() {
            let is_flat = matches!(subject, WatchedPath::NewSources(..));
            (path.clone(), if is_flat { RecursiveMode::NonRecursive } else { RecursiveMode::Recursive })
        } else {
            let existing = path.ancestors().skip(1).find(|directory| directory.is_dir());
            (existing.unwrap_or(Path::new("/")).to_owned(), RecursiveMode::NonRecursive)
        };
        match places.iter_mut().find(|(known, _)| *known == directory) {
            Some((_, known)) if mode == RecursiveMode::Recursive => *known = mode,
            Some(_) => {}
            None => places.push((directory, mode)),
        }
    }
    places
}

/// Resolves `.`, `..` and links as far as the path exists, as in the paths of events.
fn absolute(path: &Path) -> PathBuf {
    if let Ok(real) = path.canonicalize() {
        return real;
    }
    match (path.parent().map(Path::to_owned), path.file_name()) {
        (Some(parent), Some(name)) if !parent.as_os_str().is_empty() => absolute(&parent).join(name),
        (_, Some(name)) => std::env::current_dir().unwrap_or_default().join(name),
        _ => path.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn web() -> ComponentId {
        "hello/web".parse().expect("a component")
    }

    /// Waits for the changes `expected`. On a busy machine events arrive late, and split one burst into several.
    async fn expect_changes(watch: &mut FileWatch, expected: &str) {
        let seen = async { while watch.changed().await.to_string() != expected {} };
        tokio::time::timeout(Duration::from_secs(20), seen).await.expect(expected);
    }

    /// Everything that `change` does is reported at once, as `expected`.
    async fn check(subjects: &[(WatchedPath, PathBuf)], expected: &str, change: impl FnOnce()) {
        let mut watch = FileWatch::start(subjects).expect("files can be watched");
        change();
        let noted = watch.seen.wait_for(|noted| noted.changes.to_string() == expected);
        drop(tokio::time::timeout(Duration::from_secs(20), noted).await.expect(expected));
        assert_eq!(watch.changed().await.to_string(), expected);
    }

    #[tokio::test]
    async fn debounces_and_classifies_changes() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let at = |path: &str| directory.path().join(path);
        std::fs::create_dir_all(at("src/deep")).expect("made");
        std::fs::write(at("app.yaml"), "1").expect("written");
        let subjects = [
            (WatchedPath::Manifest, at("app.yaml")),
            (WatchedPath::Component(web()), at("out/a.wasm")),
            (WatchedPath::Sources(web()), at("./src")),
        ];
        check(&subjects, "manifest", || std::fs::write(at("app.yaml"), "2").expect("written")).await;
        check(&subjects, "manifest, sources of hello/web", || {
            std::fs::write(at("new.yaml"), "3").expect("written");
            std::fs::rename(at("new.yaml"), at("app.yaml")).expect("renamed, as editors do");
            std::fs::write(at("src/deep/main.rs"), "fn main() {}").expect("written");
        })
        .await;
        // A web site is a directory.
        let site = [(WatchedPath::Component(web()), at("src"))];
        check(&site, "component hello/web", || std::fs::write(at("src/deep/index.html"), "hello").expect("written")).await;
        std::fs::create_dir(at("out")).expect("made");
        check(&subjects, "component hello/web", || std::fs::write(at("out/a.wasm"), "code").expect("written")).await;
    }

    /// Detects a file whose directory is created later, and a directory that a build recreates.
    #[tokio::test]
    async fn detects_files_in_new_directories() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let at = |path: &str| directory.path().join(path);
        std::fs::create_dir_all(at("site")).expect("made");
        let subjects =
            [(WatchedPath::Other("db/new/password".to_owned()), at("db/new/password")), (WatchedPath::Component(web()), at("site"))];
        let mut watch = FileWatch::start(&subjects[..1]).expect("files can be watched");
        std::fs::create_dir_all(at("db/new")).expect("made");
        std::fs::write(at("db/new/password"), "").expect("written");
        expect_changes(&mut watch, "db/new/password").await;
        std::fs::write(at("db/new/password"), "open-sesame").expect("written");
        expect_changes(&mut watch, "db/new/password").await;

        let mut watch = FileWatch::start(&subjects[1..]).expect("files can be watched");
        std::fs::remove_dir_all(at("site")).expect("removed");
        expect_changes(&mut watch, "component hello/web").await;
        std::fs::create_dir(at("site")).expect("made");
        expect_changes(&mut watch, "component hello/web").await;
        std::fs::write(at("site/index.html"), "hello").expect("written");
        expect_changes(&mut watch, "component hello/web").await;

        let mut watch = FileWatch::start(&subjects).expect("files can be watched");
        std::fs::create_dir(at("other")).expect("made");
        std::fs::write(at("db/other"), "").expect("written");
        assert!(tokio::time::timeout(DEBOUNCE * 4, watch.changed()).await.is_err(), "other files are not watched");
    }

    #[tokio::test]
    async fn detects_a_new_name_that_matches_a_pattern() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let at = |path: &str| directory.path().join(path);
        let pattern = cli::input::watch_list::WatchList::new(&["*.py".to_owned()], at).patterns.remove(0);
        let subjects = [(WatchedPath::NewSources(web(), pattern), directory.path().to_owned())];
        check(&subjects, "sources of hello/web", || std::fs::write(at("utils.py"), "").expect("written")).await;
        assert_eq!(matching_subjects(&at("dev.log"), &subjects).count(), 0);
    }

    /// A node in the directory of its own web site must not trigger endless deployments.
    #[test]
    fn ignores_node_data_directory() {
        let subjects =
            [(WatchedPath::Component(web()), PathBuf::from("/a/.b/site")), (WatchedPath::Sources(web()), PathBuf::from("/a/.b/site"))];
        let count = |path: &str| matching_subjects(Path::new(path), &subjects).count();
        assert_eq!((count("/a/.b/site/index.html"), count("/a/.b/site")), (2, 2));
        assert_eq!((count("/a/.b/site/.shoal/control/log/1"), count("/a/.b/site/.cargo/config.toml"), count("/a/.b/other")), (0, 1, 0));
    }

    #[test]
    fn ignores_reads_and_metadata() {
        use notify::event::{AccessKind, CreateKind, DataChange, MetadataKind};
        for (kind, change) in [
            (EventKind::Create(CreateKind::File), true),
            (EventKind::Modify(ModifyKind::Data(DataChange::Content)), true),
            (EventKind::Modify(ModifyKind::Metadata(MetadataKind::AccessTime)), false),
            (EventKind::Access(AccessKind::Read), false),
        ] {
            assert_eq!(is_change(&kind), change, "{kind:?}");
        }
    }
}
