//! What the sandboxes of a component add to its load report: the capacity of an instance, from the memory that they hold.
//! Pure: the caller passes the time.

use std::time::Duration;

use runtime::SandboxUsage;

use crate::limits::{CAPACITY_TOLERANCE, SANDBOX_MEMORY_WINDOW};

/// The capacity of one instance of a component, steady over samples of its sandboxes.
#[derive(Debug, Default)]
pub struct CapacityMeter {
    /// Sums over the samples with sandboxes, in which older ones weigh less.
    held_bytes: f64,
    sandboxes: f64,
    sampled_at: Duration,
    /// The memory of a sandbox from which the capacity is computed. Follows the mean beyond [`CAPACITY_TOLERANCE`].
    sandbox_bytes: f64,
}

impl CapacityMeter {
    /// Takes the sample at `at`. Returns the capacity, if it is below `maxInFlight`.
    pub fn update(&mut self, at: Duration, usage: &SandboxUsage) -> Option<u32> {
        // A sandbox that has just begun holds nothing yet.
        if usage.sandboxes > 0 && usage.held_bytes > 0 {
            let weight = (-at.saturating_sub(self.sampled_at).div_duration_f64(SANDBOX_MEMORY_WINDOW)).exp();
            self.held_bytes = self.held_bytes * weight + usage.held_bytes as f64;
            self.sandboxes = self.sandboxes * weight + f64::from(usage.sandboxes);
            self.sampled_at = at;
        }
        // Short requests may all fall between two samples.
        let mean = if self.sandboxes > 0.0 { self.held_bytes / self.sandboxes } else { usage.estimate_bytes as f64 };
        if (mean - self.sandbox_bytes).abs() > self.sandbox_bytes * CAPACITY_TOLERANCE {
            self.sandbox_bytes = mean;
        }
        usage.limits.capacity(self.sandbox_bytes as u64)
    }

    /// The cores that an instance can use on a node of any size, as of the last sample.
    pub fn cores(&self, usage: &SandboxUsage) -> u32 {
        usage.limits.cores(self.sandbox_bytes as u64)
    }
}

#[cfg(test)]
mod tests {
    use runtime::InstanceLimits;

    use super::*;

    /// The capacities after samples of so many sandboxes that hold so many MiB together, four a second.
    fn capacities(estimate_mib: u64, samples: &[(u32, u64)]) -> Vec<Option<u32>> {
        let limits = InstanceLimits { memory_bytes: 256 << 20, sandboxes: 100, requests_per_sandbox: 1, max_in_flight: 100 };
        let mut meter = CapacityMeter::default();
        let update = |(number, (sandboxes, held_mib)): (u64, &(u32, u64))| {
            let usage =
                SandboxUsage { limits, sandboxes: *sandboxes, held_bytes: held_mib << 20, estimate_bytes: estimate_mib << 20, waiting: 0 };
            meter.update(Duration::from_millis(250 * number), &usage)
        };
        (0..).zip(samples).map(update).collect()
    }

    #[test]
    fn capacity_follows_what_sandboxes_hold() {
        assert_eq!(capacities(1, &[(0, 0), (1, 10), (5, 50), (0, 0)]), [None, Some(25), Some(25), Some(25)], "streams that never ended");
        assert_eq!(capacities(16, &[(0, 0), (1, 0)]), [Some(16); 2], "none was seen");
        assert_eq!(capacities(64, &[(50, 50), (51, 114), (50, 50)]), [None; 3], "one large among small ones");
        assert_eq!(capacities(10, &[(20, 200), (20, 215), (20, 185), (20, 220)]), [Some(25); 4], "small changes");
        let grown = capacities(10, &[[(10, 100); 40], [(10, 200); 40]].concat());
        assert!(grown.is_sorted_by(|one, next| one >= next) && grown[79] <= Some(14), "{grown:?}");
    }
}
