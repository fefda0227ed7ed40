//! Limits of the work on a database, each with its reason.

use std::time::Duration;

/// How long a connection stays open without a call.
pub(crate) const IDLE_MAX: Duration = Duration::from_secs(10);

/// One call, with its wait for a connection: below the 2 s after which a worker repeats its batch.
pub(crate) const CALL_MAX: Duration = Duration::from_millis(1_500);

/// Further time for each mebibyte of a write or of a page, as a worker grants it.
pub(crate) const TRANSIT_PER_MIB: Duration = Duration::from_secs(3);

/// One step of the upkeep. A new consumer gets a row for each message of its topic.
pub(crate) const UPKEEP_MAX: Duration = Duration::from_secs(600);

/// The check of the tables on a new connection, or their creation.
pub(crate) const SETUP_MAX: Duration = Duration::from_secs(5);

/// Notifications that are sent, a [`PING_MAX`] apart, to find out whether any arrives.
pub(crate) const NOTIFICATION_TESTS: u32 = 3;

/// Pause between two attempts to reach a database. Each refused login is a line in its log.
pub(crate) const RECONNECT_PAUSE: Duration = Duration::from_millis(500);

/// How often the monitor asks an otherwise silent database.
pub(crate) const PING_EVERY: Duration = Duration::from_millis(500);

/// Silence after which a database counts as away.
pub(crate) const PING_MAX: Duration = Duration::from_secs(2);

/// How long a table may be locked before its database counts as away. Below [`PING_MAX`], so that the reason is known.
pub(crate) const LOCKED_MAX: Duration = Duration::from_millis(1_500);

/// How long a bucket or topic may be locked before its writes fail at once: as long as a client repeats one.
pub(crate) const LOCK_WAITED_MAX: Duration = Duration::from_secs(5);

/// For how long a survey vouches for a lock: several of their intervals.
pub(crate) const LOCK_SEEN_FOR: Duration = Duration::from_secs(2);

/// For how long a failed write marks its bucket or topic, unless another succeeds.
pub(crate) const FAILURE_SHOWN_FOR: Duration = Duration::from_secs(5);

/// Transactions of one server on one bucket or topic: one has the lock, and the next waits for it.
pub(crate) const WRITERS_PER_PART_MAX: usize = 2;

/// Pause after the other servers were told of changes, in which further ones collect.
pub(crate) const ANNOUNCE_PAUSE: Duration = Duration::from_millis(5);

/// Notifications that wait for the monitor. Further ones are dropped: whoever waits also polls.
pub(crate) const NOTIFICATIONS_MAX: usize = 256;

/// How often a watch looks without a notification, which a pooler may not pass on.
pub(crate) const WATCH_POLL_EVERY: Duration = Duration::from_millis(500);

/// How long a deleted key is kept for watches, in microseconds: an hour.
pub(crate) const TOMBSTONE_US: i64 = 3_600_000_000;

/// How long the outcome of a batch is kept for its repetition, in minutes. A worker repeats for seconds, a client of the API for a minute.
pub(crate) const SESSION_MINUTES: i64 = 60;

/// Rows that one step of the upkeep removes: a few milliseconds, for which it may hold the lock of a bucket.
pub(crate) const REMOVED_PER_STEP: i64 = 1_000;
