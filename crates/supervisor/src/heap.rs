//! Allocator settings of the long-lived children: few arenas, and free memory returns to the system.

use std::time::Duration;

use tokio::time::{MissedTickBehavior, interval};

/// Arenas on the smallest machines; larger ones have one per processor. Each arena keeps its own free memory.
const ARENAS_MIN: usize = 2;

/// Interval between two trims: what a thousand starting programs leave is returned half a minute later, for a
/// millisecond of CPU time.
const TRIM_EVERY: Duration = Duration::from_secs(30);

/// Free bytes that an arena keeps at its end, which `malloc_trim` releases only for the main thread's arena. Without a fixed value,
/// glibc keeps twice the largest buffer that was ever freed, up to 64 MiB per arena.
#[cfg(target_env = "gnu")]
const ARENA_SPARE_BYTES_MAX: libc::c_int = 1 << 20;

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
        libc::mallopt(libc::M_TRIM_THRESHOLD, ARENA_SPARE_BYTES_MAX);
        // Fixing one threshold also fixes the other. Its initial value of 128 KiB would map the buffers of ordinary requests.
        libc::mallopt(libc::M_MMAP_THRESHOLD, ARENA_SPARE_BYTES_MAX);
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
