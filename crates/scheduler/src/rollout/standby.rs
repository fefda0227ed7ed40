//! The standby of a release: the old instances stay ready without booked memory, and are not replaced.

use model::id::RevisionNumber;
use state::{
    Placement,
    command::{PlanStep, StopCause},
};

use super::AppPlanner;
use crate::{capacity::FreeCapacity, convergence::reason_to_stop_standby, workload::Amount};

impl AppPlanner<'_> {
    /// Parks or stops the instances of `standby`, and hides them from all further steps.
    pub(super) fn keep_standby(&mut self, standby: RevisionNumber, capacity: &mut FreeCapacity) {
        let placements: Vec<_> = self.running.extract_if(.., |(revision, _), _| *revision == standby).map(|(_, one)| one).collect();
        for placement in placements {
            if let Some(why) = reason_to_stop_standby(self.state, self.observed, self.app, placement) {
                self.steps.push(PlanStep::StopFor { placement: placement.id, cause: StopCause::Unwanted, why: why.to_owned() });
            } else {
                self.park_retired(placement, capacity);
            }
        }
    }

    /// Releases the memory of an instance that keeps running without traffic.
    pub(super) fn park_retired(&mut self, placement: &Placement, capacity: &mut FreeCapacity) {
        if !placement.is_parked() {
            capacity.unbook(placement.node, Amount::booked_by(self.state, placement));
            self.steps.push(PlanStep::ParkStandby { placement: placement.id });
        }
    }
}
