//! The inodes of a Volume in memory: names, paths and usage.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    time::{Duration, SystemTime},
};

use crate::{
    error::{FileError, Loss},
    format::{Inode, InodeId, blocks_of},
    limits::{DEPTH_MAX, FILE_BYTES_MAX, NAME_BYTES_MAX, PATH_BYTES_MAX},
};

/// SQLite's dot-file locking creates a directory with this suffix beside a database.
pub(crate) const LOCK_SUFFIX: &str = ".lock";

pub(crate) struct Tree {
    inodes: BTreeMap<InodeId, Inode>,
    /// The entries of each directory that has any.
    entries: BTreeMap<InodeId, BTreeMap<String, InodeId>>,
    /// The linked directories whose names end with [`LOCK_SUFFIX`].
    lock_directories: BTreeSet<InodeId>,
    used_bytes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Metadata {
    /// Stable, and never used for another file of the Volume.
    pub inode: u64,
    pub is_directory: bool,
    /// False for a file that is still open after its deletion.
    pub is_linked: bool,
    pub size: u64,
    pub modified: SystemTime,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirectoryEntry {
    pub name: String,
    pub is_directory: bool,
}

/// Where a path leads.
pub(crate) struct Resolved<'a> {
    pub(crate) found: Option<InodeId>,
    /// The directory and the name in it. `None` if the path ends with `.` or `..`.
    pub(crate) entry: Option<(InodeId, &'a str)>,
    /// The path ends with a slash.
    pub(crate) wants_directory: bool,
}

impl Tree {
    /// Checks stored inodes, so that no later operation meets a broken tree.
    pub(crate) fn load(stored: Vec<(InodeId, Inode)>, next_inode: InodeId) -> Result<Self, Loss> {
        let root = Inode { parent: InodeId::ROOT, is_directory: true, size: 0, blocks: 0, modified_nanos: 0, name: String::new() };
        let mut tree = Self { inodes: BTreeMap::new(), entries: BTreeMap::new(), lock_directories: BTreeSet::new(), used_bytes: 0 };
        tree.inodes.insert(InodeId::ROOT, root);
        let damaged = |id: InodeId, what: &str| Loss::Damaged(format!("`{}` {what}", id.key()));
        for (id, inode) in stored {
            let has_valid_size = (blocks_of(inode.size)..=blocks_of(FILE_BYTES_MAX)).contains(&inode.blocks);
            if !(InodeId::FIRST..next_inode).contains(&id) || !has_valid_size || !is_valid_name(&inode.name) {
                return Err(damaged(id, "has an invalid number, size or name"));
            }
            if tree.child(inode.parent, &inode.name).is_some() {
                return Err(damaged(id, "has the path of another file"));
            }
            tree.put(id, inode);
        }
        let mut unreached: BTreeSet<_> = tree.entries.keys().copied().collect();
        let mut directories = vec![InodeId::ROOT];
        while let Some(directory) = directories.pop() {
            unreached.remove(&directory);
            let children = tree.entries.get(&directory).into_iter().flat_map(BTreeMap::values);
            directories.extend(children.filter(|child| tree.get(**child).is_directory));
        }
        match unreached.first() {
            Some(id) => Err(damaged(*id, "has entries, but is not a reachable directory")),
            None => Ok(tree),
        }
    }

    pub(crate) fn get(&self, id: InodeId) -> &Inode {
        self.inodes.get(&id).expect("an inode stays while it is linked or open")
    }

    pub(crate) fn inodes(&self) -> impl ExactSizeIterator<Item = (InodeId, &Inode)> {
        self.inodes.iter().map(|(id, inode)| (*id, inode))
    }

    pub(crate) fn used_bytes(&self) -> u64 {
        self.used_bytes
    }

    pub(crate) fn lock_directories(&self) -> &BTreeSet<InodeId> {
        &self.lock_directories
    }

    pub(crate) fn child(&self, directory: InodeId, name: &str) -> Option<InodeId> {
        self.entries.get(&directory)?.get(name).copied()
    }

    pub(crate) fn children(&self, directory: InodeId) -> impl DoubleEndedIterator<Item = (&str, InodeId)> {
        self.entries.get(&directory).into_iter().flatten().map(|(name, id)| (name.as_str(), *id))
    }

    pub(crate) fn has_entries(&self, directory: InodeId) -> bool {
        self.entries.contains_key(&directory)
    }

    /// The first entry of `directory` whose name sorts after `name`.
    pub(crate) fn entry_after(&self, directory: InodeId, name: &str) -> Option<DirectoryEntry> {
        let (name, id) = self.entries.get(&directory)?.range::<str, _>((Bound::Excluded(name), Bound::Unbounded)).next()?;
        Some(DirectoryEntry { name: name.clone(), is_directory: self.get(*id).is_directory })
    }

    pub(crate) fn metadata(&self, id: InodeId) -> Metadata {
        let inode = self.get(id);
        Metadata {
            inode: id.0,
            is_directory: inode.is_directory,
            is_linked: inode.parent != InodeId::UNLINKED,
            size: inode.size,
            modified: SystemTime::UNIX_EPOCH + Duration::from_nanos(inode.modified_nanos),
        }
    }

    /// Adds or replaces an inode.
    pub(crate) fn put(&mut self, id: InodeId, inode: Inode) {
        self.remove(id);
        self.used_bytes = self.used_bytes.saturating_add(inode.cost_bytes());
        if inode.parent != InodeId::UNLINKED {
            self.entries.entry(inode.parent).or_default().insert(inode.name.clone(), id);
            if inode.is_directory && inode.name.ends_with(LOCK_SUFFIX) {
                self.lock_directories.insert(id);
            }
        }
        self.inodes.insert(id, inode);
    }

    pub(crate) fn remove(&mut self, id: InodeId) {
        let Some(inode) = self.inodes.remove(&id) else { return };
        self.used_bytes = self.used_bytes.saturating_sub(inode.cost_bytes());
        self.lock_directories.remove(&id);
        if let Some(entries) = self.entries.get_mut(&inode.parent) {
            entries.remove(&inode.name);
            if entries.is_empty() {
                self.entries.remove(&inode.parent);
            }
        }
    }

    /// Follows `path` from the directory `base`, and never above it.
    pub(crate) fn resolve<'a>(&self, base: InodeId, path: &'a str) -> Result<Resolved<'a>, FileError> {
        if path.len() > PATH_BYTES_MAX {
            return Err(FileError::NameTooLong);
        }
        if path.starts_with('/') {
            return Err(FileError::Escapes);
        }
        let mut resolved = Resolved { found: (!path.is_empty()).then_some(base), entry: None, wants_directory: path.ends_with('/') };
        for name in path.split('/').filter(|name| !name.is_empty()) {
            let directory = resolved.found.ok_or(FileError::NotFound)?;
            if !self.get(directory).is_directory {
                return Err(FileError::NotDirectory);
            }
            (resolved.found, resolved.entry) = match name {
                "." => (Some(directory), None),
                ".." if directory == base => return Err(FileError::Escapes),
                ".." => (Some(self.get(directory).parent), None),
                _ if name.len() > NAME_BYTES_MAX => return Err(FileError::NameTooLong),
                _ if !is_valid_name(name) => return Err(FileError::Invalid),
                _ => (self.child(directory, name), Some((directory, name))),
            };
        }
        if resolved.wants_directory && resolved.found.is_some_and(|id| !self.get(id).is_directory) {
            return Err(FileError::NotDirectory);
        }
        Ok(resolved)
    }

    /// The inode at `path`.
    pub(crate) fn find(&self, base: InodeId, path: &str) -> Result<InodeId, FileError> {
        self.resolve(base, path)?.found.ok_or(FileError::NotFound)
    }

    /// Whether `directory` is `ancestor`, or lies below it.
    pub(crate) fn is_within(&self, mut directory: InodeId, ancestor: InodeId) -> Result<bool, FileError> {
        for _ in 0..DEPTH_MAX {
            if directory == ancestor || directory < InodeId::FIRST {
                return Ok(directory == ancestor);
            }
            directory = self.get(directory).parent;
        }
        Err(FileError::NameTooLong)
    }
}

fn is_valid_name(name: &str) -> bool {
    !matches!(name, "" | "." | "..") && name.len() <= NAME_BYTES_MAX && !name.contains(['/', '\0'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_stored_inodes_that_form_no_tree() {
        let check = |inodes: &[(u64, u64, &str, bool)], is_valid: bool| {
            let inode = |&(id, parent, name, is_directory): &(u64, u64, &str, bool)| {
                (InodeId(id), Inode { parent: InodeId(parent), is_directory, size: 0, blocks: 0, modified_nanos: 0, name: name.to_owned() })
            };
            assert_eq!(Tree::load(inodes.iter().map(inode).collect(), InodeId(9)).is_ok(), is_valid, "{inodes:?}");
        };
        check(&[(2, 3, "file", false), (3, 1, "directory", true), (4, 0, "deleted", false), (5, 0, "deleted", false)], true);
        check(&[(2, 1, "twice", false), (3, 1, "twice", false)], false);
        check(&[(2, 3, "cycle", true), (3, 2, "cycle", true)], false);
        check(&[(2, 1, "file", false), (3, 2, "below", false)], false);
        check(&[(2, 7, "orphan", false)], false);
        check(&[(2, 1, "..", true)], false);
        check(&[(2, 1, "a/b", false)], false);
        check(&[(1, 1, "root", true)], false);
        check(&[(9, 1, "future", false)], false);
    }
}
