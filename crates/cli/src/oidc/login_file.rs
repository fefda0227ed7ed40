//! Saved logins, in the directory `logins` beside the context file.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use api::v1::ErrorDetail;
use model::Code;

use crate::{context::config_file, failure::io_error_text};

/// A login file with an exclusive lock. ID tokens and rotating refresh tokens work only once, so concurrent commands must take turns.
pub(super) struct LoginFile {
    path: PathBuf,
    _lock: File,
}

impl LoginFile {
    /// Blocks until no other command holds the lock.
    pub(super) fn lock(name: &str) -> Result<Self, ErrorDetail> {
        let directory = directory().ok_or_else(|| unwritable(Path::new("$HOME"), &io::ErrorKind::NotFound.into()))?;
        let path = directory.join(name);
        let lock = || {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
            let file = File::create(path.with_extension("lock"))?;
            file.lock().map(|()| file)
        };
        let lock = lock().map_err(|error| unwritable(&directory, &error))?;
        Ok(Self { path, _lock: lock })
    }

    pub(super) fn write(&self, bytes: &[u8]) -> Result<(), ErrorDetail> {
        atomic_file::write(&self.path, bytes).map_err(|error| unwritable(&self.path, &error))
    }
}

/// Needs no lock, because files are replaced atomically.
pub(super) fn read(name: &str) -> Option<Vec<u8>> {
    fs::read(directory()?.join(name)).ok()
}

/// Removes the files whose name starts with `prefix`, and that were last written at least `age` ago.
pub(super) fn remove(prefix: &str, age: Duration) {
    let Some(entries) = directory().and_then(|directory| fs::read_dir(directory).ok()) else { return };
    for entry in entries.flatten().filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix)) {
        if entry.metadata().and_then(|metadata| metadata.modified()).is_ok_and(|time| time.elapsed().unwrap_or_default() >= age) {
            // Another command may have removed the file.
            let _ = fs::remove_file(entry.path());
        }
    }
}

fn directory() -> Option<PathBuf> {
    config_file::default_path().map(|path| path.with_file_name("logins"))
}

fn unwritable(path: &Path, error: &io::Error) -> ErrorDetail {
    let message = format!("cannot save the login in {}: {}", path.display(), io_error_text(error));
    ErrorDetail::new(Code::E0423, message, "set XDG_CONFIG_HOME to a writable directory")
}
