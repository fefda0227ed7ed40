//! Allocator settings of the long-lived children: few arenas, and free memory returns to the system.

use std::time::Duration;

use tokio::time::{MissedTickBehavior, interval};

/// Arenas on the smallest machines; larger ones have one per processor. Each arena keeps its own free memory.
const ARENAS_MIN: usize = 2;

/// Interval between two trims: what a thousand starting programs leave is returned half a minute later, for a
/// millisecond of CPU time.
const TRIM_EVERY: Duration = Duration::from_secs(30);

/// Configures the allocator. Must be called before the process has a second thread.
pub fn prepare() {
    #[cfg(target_env = "gnu")]
    let arenas = std::thread::available_parallelism().map_or(ARENAS_MIN, |processors| processors.get().max(ARENAS_MIN));
    #[cfg(target_env = "gnu")]
    // SAFETY: it sets a number while the process has a single thread.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, libc::c_int::try_from(arenas).unwrap_or(libc::c_int::MAX));
        // The per-thread caches hold small pieces; with the fast bins beside them every larger allocation would
        // consolidate those.
        libc::mallopt(libc::M_MXFAST, 0);
    }
}

/// Keeps large buffers out of the heap. glibc otherwise raises this threshold after the first large buffer is freed. Later buffers
/// then spread over all free parts of the heap, so that the memory of a busy server follows the largest heap that it has ever had.
/// A worker does not use this setting, because each mapping would add page faults to a request.
pub fn map_large_buffers() {
    #[cfg(target_env = "gnu")]
    // SAFETY: these calls take no pointer, and lock the allocator.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, 128 << 10);
        // A fixed threshold for mappings also fixes this threshold, at a value that would shrink and grow the heap too often.
        libc::mallopt(libc::M_TRIM_THRESHOLD, 1 << 20);
    }
}

/// Returns free memory to the system at intervals.
pub async fn trim() {
    let mut ticks = interval(TRIM_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        #[cfg(target_env = "gnu")]
        // SAFETY: it takes no pointer, and locks the arenas that it reads.
        unsafe {
            libc::malloc_trim(0);
        }
    }
}
