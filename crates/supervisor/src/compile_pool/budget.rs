//! Limits a compilation by its CPU time. A busy machine may make it slow, but never discards its work.

use std::time::Duration;

use crate::limits::{COMPILE_STALL_MAX, COMPILE_TOTAL_CPU_MAX};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// What the compile processes of one artifact have used together.
#[derive(Debug, Default)]
pub(super) struct Budget {
    cpu_time: Duration,
    /// The time since a process last used CPU time.
    stalled: Duration,
}

impl Budget {
    /// Charges the CPU time of `process`. Returns only with the reason why the process must end.
    pub(super) async fn until_exceeded(&mut self, process: u32) -> String {
        let mut charged = Duration::ZERO;
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let total = procfs::process_usage(process).map_or(charged, |usage| Duration::from_secs_f64(usage.cpu_seconds));
            if let Some(reason) = self.charge(total.saturating_sub(charged)) {
                return reason;
            }
            charged = total;
        }
    }

    /// Adds the CPU time of one interval.
    fn charge(&mut self, used: Duration) -> Option<String> {
        self.cpu_time += used;
        self.stalled = if used.is_zero() { self.stalled + CHECK_INTERVAL } else { Duration::ZERO };
        if self.cpu_time > COMPILE_TOTAL_CPU_MAX {
            return Some(format!("compiling its modules took more than {} s of CPU time", COMPILE_TOTAL_CPU_MAX.as_secs()));
        }
        (self.stalled >= COMPILE_STALL_MAX).then(|| format!("the compiler got no CPU time for {} s", COMPILE_STALL_MAX.as_secs()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_compiler_continues_until_it_has_used_its_cpu_time_or_stands_still() {
        let seconds_until_end = |millis_per_second: &[u64]| {
            let mut budget = Budget::default();
            millis_per_second.iter().cycle().position(|millis| budget.charge(Duration::from_millis(*millis)).is_some())
        };
        assert_eq!(seconds_until_end(&[1_000]), Some(600), "an idle machine");
        assert_eq!(seconds_until_end(&[100, 0, 0, 0]), Some(24_000), "a fortieth of a core");
        assert_eq!(seconds_until_end(&[0]), Some(599), "a process that hangs");
    }
}
