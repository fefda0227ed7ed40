//! Limits of stored data, each with its reason. Those marked as part of the format decide what a log entry does, and must never change.

use std::time::Duration;

/// Bytes of a key: room for a path or a URL.
pub const KEY_BYTES_MAX: usize = 1 << 10;

/// Bytes of a value, and of all values of one request. A larger log entry would delay every other write.
pub const VALUE_BYTES_MAX: usize = 1 << 20;

/// Writes in one request. A batch of requests is sent when it has as many.
pub const WRITES_MAX: usize = 256;

/// Keys of a page unless the caller asks for fewer.
pub const PAGE_ITEMS_MAX: usize = 1_000;

/// Bytes of keys and values after which a page ends.
pub const PAGE_BYTES: usize = 1 << 20;

/// Entries that one page examines, so that a prefix without matches takes a millisecond at most.
pub const PAGE_SCAN_MAX: usize = 10_000;

/// Longest wait of a watch: shorter than the default `resources.timeout` of a component and the deadline of the API.
pub const WAIT_MAX: Duration = Duration::from_secs(20);

/// Bytes of one message between nodes: a batch, or the answers to one.
pub const MESSAGE_BYTES_MAX: usize = 4 << 20;

/// Bytes of answers after which a server leaves the remaining reads of a batch for the next message.
pub const ANSWER_BYTES: usize = 1 << 20;

/// Bytes that an entry counts beside its key and value: the memory of its three indexes. Part of the format.
pub const ENTRY_OVERHEAD_BYTES: u64 = 384;

/// Bytes of deleted keys that a bucket keeps for watches: about 2,500 short ones. Part of the format.
pub const TOMBSTONE_BYTES_MAX: u64 = 1 << 20;

/// Entries that one command expires: a few milliseconds of the consensus thread. Part of the format.
pub const EXPIRED_PER_COMMAND_MAX: usize = 1_000;

/// Bytes of answers kept for batches that are sent again: 50,000 single writes, ten seconds at full load, while a client retries for five. Part of the format.
pub const SESSION_BYTES_MAX: u64 = 16 << 20;

/// After a recovery, versions continue at the next multiple of this, so that none of the lost ones is used again.
pub const RECOVERY_STEP: u64 = 1_000_000_000_000;
