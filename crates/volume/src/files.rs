//! The file operations. Each changes the tree and the cache at once, and appends to the journal. None of them waits or does I/O.

use std::{collections::BTreeMap, ops::Range, time::SystemTime};

use crate::{
    cache::Cache,
    error::FileError,
    format::{BLOCK_COST_BYTES, BlockId, Inode, InodeId, blocks_of},
    journal::Journal,
    limits::{BLOCK_BYTES, FILE_BYTES_MAX, HEAD_RESERVE_BYTES, INODE_RESERVE_BYTES, INODES_MAX, Limits, READ_BYTES_MAX},
    planted::{self, Bug},
    tree::{LOCK_SUFFIX, Tree},
};

pub(crate) struct Files {
    pub(crate) tree: Tree,
    pub(crate) cache: Cache,
    pub(crate) journal: Journal,
    pub(crate) max_bytes: u64,
    write_blocks: u64,
    /// The number of handles of each open inode.
    handles: BTreeMap<InodeId, u32>,
}

/// The flags of POSIX `open` that concern the file system.
#[derive(Debug, Clone, Copy, Default)]
pub struct OpenOptions {
    pub create: bool,
    pub exclusive: bool,
    pub truncate: bool,
    /// The path must be a directory.
    pub directory: bool,
    /// The path must not be a directory.
    pub write: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Position {
    At(u64),
    End,
}

/// Why an operation has changed nothing.
pub(crate) enum Obstacle {
    Failed(FileError),
    /// The operation can be repeated once this block is cached.
    Missing(BlockId),
}

impl From<FileError> for Obstacle {
    fn from(error: FileError) -> Self {
        Self::Failed(error)
    }
}

impl Files {
    /// Also finishes the deletions and truncations of the previous owner.
    pub(crate) fn new(tree: Tree, next_inode: InodeId, max_bytes: u64, limits: &Limits) -> Self {
        let cache = Cache::new(limits.cache_blocks, tree.inodes().map(|(id, inode)| (id, blocks_of(inode.size))));
        let is_unfinished = |inode: &Inode| inode.parent == InodeId::UNLINKED || inode.blocks > blocks_of(inode.size);
        let unfinished: Vec<_> = tree.inodes().filter(|(_, inode)| is_unfinished(inode)).map(|(id, _)| id).collect();
        let journal = Journal::new(limits.batch_keys, next_inode);
        let mut files = Self { tree, cache, journal, max_bytes, write_blocks: limits.write_blocks, handles: BTreeMap::new() };
        unfinished.into_iter().for_each(|id| files.clean_up(id));
        files
    }

    pub(crate) fn add_handle(&mut self, id: InodeId) {
        *self.handles.entry(id).or_default() += 1;
    }

    pub(crate) fn remove_handle(&mut self, id: InodeId) {
        let count = self.handles.get_mut(&id).expect("every handle is counted");
        *count -= 1;
        if *count == 0 {
            self.handles.remove(&id);
            self.clean_up(id);
        }
    }

    pub(crate) fn open(&mut self, base: InodeId, path: &str, options: OpenOptions) -> Result<InodeId, Obstacle> {
        if options.directory && (options.create || options.truncate) {
            return Err(FileError::Invalid.into());
        }
        let resolved = self.tree.resolve(base, path)?;
        let Some(id) = resolved.found else {
            let (parent, name) = resolved.entry.filter(|_| options.create).ok_or(FileError::NotFound)?;
            return Ok(if resolved.wants_directory { Err(FileError::IsDirectory) } else { self.create(parent, name, false) }?);
        };
        match self.tree.get(id).is_directory {
            _ if options.create && options.exclusive => return Err(FileError::Exists.into()),
            true if options.create || options.truncate || options.write => return Err(FileError::IsDirectory.into()),
            false if options.directory => return Err(FileError::NotDirectory.into()),
            _ if options.truncate => self.set_size(id, 0)?,
            _ => {}
        }
        Ok(id)
    }

    pub(crate) fn create_directory(&mut self, base: InodeId, path: &str) -> Result<InodeId, FileError> {
        let resolved = self.tree.resolve(base, path)?;
        if resolved.found.is_some() {
            return Err(FileError::Exists);
        }
        let (parent, name) = resolved.entry.ok_or(FileError::NotFound)?;
        self.create(parent, name, true)
    }

    fn create(&mut self, parent: InodeId, name: &str, is_directory: bool) -> Result<InodeId, FileError> {
        self.check_linked(parent)?;
        let inode = Inode { parent, is_directory, size: 0, blocks: 0, modified_nanos: now_nanos(), name: name.to_owned() };
        self.check_space(inode.cost_bytes(), 0)?;
        if self.tree.inodes().len() > INODES_MAX {
            return Err(FileError::NoSpace);
        }
        self.journal.begin(2);
        let id = self.journal.allocate_inode();
        self.tree.put(id, inode.clone());
        self.journal.put_inode(id, inode);
        self.touch(parent);
        Ok(id)
    }

    /// Removes a file, or with `is_directory` an empty directory.
    pub(crate) fn remove(&mut self, base: InodeId, path: &str, is_directory: bool) -> Result<(), FileError> {
        let resolved = self.tree.resolve(base, path)?;
        let id = resolved.found.ok_or(FileError::NotFound)?;
        self.check_removable(id, is_directory)?;
        let (parent, _) = resolved.entry.ok_or(FileError::Invalid)?;
        self.journal.begin(2);
        self.update(id, |inode| inode.parent = InodeId::UNLINKED);
        self.touch(parent);
        self.clean_up(id);
        Ok(())
    }

    pub(crate) fn rename(&mut self, base: InodeId, path: &str, new_base: InodeId, new_path: &str) -> Result<(), FileError> {
        let from = self.tree.resolve(base, path)?;
        let to = self.tree.resolve(new_base, new_path)?;
        let id = from.found.ok_or(FileError::NotFound)?;
        let ((old_parent, old_name), (parent, name)) = from.entry.zip(to.entry).ok_or(FileError::Invalid)?;
        let is_directory = self.tree.get(id).is_directory;
        if to.found == Some(id) {
            return Ok(());
        }
        if to.wants_directory && !is_directory {
            return Err(FileError::NotDirectory);
        }
        if self.tree.is_within(parent, id)? {
            return Err(FileError::Invalid);
        }
        self.check_linked(parent)?;
        if let Some(replaced) = to.found {
            if self.tree.is_within(old_parent, replaced)? {
                return Err(FileError::NotEmpty);
            }
            self.check_removable(replaced, is_directory)?;
        }
        self.check_space(name.len().saturating_sub(old_name.len()) as u64, 0)?;
        self.journal.begin(4);
        to.found.into_iter().for_each(|replaced| self.update(replaced, |inode| inode.parent = InodeId::UNLINKED));
        self.update(id, |inode| (inode.parent, inode.name) = (parent, name.to_owned()));
        self.touch(old_parent);
        self.touch(parent);
        to.found.into_iter().for_each(|replaced| self.clean_up(replaced));
        Ok(())
    }

    /// Removes each empty directory `NAME.lock` beside a file `NAME`.
    pub(crate) fn remove_lock_directories(&mut self) {
        for id in self.tree.lock_directories().clone() {
            let Inode { parent, name, .. } = self.tree.get(id).clone();
            let locked = name.strip_suffix(LOCK_SUFFIX).and_then(|name| self.tree.child(parent, name));
            if locked.is_some_and(|file| !self.tree.get(file).is_directory) && !self.tree.has_entries(id) {
                self.remove(parent, &name, true).expect("it is an empty directory");
            }
        }
    }

    pub(crate) fn set_modified(&mut self, id: InodeId, time: SystemTime) {
        if id != InodeId::ROOT {
            self.journal.begin(1);
            self.update(id, |inode| inode.modified_nanos = nanos_of(time));
        }
    }

    /// Appends to `data` until it has the bytes of `wanted` that the file has, so a repeated call continues.
    pub(crate) fn read(&mut self, id: InodeId, wanted: Range<u64>, data: &mut Vec<u8>) -> Result<(), Obstacle> {
        let end = wanted.end.min(self.file(id)?.size).min(wanted.start.saturating_add(READ_BYTES_MAX));
        let start = wanted.start + data.len() as u64;
        data.reserve_exact(end.saturating_sub(start) as usize);
        for (index, within) in block_parts(start..end) {
            data.extend_from_slice(&self.block(id.block(index))?[within]);
        }
        Ok(())
    }

    /// Writes the start of `data`, which is not empty, as one operation. Returns the number of bytes.
    pub(crate) fn write(&mut self, id: InodeId, position: Position, data: &[u8]) -> Result<usize, Obstacle> {
        let size = self.file(id)?.size;
        let start = if let Position::At(offset) = position { offset } else { size };
        if start >= FILE_BYTES_MAX {
            return Err(FileError::TooLarge.into());
        }
        let end = (start + data.len() as u64).min((start / BLOCK_BYTES + self.write_blocks) * BLOCK_BYTES);
        self.check_size(id, end)?;
        let mut rest = data;
        let mut blocks = Vec::new();
        for (index, within) in block_parts(start..end) {
            let (part, after) = rest.split_at(within.len());
            rest = after;
            let block = if part.len() as u64 == BLOCK_BYTES {
                part.to_vec()
            } else {
                let mut block = self.block(id.block(index))?.to_vec();
                block[within].copy_from_slice(part);
                block
            };
            blocks.push((id.block(index), block));
        }
        self.journal.begin(blocks.len() as u64 + 1);
        blocks.into_iter().for_each(|(id, block)| self.put_block(id, block));
        self.resize(id, size.max(end));
        Ok(data.len() - rest.len())
    }

    pub(crate) fn set_size(&mut self, id: InodeId, size: u64) -> Result<(), Obstacle> {
        let old_size = self.file(id)?.size;
        self.check_size(id, size)?;
        // The rest of the last block must read as zeros if the file grows again.
        let last = id.block(size / BLOCK_BYTES);
        let kept = (size % BLOCK_BYTES) as usize;
        let cleared = if size < old_size && kept > 0 { Some(self.block(last)?.to_vec()) } else { None };
        if planted::has(Bug::BlocksDeletedFirst) && blocks_of(size) < blocks_of(old_size) {
            self.journal.delete_blocks(id, blocks_of(size)..blocks_of(old_size));
        }
        self.journal.begin(2);
        if let Some(mut block) = cleared {
            block[kept..].fill(0);
            self.put_block(last, block);
        }
        self.resize(id, size);
        self.clean_up(id);
        Ok(())
    }

    /// Deletes the blocks that a truncated or deleted file no longer needs. Its inode has changed before, so a new owner can continue.
    fn clean_up(&mut self, id: InodeId) {
        let inode = self.tree.get(id);
        let is_deleted = inode.parent == InodeId::UNLINKED && !self.handles.contains_key(&id);
        let unneeded = (if is_deleted { 0 } else { blocks_of(inode.size) })..inode.blocks;
        if !unneeded.is_empty() {
            self.cache.truncate(id, unneeded.start);
            self.journal.delete_blocks(id, unneeded.clone());
        }
        if is_deleted {
            self.journal.begin(1);
            self.tree.remove(id);
            self.journal.delete_inode(id);
        } else if !unneeded.is_empty() {
            self.journal.begin(1);
            self.update(id, |inode| inode.blocks = unneeded.start);
        }
    }

    fn file(&self, id: InodeId) -> Result<&Inode, FileError> {
        Some(self.tree.get(id)).filter(|inode| !inode.is_directory).ok_or(FileError::IsDirectory)
    }

    fn block(&mut self, id: BlockId) -> Result<&[u8], Obstacle> {
        self.cache.get(id).ok_or(Obstacle::Missing(id))
    }

    fn put_block(&mut self, id: BlockId, data: Vec<u8>) {
        let data = bytes::Bytes::from(data);
        let batch = self.journal.put_block(id, data.clone());
        self.cache.write(id, data, batch);
    }

    fn resize(&mut self, id: InodeId, size: u64) {
        self.update(id, |inode| {
            inode.size = size;
            inode.blocks = inode.blocks.max(blocks_of(size));
            inode.modified_nanos = now_nanos();
        });
    }

    fn touch(&mut self, directory: InodeId) {
        if directory != InodeId::ROOT {
            self.update(directory, |inode| inode.modified_nanos = now_nanos());
        }
    }

    fn update(&mut self, id: InodeId, change: impl FnOnce(&mut Inode)) {
        let mut inode = self.tree.get(id).clone();
        change(&mut inode);
        self.tree.put(id, inode.clone());
        self.journal.put_inode(id, inode);
    }

    fn check_linked(&self, directory: InodeId) -> Result<(), FileError> {
        if self.tree.get(directory).parent == InodeId::UNLINKED { Err(FileError::NotFound) } else { Ok(()) }
    }

    fn check_removable(&self, id: InodeId, is_directory: bool) -> Result<(), FileError> {
        match (is_directory, self.tree.get(id).is_directory) {
            (true, false) => Err(FileError::NotDirectory),
            (false, true) => Err(FileError::IsDirectory),
            _ if self.tree.has_entries(id) => Err(FileError::NotEmpty),
            _ => Ok(()),
        }
    }

    fn check_size(&self, id: InodeId, size: u64) -> Result<(), FileError> {
        if size > FILE_BYTES_MAX {
            return Err(FileError::TooLarge);
        }
        self.check_space(blocks_of(size).saturating_sub(self.tree.get(id).blocks) * BLOCK_COST_BYTES, INODE_RESERVE_BYTES)
    }

    /// Refuses growth before it is accepted, because the bucket would refuse the whole batch.
    fn check_space(&self, growth_bytes: u64, reserve_bytes: u64) -> Result<(), FileError> {
        let free_bytes = self.max_bytes.saturating_sub(self.tree.used_bytes()).saturating_sub(HEAD_RESERVE_BYTES + reserve_bytes);
        if growth_bytes <= free_bytes { Ok(()) } else { Err(FileError::NoSpace) }
    }
}

/// The blocks that hold `bytes` of a file, each with the range within it.
fn block_parts(bytes: Range<u64>) -> impl Iterator<Item = (u64, Range<usize>)> {
    let indexes = if bytes.is_empty() { 0..0 } else { bytes.start / BLOCK_BYTES..blocks_of(bytes.end) };
    indexes.map(move |index| {
        let base = index * BLOCK_BYTES;
        (index, bytes.start.saturating_sub(base) as usize..(bytes.end - base).min(BLOCK_BYTES) as usize)
    })
}

fn now_nanos() -> u64 {
    nanos_of(SystemTime::now())
}

fn nanos_of(time: SystemTime) -> u64 {
    time.duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| u64::try_from(since.as_nanos()).unwrap_or(u64::MAX))
}
