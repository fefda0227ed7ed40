//! Limits that both ends of a connection must agree on.

use std::time::Duration;

/// Largest artifact in bytes. The largest known component (a Python interpreter with libraries) has 60 MiB. Larger
/// uploads are mistakes.
pub const ARTIFACT_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// Largest JSON body in bytes, for requests and responses: 500 apps of 8 KiB fit.
pub const JSON_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Longest line of a stream in bytes. The status of an app with a thousand instances stays far below it.
pub const LINE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Timeout of a connection. Across an ocean it takes a third of a second.
pub const CONNECT_MAX: Duration = Duration::from_secs(5);

/// Timeout of a call that is not a stream: longer than an fsync on a healthy disk.
pub const CALL_MAX: Duration = Duration::from_secs(30);

/// Slowest accepted upload in bytes per second. Extends [`CALL_MAX`].
pub const UPLOAD_BYTES_PER_SECOND_MIN: u64 = 256 * 1024;

/// Interval of empty lines on an idle stream. They show that the connection is alive.
pub const KEEP_ALIVE: Duration = Duration::from_secs(10);

/// Timeout of a stream without data: three keep-alives are missing.
pub const STREAM_SILENCE_MAX: Duration = Duration::from_secs(35);

/// Timeout of a join: a write to the log, with an election in between.
pub const JOIN_MAX: Duration = Duration::from_secs(20);

/// Pause before a watch is reopened. There is no limit on the number of tries.
pub const WATCH_PAUSE: Duration = Duration::from_millis(250);

/// Timeout of a status query between servers. The answer comes from memory, and the start of a server waits for it.
pub const STANDING_MAX: Duration = Duration::from_secs(3);

/// Timeout of a formation request. The answer comes from memory, or after one small write.
pub const FORM_MAX: Duration = Duration::from_secs(5);

/// Tries of a change without an expected version under concurrent changes. Each round lets one of the writers succeed.
pub const CONFLICT_TRIES_MAX: usize = 16;

/// Delay before a client reports what a slow call waits for.
pub const WAIT_REPORT_AFTER: Duration = Duration::from_secs(1);

/// Interval of further checks. Only changes are reported.
pub const WAIT_REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// How long a call to a Store is retried: several elections, and short enough for a request that waits for it.
pub(crate) const STORE_CALL_MAX: Duration = Duration::from_secs(5);

/// How long one attempt may take, so that a stalled server leaves time for another.
pub(crate) const STORE_ATTEMPT_MAX: Duration = Duration::from_secs(2);

/// Further time for each mebibyte of a write, which a repeated attempt would send again: at 20 Mbit/s it reaches a server, the leader and four
/// followers.
pub(crate) const STORE_TRANSIT_PER_MIB: Duration = Duration::from_secs(3);

/// A call that takes this long shows a sick Store: a healthy one answers in milliseconds.
pub(crate) const STORE_CALL_SLOW: Duration = Duration::from_secs(1);

/// For how long a failed call explains the failure of its guest.
pub(crate) const STORE_OUTAGE_KEPT: Duration = Duration::from_secs(30);

/// Pause between two attempts. It adds to the gap after the loss of a leader.
pub(crate) const STORE_RETRY_PAUSE: Duration = Duration::from_millis(20);

/// Batches of writes in flight, and of reads. With two, one is flushed while the next travels; more make batches smaller and each write dearer.
pub(crate) const STORE_LANES: usize = 2;

/// After this long a batch stops yielding to tasks that keep making calls: about what a write takes on a busy node.
pub(crate) const STORE_LINGER_MAX: Duration = Duration::from_millis(10);

/// Calls that wait for a lane. Further callers wait in their own tasks.
pub(crate) const STORE_QUEUE_MAX: usize = 1_024;

/// Watches that wait at a server. Each takes a connection or a stream, so further ones poll.
pub(crate) const STORE_WATCHES_MAX: usize = 64;

/// How often those poll.
pub(crate) const STORE_POLL_EVERY: Duration = Duration::from_millis(250);

/// How long a server holds one attempt of a watch: below the time after which a worker takes it for lost.
pub const STORE_WATCH_ATTEMPT_MAX: Duration = Duration::from_secs(2);

/// Keys in one report of a gateway about rate limits: under a flood of distinct clients a report stays near 100 KiB.
pub const RATE_KEYS_MAX: usize = 4_096;

/// Time between two such reports. A shorter one limits a burst at several gateways sooner, and costs the leader more.
pub const RATE_REPORT_EVERY: std::time::Duration = std::time::Duration::from_millis(250);

/// The apps that one request deletes together.
pub const DELETED_APPS_MAX: usize = 500;
