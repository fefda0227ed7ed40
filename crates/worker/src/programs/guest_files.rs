//! Read-only files of guests: one directory in `worker/files` per file list. A list is written beside its directory and
//! renamed, and removed when no assigned program uses it any more.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::unix::fs::PermissionsExt,
    path::{Component, Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::SystemTime,
};

use antidote::Mutex;
use api::node::AssignedFile;
use model::{app::FileMount, id::Digest};

/// Files are read-only for their owner too, because they never change. Directories are not, or only root could delete a data directory.
const DIRECTORY_MODE: u32 = 0o755;
const FILE_MODE: u32 = 0o444;

/// The directories of this node. Cheap to clone.
#[derive(Debug, Clone)]
pub struct GuestFiles {
    root: PathBuf,
    /// The lists that `remove_unused` keeps.
    wanted: Arc<Mutex<BTreeSet<String>>>,
    /// Numbers the lists that are being written.
    next: Arc<AtomicU64>,
}

/// A list cannot be installed.
#[derive(Debug, thiserror::Error)]
pub enum GuestFilesError {
    /// A path is not absolute and normal, or is a file and a directory at once.
    #[error("`{path}` is not a valid path for a file")]
    InvalidPath { path: String },
    #[error("writing {}", path.display())]
    Write { path: PathBuf, source: io::Error },
}

impl GuestFiles {
    /// The directories below `root`, which may be missing.
    pub fn new(root: PathBuf) -> Self {
        Self { root, wanted: Arc::default(), next: Arc::default() }
    }

    /// Where the files of `list` are or will be; none for an empty list.
    pub fn directory(&self, list: &[AssignedFile]) -> Option<PathBuf> {
        list_name(list).map(|name| self.root.join(name))
    }

    /// Whether all files of `list` are in place.
    pub fn is_installed(&self, list: &[AssignedFile]) -> bool {
        self.directory(list).is_none_or(|directory| directory.is_dir())
    }

    /// Writes the files of `list` from the artifacts in `artifacts`. Blocks.
    ///
    /// # Errors
    /// A path is invalid, or writing fails. Nothing is left behind.
    pub fn install(&self, list: &[AssignedFile], artifacts: &BTreeMap<Digest, PathBuf>) -> Result<(), GuestFilesError> {
        let Some(directory) = self.directory(list) else { return Ok(()) };
        let aside = self.root.join(format!(".{}", self.next.fetch_add(1, Relaxed)));
        remove_directory(&aside).map_err(|source| GuestFilesError::Write { path: aside.clone(), source })?;
        let laid_out = write_files(&aside, list, artifacts).and_then(|()| {
            // Another task may have installed the same list meanwhile.
            let renamed = fs::rename(&aside, &directory).or_else(|error| if directory.is_dir() { Ok(()) } else { Err(error) });
            // The directory entry must be on disk too: `is_installed` checks only the name.
            renamed
                .and_then(|()| atomic_file::sync(&self.root))
                .map_err(|source| GuestFilesError::Write { path: directory.clone(), source })
        });
        if let Err(error) = remove_directory(&aside) {
            tracing::warn!(path = %aside.display(), error = %error, "cannot remove a temporary directory");
        }
        laid_out
    }

    /// Gives the files of `list` the current time, if they are installed. Blocks.
    pub fn renew_times(&self, list: &[AssignedFile]) {
        let Some(directory) = self.directory(list).filter(|directory| directory.is_dir()) else { return };
        let mut paths = list.iter().filter(|file| !is_empty_directory(file)).filter_map(|file| relative_path(&file.to));
        if let Err(error) = paths.try_for_each(|path| fs::File::open(directory.join(path))?.set_modified(SystemTime::now())) {
            tracing::warn!(path = %directory.display(), %error, "cannot renew the times of guest files");
        }
    }

    /// Sets the lists that stay.
    pub fn set_wanted<'a>(&self, lists: impl Iterator<Item = &'a [AssignedFile]>) {
        *self.wanted.lock() = lists.filter_map(list_name).collect();
    }

    /// Removes the directories of all other lists. Blocks.
    pub fn remove_unused(&self) {
        let Ok(entries) = fs::read_dir(&self.root) else { return };
        for entry in entries.flatten() {
            let name = entry.file_name();
            // The lock is held while removing, so that a list which becomes wanted meanwhile is not removed.
            let wanted = self.wanted.lock();
            let keep = name.to_str().is_some_and(|name| name.starts_with('.') || wanted.contains(name));
            if !keep && let Err(error) = remove_directory(&entry.path()) {
                tracing::warn!(path = %entry.path().display(), error = %error, "cannot remove unused guest files");
            }
        }
    }
}

/// The directory name of a list: a digest of its files and paths.
fn list_name(list: &[AssignedFile]) -> Option<String> {
    let text: String = list.iter().map(|file| format!("{} {}\n", file.digest.hex(), file.to)).collect();
    (!list.is_empty()).then(|| Digest::of(text.as_bytes()).hex())
}

fn write_files(directory: &Path, list: &[AssignedFile], artifacts: &BTreeMap<Digest, PathBuf>) -> Result<(), GuestFilesError> {
    let write = |path: &Path| {
        let path = path.to_owned();
        move |source| GuestFilesError::Write { path, source }
    };
    fs::create_dir_all(directory).map_err(write(directory))?;
    let mut directories = BTreeSet::from([directory.to_owned()]);
    for file in list {
        let inside = relative_path(&file.to).ok_or_else(|| GuestFilesError::InvalidPath { path: file.to.clone() })?;
        let path = directory.join(&inside);
        let parents = inside.ancestors().skip(1).map(|parent| directory.join(parent));
        directories.extend(parents);
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent).map_err(|_| GuestFilesError::InvalidPath { path: file.to.clone() })?;
        }
        if is_empty_directory(file) {
            continue;
        }
        let artifact = artifacts.get(&file.digest).ok_or_else(|| write(&path)(io::ErrorKind::NotFound.into()))?;
        if fs::symlink_metadata(&path).is_ok() {
            return Err(GuestFilesError::InvalidPath { path: file.to.clone() });
        }
        fs::copy(artifact, &path).map_err(write(&path))?;
        fs::set_permissions(&path, fs::Permissions::from_mode(FILE_MODE)).and_then(|()| atomic_file::sync(&path)).map_err(write(&path))?;
    }
    // The deepest first: a read-only directory accepts no changes, and its content must be on disk before its name is.
    for path in directories.iter().rev() {
        fs::set_permissions(path, fs::Permissions::from_mode(DIRECTORY_MODE))
            .and_then(|()| atomic_file::sync(path))
            .map_err(write(path))?;
    }
    Ok(())
}

/// Whether the entry only stands for the directory that would contain it.
fn is_empty_directory(file: &AssignedFile) -> bool {
    file.to.ends_with(FileMount::EMPTY_DIRECTORY)
}

/// `to` below the directory, if it is absolute and normal.
fn relative_path(to: &str) -> Option<PathBuf> {
    let path = Path::new(to.strip_prefix('/')?);
    let normal = path.components().all(|part| matches!(part, Component::Normal(_)));
    (normal && path.file_name().is_some() && !to.ends_with('/')).then(|| path.to_owned())
}

/// Removes a directory whose content is read-only. A missing one is no error.
fn remove_directory(directory: &Path) -> io::Result<()> {
    match make_writable(directory).and_then(|()| fs::remove_dir_all(directory)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

fn make_writable(directory: &Path) -> io::Result<()> {
    fs::set_permissions(directory, fs::Permissions::from_mode(0o755))?;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            make_writable(&entry.path())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Bench {
        files: GuestFiles,
        root: tempfile::TempDir,
    }

    impl Bench {
        fn new() -> Self {
            let root = tempfile::tempdir().unwrap();
            Self { files: GuestFiles::new(root.path().join("files")), root }
        }

        fn lay_out(&self, list: &[(&str, &str)]) -> Result<PathBuf, GuestFilesError> {
            let mut artifacts = BTreeMap::new();
            let assigned: Vec<_> = list
                .iter()
                .map(|(to, text)| {
                    let digest = Digest::of(text.as_bytes());
                    let path = self.root.path().join(digest.hex());
                    fs::write(&path, text).unwrap();
                    artifacts.insert(digest, path);
                    AssignedFile { digest, to: (*to).to_owned() }
                })
                .collect();
            self.files.install(&assigned, &artifacts)?;
            assert!(self.files.is_installed(&assigned));
            Ok(self.files.directory(&assigned).unwrap())
        }

        fn left(&self) -> usize {
            fs::read_dir(self.root.path().join("files")).unwrap().count()
        }
    }

    #[test]
    fn installs_read_only_files_at_listed_paths() {
        let bench = Bench::new();
        let list = [("/etc/app.toml", "one"), ("/etc/deep/er/b", "two"), ("/c", "one"), ("/empty/.shoal-directory", "")];
        let directory = bench.lay_out(&list).unwrap();
        assert_eq!(bench.lay_out(&list).unwrap(), directory, "the same list has one directory");
        assert_eq!(fs::read_to_string(directory.join("etc/deep/er/b")).unwrap(), "two");
        assert_eq!(fs::read_dir(directory.join("empty")).unwrap().count(), 0);
        for (path, mode) in [("", DIRECTORY_MODE), ("etc/deep", DIRECTORY_MODE), ("empty", DIRECTORY_MODE), ("c", FILE_MODE)] {
            assert_eq!(fs::metadata(directory.join(path)).unwrap().permissions().mode() & 0o777, mode, "{path}");
        }
        assert_ne!(bench.lay_out(&[("/c", "one")]).unwrap(), directory);
        assert_eq!(bench.left(), 2, "no temporary directory is left");
    }

    #[test]
    fn rejects_path_outside_directory() {
        let bench = Bench::new();
        for list in [&[("/../x", "")][..], &[("x", "")], &[("/a/../../x", "")], &[("/", "")], &[("/a/", "")], &[("/a", ""), ("/a/b", "")]] {
            assert!(matches!(bench.lay_out(list), Err(GuestFilesError::InvalidPath { .. })), "{list:?}");
            assert_eq!(bench.left(), 0, "{list:?}");
        }
    }

    #[test]
    fn removes_unused_lists() {
        let bench = Bench::new();
        let kept = [AssignedFile { digest: Digest::of(b"kept"), to: "/a/b".into() }];
        let first = bench.lay_out(&[("/a/b", "kept")]).unwrap();
        let second = bench.lay_out(&[("/a/b", "gone")]).unwrap();
        bench.files.set_wanted([&kept[..], &[]].into_iter());
        bench.files.remove_unused();
        assert!(first.is_dir() && !second.exists());
        bench.files.set_wanted(std::iter::empty());
        bench.files.remove_unused();
        assert_eq!(bench.left(), 0);
    }
}
