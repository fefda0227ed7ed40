//! The leader's account of what the clients of all gateways have spent under rate limits. In memory only: a new leader starts empty,
//! and gateways keep the levels that they know.

use api::{
    limits::RATE_REPORT_EVERY,
    rate::{RateLevels, RateReport},
};
use model::recent::RecentMap;

/// Half of the keys that the ledger holds at most, in about 9 MiB.
const GENERATION_KEYS_MAX: usize = 200_000;

/// For each key the time at which its requests are paid for: the theoretical arrival time of GCRA.
#[derive(Debug)]
pub struct RateLedger(RecentMap<u64>);

impl Default for RateLedger {
    fn default() -> Self {
        Self(RecentMap::new(GENERATION_KEYS_MAX))
    }
}

impl RateLedger {
    /// Charges `report` at `now`, in nanoseconds of a clock that does not jump. What exceeds the limit becomes debt.
    pub fn charge(&mut self, report: &RateReport, now: u64) -> RateLevels {
        // The requests were made during the last interval, and paying began with them.
        let began = now.saturating_sub(RATE_REPORT_EVERY.as_nanos() as u64);
        let charge = |&(key, spent): &(u64, u64)| {
            let paid_at = self.0.entry(key);
            *paid_at = (*paid_at).max(began).saturating_add(spent);
            paid_at.saturating_sub(now)
        };
        RateLevels { levels: report.spent.iter().map(charge).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adds_up_what_gateways_report_and_pays_it_off() {
        const MILLI: u64 = 1_000_000;
        let mut ledger = RateLedger::default();
        let mut check = |now: u64, spent: &[(u64, u64)], expected: &[u64]| {
            let report = RateReport { spent: spent.iter().map(|(key, millis)| (*key, millis * MILLI)).collect() };
            let levels: Vec<u64> = ledger.charge(&report, now * MILLI).levels.iter().map(|level| level / MILLI).collect();
            assert_eq!(levels, expected, "at {now}");
        };
        check(10_000, &[(1, 1_000), (2, 100)], &[750, 0]);
        check(10_000, &[(1, 1_000)], &[1_750]);
        check(11_000, &[(1, 0)], &[750]);
        check(60_000, &[(1, 0), (2, 500)], &[0, 250]);
    }
}
