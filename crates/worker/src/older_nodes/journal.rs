//! Release 0.2 refuses a journal of several lines. A journal therefore has only one line while the cluster can return to that release,
//! and after the worker has stopped.

use api::node::AssignedCluster;
use model::problem::chain;

use crate::assignment::journal::{Journal, Journaled, WriteMode};

impl WriteMode {
    pub fn of(cluster: &AssignedCluster) -> Self {
        if cluster.allows_journals { Self::Append } else { Self::Rewrite }
    }
}

impl<T: Journaled> Drop for Journal<T> {
    fn drop(&mut self) {
        if let Err(error) = self.compact() {
            tracing::warn!(error = %chain(&error), "cannot compact a journal file");
        }
    }
}
