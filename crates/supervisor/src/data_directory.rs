//! The data directory of a node: its lock, its format version, its layout and its permissions.

use std::{
    fs::{self, File, OpenOptions, Permissions},
    io::{self, Read, Seek, Write},
    os::{
        fd::OwnedFd,
        unix::fs::{OpenOptionsExt, PermissionsExt},
    },
    path::{Path, PathBuf},
    time::Instant,
};

use runtime::code_store::CodeStore;
use rustix::fs::FlockOperation;

use super::{
    limits::{FREE_BYTES_MIN, ORPHANS_WAIT_MAX},
    openat,
    operation::Operation,
    sandbox_process::UserId,
    start_error::StartError,
    unfinished::{self, Marker},
};

/// The format version that this program reads and writes.
const FORMAT: &str = "3";

/// Files that an interrupted first start leaves.
const INTERRUPTED_START_FILES: [&str; 5] = ["lock", "format.new", "children.lock", Marker::Restore.file(), Marker::Join.file()];

/// A locked data directory.
#[derive(Debug)]
pub struct DataDirectory {
    /// Its absolute path.
    pub path: PathBuf,
    /// An earlier process has begun to join a cluster, which may have admitted the node.
    pub resumes_join: bool,
    /// Held shared by every child, so that the next supervisor can wait for them.
    children: File,
    /// Held exclusively by the supervisor.
    _lock: ExclusiveLock,
}

/// Unlocks on drop: after a mere close, a child between fork and exec would still hold the lock.
#[derive(Debug)]
struct ExclusiveLock(File);

impl ExclusiveLock {
    /// Only for the error message of a second server; on a full disk the process id is missing there.
    fn record_holder(&mut self) {
        let file = &mut self.0;
        let _ = file.set_len(0).and_then(|()| file.rewind()).and_then(|()| file.write_all(format!("{}\n", std::process::id()).as_bytes()));
    }
}

impl Drop for ExclusiveLock {
    fn drop(&mut self) {
        let _ = rustix::fs::flock(&self.0, FlockOperation::Unlock);
    }
}

impl DataDirectory {
    /// Creates the directory when it is missing, locks it, checks its format and waits for children of an earlier
    /// supervisor. Refuses a directory with an unfinished operation other than `intent`.
    pub fn open(path: &Path, intent: Option<Operation>) -> Result<Self, StartError> {
        let make = |source| StartError::File { attempt: "make", path: path.to_owned(), source };
        fs::create_dir_all(path).map_err(make)?;
        let path = fs::canonicalize(path).map_err(make)?;
        let mut lock = lock(&path)?;
        let resumes_join = Marker::Join.is_set(&path)?;
        unfinished::admit(&path, intent)?;
        lock.record_holder();
        check_format(&path)?;
        let children = wait_for_orphans(&path)?;
        Ok(Self { path, resumes_join, children, _lock: lock })
    }

    /// Creates the subdirectories with minimal permissions. `worker` is the user id of the worker, if it has its own.
    pub fn create_layout(&self, worker: Option<UserId>) -> Result<(), StartError> {
        // A worker with its own user id must traverse the data directory and the code directory; it can read nothing
        // else.
        let passage = if worker.is_some() { 0o711 } else { 0o700 };
        let attempt = |attempt, name: &str| {
            let path = self.path.join(name);
            move |source| StartError::File { attempt, path, source }
        };
        let data =
            openat::open(&self.path).and_then(|data| openat::set_mode(&data, passage).map(|()| data)).map_err(attempt("use", "."))?;
        let control = openat::create_directory(&data, "control", 0o700).map_err(attempt("make", "control"))?;
        let code = openat::create_directory(&data, "code", passage).map_err(attempt("make", "code"))?;
        let of_worker = openat::create_directory(&data, "worker", 0o700).map_err(attempt("make", "worker"))?;
        openat::create_directory(&of_worker, "logs", 0o700).map_err(attempt("make", "worker/logs"))?;
        openat::create_directory(&of_worker, "incoming", 0o700).map_err(attempt("make", "worker/incoming"))?;
        // A node writes its identity there when it joins; a compromised worker may have left a link.
        openat::open_existing(&of_worker, "identity").map_err(attempt("use", "worker/identity"))?;
        if let Some(user) = worker {
            openat::chown_tree(&of_worker, user).map_err(attempt("change the owner of", "worker"))?;
            // The worker trusts code of the directory's owner.
            openat::take(&code).map_err(attempt("take ownership of", "code"))?;
            if !rustix::process::geteuid().is_root() {
                // The control plane has no capabilities. It needs the files that root has restored or recovered, and the
                // way to the socket of the worker.
                openat::take_tree(&control).map_err(attempt("take ownership of", "control"))?;
                openat::let_own_group_pass(&of_worker).map_err(attempt("share", "worker"))?;
            }
        }
        self.prepare_code(worker.is_some())
    }

    /// Makes the directory private until its layout exists: restored data must not be readable meanwhile.
    pub fn restrict_access(&self) -> Result<(), StartError> {
        let attempt = |source| StartError::File { attempt: "protect", path: self.path.clone(), source };
        openat::open(&self.path).and_then(|data| openat::set_mode(&data, 0o700)).map_err(attempt)
    }

    /// A copy of the children's lock for a child.
    pub fn children_lock(&self) -> io::Result<OwnedFd> {
        self.children.try_clone().map(OwnedFd::from)
    }

    /// Removes unusable code, and makes the rest readable for a worker with another user id.
    fn prepare_code(&self, to_others: bool) -> Result<(), StartError> {
        let path = self.path.join("code");
        let attempt = |source| StartError::File { attempt: "read", path: path.clone(), source };
        // No compile process of an earlier supervisor runs any more, and code of another version is unusable.
        let store = CodeStore::new(&path);
        store.remove_leftovers().and_then(|_| store.retain(|_| true)).map_err(attempt)?;
        let mode = if to_others { 0o444 } else { 0o400 };
        for entry in fs::read_dir(&path).map_err(attempt)? {
            let entry = entry.map_err(attempt)?;
            if entry.path().extension().is_some_and(|extension| extension == "code") {
                fs::set_permissions(entry.path(), Permissions::from_mode(mode)).map_err(attempt)?;
            }
        }
        Ok(())
    }
}

/// Rejects a directory with files of other programs: it would be closed to other users, and its `code` or `worker`
/// taken over. `named` are files from the options of this node, which may lie there.
pub fn reject_foreign<'a>(path: &Path, named: impl Iterator<Item = &'a PathBuf>) -> Result<(), StartError> {
    // A directory of ours without a format version is rejected later, with a better message.
    if ["format", "control"].iter().any(|ours| path.join(ours).exists()) {
        return Ok(());
    }
    // Both the target and the place of the file: it may be a link, and a file that the node writes may not exist yet.
    let place = |file: &PathBuf| Some(fs::canonicalize(file.parent()?).ok()?.join(file.file_name()?));
    let named: Vec<_> = named.flat_map(|file| [fs::canonicalize(file).ok(), place(file)]).flatten().collect();
    let whole = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let is_ours = |name: &str| INTERRUPTED_START_FILES.contains(&name) || named.iter().any(|file| file.starts_with(whole.join(name)));
    match first_unknown_entry(path, is_ours) {
        Ok(None) => Ok(()),
        Ok(Some(found)) => Err(StartError::Foreign { path: path.to_owned(), found }),
        Err(source) => Err(StartError::File { attempt: "read", path: path.to_owned(), source }),
    }
}

/// The first entry of the directory `path` that is neither `known` nor created by file systems and shells; none when
/// the directory is missing.
pub fn first_unknown_entry(path: &Path, known: impl Fn(&str) -> bool) -> io::Result<Option<String>> {
    let entries = match fs::read_dir(path) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect::<io::Result<Vec<String>>>()?;
    // A mounted disk has `lost+found` and `.snapshot`, the home directory of a service user has `.profile`.
    let is_harmless = |name: &str| name == "lost+found" || name.starts_with('.');
    Ok(names.into_iter().filter(|name| !is_harmless(name) && !known(name)).min())
}

fn lock(path: &Path) -> Result<ExclusiveLock, StartError> {
    let file_path = path.join("lock");
    let attempt = |source| StartError::File { attempt: "lock", path: file_path.clone(), source };
    let mut file = open_lock(&file_path).map_err(attempt)?;
    match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => {}
        Err(error) if error == rustix::io::Errno::WOULDBLOCK => {
            let mut holder = String::new();
            let _ = file.read_to_string(&mut holder);
            return Err(StartError::Locked { path: path.to_owned(), holder: holder.trim().parse().ok() });
        }
        Err(error) => return Err(attempt(error.into())),
    }
    Ok(ExclusiveLock(file))
}

/// Fails when the disk at `path` has too little free space for the log.
pub fn check_space(path: &Path) -> Result<(), StartError> {
    let attempt = |error: rustix::io::Errno| StartError::File { attempt: "measure", path: path.to_owned(), source: error.into() };
    let figures = rustix::fs::statvfs(path).map_err(attempt)?;
    let free_bytes = figures.f_bavail.saturating_mul(figures.f_frsize);
    if free_bytes < FREE_BYTES_MIN { Err(StartError::DiskFull { path: path.to_owned(), free_bytes }) } else { Ok(()) }
}

fn check_format(path: &Path) -> Result<(), StartError> {
    let file = path.join("format");
    let found = match fs::read_to_string(&file) {
        Ok(text) if text.trim() == FORMAT => return Ok(()),
        Ok(text) => text.trim().chars().take(20).collect(),
        Err(error) if error.kind() == io::ErrorKind::NotFound && !path.join("control").exists() => {
            return write_format(&file).map_err(|source| StartError::File { attempt: "write", path: file.clone(), source });
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => "no number".to_owned(),
        Err(source) => return Err(StartError::File { attempt: "read", path: file, source }),
    };
    Err(StartError::Format { path: path.to_owned(), found, known: FORMAT })
}

fn write_format(file: &Path) -> io::Result<()> {
    atomic_file::write(file, format!("{FORMAT}\n").as_bytes())
}

fn wait_for_orphans(path: &Path) -> Result<File, StartError> {
    let file_path = path.join("children.lock");
    let attempt = |source| StartError::File { attempt: "lock", path: file_path.clone(), source };
    let file = open_lock(&file_path).map_err(attempt)?;
    let start = Instant::now();
    let mut logged = false;
    while let Err(error) = rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
        if error != rustix::io::Errno::WOULDBLOCK {
            return Err(attempt(error.into()));
        }
        if start.elapsed() > ORPHANS_WAIT_MAX {
            return Err(StartError::Orphans { path: path.to_owned(), waited_seconds: ORPHANS_WAIT_MAX.as_secs() });
        }
        if !std::mem::replace(&mut logged, true) {
            tracing::info!(wait.seconds_max = ORPHANS_WAIT_MAX.as_secs(), "waiting for the processes of an earlier server to exit");
        }
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
    rustix::fs::flock(&file, FlockOperation::LockShared).map_err(|error| attempt(error.into()))?;
    Ok(file)
}

fn open_lock(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_locked_directory_and_names_the_holder() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("data");
        let first = DataDirectory::open(&path, None).unwrap();
        let error = DataDirectory::open(&path, None).unwrap_err();
        assert_eq!(error.code(), Some(model::Code::E0602));
        assert!(error.to_string().contains(&std::process::id().to_string()), "{error}");
        drop(first);
        DataDirectory::open(&path, None).unwrap();
    }

    #[test]
    fn rejects_other_format_without_changes() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("format"), "1\n").unwrap();
        let error = DataDirectory::open(directory.path(), None).unwrap_err();
        assert_eq!(error.code(), Some(model::Code::E0603));
        assert_eq!(fs::read_to_string(directory.path().join("format")).unwrap(), "1\n");
        fs::remove_file(directory.path().join("format")).unwrap();
        fs::create_dir(directory.path().join("control")).unwrap();
        assert_eq!(
            DataDirectory::open(directory.path(), None).unwrap_err().code(),
            Some(model::Code::E0603),
            "data without a format version"
        );
    }

    #[test]
    fn rejects_foreign_directory() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("data");
        let refused = |named: &[PathBuf]| reject_foreign(&data, named.iter()).map_err(|error| error.to_string());
        assert_eq!(refused(&[]), Ok(()), "a missing directory is accepted");
        fs::create_dir(&data).unwrap();
        for name in ["lost+found", ".snapshot", ".bashrc", "lock", "format.new", "children.lock"] {
            fs::create_dir(data.join(name)).unwrap();
        }
        assert_eq!(refused(&[]), Ok(()), "entries of file systems, shells and interrupted starts are accepted");
        fs::create_dir(data.join("secrets")).unwrap();
        fs::write(data.join("secrets/token"), "a token").unwrap();
        assert_eq!(refused(&[data.join("secrets/token")]), Ok(()), "files from the options are accepted");
        let error = refused(&[directory.path().join("token")]).unwrap_err();
        assert!(error.ends_with("shoal did not create it, and it contains `secrets`"), "{error}");
        fs::write(data.join("format"), "3\n").unwrap();
        assert_eq!(refused(&[]), Ok(()), "it is a data directory");
    }

    /// Goal: links that a compromised worker has left in its directory cause no change outside at the next start.
    #[test]
    fn rejects_link_in_place_of_directory() {
        use std::os::unix::fs::{MetadataExt, symlink};
        for name in ["worker", "worker/logs", "worker/incoming", "worker/identity", "code", "control"] {
            let directory = tempfile::tempdir().unwrap();
            let victim = directory.path().join("victim");
            fs::create_dir(&victim).unwrap();
            fs::write(victim.join("file"), "theirs").unwrap();
            fs::set_permissions(&victim, Permissions::from_mode(0o755)).unwrap();
            let before = fs::metadata(&victim).unwrap();
            let data = DataDirectory::open(&directory.path().join("data"), None).unwrap();
            let path = data.path.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            symlink(&victim, &path).unwrap();
            for worker in [None, crate::sandbox_process::worker_user()] {
                let error = data.create_layout(worker).unwrap_err();
                assert!(matches!(&error, StartError::File { path: named, .. } if *named == path), "{name}: {error:?}");
                let logged = std::error::Error::source(&error).unwrap().to_string();
                assert!(logged.contains("instead of a directory"), "{name}: {logged}");
            }
            let after = fs::metadata(&victim).unwrap();
            assert_eq!((before.mode(), before.uid()), (after.mode(), after.uid()), "{name}");
            assert_eq!(fs::metadata(victim.join("file")).unwrap().uid(), before.uid(), "{name}");
            fs::remove_file(&path).unwrap();
            data.create_layout(None).unwrap();
        }
    }

    #[test]
    fn directories_are_private() {
        use std::os::unix::fs::MetadataExt;
        let directory = tempfile::tempdir().unwrap();
        let data = DataDirectory::open(&directory.path().join("data"), None).unwrap();
        data.create_layout(None).unwrap();
        for name in [".", "control", "code", "worker", "worker/logs"] {
            let mode = fs::metadata(data.path.join(name)).unwrap().mode() & 0o777;
            assert_eq!(mode, 0o700, "{name}");
        }
    }
}
