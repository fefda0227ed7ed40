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

/// Items of a page that needs no further transit time: 256 KiB of a Volume.
pub(crate) const SMALL_PAGE_ITEMS_MAX: u32 = 64;

/// Entries that one page examines, so that a prefix without matches takes a millisecond at most.
pub const PAGE_SCAN_MAX: usize = 10_000;

/// Longest wait of a watch: shorter than the default `resources.timeout` of a component and the deadline of the API.
pub const WAIT_MAX: Duration = Duration::from_secs(20);

/// Bytes of one message between nodes: a batch, or the answers to one.
pub const MESSAGE_BYTES_MAX: usize = 4 << 20;

/// Bytes of answers after which a server leaves the remaining reads of a batch for the next message.
pub const ANSWER_BYTES: usize = 1 << 20;

/// Bytes that a key or a message counts beside its data: the memory of its indexes. Part of the format.
pub const ENTRY_OVERHEAD_BYTES: u64 = 384;

/// Bytes of deleted keys that a bucket keeps for watches: about 2,500 short ones. Part of the format.
pub const TOMBSTONE_BYTES_MAX: u64 = 1 << 20;

/// Entries that one command expires: a few milliseconds of the consensus thread. Part of the format.
pub const EXPIRED_PER_COMMAND_MAX: usize = 1_000;

/// Entries from which a removed bucket or topic is freed on another thread: fewer take a few milliseconds.
pub const FREED_APART_ENTRIES_MIN: u64 = 10_000;

/// Entries that are freed between two pauses: about a millisecond.
pub const FREED_PER_STEP: usize = 500;

/// Bytes of answers kept for batches that are sent again: 50,000 single writes, ten seconds at full load, while a client retries for five. Part of the format.
pub const SESSION_BYTES_MAX: u64 = 16 << 20;

/// After a recovery, versions and message ids continue at least this much higher, so that none of the lost ones is used again.
pub const RECOVERY_STEP: u64 = 1_000_000_000_000;

/// Bytes of the body of a message. Larger data belongs into a Store.
pub const BODY_BYTES_MAX: usize = 256 << 10;

/// Bytes of the names and values of the headers that a message keeps.
pub const HEADER_BYTES_MAX: usize = 4 << 10;

/// Bytes of the reason in a dead letter: a status and the start of a body.
pub const REASON_BYTES_MAX: usize = 256;

/// Longest delay of a message: a year.
pub const DELAY_MAX: Duration = Duration::from_secs(365 * 86_400);

/// How long a topic drops messages with a known `Idempotency-Key`, in milliseconds. Part of the format.
pub const DEDUPLICATION_MS: u64 = 120_000;

/// A topic remembers 1,024 idempotency keys, and one more for this many bytes of its `maxBytes`: the memory of a key. Part of the format.
pub const DEDUPLICATION_KEY_BYTES: u64 = 256;

/// Milliseconds until a message is delivered again whose dead-letter topic is full. Part of the format.
pub const DEAD_LETTER_FULL_DELAY_MS: u64 = 60_000;

/// How long a topic keeps a failed message, in milliseconds: 14 days outlast most absences of an operator. Part of the format.
pub const FAILED_RETENTION_MS: u64 = 14 * 86_400_000;

/// Milliseconds from the warning to the deletion of a failed message: time for an operator to react. Part of the format.
pub const FAILED_NOTICE_MS: u64 = 3_600_000;

/// Milliseconds before the end of its retention from which a failed message is warned about: a weekend. Part of the format.
pub const FAILED_EXPIRY_WARNING_MS: u64 = 3 * 86_400_000;

/// The share of their size limit from which failed messages are warned about. Part of the format.
pub const FAILED_WARNING_PERCENT: u64 = 80;

/// Longest pause between two attempts of a message, unless its consumer asks for more.
pub const RETRY_DELAY_MAX: Duration = Duration::from_secs(300);

/// Longest pause that a consumer can ask for with `Retry-After`.
pub const RETRY_AFTER_MAX: Duration = Duration::from_secs(86_400);

/// How long a pull waits for messages. A worker pulls at least this often, which renews its leases.
pub const PULL_WAIT: Duration = Duration::from_secs(1);

/// How long a worker keeps its messages without a pull: it may miss two.
pub const LEASE_MS: u64 = 4_000;

/// Messages that one worker holds for one component. Each pull names them all.
pub const LEASED_MAX: usize = 4_096;

/// Crashes of its worker from which a message is suspected to be their cause. One crash hits all messages of a node, and says nothing about any.
pub const CRASHES_SUSPECT: u32 = 2;

/// Crashes of its worker after which a message has failed: three more, each as the only suspect on its node.
pub const CRASHES_MAX: u32 = 5;

/// How long a crash counts against a message, in milliseconds: longer than its turn among other suspects takes.
pub const CRASH_MEMORY_MS: u64 = 3_600_000;
