//! Runs the autoscaler on the leader. `scheduler::autoscaler` decides; this module keeps the memory of each component.

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
};

use model::{
    frozen::ScaleV1,
    id::{AppId, ComponentId, Name, Timestamp},
    job::{TASK_COMPONENT, task_component},
};
use scheduler::{
    ObservedState,
    autoscaler::{self, AutoscalerConfig, LoadHistory, LoadTotals, Resize, ResizeReason},
    regions::{RegionMode, size_for_regions},
    workload::Workload,
};
use state::{State, command::LINKS_SCHEMA};

use crate::{jobs, views::load::ClusterLoad};

/// New sizes by app.
pub(super) type Sizes = BTreeMap<AppId, BTreeMap<Name, Resize>>;

/// The history of each component. It lasts for one term: a new leader scales up at once, and down after the hold time.
#[derive(Debug, Default)]
pub(super) struct Autoscaler {
    memory: BTreeMap<ComponentId, LoadHistory>,
}

impl Autoscaler {
    /// Returns the sizes that differ from `state`. A component without load is idle.
    pub(super) fn decide(&mut self, state: &State, observed: &ObservedState, load: &ClusterLoad, now: Timestamp) -> Sizes {
        let reporting = state.nodes().filter(|node| node.is_worker() && !observed.silent.contains(&node.id)).count();
        let workers = u32::try_from(reporting).unwrap_or(u32::MAX);
        // Servers of older schemas do not support idle components.
        let least = u32::from(state.cluster().map_or(0, |cluster| cluster.schema) < LINKS_SCHEMA);
        let busy = LazyCell::new(|| load.totals.keys().map(|component| &component.app).collect::<BTreeSet<&AppId>>());
        // Workers of older schemas report only while they are busy.
        let unreported = state.nodes().filter(|node| node.schema >= LINKS_SCHEMA && !load.reporting.contains(&node.id));
        let unreported = unreported.flat_map(|node| state.placements_on(node.id)).filter(|placement| placement.should_run());
        let incomplete = LazyCell::new(|| unreported.map(|placement| &placement.instance.component).collect::<BTreeSet<&ComponentId>>());
        let mut sizes = Sizes::new();
        let mut held = BTreeMap::new();
        for app in state.apps().filter(|app| !app.is_deleting && !app.scale.is_empty()) {
            if state.job(&app.id).is_some() {
                let resize = Resize { instances: jobs::size(state, app), reason: ResizeReason::Tasks };
                if app.scaled_replicas(TASK_COMPONENT) != Some(resize.instances) {
                    sizes.entry(app.id.clone()).or_default().insert(task_component(), resize);
                }
                continue;
            }
            for (name, scale) in &app.scale {
                let ScaleV1::Auto { min, max, slots, down_millis, .. } = *scale else { continue };
                let serving = || {
                    let revision = state.revision(&app.id, app.serving.unwrap_or(app.wanted))?;
                    Some(Workload::new(revision, revision.component(name.as_str())?))
                };
                let is_everywhere = || state.has_regions() && serving().is_some_and(|one| RegionMode::of(app, &one) == RegionMode::All);
                // Skips idle components, which are the majority in a large cluster; this runs several times a second.
                if least == 0 && app.is_idle(name) && !busy.contains(&app.id) && !is_everywhere() {
                    continue;
                }
                let component = app.id.component(name.clone());
                let mut memory = self.memory.remove(&component).unwrap_or_default();
                let serving = serving();
                let booked_cpu_millis = serving.map_or(0, |one| one.spec.booked_cpu_millis());
                let auto = AutoscalerConfig { min: min.max(least), max, slots, down_millis, booked_cpu_millis };
                let size = app.replicas.get(name).copied().unwrap_or_default();
                let load = LoadTotals {
                    is_incomplete: incomplete.contains(&component),
                    ..load.totals.get(&component).copied().unwrap_or_default()
                };
                let by_load = autoscaler::recommend_size(&auto, size, workers, &load, &mut memory, now);
                let needed = || autoscaler::required_instances(&auto, size, workers, &load).0;
                let by_regions =
                    serving.filter(|_| state.has_regions()).map_or(0, |one| size_for_regions(state, observed, app, one, needed()));
                if let Some(resize) = at_least(by_regions.min(max), size, by_load) {
                    sizes.entry(app.id.clone()).or_default().insert(name.clone(), resize);
                }
                held.insert(component, memory);
            }
        }
        self.memory = held;
        sizes
    }
}

/// `resize` of a component with `size` instances, unless that leaves it with fewer than its regions need.
fn at_least(by_regions: u32, size: u32, resize: Option<Resize>) -> Option<Resize> {
    match resize {
        _ if by_regions <= resize.map_or(size, |resize| resize.instances) => resize,
        _ if by_regions == size => None,
        _ => Some(Resize { instances: by_regions, reason: ResizeReason::Regions }),
    }
}
