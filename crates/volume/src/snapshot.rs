//! A consistent copy of a Volume that has another owner, who may keep writing.
//!
//! The keys are listed, and their changes are applied between the pages and afterwards. Every batch writes `head` last, so the copy holds a prefix
//! of the file operations as soon as a page of changes ends with `head`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{self, Read},
    os::unix::fs::FileExt as _,
    time::Duration,
};

use bytes::Bytes;
use storage::{Item, KeyValue, ListQuery, Page, StoreError};

use crate::{
    error::{FileError, Loss},
    format::{BLOCK_PREFIX, BlockId, HEAD_KEY, Head, INODE_PREFIX, InodeId, decode},
    limits::{BLOCK_BYTES, SNAPSHOT_ATTEMPTS_MAX, SNAPSHOT_EXTRA_PAGES_MAX, SNAPSHOT_LISTINGS_MAX, SNAPSHOT_PAGES_PER_CATCH_UP},
    shared::persist,
    tree::{Metadata, Tree},
};

/// The files of a Volume at one moment. Their contents are in a local file.
pub struct Snapshot {
    tree: Tree,
    spool: Spool,
}

/// The files whose contents a snapshot needs. It always has all names.
#[derive(Debug, Clone, Copy)]
pub enum Contents<'a> {
    All,
    /// The listed paths that exist. A directory stands for everything below it.
    Paths(&'a [String]),
}

#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error(transparent)]
    Unreadable(#[from] Loss),
    #[error("the Volume changes faster than it can be copied")]
    TooBusy,
    #[error("writing a temporary file: {0}")]
    Spool(#[from] io::Error),
}

struct Spool {
    file: File,
    /// The position of each block in the file.
    offsets: BTreeMap<BlockId, u64>,
    length: u64,
}

/// One attempt.
struct Copy<'a> {
    bucket: &'a dyn KeyValue,
    /// The values of `head` and of the inodes.
    records: BTreeMap<String, Bytes>,
    spool: &'a mut Spool,
    pages: u64,
    /// The revision up to which changes are applied. `None` before the first page.
    since: Option<u64>,
    progress: &'a mut dyn FnMut(u64),
}

/// The contents of one file of a snapshot.
struct FileReader<'a> {
    spool: &'a Spool,
    file: Metadata,
    offset: u64,
}

impl Snapshot {
    /// `spool` is an empty temporary file. `progress` gets the bytes that have been copied.
    pub async fn take(
        bucket: &dyn KeyValue,
        is_initialized: bool,
        contents: Contents<'_>,
        spool: File,
        mut progress: impl FnMut(u64),
    ) -> Result<Self, SnapshotError> {
        let mut spool = Spool { file: spool, offsets: BTreeMap::new(), length: 0 };
        for _ in 0..SNAPSHOT_ATTEMPTS_MAX {
            (spool.offsets, spool.length) = (BTreeMap::new(), 0);
            let copy = Copy { bucket, records: BTreeMap::new(), spool: &mut spool, pages: 0, since: None, progress: &mut progress };
            match copy.run(is_initialized, contents).await {
                Err(SnapshotError::TooBusy) => {}
                ended => return Ok(Self { tree: ended?, spool }),
            }
        }
        Err(SnapshotError::TooBusy)
    }

    /// The empty path is the root.
    pub fn metadata(&self, path: &str) -> Result<Metadata, FileError> {
        find(&self.tree, path).map(|id| self.tree.metadata(id))
    }

    /// Everything below `directory`, each with its path from there. A directory precedes its entries.
    pub fn walk(&self, directory: &Metadata) -> Vec<(String, Metadata)> {
        walk(&self.tree, InodeId(directory.inode)).into_iter().map(|(path, id)| (path, self.tree.metadata(id))).collect()
    }

    /// `file` must be among the contents that were asked for.
    pub fn read(&self, file: Metadata) -> impl Read {
        FileReader { spool: &self.spool, file, offset: 0 }
    }
}

impl Copy<'_> {
    async fn run(mut self, is_initialized: bool, contents: Contents<'_>) -> Result<Tree, SnapshotError> {
        let Contents::Paths(paths) = contents else {
            self.list("").await?;
            self.catch_up().await?;
            return self.tree(is_initialized);
        };
        self.list(HEAD_KEY).await?;
        self.list(INODE_PREFIX).await?;
        self.catch_up().await?;
        let before = self.tree(is_initialized)?;
        let listed = files_at(&before, paths);
        let has_many = listed.len() > SNAPSHOT_LISTINGS_MAX;
        for prefix in if has_many { vec![BLOCK_PREFIX.to_owned()] } else { listed.iter().map(|file| file.block_prefix()).collect() } {
            self.list(&prefix).await?;
        }
        self.catch_up().await?;
        // The changes had all blocks of new files, but no blocks of an old file that was renamed to one of the paths.
        let existed: BTreeSet<_> = before.inodes().map(|(id, _)| id).collect();
        let is_complete = |tree: &Tree| files_at(tree, paths).iter().all(|file| listed.contains(file) || !existed.contains(file));
        Some(self.tree(is_initialized)?).filter(|tree| has_many || is_complete(tree)).ok_or(SnapshotError::TooBusy)
    }

    /// Copies the keys with `prefix`.
    async fn list(&mut self, prefix: &str) -> Result<(), SnapshotError> {
        let mut query = ListQuery { prefix: prefix.to_owned(), with_values: true, ..ListQuery::default() };
        loop {
            let page = persist(|| self.bucket.list(query.clone(), Duration::ZERO)).await?;
            self.since.get_or_insert(page.revision);
            self.pages += 1;
            self.apply(page.items)?;
            if self.pages.is_multiple_of(SNAPSHOT_PAGES_PER_CATCH_UP) {
                self.catch_up().await?;
            }
            if page.cursor.is_none() {
                return Ok(());
            }
            query.cursor = page.cursor;
        }
    }

    /// Applies changes until they end with a whole batch.
    async fn catch_up(&mut self) -> Result<(), SnapshotError> {
        for _ in 0..2 * self.pages + SNAPSHOT_EXTRA_PAGES_MAX {
            let Some(page) = self.changes(self.since.expect("a page has been listed")).await? else { break };
            let is_consistent = page.items.last().is_none_or(|item| item.key == HEAD_KEY);
            self.since = Some(page.revision);
            self.apply(page.items)?;
            if is_consistent {
                return Ok(());
            }
        }
        Err(SnapshotError::TooBusy)
    }

    /// `None` if the bucket has forgotten them.
    async fn changes(&self, since: u64) -> Result<Option<Page>, Loss> {
        let query = ListQuery { since: Some(since), with_values: true, ..ListQuery::default() };
        let attempt = async || match self.bucket.list(query.clone(), Duration::ZERO).await {
            Err(StoreError::Compacted(_)) => Ok(None),
            other => other.map(Some),
        };
        persist(attempt).await
    }

    fn apply(&mut self, items: Vec<Item>) -> Result<(), SnapshotError> {
        for Item { key, value, .. } in items {
            let is_record = key == HEAD_KEY || key.starts_with(INODE_PREFIX);
            match value {
                Some(value) if is_record => drop(self.records.insert(key, value)),
                None if is_record => drop(self.records.remove(&key)),
                Some(value) if value.len() as u64 == BLOCK_BYTES => self.spool.write(BlockId::of_key(&key)?, &value)?,
                Some(_) => return Err(Loss::Damaged(format!("`{}` is not a whole block", key.escape_debug())).into()),
                None => drop(self.spool.offsets.remove(&BlockId::of_key(&key)?)),
            }
        }
        (self.progress)(self.spool.length);
        Ok(())
    }

    fn tree(&self, is_initialized: bool) -> Result<Tree, SnapshotError> {
        let next_inode = match self.records.get(HEAD_KEY) {
            Some(head) => Head::decode(head)?.next_inode,
            None if is_initialized => return Err(Loss::Missing.into()),
            None => InodeId::FIRST,
        };
        let inodes = self.records.iter().filter(|(key, _)| *key != HEAD_KEY);
        let inodes = inodes.map(|(key, value)| Ok((InodeId::of_key(key)?, decode(key, value)?))).collect::<Result<_, Loss>>()?;
        Ok(Tree::load(inodes, next_inode)?)
    }
}

impl Spool {
    fn write(&mut self, block: BlockId, data: &[u8]) -> io::Result<()> {
        let offset = *self.offsets.entry(block).or_insert(self.length);
        self.length = self.length.max(offset + BLOCK_BYTES);
        self.file.write_all_at(data, offset)
    }
}

impl Read for FileReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let within = self.offset % BLOCK_BYTES;
        let length = (BLOCK_BYTES - within).min(self.file.size - self.offset).min(buffer.len() as u64);
        let buffer = &mut buffer[..length as usize];
        match self.spool.offsets.get(&InodeId(self.file.inode).block(self.offset / BLOCK_BYTES)) {
            Some(offset) => self.spool.file.read_exact_at(buffer, offset + within)?,
            None => buffer.fill(0),
        }
        self.offset += length;
        Ok(buffer.len())
    }
}

fn find(tree: &Tree, path: &str) -> Result<InodeId, FileError> {
    if path.is_empty() { Ok(InodeId::ROOT) } else { tree.find(InodeId::ROOT, path) }
}

fn walk(tree: &Tree, directory: InodeId) -> Vec<(String, InodeId)> {
    let mut found = Vec::new();
    let mut pending: Vec<_> = tree.children(directory).rev().map(|(name, id)| (name.to_owned(), id)).collect();
    while let Some((path, id)) = pending.pop() {
        pending.extend(tree.children(id).rev().map(|(name, id)| (format!("{path}/{name}"), id)));
        found.push((path, id));
    }
    found
}

/// The files with contents at or below `paths`.
fn files_at(tree: &Tree, paths: &[String]) -> BTreeSet<InodeId> {
    let tops = paths.iter().filter_map(|path| find(tree, path).ok());
    let all = tops.flat_map(|top| walk(tree, top).into_iter().map(|(_, id)| id).chain([top]));
    all.filter(|id| tree.get(*id).size > 0).collect()
}
