//! The requests that enter at the gateway of this node, by which the leader chooses the regions of instances. Pure.

use std::{collections::BTreeMap, time::Duration};

use api::load::EnteredLoad;
use gateway::LoadStats;
use model::id::ComponentId;

use crate::{
    limits::{ENTERED_REPORTED_MAX, LOAD_SHORT, STREAM_OPEN_MIN},
    telemetry::counter_window::CounterWindow,
};

#[derive(Debug, Default)]
pub struct EnteredAverages {
    meters: BTreeMap<ComponentId, Meter>,
    sampled_at: Option<Duration>,
}

#[derive(Debug, Default)]
struct Meter {
    ended: CounterWindow,
    /// Since when every sample has had an open request.
    open_since: Option<Duration>,
}

impl EnteredAverages {
    /// Takes the counters at `at`, and returns the components with requests in the last seconds.
    pub fn update(&mut self, at: Duration, counted: &[LoadStats]) -> Vec<EnteredLoad> {
        let mut before = std::mem::take(&mut self.meters);
        let last_sample = self.sampled_at.replace(at);
        // The gateway counts from zero for a component that the last sample lacks.
        let new_meter = || {
            let mut meter = Meter::default();
            last_sample.inspect(|at| meter.ended.push(*at, 0.0));
            meter
        };
        let mut loads = Vec::new();
        for LoadStats { component, entered, entered_open, .. } in counted {
            let (id, mut meter) = before.remove_entry(component).unwrap_or_else(|| (component.clone(), new_meter()));
            meter.ended.push(at, *entered as f64);
            meter.open_since = (*entered_open > 0).then(|| meter.open_since.unwrap_or(at));
            let open = if meter.open_since.is_some_and(|since| at >= since + STREAM_OPEN_MIN) { *entered_open } else { 0 };
            if open > 0 || meter.ended.is_growing() {
                loads.push(EnteredLoad { component: id.clone(), per_second: meter.ended.per_second(LOAD_SHORT), open });
            }
            self.meters.insert(id, meter);
        }
        let size = |load: &EnteredLoad| load.per_second + f64::from(load.open);
        loads.sort_by(|one, other| size(other).total_cmp(&size(one)));
        loads.truncate(ENTERED_REPORTED_MAX);
        loads
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_the_rate_for_ten_seconds_and_only_requests_that_stay_open() {
        let mut averages = EnteredAverages::default();
        let mut sample = |second: u64, entered: u64, entered_open: u32| {
            let component = "hello/web".parse().unwrap();
            let stats =
                LoadStats { component, in_flight_seconds: 0.0, finished: 0, waiting: 0, entered, entered_open, instances: Vec::new() };
            averages.update(Duration::from_secs(second), &[stats]).pop().map(|load| (load.per_second, load.open))
        };
        assert_eq!([sample(0, 50, 0), sample(1, 57, 1), sample(2, 57, 0)], [None, Some((7.0, 0)), Some((0.0, 0))]);
        assert_eq!([sample(12, 57, 3), sample(13, 57, 3), sample(14, 57, 2), sample(15, 57, 0)], [None, None, Some((0.0, 2)), None]);
    }

    #[test]
    fn the_first_request_of_a_component_counts() {
        let mut averages = EnteredAverages::default();
        averages.update(Duration::ZERO, &[]);
        let component = "hello/web".parse().unwrap();
        let stats =
            LoadStats { component, in_flight_seconds: 0.0, finished: 0, waiting: 0, entered: 1, entered_open: 0, instances: Vec::new() };
        assert_eq!(averages.update(Duration::from_secs(1), &[stats]).pop().map(|load| load.per_second), Some(1.0));
    }
}
