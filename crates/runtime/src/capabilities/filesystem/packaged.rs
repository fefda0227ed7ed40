//! The names that `files` has below the mounts of a Volume. They never change, so a lookup needs no system call.

use std::{
    collections::{BTreeMap, HashMap},
    fs, io,
    path::Path,
    sync::Arc,
};

/// The entries of each directory, by its path in the guest.
#[derive(Default)]
pub(super) struct Packaged(HashMap<String, Arc<Entries>>);

pub(super) type Entries = BTreeMap<String, Kind>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    File,
    Directory,
}

/// A path at or below a mount that `files` has.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct GuestPath {
    /// Absolute and normalized.
    pub(super) whole: String,
    pub(super) mount_bytes: usize,
}

impl GuestPath {
    pub(super) fn of_mount(path: &str) -> Self {
        Self { whole: path.to_owned(), mount_bytes: path.len() }
    }

    /// Empty for the mount itself.
    pub(super) fn in_mount(&self) -> &str {
        self.whole[self.mount_bytes..].trim_start_matches('/')
    }
}

impl Packaged {
    /// `root` is the directory of `files`.
    pub(super) fn read(root: &Path, mounts: &[String]) -> io::Result<Self> {
        let on_disk = |path: &str| root.join(path.trim_start_matches('/'));
        let mut unread: Vec<_> = mounts.iter().filter(|mount| on_disk(mount).is_dir()).cloned().collect();
        let mut directories = HashMap::new();
        while let Some(directory) = unread.pop() {
            let mut entries = Entries::new();
            for entry in fs::read_dir(on_disk(&directory))? {
                let entry = entry?;
                let name = entry.file_name().to_string_lossy().into_owned();
                let kind = if entry.file_type()?.is_dir() { Kind::Directory } else { Kind::File };
                unread.extend((kind == Kind::Directory).then(|| format!("{directory}/{name}")));
                entries.insert(name, kind);
            }
            directories.insert(directory, Arc::new(entries));
        }
        Ok(Self(directories))
    }

    /// `path` is absolute and normalized, here and below.
    pub(super) fn entries(&self, path: &str) -> Option<&Arc<Entries>> {
        self.0.get(path)
    }

    pub(super) fn kind(&self, path: &str) -> Option<Kind> {
        if self.0.contains_key(path) {
            return Some(Kind::Directory);
        }
        let (directory, name) = path.rsplit_once('/')?;
        self.entries(directory)?.get(name).copied()
    }
}

/// The absolute and normalized path of `path` below `directory`, where the root is the empty path. `None` if it leaves `directory`.
pub(super) fn joined(directory: &str, path: &str) -> Option<String> {
    let mut whole = directory.to_owned();
    for name in path.split('/') {
        match name {
            "" | "." => {}
            ".." => whole.truncate(whole.rfind('/').filter(|end| *end >= directory.len())?),
            _ => whole.extend(["/", name]),
        }
    }
    (!path.starts_with('/')).then_some(whole)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_cannot_leave_its_directory() {
        for (directory, path, expected) in [
            ("/app", "a//./b/", Some("/app/a/b")),
            ("/app", "a/../b", Some("/app/b")),
            ("/app", ".", Some("/app")),
            ("", "a/..", Some("")),
            ("", "..", None),
            ("/app/a", "../a", None),
            ("/app", "/app/a", None),
        ] {
            assert_eq!(joined(directory, path).as_deref(), expected, "{directory} {path}");
        }
    }
}
