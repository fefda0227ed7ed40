//! Planning that follows the change. [`plan`](crate::plan) reads every placement; a [`Planner`] gives the same steps, and reads only the
//! apps that are awake.
//!
//! An app falls asleep when a plan has no step for it, and none can follow from time, load or the room that other apps leave. It wakes
//! when its record, a placement, a reported phase or one of its nodes changes. A sweep wakes all apps in turn, so that a missed cause
//! costs a delay and no more.

use std::collections::BTreeSet;

use model::id::{AppId, Index, NodeId, Timestamp};
use state::{State, command::Plan, watch_cache::ObjectKey};

use crate::{limits::SWEPT_PLACEMENTS_MAX, observed_state::ObservedState, planning::plan_and_find_idle, volumes};

#[derive(Debug, Default)]
pub struct Planner {
    /// The state and the observations of the last plan.
    seen: Option<(Index, ObservedState)>,
    awake: BTreeSet<AppId>,
    /// The last app that the sweep has woken.
    swept: Option<AppId>,
}

impl Planner {
    /// As [`plan`](crate::plan). `state` must not be older than in the last call.
    pub fn plan(&mut self, state: &State, observed: &ObservedState, now: Timestamp) -> Plan {
        let woken = self.seen.take().and_then(|(index, before)| self.wake_changed(state, index, &before, observed));
        if woken.is_none() {
            self.awake = state.apps().map(|app| app.id.clone()).collect();
        }
        self.seen = Some((state.index(), observed.of_nodes()));
        self.awake.extend(observed.sizes.keys().chain(observed.moves.keys()).cloned());
        self.awake.extend(observed.overloaded.iter().filter(|_| observed.mass_silence).map(|component| component.app.clone()));
        let mut apps = Vec::new();
        self.awake.retain(|app| state.app(app).map(|record| apps.push(record)).is_some());
        let (mut plan, idle) = plan_and_find_idle(state, observed, now, apps.into_iter());
        volumes::add_steps(state, observed, now, &mut plan.steps);
        for app in idle {
            self.awake.remove(&app.id);
        }
        plan
    }

    /// Wakes the next apps in turn.
    pub fn sweep(&mut self, state: &State) {
        let mut placements = 0;
        for app in state.apps_after(self.swept.take()) {
            self.awake.insert(app.id.clone());
            placements += state.placements_of(&app.id).count().max(1);
            if placements >= SWEPT_PLACEMENTS_MAX {
                self.swept = Some(app.id.clone());
                return;
            }
        }
    }

    /// The number of apps that the next plan reads, unless more wake.
    pub fn awake(&self) -> usize {
        self.awake.len()
    }

    /// `None` if any app may have changed.
    fn wake_changed(&mut self, state: &State, index: Index, before: &ObservedState, observed: &ObservedState) -> Option<()> {
        let mut nodes: BTreeSet<NodeId> = BTreeSet::new();
        let mut are_nodes_changed = false;
        for change in state.changes_after(index).ok().filter(|_| before.mass_silence == observed.mass_silence)? {
            match &change.object {
                ObjectKey::Cluster => return None,
                ObjectKey::App(app) | ObjectKey::Revision(app, _) => self.wake(app),
                ObjectKey::Placement(id, instance) => {
                    self.wake(&instance.component.app);
                    // Its neighbors may have to leave, or may stay.
                    nodes.extend(state.placement(*id).filter(|_| state.has_anti_affinity()).map(|placement| placement.node));
                    are_nodes_changed |= state.has_anti_affinity();
                }
                ObjectKey::Node(node, _) => {
                    nodes.insert(*node);
                    // With the last other node a drained one loses its instances at once.
                    nodes.extend(&observed.drained);
                    are_nodes_changed = true;
                }
                _ => {}
            }
        }
        let sets = |of: &'_ ObservedState| [&of.silent, &of.quiet, &of.leaving, &of.drained].map(BTreeSet::clone);
        for (before, now) in sets(before).iter().zip(&sets(observed)) {
            nodes.extend(before.symmetric_difference(now));
        }
        nodes.extend(observed.faults.iter().filter(|(node, fault)| before.faults.get(node) != Some(fault)).map(|(node, _)| *node));
        if are_nodes_changed || !nodes.is_empty() {
            state.apps().filter(|app| app.desired_per_node() > 0).for_each(|app| self.wake(&app.id));
        }
        let reported = observed.changed_phases(before).filter_map(|id| state.placement(id));
        for placement in nodes.iter().flat_map(|node| state.placements_on(*node)).chain(reported) {
            self.wake(&placement.instance.component.app);
        }
        Some(())
    }

    fn wake(&mut self, app: &AppId) {
        if !self.awake.contains(app) {
            self.awake.insert(app.clone());
        }
    }
}
