//! Where the requests of an app enter, and where they are served.

use std::collections::BTreeMap;

use api::v1::RegionTraffic;
use model::id::AppId;
use scheduler::{ObservedState, regions::is_cut_off};
use state::{State, command::PlacementPhase};

use crate::views::load::ClusterLoad;

/// In order of component and region. Empty in a cluster with one region.
pub fn region_traffic(state: &State, observed: &ObservedState, load: &ClusterLoad, app: &AppId) -> Vec<RegionTraffic> {
    let Some(record) = state.app(app).filter(|_| state.has_regions()) else { return Vec::new() };
    let region_of = |node| state.node(node).map(|node| node.locality.region.as_str());
    // Requests a second that enter and that are served, and instances.
    let mut sums: BTreeMap<_, (f64, f64, u32)> = BTreeMap::new();
    for (id, regions) in load.entered(state).into_iter().filter(|(id, _)| id.app == *app) {
        regions.into_iter().for_each(|(region, entered)| sums.entry((id, region)).or_default().0 += entered.per_second);
    }
    for (report, region) in load.reports().filter_map(|report| Some((report, region_of(report.node)?))) {
        for served in report.components.iter().filter(|load| load.component.app == *app && load.finished > 0.0) {
            sums.entry((&served.component, region)).or_default().1 += served.finished;
        }
    }
    for placement in state.placements_of(app).filter(|one| one.should_run() && Some(one.revision) == record.serving) {
        if let Some(region) = region_of(placement.node).filter(|_| *observed.phase(placement) == PlacementPhase::Ready) {
            sums.entry((&placement.instance.component, region)).or_default().2 += 1;
        }
    }
    let mut traffic = Vec::new();
    for ((component, region), (entered, served, instances)) in sums {
        let (entered, served, reports) = (entered.round() as u32, served.round() as u32, !is_cut_off(state, observed, region));
        traffic.push(RegionTraffic { component: component.clone(), region: region.to_owned(), entered, served, instances, reports });
    }
    traffic
}
