//! Limits of membership changes.

use std::time::Duration;

/// Servers become voters automatically up to this number.
pub const VOTERS_TARGET: usize = 3;

/// A learner counts as caught up below this lag: the size of one batch.
pub const LEARNER_LAG_MAX: u64 = 100;

/// A server that answered within this time is alive: ten elections with the standard profile.
pub const REPLACE_SILENCE_MIN: Duration = Duration::from_secs(3);

/// Join attempts without end must not fill the log.
pub const REJECTION_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Elections without a leader before a server counts as cut off. One may fail, two in a row rarely do.
pub const CONTACT_ELECTIONS: u32 = 3;

/// A lost leader is replaced in less than half of this time. Workers should not change servers for that.
pub const CONTACT_LOST_MIN: Duration = Duration::from_secs(3);

/// How long a new storage group waits for its last voters while it has a majority of them: a server that is down must
/// not keep the first Store from working.
pub const STORAGE_VOTERS_WAIT: std::time::Duration = std::time::Duration::from_secs(2);

/// After this, a storage group that is not established is created again: its founder may be lost. It takes 0.3 s.
pub const STORAGE_FOUNDING_MAX: std::time::Duration = std::time::Duration::from_secs(10);

/// How long after the join of a server votes move by themselves: it has caught up by then, and its operator is still there.
pub const SPREAD_AFTER_JOIN_MILLIS: u64 = 300_000;
