//! A compiler takes no memory that requests need. It stands still while the node has none to spare, and sandboxes borrow less meanwhile.

use procfs::MemoryGauge;
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{Instant, sleep};

use crate::limits::{COMPILE_BYTES_FREE, COMPILE_MEMORY_EVERY, COMPILE_NODE_BYTES, COMPILE_PAUSE_MAX};

/// How many compilers may run at once.
pub fn compilers_max() -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    usize::try_from(procfs::available_memory_bytes() / COMPILE_NODE_BYTES).unwrap_or(cores).clamp(1, cores)
}

/// Pauses and resumes the compiler `process`, which nobody may have waited for. Returns its memory once it has stood still for too long.
pub async fn until_starved(process: Pid) -> u64 {
    let (gauge, mut paused_at) = (MemoryGauge::open(), None::<Instant>);
    loop {
        sleep(COMPILE_MEMORY_EVERY).await;
        gauge.read_limits();
        let own = procfs::process_usage(process.as_raw_pid().cast_unsigned()).map_or(0, |usage| usage.anonymous_bytes);
        let must_pause = own > COMPILE_BYTES_FREE && gauge.spare_bytes().is_some_and(|spare| spare < COMPILE_BYTES_FREE.cast_signed());
        if must_pause != paused_at.is_some() {
            let _ = kill_process(process, if must_pause { Signal::STOP } else { Signal::CONT });
            paused_at = must_pause.then(Instant::now);
        }
        if paused_at.is_some_and(|at| at.elapsed() >= COMPILE_PAUSE_MAX) {
            return own;
        }
    }
}
