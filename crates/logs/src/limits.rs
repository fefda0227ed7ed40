//! Every limit of the logs, with its reason. Must never hold a limit of another crate.

use std::time::Duration;

/// Size of one log file. With the rotated one, a component has at most twice this for guest lines, and the same for its
/// access log.
pub const FILE_BYTES_MAX: u64 = 8 << 20;

/// Disk space of one export queue: four minutes of a component at both default rate limits, including the metadata of each line.
pub const EXPORT_BYTES_MAX: u64 = 128 << 20;

/// Free disk space that an export queue leaves to the control plane, as Stores and Queues do.
pub const EXPORT_DISK_RESERVE_BYTES: u64 = 256 << 20;

/// Disk space that an export queue may use even within the reserve, so that a working collector still receives every line.
pub const EXPORT_BYTES_MIN: u64 = 2 << 20;

/// Refused batches per stage of an export queue. It bounds the number of small files; full batches reach `EXPORT_BYTES_MAX` first.
pub const EXPORT_REFUSED_BATCHES_MAX: usize = 2_048;

/// Lines per exported batch: the limit of Datadog's log intake.
pub const EXPORT_BATCH_LINES_MAX: u64 = 1_000;

/// Size at which a batch is closed. Its request can be twice as large, and stays below 1 MiB, the default limit of nginx.
pub const EXPORT_BATCH_BYTES: u64 = 384 << 10;

/// Open log files; beyond it the least recently written one is closed.
pub const FILES_OPEN_MAX: usize = 256;

/// Queued guest lines of one component: the burst of the default rate, which the writer handles in 8 ms at 2 µs a line.
pub const LINES_WAITING_MAX: usize = 4_096;

/// Queued lines from which the tasks of a Job wait: 100,000 a second, and half of what a follower may lag behind.
pub const TASK_LINES_WAITING: usize = 2_048;

/// The most, for tasks that do not wait or that all write at once.
pub const TASK_LINES_WAITING_MAX: usize = 128 * 1_024;

/// Bytes of queued guest lines of all components, so that a stalled disk does not exhaust the memory of the node.
pub const WAITING_BYTES_MAX: usize = 64 << 20;

/// Default rate limit in lines per second: more than people read, and a hundred components at this rate take a fifth of
/// a core.
pub const LINES_PER_SECOND: u32 = 1_000;

/// Default rate limit in bytes per second: the two files then hold at least the last minute.
pub const BYTES_PER_SECOND: u64 = 256 << 10;

/// Seconds of the rate that a component may use at once: startup messages and stack traces come in bursts.
pub const BURST_SECONDS: f64 = 4.0;

/// Interval between reports of dropped lines.
pub const REPORT_DROPPED_INTERVAL: Duration = Duration::from_secs(1);

/// Bytes of queued access lines for each core: two polls of the writer at 100,000 requests per second and half a kilobyte per line.
pub const ACCESS_BYTES_WAITING_MAX: usize = 2 << 20;

/// Longest text of one guest line: fits a JSON object with a long stack trace. The runtime splits longer output into
/// several lines; text beyond the limit is truncated, with the number of missing bytes.
pub const TEXT_BYTES_MAX: usize = 64 << 10;

/// Poll interval of a busy writer. Producers then need no system call to wake it.
pub const WRITER_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Lines that a follower may lag behind before it misses some.
pub const FOLLOW_LINES_MAX: usize = 4_096;

/// Bytes of these lines, shared by all followers: a full burst of sixteen components, or 256 of the longest lines.
pub const FOLLOW_BYTES_MAX: usize = 16 << 20;

/// Components with log files on disk, including those of deleted apps: at most 16 GiB with 32 MiB each.
pub const COMPONENTS_MAX: usize = 512;

/// Lines per query: all lines in both files of a component, at about 170 bytes each.
pub const QUERY_LINES_MAX: usize = 100_000;

/// Bytes that a query holds per file: fits both files of one component.
pub const QUERY_BYTES_MAX: usize = 32 << 20;

/// Concurrent queries that hold lines: at most 128 MiB with [`QUERY_BYTES_MAX`] each. A query that is read ends within
/// moments.
pub const QUERY_SLOTS_MAX: usize = 4;

/// How long a query may hold its lines when all slots are taken: enough to send the largest one at 100 Mbit/s.
pub const QUERY_SLOT_HOLD_MAX: Duration = Duration::from_secs(3);

/// How often such a query checks for a free slot.
pub const QUERY_SLOT_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long a query waits for a slot: longer than another one may hold it, and shorter than the client's timeout of 5
/// s.
pub const QUERY_SLOT_WAIT_MAX: Duration = Duration::from_secs(4);

/// Queries that wait for the writer.
pub const QUERIES_MAX: usize = 32;
