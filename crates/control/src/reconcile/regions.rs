//! Remembers which regions have asked for each component, so that instances come at once and leave only when the load has.

use std::{collections::BTreeMap, sync::Arc};

use model::{
    frozen::ScaleV1,
    id::{ComponentId, Timestamp},
};
use scheduler::{
    ObservedState, RegionDemands,
    regions::{RegionMode, is_cut_off},
    workload::Workload,
};
use state::State;

use super::limits::{REGION_CUT_OFF_MILLIS_MAX, REGION_HOLD_MILLIS, REGION_HOLD_MILLIS_MIN};
use crate::views::load::regions_of;

/// It lasts for one term.
#[derive(Debug, Default)]
pub(super) struct RegionMemory {
    components: BTreeMap<ComponentId, BTreeMap<String, HeldRate>>,
    /// Since when no worker of a region has reported.
    cut_off: BTreeMap<String, Timestamp>,
}

/// The peak of the requests a second, over one to two times the hold.
#[derive(Debug, Clone, Copy)]
struct HeldRate {
    peak: u32,
    peak_at: Timestamp,
    /// The highest rate since the peak.
    next_peak: u32,
    asked_at: Timestamp,
}

impl HeldRate {
    fn new(now: Timestamp) -> Self {
        Self { peak: 0, peak_at: now, next_peak: 0, asked_at: now }
    }

    fn record(&mut self, rate: u32, hold_millis: u64, now: Timestamp) {
        self.next_peak = self.next_peak.max(rate);
        if rate >= self.peak || now.0.abs_diff(self.peak_at.0) >= hold_millis {
            *self = Self { peak: self.next_peak, ..Self::new(now) };
        }
        self.asked_at = now;
    }
}

impl RegionMemory {
    /// Takes the demands of this moment from `observed`, and returns those that hold.
    pub(super) fn update(&mut self, state: &State, observed: &ObservedState, now: Timestamp) -> RegionDemands {
        if !state.has_regions() {
            *self = Self::default();
            return RegionDemands::default();
        }
        let cut_off = state.regions().filter(|region| is_cut_off(state, observed, region));
        self.cut_off = cut_off.map(|region| (region.to_owned(), self.cut_off.get(region).copied().unwrap_or(now))).collect();
        for (id, demand) in observed.regions.iter() {
            // What went on in its regions so far is not known: this server may just have begun to lead.
            let present = || regions_of(state, id).map(|region| (region.to_owned(), HeldRate::new(now))).collect();
            let rates = self.components.entry(id.clone()).or_insert_with(present);
            for (region, rate) in demand {
                rates.entry(region.clone()).or_insert_with(|| HeldRate::new(now)).record(*rate, hold_millis(state, id), now);
            }
        }
        self.keep_cut_off_regions(state, now);
        self.components.retain(|id, rates| {
            rates.retain(|_, rate| now.0.abs_diff(rate.asked_at.0) < hold_millis(state, id));
            !rates.is_empty() && state.app(&id.app).is_some()
        });
        let peaks = |rates: &BTreeMap<String, HeldRate>| rates.iter().map(|(region, rate)| (region.clone(), rate.peak)).collect();
        Arc::new(self.components.iter().map(|(id, rates)| (id.clone(), peaks(rates))).collect())
    }

    /// No report is not no load.
    fn keep_cut_off_regions(&mut self, state: &State, now: Timestamp) {
        for (region, _) in self.cut_off.iter().filter(|(_, since)| now.millis_since(**since) < REGION_CUT_OFF_MILLIS_MAX) {
            for placement in state.workers_in(region).flat_map(|node| state.placements_on(node.id)).filter(|one| one.should_run()) {
                let id = &placement.instance.component;
                let mode = state.app(&id.app).zip(Workload::of(state, placement)).map(|(app, workload)| RegionMode::of(app, &workload));
                if mode == Some(RegionMode::All) {
                    self.components.entry(id.clone()).or_default().entry(region.clone()).or_insert_with(|| HeldRate::new(now));
                }
            }
            self.components.values_mut().filter_map(|rates| rates.get_mut(region)).for_each(|rate| rate.asked_at = now);
        }
    }
}

fn hold_millis(state: &State, id: &ComponentId) -> u64 {
    match state.app(&id.app).and_then(|app| app.scale.get(&id.component)) {
        Some(ScaleV1::Auto { down_millis, .. }) => REGION_HOLD_MILLIS_MIN.max(*down_millis),
        _ => REGION_HOLD_MILLIS,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peak_counts_at_once_and_gives_way_to_the_next_after_the_hold() {
        let mut held = HeldRate::new(Timestamp(0));
        let peaks = [(1, 5), (2, 90), (5, 30), (11, 10), (12, 10), (21, 10), (22, 10), (23, 40)].map(|(second, rate)| {
            held.record(rate, 10_000, Timestamp(second * 1_000));
            held.peak
        });
        assert_eq!(peaks, [5, 90, 90, 90, 30, 30, 10, 40]);
    }
}
