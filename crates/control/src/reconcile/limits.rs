//! Limits of what the leader writes at once.

/// Status updates in one command: with the longest error messages they take a quarter of its limit.
pub const PHASES_PER_COMMAND_MAX: usize = 512;

/// Status updates that are recorded together, of all nodes; at 2 KiB each they need one flush.
pub const PHASES_PER_BATCH_MAX: usize = 4_096;
