//! What a gateway keeps of one app from table to table: the queues and counters of its components, and their endpoints. Must never know
//! another app.

use std::{
    collections::HashMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use model::id::ComponentId;

use crate::{
    balance::{
        endpoint::{EndpointSet, EndpointState, QueueLimits, RemoteSet},
        queue::ComponentState,
        room::Room,
    },
    live_table::{self, Backend, Key},
    table::Instances,
    target::{EndpointLocation, Target},
    telemetry::{
        component_metrics::{LoadStats, OpenRequests},
        metrics::Metrics,
    },
};

/// Finds the room of an instance of this process.
pub(crate) type RoomOf<'a> = &'a dyn Fn(&Target) -> Option<Box<dyn Room>>;

#[derive(Debug, Default)]
pub(crate) struct AppState {
    pub(crate) components: HashMap<ComponentId, Arc<ComponentState>>,
    /// Instances of this process.
    pub(crate) endpoints: HashMap<Target, Arc<EndpointState>>,
    pub(crate) remotes: HashMap<Key, Arc<RemoteSet>>,
}

impl AppState {
    pub(crate) fn is_empty(&self) -> bool {
        self.components.is_empty() && self.endpoints.is_empty() && self.remotes.is_empty()
    }

    /// `cores` is the number of cores of this node.
    pub(crate) fn backend(&mut self, instances: &Instances, room_of: RoomOf<'_>, cores: u32, metrics: &Metrics) -> Backend {
        let id = &instances.component;
        let component = self.components.entry(id.clone()).or_insert_with(|| metrics.add_component(id)).clone();
        let revision = instances.revision;
        let locals = instances.endpoints.iter().map(|endpoint| {
            let target = Target { component: id.clone(), revision, location: EndpointLocation::Local { ordinal: endpoint.ordinal } };
            let state = self.endpoints.entry(target);
            let state = state.or_insert_with_key(|target| Arc::new(EndpointState::local(target.clone(), endpoint.capacity)));
            state.set_room(room_of(&state.target));
            state.update(endpoint.capacity);
            state.clone()
        });
        let remotes = self.remotes.entry((id.clone(), revision)).or_default().clone();
        let endpoints = Arc::new(EndpointSet::new(locals.collect(), remotes, cores));
        let local_queue = QueueLimits { length: instances.queue_length, wait: instances.queue_wait };
        Backend { component, revision, endpoints, local_queue, counter: None }
    }

    /// Withdraws the local instances that `listed` lacks, with a grace period from `grace_from`. Returns those that still serve.
    pub(crate) fn withdraw_unlisted(&mut self, listed: &[Arc<Backend>], now: u64, grace_from: u64) -> Vec<Arc<Backend>> {
        let mut serving: HashMap<Key, Vec<Arc<EndpointState>>> = HashMap::new();
        self.endpoints.retain(|target, endpoint| {
            let key = (target.component.clone(), target.revision);
            let locals = live_table::find(listed, &key).map_or(&[][..], |backend| backend.endpoints.locals());
            if locals.iter().any(|local| Arc::ptr_eq(local, endpoint)) {
                return true;
            }
            endpoint.withdraw(grace_from);
            let is_in_grace = endpoint.is_in_grace(now);
            if is_in_grace {
                serving.entry(key).or_default().push(endpoint.clone());
            }
            // One that returns must find its count.
            let is_kept = is_in_grace || endpoint.in_flight() > 0;
            if !is_kept {
                add_load(&self.components, endpoint, now);
            }
            is_kept
        });
        let backend = |((component, revision), endpoints): (Key, Vec<_>)| {
            let component = self.components.get(&component)?.clone();
            let endpoints = Arc::new(EndpointSet::new(endpoints, Arc::default(), u32::MAX));
            let local_queue = QueueLimits { length: 0, wait: Duration::ZERO };
            Some(Arc::new(Backend { component, revision, endpoints, local_queue, counter: None }))
        };
        serving.into_iter().filter_map(backend).collect()
    }

    /// Forgets what neither `listed` nor a request needs. Returns whether something stays that `listed` lacks.
    pub(crate) fn remove_unused(&mut self, listed: &[Arc<Backend>], metrics: &Metrics) -> bool {
        let is_listed = |id: &ComponentId| listed.iter().any(|backend| backend.component.id == *id);
        let is_unused = |component: &ComponentState| !is_listed(&component.id) && !component.has_requests();
        for (id, _) in self.components.extract_if(|_, component| is_unused(component)) {
            metrics.remove_component(&id);
        }
        // A later table may use what this one does not.
        self.remotes.retain(|_, set| Arc::strong_count(set) > 1 || set.is_listed());
        !self.components.keys().all(is_listed)
            || self.endpoints.values().any(|endpoint| endpoint.withdrawn_at() > 0)
            || self.remotes.iter().any(|(key, set)| !set.is_listed() && live_table::find(listed, key).is_none())
    }

    /// The load of the local instances and the queue of each component.
    pub(crate) fn read_load(&self, now: u64) -> impl Iterator<Item = LoadStats> {
        let mut open: HashMap<&ComponentId, Vec<OpenRequests>> = HashMap::new();
        for (target, endpoint) in &self.endpoints {
            add_load(&self.components, endpoint, now);
            if let (Some(ordinal), count @ 1..) = (target.ordinal(), endpoint.in_flight()) {
                open.entry(&target.component).or_default().push(OpenRequests { revision: target.revision, ordinal, count });
            }
        }
        self.components.values().map(move |component| {
            component.metrics.read_load(&component.id, component.waiting(), open.remove(&component.id).unwrap_or_default())
        })
    }

    /// Lets the next request ask for reports of the load again. Returns false if one has come already.
    pub(crate) fn end_reports(&self) -> bool {
        // Cleared first: a request that is queued from now on sees it.
        self.components.values().for_each(|component| component.is_reported.store(false, Ordering::SeqCst));
        let is_quiet = !self.components.values().any(|component| component.has_requests());
        if is_quiet {
            self.components.values().for_each(|component| component.metrics.restart_entered());
        }
        is_quiet
    }
}

/// Moves the load of an instance to its component, which outlives it.
fn add_load(components: &HashMap<ComponentId, Arc<ComponentState>>, endpoint: &EndpointState, now: u64) {
    if let Some(component) = components.get(&endpoint.target.component) {
        component.metrics.add_load(endpoint.take_load_delta(now));
    }
}
