//! The uncommitted changes in order, grouped into batches. Within a batch, a later value replaces an earlier value.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Range,
};

use bytes::Bytes;
use storage::command::{Condition, Write};

use crate::{
    format::{BlockId, Inode, InodeId, encode},
    limits::BLOCK_BYTES,
    planted::{self, Bug},
};

/// Counts the batches of one attachment, from 1.
pub(crate) type Sequence = u64;

pub(crate) struct Journal {
    keys_max: usize,
    /// The batches that have not been sent, oldest first.
    batches: VecDeque<Batch>,
    /// The newest batch, whether it is committed or not.
    last: Sequence,
    /// All batches up to this batch are in the bucket.
    pub(crate) committed: Sequence,
    next_inode: InodeId,
}

struct Batch {
    sequence: Sequence,
    /// Inodes from this number on were created in this batch, so the bucket has none of their keys.
    first_new_inode: InodeId,
    /// `None` deletes the inode.
    inodes: BTreeMap<InodeId, Option<Inode>>,
    blocks: BTreeMap<BlockId, Bytes>,
    /// Blocks to delete, unless `blocks` has a later value.
    deleted: Vec<(InodeId, Range<u64>)>,
    deleted_keys: u64,
}

/// One request to the bucket.
pub(crate) struct Outgoing {
    pub(crate) writes: Vec<Write>,
    /// The value of [`Journal::committed`] after it.
    pub(crate) completes: Sequence,
    pub(crate) next_inode: InodeId,
}

impl Journal {
    pub(crate) fn new(keys_max: usize, next_inode: InodeId) -> Self {
        Self { keys_max, batches: VecDeque::new(), last: 0, committed: 0, next_inode }
    }

    pub(crate) fn last(&self) -> Sequence {
        self.last
    }

    pub(crate) fn keys_max(&self) -> u64 {
        self.keys_max as u64
    }

    /// Whether `inode` was created in the open batch, so that its deletion costs no key.
    pub(crate) fn is_new(&self, inode: InodeId) -> bool {
        self.batches.back().is_some_and(|batch| inode >= batch.first_new_inode)
    }

    pub(crate) fn unsent_batches(&self) -> usize {
        self.batches.len()
    }

    pub(crate) fn unsent_bytes(&self) -> u64 {
        self.batches.iter().map(|batch| batch.blocks.len() as u64 * BLOCK_BYTES).sum()
    }

    /// Begins an operation of at most `keys` keys, all of which will be in one batch.
    pub(crate) fn begin(&mut self, keys: u64) {
        if self.batches.back().is_none_or(|batch| batch.keys() + keys > self.keys_max as u64) {
            self.add_batch();
        }
    }

    pub(crate) fn allocate_inode(&mut self) -> InodeId {
        let id = self.next_inode;
        self.next_inode.0 += 1;
        id
    }

    pub(crate) fn put_inode(&mut self, id: InodeId, inode: Inode) {
        self.open().inodes.insert(id, Some(inode));
    }

    pub(crate) fn delete_inode(&mut self, id: InodeId) {
        let batch = self.open();
        if id >= batch.first_new_inode {
            batch.inodes.remove(&id);
        } else {
            batch.inodes.insert(id, None);
        }
    }

    /// Returns the batch that commits the block.
    pub(crate) fn put_block(&mut self, id: BlockId, data: Bytes) -> Sequence {
        let batch = self.open();
        batch.blocks.insert(id, data);
        batch.sequence
    }

    /// A whole operation. A range that exceeds one request gets a batch of its own, which is sent in parts.
    pub(crate) fn delete_blocks(&mut self, inode: InodeId, indexes: Range<u64>) {
        let keys = indexes.end - indexes.start;
        if !self.is_new(inode) {
            self.begin(keys);
        }
        let is_stored = !self.is_new(inode);
        let batch = self.batches.back_mut().expect("an operation has begun");
        batch.blocks.extract_if(inode.block(indexes.start)..inode.block(indexes.end), |_, _| true).for_each(drop);
        if is_stored {
            batch.deleted.push((inode, indexes));
            batch.deleted_keys += keys;
        }
    }

    /// Takes the next request. Later operations go to another batch.
    pub(crate) fn take(&mut self) -> Option<Outgoing> {
        let keys_max = self.keys_max as u64;
        let next_inode = self.next_inode;
        let oldest = self.batches.front_mut()?;
        if oldest.deleted_keys > keys_max {
            let (inode, indexes) = &mut oldest.deleted[0];
            let writes = (indexes.start..indexes.start + keys_max).map(|index| delete(inode.block(index).key())).collect();
            indexes.start += keys_max;
            oldest.deleted_keys -= keys_max;
            return Some(Outgoing { writes, completes: oldest.sequence - 1, next_inode });
        }
        let Batch { sequence, inodes, blocks, deleted, .. } = self.batches.pop_front()?;
        let deleted = deleted.into_iter().flat_map(|(inode, indexes)| indexes.map(move |index| (inode.block(index), None)));
        let blocks: BTreeMap<_, _> = deleted.chain(blocks.into_iter().map(|(id, data)| (id, Some(data)))).collect();
        let blocks = blocks.into_iter().map(|(id, data)| (id.key(), data));
        let inodes = inodes.into_iter().map(|(id, inode)| (id.key(), inode.as_ref().map(encode)));
        let write = |(key, value)| match value {
            Some(value) => Write::Set { key, value, ttl_ms: None, condition: Condition::Always },
            None => delete(key),
        };
        Some(Outgoing { writes: blocks.chain(inodes).map(write).collect(), completes: sequence, next_inode })
    }

    fn open(&mut self) -> &mut Batch {
        if planted::has(Bug::SplitOperations) {
            self.add_batch();
        }
        self.batches.back_mut().expect("an operation has begun")
    }

    fn add_batch(&mut self) {
        self.last += 1;
        self.batches.push_back(Batch {
            sequence: self.last,
            first_new_inode: self.next_inode,
            inodes: BTreeMap::new(),
            blocks: BTreeMap::new(),
            deleted: Vec::new(),
            deleted_keys: 0,
        });
    }
}

impl Batch {
    fn keys(&self) -> u64 {
        (self.inodes.len() + self.blocks.len()) as u64 + self.deleted_keys
    }
}

fn delete(key: String) -> Write {
    Write::Delete { key, condition: Condition::Always }
}
