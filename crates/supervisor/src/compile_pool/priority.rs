//! A compiler has a low priority for the sake of the node's requests, not of other programs. Raising a priority needs
//! privileges, so a compiler that other programs starve is restarted.

use std::{fs, time::Duration};

/// Time between two checks, which is all that a compilation loses on a machine that is busy from its start.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A compiler is starved below this fraction of one CPU. The mean since its start counts, so a short burst discards no long work.
const STARVED_BELOW: f64 = 0.25;

/// A worker that uses this fraction of the processors is itself the reason why the compiler waits.
const WORKER_BUSY_FROM: f64 = 0.4;

/// Seconds since the start of a compiler.
struct Times {
    /// Without pauses for lack of memory.
    elapsed: f64,
    compiler_cpu: f64,
    worker_cpu: f64,
}

/// Returns when other programs starve the process `compiler`. Never returns unless it yields to a worker.
pub(super) async fn until_starved_of_cpu(compiler: u32, yields_to: Option<u32>) {
    let Some(worker) = yields_to else { return std::future::pending().await };
    let cpu_seconds = |process| procfs::process_usage(process).map_or(0.0, |usage| usage.cpu_seconds);
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let worker_before = cpu_seconds(worker);
    let mut elapsed = 0.0;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if is_paused(compiler) {
            continue;
        }
        elapsed += CHECK_INTERVAL.as_secs_f64();
        let times = Times { elapsed, compiler_cpu: cpu_seconds(compiler), worker_cpu: cpu_seconds(worker) - worker_before };
        if is_starved(&times, processors) {
            return;
        }
    }
}

fn is_starved(times: &Times, processors: usize) -> bool {
    times.compiler_cpu < STARVED_BELOW * times.elapsed && times.worker_cpu < WORKER_BUSY_FROM * times.elapsed * processors as f64
}

fn is_paused(process: u32) -> bool {
    fs::read_to_string(format!("/proc/{process}/status")).is_ok_and(|status| status.contains("\nState:\tT"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_other_programs_starve_a_compiler() {
        for (what, elapsed, compiler_cpu, worker_cpu, expected) in [
            ("an idle machine", 0.5, 0.5, 0.0, false),
            ("requests fill the node", 10.0, 1.0, 19.0, false),
            ("requests and their load generator", 10.0, 0.7, 12.0, false),
            ("eight busy loops", 0.5, 0.03, 0.0, true),
            ("eight busy loops and requests", 0.5, 0.02, 0.2, true),
            ("a burst after much work", 20.0, 15.0, 0.0, false),
            ("lasting load after much work", 80.0, 18.0, 0.0, true),
        ] {
            assert_eq!(is_starved(&Times { elapsed, compiler_cpu, worker_cpu }, 2), expected, "{what}");
        }
    }
}
