//! Replaces files atomically and durably: writes a temporary file, flushes it, renames it and flushes the directory. Readers and crashes
//! see the old content or the new one, and after `Ok` the new one survives a power failure.
//!
//! The crate is independent of Shoal's file formats. Every call blocks. Start with [`write`]; [`AtomicFile`] takes content that is
//! streamed or verified first.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

/// The next content of a file, with mode 0600. Dropped without [`AtomicFile::commit`], it leaves nothing behind.
#[derive(Debug)]
pub struct AtomicFile {
    file: File,
    temporary: TemporaryName,
    target: PathBuf,
}

/// Removed on drop, unless the file has its final name.
#[derive(Debug)]
struct TemporaryName {
    path: PathBuf,
    is_renamed: bool,
}

/// Replaces the file `path` by one with `bytes` and mode 0600.
///
/// # Errors
/// See [`AtomicFile::create`] and [`AtomicFile::commit`].
pub fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = AtomicFile::create(path)?;
    file.write_all(bytes)?;
    file.commit()
}

/// Returns once the file at `path`, or the names in the directory at `path`, are on disk.
///
/// # Errors
/// It cannot be opened or flushed.
pub fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

impl AtomicFile {
    /// Begins `TARGET.new`, for a target with one writer.
    ///
    /// # Errors
    /// The temporary file cannot be created.
    pub fn create(target: &Path) -> io::Result<Self> {
        Self::with_suffix(target, ".new")
    }

    /// Begins `TARGET` followed by `suffix`. Concurrent writers of one target need different suffixes.
    ///
    /// # Errors
    /// The temporary file cannot be created.
    pub fn with_suffix(target: &Path, suffix: &str) -> io::Result<Self> {
        let mut name = target.file_name().unwrap_or_default().to_owned();
        name.push(suffix);
        let path = target.with_file_name(name);
        // What an interrupted write left may have another mode, or be a link.
        if let Err(error) = fs::remove_file(&path)
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(error);
        }
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
        Ok(Self { file, temporary: TemporaryName { path, is_renamed: false }, target: target.to_owned() })
    }

    /// The temporary file, to change its mode.
    pub fn as_file(&self) -> &File {
        &self.file
    }

    /// Where the content can be read before the commit.
    pub fn temporary_path(&self) -> &Path {
        &self.temporary.path
    }

    pub fn target(&self) -> &Path {
        &self.target
    }

    /// Flushes the content, renames it to the target and flushes the directory.
    ///
    /// # Errors
    /// The target has its old content, or, if only the directory was not flushed, the new one.
    pub fn commit(mut self) -> io::Result<()> {
        self.file.sync_all()?;
        fs::rename(&self.temporary.path, &self.target)?;
        self.temporary.is_renamed = true;
        sync(directory_of(&self.target))
    }
}

impl Write for AtomicFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for TemporaryName {
    fn drop(&mut self) {
        if !self.is_renamed {
            // The caller has the error that ended the write.
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// The parent of a bare file name is the empty path, which cannot be opened.
fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, symlink};

    use super::*;

    fn names(directory: &Path) -> Vec<String> {
        let mut names: Vec<_> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn target_changes_only_with_the_commit() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("node.json");
        fs::write(&path, "old").unwrap();
        let begun = || {
            let mut file = AtomicFile::create(&path).unwrap();
            file.write_all(b"new").unwrap();
            file
        };
        drop(begun());
        assert_eq!((fs::read_to_string(&path).unwrap().as_str(), names(directory.path()).len()), ("old", 1));
        begun().commit().unwrap();
        assert_eq!((fs::read_to_string(&path).unwrap().as_str(), names(directory.path()).len()), ("new", 1));
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
    }

    #[test]
    fn leftover_link_is_not_followed() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        fs::write(at("other"), "kept").unwrap();
        symlink(at("other"), at("key.new")).unwrap();
        write(&at("key"), b"secret").unwrap();
        assert_eq!(fs::read_to_string(at("other")).unwrap(), "kept");
        assert_eq!(names(directory.path()), ["key", "other"]);
    }

    #[test]
    fn failed_rename_leaves_no_temporary_file() {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("taken")).unwrap();
        write(&directory.path().join("taken"), b"text").expect_err("a directory is in the way");
        assert_eq!(names(directory.path()), ["taken"]);
    }

    #[test]
    fn bare_name_is_in_the_current_directory() {
        assert_eq!(["all.backup", "a/b", "/a"].map(|path| directory_of(Path::new(path))), [".", "a", "/"].map(Path::new));
    }
}
