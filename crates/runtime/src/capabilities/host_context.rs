//! State that the capabilities of all programs share.

use std::sync::Arc;

use tokio_util::task::TaskTracker;

use super::http::{cluster::ClusterSockets, http_context::HttpContext};

pub(crate) struct HostContext {
    pub(crate) http: Arc<HttpContext>,
}

impl HostContext {
    /// `cluster` holds the sockets of the cluster, `tasks` tracks work that outlives a request.
    pub(crate) fn new(cluster: Arc<ClusterSockets>, tasks: TaskTracker, size_factor: usize) -> Self {
        Self { http: Arc::new(HttpContext::new(cluster, tasks, size_factor)) }
    }
}
