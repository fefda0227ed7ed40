//! The file operations. Each changes the tree and the cache at once, and appends to the journal. None of them waits or does I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::SystemTime,
};

use crate::{
    cache::Cache,
    error::FileError,
    format::{BLOCK_COST_BYTES, BlockId, Inode, InodeId, blocks_of},
    journal::Journal,
    limits::{BLOCK_BYTES, FILE_BYTES_MAX, HEAD_RESERVE_BYTES, INODE_RESERVE_BYTES, Limits, READ_BYTES_MAX},
    planted::{self, Bug},
    tree::{LOCK_SUFFIX, Tree},
};

pub(crate) struct Files {
    pub(crate) tree: Tree,
    pub(crate) cache: Cache,
    pub(crate) journal: Journal,
    pub(crate) max_bytes: u64,
    limits: Limits,
    /// The number of handles of each open inode.
    handles: BTreeMap<InodeId, u32>,
    /// The deleted and truncated files whose blocks wait for [`Self::collect_garbage`]. Those blocks still count against `max_bytes`.
    garbage: BTreeSet<InodeId>,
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
        let (handles, garbage) = (BTreeMap::new(), BTreeSet::new());
        let mut files = Self { tree, cache, journal, max_bytes, limits: *limits, handles, garbage };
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
        self.make_room(|files| files.has_space(inode.cost_bytes(), 0) && files.tree.inodes().len() <= files.limits.inodes)?;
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
        self.make_room(|files| files.has_space(name.len().saturating_sub(old_name.len()) as u64, 0))?;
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
        let end = (start + data.len() as u64).min((start / BLOCK_BYTES + self.limits.write_blocks) * BLOCK_BYTES);
        // Above a lowered limit, the bucket refuses the block that fills a hole.
        let may_fill_holes = self.make_room(|files| files.tree.used_bytes() + HEAD_RESERVE_BYTES <= files.max_bytes).is_ok();
        self.make_room_for_size(id, end)?;
        let mut rest = data;
        let mut blocks = Vec::new();
        for (index, within) in block_parts(start..end) {
            let (part, after) = rest.split_at(within.len());
            rest = after;
            if !may_fill_holes && self.block(id.block(index))?.iter().all(|byte| *byte == 0) {
                return Err(FileError::NoSpace.into());
            }
            let block = if part.len() as u64 == BLOCK_BYTES {
                part.to_vec()
            } else {
                let mut block = self.block(id.block(index))?.to_vec();
                block[within].copy_from_slice(part);
                block
            };
            blocks.push((id.block(index), block));
        }
        self.clear_new_holes(id, start / BLOCK_BYTES);
        self.journal.begin(blocks.len() as u64 + 1);
        blocks.into_iter().for_each(|(id, block)| self.put_block(id, block));
        self.resize(id, size.max(end));
        Ok(data.len() - rest.len())
    }

    pub(crate) fn set_size(&mut self, id: InodeId, size: u64) -> Result<(), Obstacle> {
        let old_size = self.file(id)?.size;
        self.make_room_for_size(id, size)?;
        // The rest of the last block must read as zeros if the file grows again.
        let last = id.block(size / BLOCK_BYTES);
        let kept = (size % BLOCK_BYTES) as usize;
        let cleared = if size < old_size && kept > 0 { Some(self.block(last)?.to_vec()) } else { None };
        let cleared = cleared.filter(|block| block[kept..].iter().any(|byte| *byte != 0));
        self.clear_new_holes(id, blocks_of(size));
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

    pub(crate) fn has_garbage(&self) -> bool {
        !self.garbage.is_empty()
    }

    /// Deletes one batch of garbage. Returns whether there was any.
    pub(crate) fn collect_garbage(&mut self) -> bool {
        let Some(&id) = self.garbage.first() else { return false };
        self.delete_unneeded(id, self.journal.keys_max() - 1);
        true
    }

    /// As counted against `max_bytes` once the garbage is deleted.
    pub(crate) fn used_bytes(&self) -> u64 {
        let blocks = self.garbage.iter().map(|id| self.unneeded_blocks(*id)).map(|blocks| blocks.end - blocks.start);
        self.tree.used_bytes() - blocks.sum::<u64>() * BLOCK_COST_BYTES
    }

    /// Frees what a truncated or deleted file no longer needs. Its inode has changed before, so a new owner can continue. Many blocks
    /// become garbage, because output would wait for their deletion.
    fn clean_up(&mut self, id: InodeId) {
        let unneeded = self.unneeded_blocks(id);
        if !unneeded.is_empty() {
            self.cache.truncate(id, unneeded.start);
        }
        if unneeded.end - unneeded.start <= self.limits.write_blocks || self.journal.is_new(id) {
            self.delete_unneeded(id, u64::MAX);
        } else {
            self.garbage.insert(id);
        }
    }

    /// Deletes up to `count` unneeded blocks from the end of a file, and a deleted file's inode with its last block.
    fn delete_unneeded(&mut self, id: InodeId, count: u64) {
        let unneeded = self.unneeded_blocks(id);
        let kept = unneeded.end.saturating_sub(count).max(unneeded.start);
        if kept < unneeded.end {
            self.journal.delete_blocks(id, kept..unneeded.end);
        }
        if kept == unneeded.start {
            self.garbage.remove(&id);
        }
        if kept == 0 && self.is_deleted(id) {
            self.journal.begin(1);
            self.tree.remove(id);
            self.journal.delete_inode(id);
        } else if kept < unneeded.end {
            self.journal.begin(1);
            self.update(id, |inode| (inode.blocks, inode.size) = (kept, inode.size.min(kept * BLOCK_BYTES)));
        }
    }

    /// Deletes the garbage below the block `end`, before a file grows over it without writing it.
    fn clear_new_holes(&mut self, id: InodeId, end: u64) {
        let unneeded = self.unneeded_blocks(id);
        let holes = unneeded.start..unneeded.end.min(end);
        if !holes.is_empty() && !planted::has(Bug::GarbageReturns) {
            self.journal.delete_blocks(id, holes);
        }
    }

    fn unneeded_blocks(&self, id: InodeId) -> Range<u64> {
        let inode = self.tree.get(id);
        (if self.is_deleted(id) { 0 } else { blocks_of(inode.size) })..inode.blocks
    }

    fn is_deleted(&self, id: InodeId) -> bool {
        self.tree.get(id).parent == InodeId::UNLINKED && !self.handles.contains_key(&id)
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

    fn make_room_for_size(&mut self, id: InodeId, size: u64) -> Result<(), FileError> {
        if size > FILE_BYTES_MAX {
            return Err(FileError::TooLarge);
        }
        let growth_bytes = |files: &Self| blocks_of(size).saturating_sub(files.tree.get(id).blocks) * BLOCK_COST_BYTES;
        self.make_room(|files| files.has_space(growth_bytes(files), INODE_RESERVE_BYTES))
    }

    /// Deletes garbage until a change `fits`. Growth must be refused before it is accepted, because the bucket would refuse its batch.
    fn make_room(&mut self, fits: impl Fn(&Self) -> bool) -> Result<(), FileError> {
        while !fits(self) {
            if !self.collect_garbage() {
                return Err(FileError::NoSpace);
            }
        }
        Ok(())
    }

    fn has_space(&self, growth_bytes: u64, reserve_bytes: u64) -> bool {
        growth_bytes <= self.max_bytes.saturating_sub(self.tree.used_bytes()).saturating_sub(HEAD_RESERVE_BYTES + reserve_bytes)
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
