//! The blocks in memory, and the fetches of other blocks.
//!
//! A block that is not cached has no uncommitted write, because such a block is never evicted. It is either a hole, or current in the bucket.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::{
    format::{BlockId, InodeId},
    journal::Sequence,
    limits::{BLOCK_BYTES, FETCH_BLOCKS, LOAN_BLOCKS, SEQUENTIAL_FETCH_BLOCKS},
};

static ZEROS: [u8; BLOCK_BYTES as usize] = [0; BLOCK_BYTES as usize];

/// Gives a cache so many more bytes, or refuses.
pub type Lender = Box<dyn Fn(u64) -> Option<Loan> + Send>;

/// Dropping it returns the memory.
pub type Loan = Box<dyn Send>;

pub(crate) struct Cache {
    /// Without the loans.
    blocks_max: usize,
    pub(crate) lender: Option<Lender>,
    /// Each for [`LOAN_BLOCKS`].
    loans: Vec<Loan>,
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
        let (blocks, fetches, hand) = (BTreeMap::new(), BTreeMap::new(), InodeId::ROOT.block(0));
        Self { blocks_max, lender: None, loans: Vec::new(), blocks, hand, holes_from, fetches, last_fetch: 0 }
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

    /// Borrows memory for the blocks beyond the limit, and evicts blocks if there is none.
    pub(crate) fn make_room(&mut self, committed: Sequence) {
        while self.blocks.len() > self.limit()
            && let Some(loan) = self.lender.as_ref().and_then(|lend| lend(LOAN_BLOCKS as u64 * BLOCK_BYTES))
        {
            self.loans.push(loan);
        }
        while self.blocks.len() + 2 * LOAN_BLOCKS < self.limit() && self.loans.pop().is_some() {}
        self.evict(committed);
    }

    /// Returns one loan. False if there is none.
    pub(crate) fn shrink(&mut self, committed: Sequence) -> bool {
        let loan = self.loans.pop();
        self.evict(committed);
        loan.is_some()
    }

    fn limit(&self) -> usize {
        self.blocks_max + self.loans.len() * LOAN_BLOCKS
    }

    /// Evicts committed blocks that were not used recently, until the cache is within its limit.
    fn evict(&mut self, committed: Sequence) {
        let mut steps_left = 2 * self.blocks.len();
        while self.blocks.len() > self.limit() && steps_left > 0 {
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

    /// Registers a fetch of the block `missing` and of the blocks that are probably read next. Returns them in the order of their keys.
    pub(crate) fn begin_fetch(&mut self, missing: BlockId) -> (FetchId, Vec<BlockId>) {
        let is_cached = |id: &BlockId| self.blocks.contains_key(id);
        let ascends = self.neighbors_below(missing).next().is_some_and(|id| is_cached(&id));
        let descends = self.neighbors_from(missing).nth(1).is_some_and(|id| is_cached(&id));
        let count = (if ascends || descends { SEQUENTIAL_FETCH_BLOCKS } else { FETCH_BLOCKS } as usize).min(self.blocks_max);
        let below = self.neighbors_below(missing).take(count.saturating_sub(1));
        let start = below.take_while(|id| descends && !is_cached(id)).last().unwrap_or(missing);
        let wanted: Vec<_> = self.neighbors_from(start).take(count).take_while(|id| !is_cached(id)).collect();
        self.last_fetch += 1;
        self.fetches.insert(self.last_fetch, wanted.iter().copied().collect());
        (self.last_fetch, wanted)
    }

    /// Ends a fetch. Its answer covers the blocks up to `last`, and the blocks that `found` lacks are holes.
    pub(crate) fn end_fetch(&mut self, fetch: FetchId, mut found: BTreeMap<BlockId, Bytes>, last: Option<BlockId>) {
        for id in self.fetches.remove(&fetch).into_iter().flatten().filter(|id| Some(*id) <= last) {
            let data = found.remove(&id).unwrap_or(Bytes::from_static(&ZEROS));
            self.blocks.entry(id).or_insert(Block { data, written_in: 0, is_used: false });
        }
    }

    /// The stored blocks of a file from `first` on. Small files continue into each other, because programs read many of them at a time.
    fn neighbors_from(&self, first: BlockId) -> impl Iterator<Item = BlockId> {
        let files = self.with_small_neighbors(first.inode, self.holes_from.range(first.inode..));
        files.flat_map(move |(inode, end)| (if inode == first.inode { first.index } else { 0 }..end).map(move |index| inode.block(index)))
    }

    /// The same in descending order, without `next`.
    fn neighbors_below(&self, next: BlockId) -> impl Iterator<Item = BlockId> {
        let files = self.with_small_neighbors(next.inode, self.holes_from.range(..=next.inode).rev());
        files.flat_map(move |(inode, end)| (0..if inode == next.inode { next.index } else { end }).rev().map(move |at| inode.block(at)))
    }

    fn with_small_neighbors<'a>(
        &self,
        own: InodeId,
        files: impl Iterator<Item = (&'a InodeId, &'a u64)>,
    ) -> impl Iterator<Item = (InodeId, u64)> {
        let is_small = self.holes_from(own) <= FETCH_BLOCKS;
        files.map(|(inode, end)| (*inode, *end)).take_while(move |(inode, end)| *inode == own || is_small && *end <= FETCH_BLOCKS)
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
        let (fetch, wanted) = cache.begin_fetch(file.block(0));
        cache.write(file.block(1), block(2), 1);
        cache.truncate(file, 2);
        cache.blocks_max = 0;
        cache.evict(1);
        cache.end_fetch(fetch, wanted.iter().map(|id| (*id, block(1))).collect(), wanted.last().copied());
        let first_bytes = [0, 1, 2].map(|index| cache.get(file.block(index)).map(|data| data[0]));
        assert_eq!(first_bytes, [Some(1), None, Some(0)]);
    }

    /// Returns the number of fetches.
    fn read(cache: &mut Cache, order: impl Iterator<Item = BlockId>) -> usize {
        let mut fetches = 0;
        for id in order {
            cache.make_room(0);
            while cache.get(id).is_none() {
                let (fetch, wanted) = cache.begin_fetch(id);
                assert!(wanted.contains(&id) && wanted.is_sorted() && wanted.len() as u64 <= SEQUENTIAL_FETCH_BLOCKS);
                cache.end_fetch(fetch, BTreeMap::new(), wanted.last().copied());
                fetches += 1;
            }
        }
        fetches
    }

    #[test]
    fn a_scan_of_one_file_or_of_small_files_takes_few_fetches_in_either_direction() {
        for (count, size) in [(1, 25_000), (25_000, 1), (5_000, 5)] {
            let files = (0..count).map(|number| (InodeId(InodeId::FIRST.0 + number), size));
            let blocks = files.clone().flat_map(|(file, size)| (0..size).map(move |index| file.block(index)));
            let new = || Cache::new(8_192, files.clone());
            let fetches = [read(&mut new(), blocks.clone()), read(&mut new(), blocks.rev())];
            assert!(fetches.iter().all(|fetches| *fetches <= 25_000 / 150), "{count} files: {fetches:?}");
        }
    }

    #[test]
    fn a_cache_grows_while_it_can_borrow_and_returns_what_it_does_not_need() {
        let (file, loans) = (InodeId::FIRST, std::sync::Arc::new(tokio::sync::Semaphore::new(30)));
        let (mut cache, lent) = (Cache::new(1_000, [(file, 25_000)].into_iter()), loans.clone());
        cache.lender = Some(Box::new(move |_| Some(Box::new(lent.clone().try_acquire_owned().ok()?))));
        let scan = |cache: &mut Cache| read(cache, (0..25_000).map(|index| file.block(index)));
        assert!(scan(&mut cache) > 0 && scan(&mut cache) == 0);
        while cache.shrink(0) {}
        assert_eq!((cache.blocks.len(), loans.available_permits()), (1_000, 30));
        loans.forget_permits(28);
        scan(&mut cache);
        cache.make_room(0);
        assert_eq!(cache.blocks.len(), 1_000 + 2 * LOAN_BLOCKS);
        cache.truncate(file, 0);
        cache.make_room(0);
        assert!(loans.available_permits() > 0);
    }
}
