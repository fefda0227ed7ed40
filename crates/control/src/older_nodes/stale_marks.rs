//! Marks the workers of release 0.3 that keep a lost history.

use api::node::StaleWorker;
use model::id::NodeId;

use crate::views::live_reports::LiveReports;

impl LiveReports {
    /// The worker of `node`, if it keeps a lost history.
    pub fn stale_worker(&self, node: NodeId) -> Option<StaleWorker> {
        self.faults().health(node)?.stale
    }

    pub fn set_stale_worker(&self, node: NodeId, stale: Option<StaleWorker>) {
        self.faults().health_mut(node).stale = stale;
    }
}
