//! Downloads by digest, in the cache directory of the user. They are checked before use, so a damaged or missing cache costs only time.

use std::{
    fs,
    path::{Path, PathBuf},
    time::SystemTime,
};

use bytes::Bytes;
use model::id::Digest;

use crate::limits::CACHE_AGE_MAX;

/// `shoal` below `$XDG_CACHE_HOME` or `~/.cache`; none when neither is set.
pub fn directory() -> Option<PathBuf> {
    let variable = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    Some(variable("XDG_CACHE_HOME").or_else(|| variable("HOME").map(|home| home.join(".cache")))?.join("shoal"))
}

pub(crate) fn get(digest: Digest) -> Option<Bytes> {
    read(&directory()?.join("blobs"), digest)
}

pub(crate) fn put(digest: Digest, bytes: &[u8]) {
    directory().iter().for_each(|directory| write(&directory.join("blobs"), digest, bytes));
}

/// What was put under `key`, which is not its digest. For signatures, which the server verifies.
pub(crate) fn get_unchecked(key: Digest) -> Option<Bytes> {
    read_unchecked(&directory()?.join("blobs"), key)
}

fn read(blobs: &Path, digest: Digest) -> Option<Bytes> {
    read_unchecked(blobs, digest).filter(|bytes| Digest::of(bytes) == digest)
}

fn read_unchecked(blobs: &Path, key: Digest) -> Option<Bytes> {
    let path = blobs.join(key.hex());
    let bytes = fs::read(&path).ok()?;
    let _ = fs::File::open(path).and_then(|file| file.set_modified(SystemTime::now()));
    Some(bytes.into())
}

fn write(blobs: &Path, digest: Digest, bytes: &[u8]) {
    let is_old = |entry: &fs::DirEntry| {
        entry.metadata().and_then(|one| one.modified()).is_ok_and(|at| at.elapsed().is_ok_and(|age| age > CACHE_AGE_MAX))
    };
    for entry in fs::read_dir(blobs).into_iter().flatten().flatten().filter(is_old) {
        let _ = fs::remove_file(entry.path());
    }
    let _ = create_private(blobs).and_then(|()| fs::write(blobs.join(digest.hex()), bytes));
}

/// Components may be private.
fn create_private(directory: &Path) -> std::io::Result<()> {
    std::os::unix::fs::DirBuilderExt::mode(fs::DirBuilder::new().recursive(true), 0o700).create(directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignores_damaged_files_and_removes_unused_ones() {
        let root = tempfile::tempdir().expect("a temporary directory");
        let [old, new] = [b"old", b"new"].map(|bytes| Digest::of(bytes));
        write(root.path(), old, b"old");
        assert_eq!(read(root.path(), old).as_deref(), Some(&b"old"[..]));
        fs::File::open(root.path().join(old.hex())).and_then(|file| file.set_modified(SystemTime::UNIX_EPOCH)).expect("aged");
        write(root.path(), new, b"ne");
        assert_eq!([read(root.path(), old), read(root.path(), new)], [None, None]);
    }
}
