//! The instances of this process, as the routing table lists them.

use std::time::Duration;

use model::id::{ComponentId, RevisionNumber};

/// The local instances of one component at one revision, and its queue settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Instances {
    /// The component.
    pub component: ComponentId,
    /// The revision.
    pub revision: RevisionNumber,
    /// Maximum length of the queue.
    pub queue_length: u32,
    /// Maximum time in the queue.
    pub queue_wait: Duration,
    /// The ready instances of this process. [`crate::Handle::set_remote_endpoints`] sets the instances of other nodes.
    pub endpoints: Vec<Endpoint>,
}

/// A ready instance of this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Endpoint {
    /// The ordinal of the instance.
    pub ordinal: u32,
    /// Concurrent requests (`maxInFlight`).
    pub capacity: u32,
}
