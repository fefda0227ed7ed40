//! Time as a number of microseconds, which fits into an atomic. Starts at the first call in this process.

use std::sync::LazyLock;

use tokio::time::Instant;

/// By the real clock: a runtime with virtual time may be far ahead of the others in its process.
static START: LazyLock<std::time::Instant> = LazyLock::new(std::time::Instant::now);

pub(crate) fn micros(at: Instant) -> u64 {
    u64::try_from(at.into_std().saturating_duration_since(*START).as_micros()).unwrap_or(u64::MAX)
}

pub(crate) fn now() -> u64 {
    micros(Instant::now())
}
