//! State that all programs of a runtime share.

use std::{sync::Arc, time::Duration};

use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    capabilities::host_context::HostContext, guest_task::GuestExecutors, metrics::Counters, node_memory::pool::NodeMemory,
    preload::node_images::NodeImages, reuse::eviction::IdleSandboxes,
};

#[derive(Clone)]
pub(crate) struct SharedState {
    pub(crate) counters: Arc<Counters>,
    pub(crate) executors: Arc<GuestExecutors>,
    /// Programs that may have idle sandboxes.
    pub(crate) idle: Arc<IdleSandboxes>,
    pub(crate) images: Arc<NodeImages>,
    pub(crate) memory: Arc<NodeMemory>,
    /// Cancelled when the runtime or the program ends: sandboxes are not reused any more.
    pub(crate) ending: CancellationToken,
    pub(crate) host_context: Arc<HostContext>,
    /// Tasks that outlive a request.
    pub(crate) tasks: TaskTracker,
    /// Time limit for work after a response.
    pub(crate) after_response: Duration,
    /// Idle timeout of reusable sandboxes.
    pub(crate) reuse_idle_timeout: Duration,
}
