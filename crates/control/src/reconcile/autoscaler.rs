//! Runs the autoscaler on the leader. `scheduler::autoscaler` decides; this module keeps the memory of each component.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
};

use model::{
    frozen::ScaleV1,
    id::{AppId, ComponentId, Index, Name, Timestamp},
    job::{TASK_COMPONENT, task_component},
};
use scheduler::{
    ObservedState,
    autoscaler::{self, AutoscalerConfig, LoadHistory, LoadTotals, Resize, ResizeReason},
    regions::{RegionMode, size_for_regions},
    workload::Workload,
};
use state::{AppFeature, AppRecord, State};

use super::limits::AUTOSCALER_SWEEP_MILLIS_MAX;
use crate::{jobs, views::load::ClusterLoad};

/// New sizes by app.
pub(super) type Sizes = BTreeMap<AppId, BTreeMap<Name, Resize>>;

/// The history of each component. It lasts for one term: a new leader scales up at once, and down after the hold time.
#[derive(Debug, Default)]
pub(super) struct Autoscaler {
    memory: BTreeMap<AppId, BTreeMap<Name, LoadHistory>>,
    /// The state of the last decision, and the apps that had load or got a size in it.
    seen: Option<(Index, BTreeSet<AppId>)>,
    /// When it has last read all apps, which only time makes smaller.
    swept_at: Timestamp,
}

/// What one decision reads.
struct Inputs<'a> {
    state: &'a State,
    observed: &'a ObservedState,
    load: &'a ClusterLoad,
    now: Timestamp,
    workers: u32,
    busy: &'a BTreeSet<&'a AppId>,
    /// The components with an instance on a node whose report is missing.
    incomplete: OnceCell<BTreeSet<&'a ComponentId>>,
}

impl Autoscaler {
    /// Returns the sizes that differ from `state`. A component without load is idle. Between two sweeps, which `is_tick` asks for, it reads
    /// only the apps that have changed or have load.
    pub(super) fn decide(&mut self, state: &State, observed: &ObservedState, load: &ClusterLoad, is_tick: bool, now: Timestamp) -> Sizes {
        let reporting = state.nodes().filter(|node| node.is_worker() && !observed.silent.contains(&node.id)).count();
        let workers = u32::try_from(reporting).unwrap_or(u32::MAX);
        let busy: BTreeSet<&AppId> = load.totals.keys().map(|component| &component.app).collect();
        let inputs = Inputs { state, observed, load, now, workers, busy: &busy, incomplete: OnceCell::new() };
        let seen = self.seen.take().filter(|_| !is_tick && now.0.abs_diff(self.swept_at.0) < AUTOSCALER_SWEEP_MILLIS_MAX);
        let apps = match seen.as_ref().and_then(|(index, awake)| Some((state.apps_changed_after(*index)?, awake))) {
            Some((mut apps, awake)) => {
                apps.extend(awake.iter().chain(busy.iter().copied()).chain(observed.regions.keys().map(|component| &component.app)));
                apps.extend(state.apps_with(AppFeature::Job).map(|app| &app.id));
                apps.into_iter().collect::<Vec<_>>()
            }
            None => {
                self.swept_at = now;
                self.memory.retain(|app, _| state.app(app).is_some());
                state.apps().map(|app| &app.id).collect()
            }
        };
        let mut sizes = Sizes::new();
        for id in apps {
            let mut memory = self.memory.remove(id).unwrap_or_default();
            let Some(app) = state.app(id).filter(|app| !app.is_deleting && !app.scale.is_empty()) else { continue };
            let resized = inputs.sizes_of(app, &mut memory);
            sizes.extend((!resized.is_empty()).then(|| (id.clone(), resized)));
            self.memory.extend((!memory.is_empty()).then(|| (id.clone(), memory)));
        }
        self.seen = Some((state.index(), busy.iter().copied().chain(sizes.keys()).cloned().collect()));
        sizes
    }
}

impl Inputs<'_> {
    fn sizes_of(&self, app: &AppRecord, memory: &mut BTreeMap<Name, LoadHistory>) -> BTreeMap<Name, Resize> {
        let Self { state, observed, workers, now, .. } = *self;
        let mut earlier = std::mem::take(memory);
        if state.job(&app.id).is_some() {
            let resize = Resize { instances: jobs::size(state, app), reason: ResizeReason::Tasks };
            return (app.scaled_replicas(TASK_COMPONENT) != Some(resize.instances))
                .then(|| (task_component(), resize))
                .into_iter()
                .collect();
        }
        let mut sizes = BTreeMap::new();
        for (name, scale) in &app.scale {
            let ScaleV1::Auto { min, max, slots, down_millis, .. } = *scale else { continue };
            let serving = || {
                let revision = state.revision(&app.id, app.serving.unwrap_or(app.wanted))?;
                Some(Workload::new(revision, revision.component(name.as_str())?))
            };
            let is_everywhere = || state.has_regions() && serving().is_some_and(|one| RegionMode::of(app, &one) == RegionMode::All);
            // Skips idle components, which are the majority in a large cluster.
            if app.is_idle(name) && !self.busy.contains(&app.id) && !is_everywhere() {
                continue;
            }
            let history = memory.entry(name.clone()).or_insert(earlier.remove(name).unwrap_or_default());
            let serving = serving();
            let booked_cpu_millis = serving.map_or(0, |one| one.spec.booked_cpu_millis());
            let auto = AutoscalerConfig { min, max, slots, down_millis, booked_cpu_millis };
            let size = app.replicas.get(name).copied().unwrap_or_default();
            let load = self.load_of(&app.id.component(name.clone()));
            let by_load = autoscaler::recommend_size(&auto, size, workers, &load, history, now);
            // An idle instance reserves nothing, so it would be placed, and would hide that the component has no room to work.
            let by_load = by_load.filter(|resize| resize.instances > 0 || !serving.is_some_and(|one| exceeds_every_node(state, &one)));
            // Shares are rounded up, so a need that followed the size would raise it again and again.
            let needed = || autoscaler::required_instances(&auto, size.min(workers), workers, &load).0;
            let by_regions = serving.filter(|_| state.has_regions()).map_or(0, |one| size_for_regions(state, observed, app, one, needed()));
            sizes.extend(at_least(by_regions.min(max), size, by_load).map(|resize| (name.clone(), resize)));
        }
        sizes
    }

    fn load_of(&self, component: &ComponentId) -> LoadTotals {
        let Self { state, load, .. } = *self;
        let incomplete = self.incomplete.get_or_init(|| {
            let unreported = state.nodes().filter(|node| !load.reporting.contains(&node.id));
            let placements = unreported.flat_map(|node| state.placements_on(node.id)).filter(|placement| placement.should_run());
            placements.map(|placement| &placement.instance.component).collect()
        });
        LoadTotals { is_incomplete: incomplete.contains(component), ..load.totals.get(component).copied().unwrap_or_default() }
    }
}

/// Whether an instance needs more than any node has, even when that node is empty.
fn exceeds_every_node(state: &State, workload: &Workload<'_>) -> bool {
    let mut workers = state.nodes().filter(|node| node.is_worker()).peekable();
    workers.peek().is_some() && !workers.any(|node| scheduler::capacity::offered(state, node).covers(workload.need))
}

/// `resize` of a component with `size` instances, unless that leaves it with fewer than its regions need.
fn at_least(by_regions: u32, size: u32, resize: Option<Resize>) -> Option<Resize> {
    match resize {
        _ if by_regions <= resize.map_or(size, |resize| resize.instances) => resize,
        _ if by_regions == size => None,
        _ => Some(Resize { instances: by_regions, reason: ResizeReason::Regions }),
    }
}
