//! Limits of what the leader writes at once.

/// Status updates in one command: with the longest error messages they take a quarter of its limit.
pub const PHASES_PER_COMMAND_MAX: usize = 512;

/// Status updates that are recorded together, of all nodes; at 2 KiB each they need one flush.
pub const PHASES_PER_BATCH_MAX: usize = 4_096;

/// How long a component keeps a booking that it does not use. A peak that returns within it finds its memory.
pub(super) const BOOKING_HOLD_MILLIS: u64 = 600_000;

/// Time between two looks at the bookings of apps without load.
pub(super) const BOOKING_SWEEP_MILLIS: u64 = 10_000;

/// After an upgrade all bookings fall at once, and a plan is one log entry.
pub(super) const REBOOKS_PER_PLAN_MAX: usize = 256;

/// Between two looks at all bookings while an instance waits for memory: its requests may be waiting too.
pub(super) const SHORT_SWEEP_MILLIS: u64 = 250;

/// The part of a node's offer into which no booking grows: about what Shoal itself uses. A node could not keep such a booking.
pub const UNMEASURED_OFFER_BYTES_MAX: u64 = 96 << 20;

/// How long a region keeps asking for a component after its last request, without `stabilize.down`: the default of that.
pub(super) const REGION_HOLD_MILLIS: u64 = 60_000;

/// The least such time: the rate of a single second says too little to move an instance by.
pub(super) const REGION_HOLD_MILLIS_MIN: u64 = 10_000;

/// How long a region that does not report is taken to serve its users. Its instances keep their component from shrinking meanwhile.
pub(super) const REGION_CUT_OFF_MILLIS_MAX: u64 = 900_000;

/// The autoscaler reads all apps at every tick that takes the load, and after this long without one.
pub(super) const AUTOSCALER_SWEEP_MILLIS_MAX: u64 = 1_500;
