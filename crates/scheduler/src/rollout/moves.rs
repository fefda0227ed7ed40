//! Carries out the moves that `rebalance` has chosen: the new instance starts first, and the old one stops when the new
//! one is ready.

use state::command::{PlacementPhase, StopCause};

use super::AppPlanner;
use crate::{capacity::FreeCapacity, rules::NodeFilter, workload::Workload};

impl AppPlanner<'_> {
    pub(super) fn advance_moves(&mut self, capacity: &mut FreeCapacity) {
        let (state, observed) = (self.state, self.observed);
        for next in observed.moves.get(&self.app.id).into_iter().flatten() {
            let Some(old) = self.running.values().copied().find(|placement| placement.id == next.placement) else { continue };
            let name = &old.instance.component.component;
            let Some(workload) = Workload::named(state, &old.instance.component, old.revision) else { continue };
            let new = self.placements_with_arriving(old.revision, name).find(|placement| next.has_placed(old, placement));
            match new {
                Some(new) if *observed.phase(new) == PlacementPhase::Ready => self.stop(old, StopCause::Moved, next.reason.clone()),
                Some(new) => drop(self.arriving.insert(new.id)),
                None if !state.node(next.to).is_some_and(|to| NodeFilter::new(state, &workload, &capacity.planned).allows(to)) => {}
                None => {
                    let instance = self.unused_instances(old.revision, name).next().expect("ordinals do not end");
                    // Without room the instance stays where it is, and the rebalancer forgets the move.
                    let _ = self.place(&instance, &workload, next.to, capacity);
                }
            }
        }
    }
}
