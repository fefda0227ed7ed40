//! What one search for moves leaves to the next, so that it reads only the apps that have changed or are not where they belong.

use std::collections::{BTreeMap, BTreeSet};

use model::id::{AppId, Index, NodeId};
use state::{AppRecord, NodeRecord, Placement, State};

use crate::{observed_state::ObservedState, regions::RegionShares, spread::Spread, workload::Workload};

#[derive(Debug, Default)]
pub(super) struct Survey {
    /// The state of the last search, and the nodes then.
    seen: Option<(Index, SeenNodes)>,
    /// The nodes of the serving instances of each app.
    serving: BTreeMap<AppId, Vec<NodeId>>,
    /// The number of those on each node.
    totals: BTreeMap<NodeId, usize>,
    /// Apps that a move could spread better or bring nearer to their users, or whose regions have had requests.
    misplaced: BTreeSet<AppId>,
}

#[derive(Debug, PartialEq)]
struct SeenNodes {
    targets: Vec<NodeId>,
    silent: BTreeSet<NodeId>,
}

impl Survey {
    /// Follows `state`. Returns the apps that may move for another reason than evening out nodes. `targets` are the nodes that take
    /// instances, and `zones` one of them for each zone.
    pub(super) fn update(
        &mut self,
        state: &State,
        observed: &ObservedState,
        targets: Vec<NodeId>,
        zones: &[&NodeRecord],
    ) -> BTreeSet<AppId> {
        let nodes = SeenNodes { targets, silent: observed.silent.clone() };
        let changed = self.seen.take().filter(|(_, seen)| *seen == nodes).and_then(|(index, _)| state.apps_changed_after(index));
        let changed = changed.unwrap_or_else(|| {
            *self = Self::default();
            state.apps().map(|app| &app.id).collect()
        });
        self.seen = Some((state.index(), nodes));
        let asked: BTreeSet<&AppId> = observed.regions.keys().map(|component| &component.app).collect();
        let mut candidates = std::mem::take(&mut self.misplaced);
        candidates.extend(changed.into_iter().chain(asked.iter().copied()).cloned());
        for id in &candidates {
            let serving = state.app(id).map(|app| serving_placements(state, app)).unwrap_or_default();
            self.count(id, serving.iter().map(|placement| placement.node).collect());
            if asked.contains(id) || state.app(id).is_some_and(|app| is_misplaced(state, observed, app, &serving, zones)) {
                self.misplaced.insert(id.clone());
            }
        }
        candidates
    }

    /// The instances of serving revisions on `node`.
    pub(super) fn total(&self, node: NodeId) -> usize {
        self.totals.get(&node).copied().unwrap_or_default()
    }

    fn count(&mut self, app: &AppId, nodes: Vec<NodeId>) {
        nodes.iter().for_each(|node| *self.totals.entry(*node).or_default() += 1);
        let before = if nodes.is_empty() { self.serving.remove(app) } else { self.serving.insert(app.clone(), nodes) };
        before.into_iter().flatten().for_each(|node| *self.totals.entry(node).or_default() -= 1);
    }
}

pub(super) fn serving_placements<'a>(state: &'a State, app: &AppRecord) -> Vec<&'a Placement> {
    state.placements_of(&app.id).filter(|one| one.should_run() && Some(one.revision) == app.serving).collect()
}

/// Whatever the room on other nodes, and whether or not its instances are ready.
fn is_misplaced(state: &State, observed: &ObservedState, app: &AppRecord, serving: &[&Placement], zones: &[&NodeRecord]) -> bool {
    let workloads = state.revision(&app.id, app.target_revision()).into_iter().flat_map(Workload::all);
    workloads.filter(|workload| app.scale.contains_key(&workload.spec.name)).any(|workload| {
        let instances = || serving.iter().copied().filter(|one| one.instance.component.component == workload.spec.name);
        let nodes = || instances().filter_map(|placement| state.node(placement.node));
        let spread = Spread::new(&workload, nodes());
        let regions = RegionShares::of(state, observed, workload, instances().count() as u32, instances());
        let has_better_region =
            |node: &NodeRecord| regions.as_ref().is_some_and(|shares| !shares.better_than(&node.locality.region).is_empty());
        nodes().any(|node| spread.may_gain(node, zones) || has_better_region(node))
    })
}
