//! The blocks in memory, and the fetches of other blocks.
//!
//! A block that is not cached has no uncommitted write, because such a block is never evicted. It is either a hole, or current in the bucket.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use bytes::Bytes;

use crate::{
    format::{BlockId, InodeId},
    journal::Sequence,
    limits::{BLOCK_BYTES, FETCH_BLOCKS, SEQUENTIAL_FETCH_BLOCKS},
};

static ZEROS: [u8; BLOCK_BYTES as usize] = [0; BLOCK_BYTES as usize];

pub(crate) struct Cache {
    blocks_max: usize,
    blocks: BTreeMap<BlockId, Block>,
    /// Where the search for a block to evict continues.
    hand: BlockId,
    /// For each file, the index from which uncached blocks are holes. The bucket may still hold truncated blocks there.
    holes_from: BTreeMap<InodeId, u64>,
    /// The blocks that each running fetch may add. A write or a truncation withdraws a block, because the answer may be older.
    fetches: BTreeMap<FetchId, BTreeSet<BlockId>>,
    last_fetch: FetchId,
}

struct Block {
    data: Bytes,
    /// The batch that commits it, or 0.
    written_in: Sequence,
    /// It was used since the hand last passed it.
    is_used: bool,
}

pub(crate) type FetchId = u64;

impl Cache {
    /// `files` has the number of blocks of each stored file.
    pub(crate) fn new(blocks_max: usize, files: impl Iterator<Item = (InodeId, u64)>) -> Self {
        let holes_from = files.filter(|(_, blocks)| *blocks > 0).collect();
        Self { blocks_max, blocks: BTreeMap::new(), hand: InodeId::ROOT.block(0), holes_from, fetches: BTreeMap::new(), last_fetch: 0 }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.blocks.len() as u64 * BLOCK_BYTES
    }

    /// `None` if the block must be fetched.
    pub(crate) fn get(&mut self, id: BlockId) -> Option<&[u8]> {
        let is_hole = id.index >= self.holes_from(id.inode);
        match self.blocks.get_mut(&id) {
            Some(block) => {
                block.is_used = true;
                Some(&block.data)
            }
            None => is_hole.then_some(&ZEROS[..]),
        }
    }

    pub(crate) fn write(&mut self, id: BlockId, data: Bytes, written_in: Sequence) {
        self.fetches.values_mut().for_each(|wanted| _ = wanted.remove(&id));
        self.blocks.insert(id, Block { data, written_in, is_used: true });
    }

    /// Makes all blocks of `inode` from the index `from` holes.
    pub(crate) fn truncate(&mut self, inode: InodeId, from: u64) {
        let cut = inode.block(from)..inode.block(u64::MAX);
        self.fetches.values_mut().for_each(|wanted| wanted.retain(|id| !cut.contains(id)));
        self.blocks.extract_if(cut, |_, _| true).for_each(drop);
        match from.min(self.holes_from(inode)) {
            0 => self.holes_from.remove(&inode),
            index => self.holes_from.insert(inode, index),
        };
    }

    /// Evicts committed blocks that were not used recently, until the cache is within its limit.
    pub(crate) fn evict(&mut self, committed: Sequence) {
        let mut steps_left = 2 * self.blocks.len();
        while self.blocks.len() > self.blocks_max && steps_left > 0 {
            steps_left -= 1;
            let next = self.blocks.range(self.hand..).next().or_else(|| self.blocks.first_key_value());
            let id = *next.expect("the cache is above its limit").0;
            self.hand = id.inode.block(id.index + 1);
            let block = self.blocks.get_mut(&id).expect("it was just found");
            if !std::mem::take(&mut block.is_used) && block.written_in <= committed {
                self.blocks.remove(&id);
                // The block is committed, and so is every earlier truncation that left a hole before it.
                let holes_from = self.holes_from.entry(id.inode).or_default();
                *holes_from = (id.index + 1).max(*holes_from);
            }
        }
    }

    /// Registers a fetch of the block `missing` and of the blocks that are probably read next. Returns their indexes.
    pub(crate) fn begin_fetch(&mut self, missing: BlockId) -> (FetchId, Range<u64>) {
        let (inode, index) = (missing.inode, missing.index);
        let is_cached = |index: u64| self.blocks.contains_key(&inode.block(index));
        let (ascends, descends) = (index.checked_sub(1).is_some_and(is_cached), is_cached(index + 1));
        let count = (if ascends || descends { SEQUENTIAL_FETCH_BLOCKS } else { FETCH_BLOCKS }).min(self.blocks_max as u64);
        let below = (0..index).rev().take_while(|at| descends && index - at < count && !is_cached(*at));
        let start = below.last().unwrap_or(index);
        let end = (start..(start + count).min(self.holes_from(inode))).take_while(|at| !is_cached(*at)).last().map_or(start, |at| at + 1);
        let (wanted, indexes) = ((start..end).map(|at| inode.block(at)).collect(), start..end);
        self.last_fetch += 1;
        self.fetches.insert(self.last_fetch, wanted);
        (self.last_fetch, indexes)
    }

    /// Ends a fetch. Its answer covers the indexes below `end`, and those that `found` lacks are holes.
    pub(crate) fn end_fetch(&mut self, fetch: FetchId, mut found: BTreeMap<BlockId, Bytes>, end: u64) {
        for id in self.fetches.remove(&fetch).into_iter().flatten().filter(|id| id.index < end) {
            let data = found.remove(&id).unwrap_or(Bytes::from_static(&ZEROS));
            self.blocks.entry(id).or_insert(Block { data, written_in: 0, is_used: false });
        }
    }

    fn holes_from(&self, inode: InodeId) -> u64 {
        self.holes_from.get(&inode).copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_fetch_neither_overwrites_a_written_block_nor_revives_a_truncated_block() {
        let file = InodeId::FIRST;
        let block = |byte| Bytes::from(vec![byte; BLOCK_BYTES as usize]);
        let mut cache = Cache::new(3, [(file, 3)].into_iter());
        let (fetch, indexes) = cache.begin_fetch(file.block(0));
        cache.write(file.block(1), block(2), 1);
        cache.truncate(file, 2);
        cache.blocks_max = 0;
        cache.evict(1);
        cache.end_fetch(fetch, indexes.clone().map(|index| (file.block(index), block(1))).collect(), indexes.end);
        let first_bytes = [0, 1, 2].map(|index| cache.get(file.block(index)).map(|data| data[0]));
        assert_eq!(first_bytes, [Some(1), None, Some(0)]);
    }

    #[test]
    fn a_scan_in_either_direction_takes_few_fetches() {
        let file = InodeId::FIRST;
        for order in [Vec::from_iter(0..25_000), Vec::from_iter((0..25_000).rev())] {
            let (mut cache, mut fetches) = (Cache::new(8_192, [(file, 25_000)].into_iter()), 0);
            for index in order {
                cache.evict(0);
                while cache.get(file.block(index)).is_none() {
                    let (fetch, indexes) = cache.begin_fetch(file.block(index));
                    assert!(indexes.contains(&index) && indexes.end - indexes.start <= SEQUENTIAL_FETCH_BLOCKS);
                    cache.end_fetch(fetch, BTreeMap::new(), indexes.end);
                    fetches += 1;
                }
            }
            assert!(fetches <= 25_000 / 150, "{fetches}");
        }
    }
}
