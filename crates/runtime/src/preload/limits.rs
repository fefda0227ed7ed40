//! The limits of preloading, each with its reason.

use std::time::Duration;

/// The largest image. Building one takes about 7 ms per MiB, and other programs wait for their turn meanwhile.
pub(super) const IMAGE_BYTES_MAX: usize = 512 << 20;

/// Copies of an image that exist while it is built: the module, and two in the compiler.
pub(super) const BUILD_COPIES: u64 = 3;

/// The longest reason that a guest can give. It is part of every report of the node.
pub(super) const REASON_BYTES_MAX: usize = 400;

/// How long the tasks of a WASI 0.3 guest may take to end after its top level.
pub(super) const TASKS_END_WITHIN: Duration = Duration::from_secs(3);

/// The host releases its side of a closed stream only while the store runs. One turn is usually enough.
pub(super) const CLEANUP_TURN: Duration = Duration::from_millis(5);

/// Turns are counted, not timed, so that a stalled machine does not take a closed stream for an open one.
pub(super) const CLEANUP_TURNS_MAX: u32 = 40;

/// A sandbox that crashes within this time of its start casts doubt on the image.
pub(super) const EARLY_CRASH_WITHIN: Duration = Duration::from_secs(2);

/// While health checks fail, the top level runs again at this interval: what it has left in the image may be the cause.
pub(super) const RENEWAL_INTERVAL_MIN: Duration = Duration::from_secs(30);

/// The delay after a failed attempt or a lost image. It doubles each time.
pub(super) const RETRY_DELAY_MIN: Duration = Duration::from_secs(5);

/// The longest delay: a top level that always uses up 20 s of CPU time costs 3 % of a CPU.
pub(super) const RETRY_DELAY_MAX: Duration = Duration::from_secs(600);
