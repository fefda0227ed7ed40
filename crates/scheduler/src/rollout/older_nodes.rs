//! Workers that cannot forward requests keep an earlier revision until the serving revision is ready on them.

use std::collections::{BTreeMap, BTreeSet};

use model::id::{NodeId, PlacementId, RevisionNumber};
use state::command::SCALE_SCHEMA;

use super::{AppPlanner, DesiredInstance};
use crate::observed_state::is_failed;

impl<'a> AppPlanner<'a> {
    /// Placements on nodes that missed the switch to `serving` and continue until it is ready there. Per node this is
    /// the earliest running revision, because later ones never had the traffic there.
    pub(super) fn lagging(&self, serving: RevisionNumber) -> BTreeSet<PlacementId> {
        // `running` is ordered by revision.
        if self.running.keys().next().is_none_or(|(earliest, _)| *earliest >= serving) {
            return BTreeSet::new();
        }
        // A gateway that can send requests to other nodes needs no local instance.
        let lacks = |desired: &DesiredInstance<'a>| {
            let node = desired.node.filter(|node| node.schema < SCALE_SCHEMA)?;
            (self.silent_reason(node).is_some() || !self.is_ready(serving, &desired.instance)).then_some(node.id)
        };
        let lacking: BTreeSet<NodeId> = self.desired_per_node(serving).iter().filter_map(lacks).collect();
        let earlier = self.running.iter().filter(|((revision, _), _)| *revision < serving).map(|(_, placement)| *placement);
        let serves = earlier.filter(|placement| lacking.contains(&placement.node) && !is_failed(self.observed.phase(placement)));
        let mut earliest = BTreeMap::new();
        serves
            .filter(|placement| *earliest.entry(placement.node).or_insert(placement.revision) == placement.revision)
            .map(|placement| placement.id)
            .collect()
    }
}
