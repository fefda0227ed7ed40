//! The instances of Jobs that have a task. A drain waits for them as it waits for requests.

use std::collections::BTreeMap;

use model::id::PlacementId;
use tokio::sync::watch;

/// Clones share the counts.
#[derive(Debug, Clone, Default)]
pub struct BusyInstances(watch::Sender<BTreeMap<PlacementId, u32>>);

/// Its instance is busy until this is dropped.
#[derive(Debug)]
pub struct Busy(BusyInstances, PlacementId);

impl BusyInstances {
    pub fn hold(&self, placement: PlacementId) -> Busy {
        self.0.send_modify(|counts| *counts.entry(placement).or_default() += 1);
        Busy(self.clone(), placement)
    }

    pub async fn until_idle(&self, placement: PlacementId) {
        // The sender lives as long as `self`.
        let _ = self.0.subscribe().wait_for(|counts| !counts.contains_key(&placement)).await;
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.0.send_modify(|counts| {
            counts.entry(self.1).and_modify(|count| *count -= 1);
            counts.retain(|_, count| *count > 0);
        });
    }
}
