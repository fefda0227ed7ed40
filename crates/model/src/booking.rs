//! How much memory an instance books. `apply` gives a new revision its first amount by these rules, so they are part of the format. Pure.

/// The least amount, and that of a new component. A sandbox of a small guest in Rust holds 1.1 MiB.
pub const BOOKING_BYTES_MIN: u64 = 2 << 20;

/// The default of `instanceMemory`. Who writes more needs it, and books it unless `reserve` says less.
const MEASURED_LIMIT_BYTES_MAX: u64 = 256 << 20;

/// What an instance books at least and at most.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BookingRange {
    /// Whatever it uses.
    pub min_bytes: u64,
    /// Its `instanceMemory`.
    pub max_bytes: u64,
}

impl BookingRange {
    /// For a service.
    pub fn new(limit_bytes: u64, reserve_bytes: Option<u64>) -> Self {
        let usual = if limit_bytes > MEASURED_LIMIT_BYTES_MAX { limit_bytes } else { 0 };
        Self { min_bytes: reserve_bytes.unwrap_or(usual).max(BOOKING_BYTES_MIN).min(limit_bytes), max_bytes: limit_bytes }
    }

    /// The nearest amount within it.
    pub fn fit(self, bytes: u64) -> u64 {
        bytes.clamp(self.min_bytes, self.max_bytes)
    }

    /// A quarter more than `peak_bytes`, rounded up to 2, 3, 4, 6, 8, 12 … MiB, so that slow growth takes few steps.
    pub fn for_peak(self, peak_bytes: u64) -> u64 {
        let wanted = peak_bytes.min(self.max_bytes).saturating_mul(5) / 4;
        let power = wanted.next_power_of_two();
        self.fit(if wanted <= power / 4 * 3 { power / 4 * 3 } else { power })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_booking_covers_the_peak_between_reserve_and_limit() {
        for (limit, reserve, peak, booked) in [
            (256, None, 0, 2),
            (256, None, 2, 3),
            (256, None, 40, 64),
            (256, None, 999, 256),
            (256, Some(100), 1, 100),
            (1, None, 0, 1),
            (512, None, 1, 512),
            (512, Some(8), 9, 12),
        ] {
            let range = BookingRange::new(limit << 20, reserve.map(|mebibytes: u64| mebibytes << 20));
            assert_eq!(range.for_peak(peak << 20) >> 20, booked, "{limit} {reserve:?} {peak}");
        }
    }
}
