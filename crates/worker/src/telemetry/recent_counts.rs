//! The counters of components over the last one to two minutes, from samples of their totals. Pure.

use std::{collections::BTreeMap, time::Duration};

use api::{
    time::Time,
    v1::{ComponentCounts, RecentCounts},
};
use model::id::ComponentId;

/// Long enough to see an error after a deploy, short enough that a mended app soon looks healthy.
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(60);

/// The last two samples.
#[derive(Debug)]
pub struct Samples {
    older: Sample,
    newer: Sample,
}

#[derive(Debug, Clone)]
struct Sample {
    at: Time,
    totals: BTreeMap<ComponentId, ComponentCounts>,
}

impl Samples {
    /// All counters are zero at `start`.
    pub fn new(start: Time) -> Self {
        let empty = Sample { at: start, totals: BTreeMap::new() };
        Self { older: empty.clone(), newer: empty }
    }

    pub fn push(&mut self, at: Time, totals: BTreeMap<ComponentId, ComponentCounts>) {
        self.older = std::mem::replace(&mut self.newer, Sample { at, totals });
    }

    /// What `total` has grown by since the older sample.
    pub fn recent(&self, component: &ComponentId, total: ComponentCounts) -> RecentCounts {
        // The counters of a component that was deleted and deployed again start at zero.
        let before = self.older.totals.get(component).filter(|before| before.requests <= total.requests);
        RecentCounts { since: self.older.at, counts: before.map_or(total, |before| total.growth_since(*before)) }
    }
}

#[cfg(test)]
mod tests {
    use model::id::Timestamp;

    use super::*;

    #[test]
    fn errors_count_until_the_second_sample_after_them() {
        let web: ComponentId = "hello/web".parse().expect("an id");
        let total = |requests, errors| ComponentCounts { requests, errors, ..ComponentCounts::default() };
        let mut samples = Samples::new(Time(Timestamp(0)));
        let check = |samples: &Samples, now: ComponentCounts, since: u64, errors: u64| {
            let recent = samples.recent(&web, now);
            assert_eq!((recent.since, recent.counts.errors), (Time(Timestamp(since)), errors));
        };
        check(&samples, total(9, 5), 0, 5);
        samples.push(Time(Timestamp(60)), BTreeMap::from([(web.clone(), total(9, 5))]));
        check(&samples, total(20, 5), 0, 5);
        samples.push(Time(Timestamp(120)), BTreeMap::from([(web.clone(), total(20, 5))]));
        check(&samples, total(30, 5), 60, 0);
        check(&samples, total(30, 7), 60, 2);
        check(&samples, total(3, 1), 60, 1);
    }
}
