//! An open file or directory. Its operations wait for missing blocks, and for room in the journal.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use storage::{ListQuery, Page};

use crate::{
    cache::FetchId,
    error::{FileError, Loss},
    files::{Files, Obstacle, OpenOptions, Position},
    format::{BLOCK_PREFIX, BlockId, InodeId},
    limits::BLOCK_BYTES,
    planted::{self, Bug},
    shared::{Shared, persist},
    tree::{DirectoryEntry, LOCK_SUFFIX, Metadata},
};

/// Paths are relative to the handle, and cannot lead above it. A deleted file stays usable until its last handle is dropped.
///
/// A future of a handle may be dropped at any time. Its operation then has happened completely or not at all, except that a large write
/// may have written the start of its data.
pub struct Handle {
    shared: Arc<Shared>,
    id: InodeId,
}

/// The keys of four directories, and the keys that the last rename reserves.
const RENAME_EXTRA_KEYS: usize = 8;

/// Withdraws a fetch that does not finish.
struct RunningFetch<'a>(&'a Shared, FetchId);

impl Handle {
    pub(crate) fn new(shared: &Arc<Shared>, id: InodeId) -> Self {
        // A lost Volume has no counts, and every operation of the handle fails.
        let _ = shared.with(|state| state.files.add_handle(id));
        Self { shared: Arc::clone(shared), id }
    }

    pub fn is_same_file(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.shared, &other.shared) && self.id == other.id
    }

    pub fn metadata(&self) -> Result<Metadata, FileError> {
        Ok(self.shared.with(|state| state.files.tree.metadata(self.id))?)
    }

    pub fn metadata_at(&self, path: &str) -> Result<Metadata, FileError> {
        self.shared.with(|state| state.files.tree.find(self.id, path).map(|id| state.files.tree.metadata(id)))?
    }

    /// Like [`Self::metadata_at`], but an empty directory `NAME.lock` is not found while `NAME-journal` exists. SQLite before 3.47 takes
    /// its own lock for that of another writer, so it would ignore the journal of a killed sandbox and corrupt the database. The lock
    /// still works, because SQLite takes it by creating the directory.
    pub fn metadata_for_guest(&self, path: &str) -> Result<Metadata, FileError> {
        self.shared.with(|state| {
            let tree = &state.files.tree;
            let id = tree.find(self.id, path)?;
            let has_journal = |database| tree.find(self.id, &format!("{database}-journal")).is_ok();
            let is_hidden = tree.get(id).is_directory && !tree.has_entries(id) && path.strip_suffix(LOCK_SUFFIX).is_some_and(has_journal);
            if is_hidden { Err(FileError::NotFound) } else { Ok(tree.metadata(id)) }
        })?
    }

    /// The first entry of this directory whose name sorts after `name`. Start with the empty name.
    pub fn entry_after(&self, name: &str) -> Result<Option<DirectoryEntry>, FileError> {
        Ok(self.shared.with(|state| state.files.tree.entry_after(self.id, name))?)
    }

    pub async fn open(&self, path: &str, options: OpenOptions) -> Result<Self, FileError> {
        if options.create || options.truncate {
            self.wait_for_room().await?;
        }
        let id = self.run(|files| files.open(self.id, path, options).inspect(|id| files.add_handle(*id))).await?;
        Ok(Self { shared: Arc::clone(&self.shared), id })
    }

    pub async fn create_directory(&self, path: &str) -> Result<(), FileError> {
        self.change(|files| Ok(files.create_directory(self.id, path).map(drop)?)).await
    }

    pub async fn remove_file(&self, path: &str) -> Result<(), FileError> {
        self.change(|files| Ok(files.remove(self.id, path, false)?)).await
    }

    pub async fn remove_directory(&self, path: &str) -> Result<(), FileError> {
        self.change(|files| Ok(files.remove(self.id, path, true)?)).await
    }

    /// Removes the directory `path` with everything below it, if it exists.
    pub async fn remove_tree(&self, path: &str) -> Result<(), FileError> {
        let mut directories = vec![path.to_owned()];
        while let Some(path) = directories.last() {
            let first = self.shared.with(|state| state.files.tree.find(self.id, path).map(|id| state.files.tree.entry_after(id, "")))?;
            match first {
                Ok(Some(entry)) if entry.is_directory => directories.push(format!("{path}/{}", entry.name)),
                Ok(Some(entry)) => self.remove_file(&format!("{path}/{}", entry.name)).await?,
                Ok(None) => self.remove_directory(path).await?,
                Err(FileError::NotFound) => drop(directories.pop()),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Replaces a file or an empty directory at `new_path` atomically.
    pub async fn rename(&self, path: &str, new_base: &Self, new_path: &str) -> Result<(), FileError> {
        if !Arc::ptr_eq(&self.shared, &new_base.shared) {
            return Err(FileError::Escapes);
        }
        self.change(|files| Ok(files.rename(self.id, path, new_base.id, new_path)?)).await
    }

    /// Renames each first path to its second path in one batch, so a later owner finds all renames or none. A failed rename ends the
    /// attachment, which discards the others. The paths must lie in at most four directories.
    pub async fn rename_together(&self, moves: &[(String, String)]) -> Result<(), FileError> {
        let keys = moves.len() + RENAME_EXTRA_KEYS;
        if keys > self.shared.limits.batch_keys {
            return Err(FileError::Invalid);
        }
        self.wait_for_room().await?;
        self.shared.with_all_or_nothing(|files| {
            // A rename that needs space would otherwise begin a batch for garbage.
            while files.collect_garbage() {}
            files.journal.begin(keys as u64);
            moves.iter().try_for_each(|(from, to)| files.rename(self.id, from, self.id, to))
        })
    }

    pub async fn set_size(&self, size: u64) -> Result<(), FileError> {
        self.change(|files| files.set_size(self.id, size)).await
    }

    pub async fn set_modified(&self, time: SystemTime) -> Result<(), FileError> {
        self.wait_for_room().await?;
        Ok(self.shared.with(|state| state.files.set_modified(self.id, time))?)
    }

    /// Returns fewer than `length` bytes at the end of the file, and at most 256 KiB.
    pub async fn read(&self, offset: u64, length: u64) -> Result<Vec<u8>, FileError> {
        let mut data = Vec::new();
        self.run(|files| files.read(self.id, offset..offset.saturating_add(length), &mut data)).await?;
        Ok(data)
    }

    /// Like [`Self::read`], but stops at the first block that is not cached. Returns `None` if that is the first block.
    pub fn read_cached(&self, offset: u64, length: u64) -> Result<Option<Vec<u8>>, FileError> {
        let mut data = Vec::new();
        match self.shared.with(|state| state.files.read(self.id, offset..offset.saturating_add(length), &mut data))? {
            Err(Obstacle::Failed(error)) => Err(error),
            Err(Obstacle::Missing(_)) if data.is_empty() => Ok(None),
            Ok(()) | Err(Obstacle::Missing(_)) => Ok(Some(data)),
        }
    }

    /// Writes the start of `data` atomically, and returns the number of bytes.
    pub async fn write(&self, position: Position, data: &[u8]) -> Result<usize, FileError> {
        if data.is_empty() {
            return Ok(0);
        }
        self.change(|files| files.write(self.id, position, data)).await
    }

    pub async fn write_all(&self, mut position: Position, mut data: &[u8]) -> Result<(), FileError> {
        while !data.is_empty() {
            let written = self.write(position, data).await?;
            data = &data[written..];
            position = position.after(written);
        }
        Ok(())
    }

    async fn change<T>(&self, operation: impl FnMut(&mut Files) -> Result<T, Obstacle>) -> Result<T, FileError> {
        self.wait_for_room().await?;
        self.run(operation).await
    }

    /// Evicts only before the first attempt, so that the operation finds all blocks that it has fetched.
    async fn run<T>(&self, mut operation: impl FnMut(&mut Files) -> Result<T, Obstacle>) -> Result<T, FileError> {
        let mut is_first = true;
        loop {
            let result = self.shared.with(|state| {
                if std::mem::take(&mut is_first) {
                    state.files.cache.make_room(state.files.journal.committed);
                }
                operation(&mut state.files)
            });
            match result? {
                Ok(result) => return Ok(result),
                Err(Obstacle::Failed(error)) => return Err(error),
                Err(Obstacle::Missing(block)) => self.fetch(block).await.map_err(|loss| self.shared.lose(loss))?,
            }
        }
    }

    async fn wait_for_room(&self) -> Result<(), Loss> {
        let is_full = || self.shared.with(|state| state.files.journal.unsent_batches() >= self.shared.limits.pending_batches);
        if is_full()? {
            let mut progress = self.shared.progress.subscribe();
            while is_full()? {
                progress.changed().await.expect("the sender is in `self`");
            }
        }
        Ok(())
    }

    async fn fetch(&self, missing: BlockId) -> Result<(), Loss> {
        let (fetch, wanted) = self.shared.with(|state| state.files.cache.begin_fetch(missing))?;
        let _running = RunningFetch(&self.shared, fetch);
        let (Some(&first), Some(&last)) = (wanted.first(), wanted.last()) else { return Ok(()) };
        let before_first = first.index.checked_sub(1).map(|previous| first.inode.block(previous).key());
        let query = ListQuery {
            prefix: if first.inode == last.inode { first.inode.block_prefix() } else { BLOCK_PREFIX.to_owned() },
            cursor: Some(before_first.unwrap_or_else(|| first.inode.block_prefix())),
            since: None,
            limit: u32::try_from(wanted.len()).ok(),
            with_values: true,
        };
        let page = persist(|| self.shared.bucket.list(query.clone(), Duration::ZERO)).await?;
        // A later owner may have written these blocks.
        if !planted::has(Bug::UnconfirmedFetches) {
            self.shared.pass(self.shared.confirmation()?).await?;
        }
        let (found, last) = blocks_of_page(page, last)?;
        self.shared.with(|state| state.files.cache.end_fetch(fetch, found, Some(last)))
    }
}

/// The blocks of `page`, and the block up to which it is complete.
fn blocks_of_page(page: Page, last_wanted: BlockId) -> Result<(BTreeMap<BlockId, Bytes>, BlockId), Loss> {
    let last = page.cursor.map_or(Ok(last_wanted), |last| BlockId::of_key(&last))?;
    let mut found = BTreeMap::new();
    for item in page.items {
        let data = item.value.filter(|data| data.len() as u64 == BLOCK_BYTES);
        found.insert(BlockId::of_key(&item.key)?, data.ok_or_else(|| Loss::Damaged(format!("`{}` is not a whole block", item.key)))?);
    }
    Ok((found, last))
}

impl Position {
    /// Where a write continues after `bytes`.
    #[must_use]
    pub fn after(self, bytes: usize) -> Self {
        match self {
            Self::At(offset) => Self::At(offset.saturating_add(bytes as u64)),
            Self::End => Self::End,
        }
    }
}

impl Clone for Handle {
    fn clone(&self) -> Self {
        Self::new(&self.shared, self.id)
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        // The next owner of a lost Volume deletes its unlinked files.
        let _ = self.shared.with(|state| state.files.remove_handle(self.id));
    }
}

impl Drop for RunningFetch<'_> {
    fn drop(&mut self) {
        let _ = self.0.with(|state| state.files.cache.end_fetch(self.1, BTreeMap::new(), None));
    }
}
