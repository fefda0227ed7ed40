//! The routing table in use, with the endpoints behind each route. Must never know how a request is served.

use std::{sync::Arc, time::Duration};

use model::id::{AppId, ComponentId, RevisionNumber};
use rpds::HashTrieMapSync;

use crate::{
    balance::{
        endpoint::{EndpointSet, QueueLimits},
        queue::{ComponentState, Permit},
        streams::RequestKind,
    },
    clock,
    release::counts::Counter,
    table::{Route, RoutingTable},
};

/// A component at one revision.
pub(crate) type Key = (ComponentId, RevisionNumber);

/// The table in use.
#[derive(Debug, Default)]
pub(crate) struct LiveTable {
    /// Counts the published tables.
    pub(crate) number: u64,
    pub(crate) table: Arc<RoutingTable>,
    pub(crate) apps: HashTrieMapSync<AppId, AppBackends>,
}

#[derive(Debug)]
pub(crate) struct AppBackends {
    /// In the order of the app's instances.
    pub(crate) listed: Vec<Arc<Backend>>,
    /// Local instances that left the table within the grace period: other gateways may still send requests to them.
    pub(crate) withdrawn: Vec<Arc<Backend>>,
}

/// A component at one revision, as a route finds it.
#[derive(Debug)]
pub(crate) struct Backend {
    pub(crate) component: Arc<ComponentState>,
    pub(crate) revision: RevisionNumber,
    pub(crate) endpoints: Arc<EndpointSet>,
    /// The queue settings of the local instances.
    pub(crate) local_queue: QueueLimits,
    /// Of the new revision of a release.
    pub(crate) counter: Option<Arc<Counter>>,
}

impl Backend {
    /// The queue settings. Those that the control plane lists have precedence over those of a local instance, which may
    /// be stopping because the component is scaled to 0.
    fn queue(&self) -> QueueLimits {
        self.endpoints.remotes().load().queue.unwrap_or(self.local_queue)
    }

    pub(crate) fn queue_length(&self) -> u32 {
        self.queue().length
    }

    pub(crate) fn queue_wait(&self) -> Duration {
        self.queue().wait
    }

    /// See [`EndpointSet::pick_without_room`].
    pub(crate) fn permit_without_room(&self, kind: RequestKind) -> Option<Permit> {
        self.component.permit_at(kind, self.endpoints.pick_without_room(kind, clock::now()))
    }

    /// Whether the control plane set the queue length to 0: requests that are already queued are refused too.
    pub(crate) fn refuses_waiting(&self) -> bool {
        self.endpoints.remotes().load().queue.is_some_and(|queue| queue.length == 0)
    }

    /// Whether the component is scaled to 0. One that never had a queue may be, or its instances are starting.
    pub(crate) fn is_scaled_to_0(&self) -> bool {
        self.endpoints.remotes().load().is_scaled_to_0
    }
}

impl LiveTable {
    /// `route` must be of this table.
    pub(crate) fn backend(&self, route: &Route) -> &Arc<Backend> {
        &self.apps[&route.rule.component.app].listed[route.target]
    }

    pub(crate) fn at(&self, key: &Key) -> Option<&Arc<Backend>> {
        find(&self.apps.get(&key.0.app)?.listed, key)
    }

    /// The local instances in the table.
    pub(crate) fn serving(&self, key: &Key) -> Option<&Arc<Backend>> {
        self.at(key).filter(|backend| !backend.endpoints.locals().is_empty())
    }

    /// The local instances that left the table and still serve.
    pub(crate) fn withdrawn(&self, key: &Key) -> Option<&Arc<Backend>> {
        let now = clock::now();
        let backend = find(&self.apps.get(&key.0.app)?.withdrawn, key);
        backend.filter(|backend| backend.endpoints.locals().iter().any(|endpoint| endpoint.is_in_grace(now)))
    }
}

pub(crate) fn find<'b>(backends: &'b [Arc<Backend>], (component, revision): &Key) -> Option<&'b Arc<Backend>> {
    backends.iter().find(|backend| backend.revision == *revision && backend.component.id.component == component.component)
}
