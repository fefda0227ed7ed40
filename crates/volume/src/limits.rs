//! Limits of a Volume, each with its reason.

use std::time::Duration;

/// Bytes of a block, which is one key. SQLite's pages have this size, and larger blocks double the bytes of a small insert. Part of the format.
pub(crate) const BLOCK_BYTES: u64 = 4_096;

/// Bytes of a file. The key of a block has 32 bits for its index.
pub(crate) const FILE_BYTES_MAX: u64 = BLOCK_BYTES * u32::MAX as u64;

/// Bytes of a file name, as on Linux.
pub(crate) const NAME_BYTES_MAX: usize = 255;

/// Bytes of a path, as on Linux.
pub(crate) const PATH_BYTES_MAX: usize = 4_096;

/// Directories above a directory. Bounds the work of a rename.
pub(crate) const DEPTH_MAX: usize = PATH_BYTES_MAX / 2;

/// Files and directories. Every new owner loads all inodes before it answers.
pub const INODES_MAX: usize = 50_000;

/// Bytes of `maxBytes` that only `head` may use.
pub(crate) const HEAD_RESERVE_BYTES: u64 = 1 << 10;

/// Bytes of `maxBytes` that file contents may not use. SQLite creates an empty file to read a database in WAL mode, also in a full Volume.
pub(crate) const INODE_RESERVE_BYTES: u64 = 32 << 10;

/// Bytes that one read returns.
pub(crate) const READ_BYTES_MAX: u64 = 256 << 10;

/// Blocks that one fetch asks for. A larger answer would slow down the point queries of a database.
pub(crate) const FETCH_BLOCKS: u64 = 16;

/// The same if a neighboring block is cached. The answer fits into one page of the bucket.
pub(crate) const SEQUENTIAL_FETCH_BLOCKS: u64 = 192;

/// Blocks for which a cache borrows memory at a time: 4 MiB, so that it rarely asks.
pub(crate) const LOAN_BLOCKS: usize = 1_024;

/// How long a change that no output waits for stays uncommitted.
pub(crate) const COMMIT_DELAY: Duration = Duration::from_millis(50);

/// How long a call to the bucket is repeated before the owner gives up. An election takes about a second.
pub(crate) const STALL_MAX: Duration = Duration::from_secs(10);

/// How far a stored grant may lie in the future and still count as later. A cluster whose clock is behind waits for at most this long.
pub(crate) const CLOCK_SKEW_MAX: Duration = Duration::from_secs(10);

/// Pause before a failed call is repeated.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// How long a confirmation of ownership also covers the later chunks of a body. A short response thus needs only one confirmation.
pub(crate) const CONFIRMATION_LIFE: Duration = Duration::from_secs(1);

/// How often a snapshot starts again, because the bucket has forgotten changes or they do not end.
pub(crate) const SNAPSHOT_ATTEMPTS_MAX: u32 = 3;

/// Pages of changes that a snapshot reads beyond twice the pages of its listing.
pub(crate) const SNAPSHOT_EXTRA_PAGES_MAX: u64 = 200;

/// Pages that a snapshot lists before it applies the changes so far. A bucket remembers only about 10 MiB of deleted blocks.
pub(crate) const SNAPSHOT_PAGES_PER_CATCH_UP: u64 = 4;

/// Files that a snapshot lists one by one. For more files, it copies all blocks of the Volume, which takes fewer calls.
pub(crate) const SNAPSHOT_LISTINGS_MAX: usize = 500;

/// The sizes of batches and of the cache. Tests lower them, so that small files reach every boundary.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Keys of a batch, without `head`. At least two more than `write_blocks`.
    pub batch_keys: usize,
    /// Blocks of one write operation. A larger write becomes several operations.
    pub write_blocks: u64,
    /// Uncommitted batches from which changes wait.
    pub pending_batches: usize,
    /// Blocks in the cache, without borrowed memory. Uncommitted blocks stay beyond this limit.
    pub cache_blocks: usize,
    /// Files and directories. An upload needs more for a moment, because it keeps the old files beside the new files.
    pub inodes: usize,
}

impl Default for Limits {
    /// Batches just below the 1 MiB of a request to a bucket, 8 MiB of uncommitted changes, and a cache of 32 MiB.
    fn default() -> Self {
        Self { batch_keys: storage::limits::WRITES_MAX - 1, write_blocks: 16, pending_batches: 8, cache_blocks: 8_192, inodes: INODES_MAX }
    }
}
