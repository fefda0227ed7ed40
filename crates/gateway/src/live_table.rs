//! The current routing table with its counters and the ready instances of other nodes. Owns publishing: the swap is
//! atomic, endpoints and queues survive it, queued requests are routed again. Must never know how a request is served.

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError, atomic::Ordering},
    time::Duration,
};

use arc_swap::{ArcSwap, Guard};
use model::{
    id::{AppId, ComponentId, NodeId, RevisionNumber},
    release::{ReleaseReport, ReleaseRule},
};
use tokio::sync::watch;

use crate::{
    balance::{
        endpoint::{EndpointSet, EndpointState, EndpointStats, QueueLimits, RemoteNodes, RemoteSet},
        health::NodeHealth,
        queue::{ComponentState, Permit, QueueTicket},
        region::FarRegion,
        remote::RemoteEndpoints,
        room::Room,
    },
    clock,
    limits::{LOCAL_FIRST_PER_PROCESSOR, WITHDRAWN_GRACE},
    release::counts::{Counter, ReleaseCounts},
    table::{Instances, Route, RoutingTable},
    target::{EndpointLocation, Target},
    telemetry::{
        component_metrics::{LoadStats, OpenRequests},
        metrics::Metrics,
    },
};

/// A component at one revision.
type Key = (ComponentId, RevisionNumber);

/// Finds the room of an instance of this process.
type RoomOf<'a> = &'a dyn Fn(&Target) -> Option<Box<dyn Room>>;

/// The table in use.
#[derive(Debug, Default)]
pub(crate) struct LiveTable {
    /// Counts the published tables.
    pub(crate) number: u64,
    pub(crate) table: Arc<RoutingTable>,
    /// In the order of the table's instances.
    backends: Vec<Arc<Backend>>,
    by_key: HashMap<Key, Arc<Backend>>,
    /// Local instances that left the table within the grace period: other gateways may still send requests to them.
    withdrawn: HashMap<Key, Arc<Backend>>,
}

/// A component at one revision, as a route finds it.
#[derive(Debug)]
pub(crate) struct Backend {
    pub(crate) component: Arc<ComponentState>,
    pub(crate) revision: RevisionNumber,
    pub(crate) endpoints: Arc<EndpointSet>,
    /// The queue settings of the local instances.
    local_queue: QueueLimits,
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
    pub(crate) fn permit_without_room(&self) -> Option<Permit> {
        self.component.permit_at(self.endpoints.pick_without_room(clock::now()))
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
    pub(crate) fn backend(&self, route: &Route) -> &Arc<Backend> {
        &self.backends[route.target]
    }

    pub(crate) fn at(&self, key: &Key) -> Option<&Arc<Backend>> {
        self.by_key.get(key)
    }

    /// The local instances in the table.
    pub(crate) fn serving(&self, key: &Key) -> Option<&Arc<Backend>> {
        self.by_key.get(key).filter(|backend| !backend.endpoints.locals().is_empty())
    }

    /// The local instances that left the table and still serve.
    pub(crate) fn withdrawn(&self, key: &Key) -> Option<&Arc<Backend>> {
        let now = clock::now();
        self.withdrawn.get(key).filter(|backend| backend.endpoints.locals().iter().any(|endpoint| is_in_grace(endpoint, now)))
    }
}

/// Regions are few, and stay when their nodes have gone.
fn far_region(regions: &mut HashMap<String, Arc<FarRegion>>, name: &str) -> Arc<FarRegion> {
    regions.entry(name.to_owned()).or_insert_with(|| Arc::new(FarRegion::new(name.to_owned()))).clone()
}

fn is_in_grace(endpoint: &EndpointState, now: u64) -> bool {
    let withdrawn_at = endpoint.withdrawn_at();
    withdrawn_at > 0 && now < withdrawn_at + WITHDRAWN_GRACE.as_micros() as u64 && !endpoint.is_aborted()
}

/// Swaps routing tables.
#[derive(Debug)]
pub(crate) struct Publisher {
    live: ArcSwap<LiveTable>,
    changed: watch::Sender<()>,
    queue_starts: watch::Sender<u64>,
    release_news: watch::Sender<()>,
    registry: Mutex<Registry>,
    metrics: Metrics,
}

/// The state that survives a swap.
#[derive(Debug)]
struct Registry {
    components: HashMap<ComponentId, Arc<ComponentState>>,
    /// Instances of this process.
    endpoints: HashMap<Target, Arc<EndpointState>>,
    remotes: HashMap<Key, Arc<RemoteSet>>,
    nodes: HashMap<NodeId, Arc<NodeHealth>>,
    regions: HashMap<String, Arc<FarRegion>>,
    releases: HashMap<AppId, ReleaseCounts>,
    /// Requests in flight at a local instance before other nodes are considered.
    local_first: u32,
    /// The grace period of a withdrawn instance begins this much later.
    propagation_micros: u64,
}

impl Publisher {
    pub(crate) fn new(metrics: Metrics) -> Self {
        let processors = std::thread::available_parallelism().map_or(1, |count| u32::try_from(count.get()).unwrap_or(u32::MAX));
        let registry = Registry {
            components: HashMap::new(),
            endpoints: HashMap::new(),
            remotes: HashMap::new(),
            nodes: HashMap::new(),
            regions: HashMap::new(),
            releases: HashMap::new(),
            local_first: processors.saturating_mul(LOCAL_FIRST_PER_PROCESSOR),
            propagation_micros: 0,
        };
        let changed = watch::Sender::new(());
        let queue_starts = watch::Sender::new(0);
        Self {
            live: ArcSwap::default(),
            changed,
            queue_starts,
            release_news: watch::Sender::new(()),
            registry: Mutex::new(registry),
            metrics,
        }
    }

    /// The current table. The guard must not be held longer than one decision.
    pub(crate) fn live(&self) -> Guard<Arc<LiveTable>> {
        self.live.load()
    }

    pub(crate) fn set_propagation_delay(&self, delay: Duration) {
        self.registry().propagation_micros = delay.as_micros() as u64;
    }

    /// Changes with every table published from now on.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Changes when a request is queued for a component whose queue was empty.
    pub(crate) fn queue_starts(&self) -> watch::Receiver<u64> {
        self.queue_starts.subscribe()
    }

    /// Changes with every verdict, and with every answer in a trial.
    pub(crate) fn release_news(&self) -> watch::Receiver<()> {
        self.release_news.subscribe()
    }

    /// The counts of the releases that had requests, in order of app.
    pub(crate) fn release_reports(&self) -> Vec<ReleaseReport> {
        let mut reports: Vec<_> = self.registry().releases.iter().filter_map(|(app, counts)| counts.report(app)).collect();
        reports.sort_by(|one, other| one.app.cmp(&other.app));
        reports
    }

    /// Counts a request that was queued.
    pub(crate) fn count_queued(&self, ticket: &QueueTicket) {
        ticket.component().metrics.held.fetch_add(1, Ordering::Relaxed);
        if ticket.is_first() {
            self.queue_starts.send_modify(|count| *count += 1);
        }
    }

    /// Replaces the table. Requests under way keep theirs; queued requests are routed again.
    pub(crate) fn publish(&self, table: Arc<RoutingTable>, room_of: RoomOf<'_>) {
        let mut registry = self.registry();
        registry.releases.retain(|app, counts| table.releases.get(app).is_some_and(|release| release.rule.id == counts.id));
        let backend = |instances: &Instances| {
            let mut backend = registry.backend(instances, room_of);
            let release = table.releases.get(&instances.component.app).filter(|release| release.rule.new == instances.revision);
            backend.counter = release.map(|release| registry.counter(&backend.component, &release.rule, &self.release_news));
            if let Some((counter, release)) = backend.counter.as_ref().zip(release) {
                counter.set_issuers(release.new_issuers(&instances.component));
            }
            Arc::new(backend)
        };
        let backends: Vec<_> = table.instances.iter().map(backend).collect();
        let withdrawn = registry.remove_unused(&backends);
        self.metrics.set_components(registry.components.values().cloned().collect());
        let mut sets: HashMap<&ComponentId, Vec<_>> = HashMap::new();
        for backend in &backends {
            sets.entry(&backend.component.id).or_default().push((backend.revision, backend.endpoints.clone()));
        }
        let sets: Vec<_> = registry.components.values().map(|component| (component.clone(), sets.remove(&component.id))).collect();
        let by_key = backends.iter().map(|backend| ((backend.component.id.clone(), backend.revision), backend.clone())).collect();
        self.live.store(Arc::new(LiveTable { number: self.live.load().number + 1, table, backends, by_key, withdrawn }));
        for (component, sets) in sets {
            component.update(sets.unwrap_or_default());
        }
        self.changed.send_replace(());
    }

    /// Replaces the ready instances on other nodes without a new table. Queued requests are admitted, or refused where
    /// the queue length is now 0. Those of other gateways learn of the change too.
    pub(crate) fn set_remote_endpoints(&self, changed: Vec<RemoteEndpoints>) {
        let mut registry = self.registry();
        let mut has_waiters = false;
        for remote in changed {
            let component = registry.components.get(&remote.component).cloned();
            registry.set_remote_endpoints(remote);
            if let Some(component) = component {
                component.admit_waiting();
                has_waiters |= component.waiting() > 0;
            }
        }
        drop(registry);
        if has_waiters {
            self.wake_waiters();
        }
    }

    /// Queued requests are admitted when a region can be reached again.
    pub(crate) fn set_round_trip(&self, region: &str, round_trip: Option<Duration>) {
        let mut registry = self.registry();
        if far_region(&mut registry.regions, region).set_round_trip(round_trip) {
            registry.components.values().for_each(|component| component.admit_waiting());
        }
    }

    pub(crate) fn set_unreached(&self, node: NodeId, unreached: bool) {
        self.registry().nodes.get(&node).inspect(|health| health.set_unreached(unreached));
    }

    /// Whether `component` has instances, here or on other nodes.
    pub(crate) fn has_component(&self, component: &ComponentId) -> bool {
        let registry = self.registry();
        registry.components.contains_key(component) || registry.remotes.keys().any(|(remote, _)| remote == component)
    }

    /// Requests in flight at one instance, also when it left the table.
    pub(crate) fn in_flight(&self, target: &Target) -> u32 {
        self.endpoint_stats(target).map_or(0, |reading| reading.in_flight)
    }

    /// The counters of one instance.
    pub(crate) fn endpoint_stats(&self, target: &Target) -> Option<EndpointStats> {
        self.registry().endpoints.get(target).map(|endpoint| endpoint.stats())
    }

    /// One instance, while the table or a request has it.
    pub(crate) fn endpoint(&self, target: &Target) -> Option<Arc<EndpointState>> {
        self.registry().endpoints.get(target).cloned()
    }

    /// The load of the local instances and the queue of each component.
    pub(crate) fn load_stats(&self) -> Vec<LoadStats> {
        let registry = self.registry();
        let now = clock::now();
        let mut open: HashMap<&ComponentId, Vec<OpenRequests>> = HashMap::new();
        for (target, endpoint) in &registry.endpoints {
            registry.add_load(endpoint, now);
            if let (Some(ordinal), count @ 1..) = (target.ordinal(), endpoint.in_flight()) {
                open.entry(&target.component).or_default().push(OpenRequests { revision: target.revision, ordinal, count });
            }
        }
        let load = |component: &Arc<ComponentState>| {
            component.metrics.read_load(&component.id, component.waiting(), open.remove(&component.id).unwrap_or_default())
        };
        registry.components.values().map(load).collect()
    }

    /// Aborts the requests at one instance and returns their number; zero when the current table has the instance,
    /// because its requests may belong to the new table.
    pub(crate) fn abort_requests(&self, target: &Target) -> u32 {
        // Held to the end, so that no new table adds the instance meanwhile.
        let registry = self.registry();
        let Some(endpoint) = registry.endpoints.get(target).filter(|endpoint| endpoint.withdrawn_at() > 0) else { return 0 };
        endpoint.abort();
        endpoint.in_flight()
    }

    /// Wakes queued requests without a new table: other state that they check has changed.
    pub(crate) fn wake_waiters(&self) {
        self.changed.send_replace(());
    }

    fn registry(&self) -> MutexGuard<'_, Registry> {
        self.registry.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Registry {
    fn backend(&mut self, instances: &Instances, room_of: RoomOf<'_>) -> Backend {
        let id = &instances.component;
        let component = self.components.entry(id.clone()).or_insert_with(|| Arc::new(ComponentState::new(id.clone()))).clone();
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
        let endpoints = Arc::new(EndpointSet::new(locals.collect(), remotes, self.local_first));
        let local_queue = QueueLimits { length: instances.queue_length, wait: instances.queue_wait };
        Backend { component, revision, endpoints, local_queue, counter: None }
    }

    fn counter(&mut self, component: &ComponentState, rule: &ReleaseRule, news: &watch::Sender<()>) -> Arc<Counter> {
        let counts = self.releases.entry(component.id.app.clone()).or_insert_with(|| ReleaseCounts::new(rule.id, rule.gate, news.clone()));
        counts.counter(&component.id.component, component.baseline.of(rule.old))
    }

    fn set_remote_endpoints(&mut self, remote: RemoteEndpoints) {
        let RemoteEndpoints { component, revision, max_in_flight, queue_length, queue_wait, nodes } = remote;
        let set = self.remotes.entry((component.clone(), revision)).or_default();
        let before = set.load();
        let endpoint = |node: crate::balance::remote::RemoteNode| {
            let health = self.nodes.entry(node.node).or_default();
            health.set_silent(node.silent);
            let location = EndpointLocation::Node(node.node);
            let capacity = node.instances.saturating_mul(max_in_flight);
            if let Ok(found) = before.endpoints.binary_search_by(|endpoint| endpoint.order().cmp(&(node.far_region.as_deref(), location))) {
                before.endpoints[found].update(capacity);
                return before.endpoints[found].clone();
            }
            let target = Target { component: component.clone(), revision, location };
            let region = node.far_region.map(|name| far_region(&mut self.regions, &name));
            Arc::new(EndpointState::remote(target, capacity, health.clone()).in_region(region))
        };
        let mut endpoints: Vec<_> = nodes.into_iter().filter(|node| node.instances > 0).map(endpoint).collect();
        endpoints.sort_by(|one, other| one.order().cmp(&other.order()));
        let is_listed = max_in_flight > 0;
        let has_length = |queue: QueueLimits| queue.length > 0;
        // A route may still lead to an unlisted component until the next table: its requests wait, also if it had no queue.
        let kept = before.queue.filter(|queue| has_length(*queue) || before.is_scaled_to_0);
        let queue = if is_listed { Some(QueueLimits { length: queue_length, wait: queue_wait }) } else { kept };
        // The queue length is fixed per revision: 0 after a larger value means scaled to 0.
        let is_scaled_to_0 = !queue.is_some_and(has_length) && (before.is_scaled_to_0 || before.queue.is_some_and(has_length));
        set.replace(RemoteNodes { endpoints: endpoints.into(), is_listed, queue, is_scaled_to_0 });
    }

    /// Moves the load of an instance to its component, which outlives it.
    fn add_load(&self, endpoint: &EndpointState, now: u64) {
        if let Some(component) = self.components.get(&endpoint.target.component) {
            component.metrics.add_load(endpoint.take_load_delta(now));
        }
    }

    /// Removes endpoints that the table no longer has and that have no request in flight: one that returns must find
    /// its count. Returns the instances that have just left the table.
    fn remove_unused(&mut self, backends: &[Arc<Backend>]) -> HashMap<Key, Arc<Backend>> {
        let now = clock::now().max(1);
        let named: HashSet<*const EndpointState> =
            backends.iter().flat_map(|backend| backend.endpoints.locals()).map(Arc::as_ptr).collect();
        let mut withdrawn: HashMap<Key, Vec<Arc<EndpointState>>> = HashMap::new();
        let mut removed = Vec::new();
        self.endpoints.retain(|target, endpoint| {
            if named.contains(&Arc::as_ptr(endpoint)) {
                return true;
            }
            endpoint.withdraw(now + self.propagation_micros);
            let is_in_grace = is_in_grace(endpoint, now);
            if is_in_grace {
                withdrawn.entry((target.component.clone(), target.revision)).or_default().push(endpoint.clone());
            }
            let is_kept = is_in_grace || endpoint.in_flight() > 0;
            if !is_kept {
                removed.push(endpoint.clone());
            }
            is_kept
        });
        removed.iter().for_each(|endpoint| self.add_load(endpoint, now));
        let withdrawn = withdrawn.into_iter().filter_map(|(key, endpoints)| {
            let component = self.components.get(&key.0)?.clone();
            let endpoints = Arc::new(EndpointSet::new(endpoints, Arc::default(), u32::MAX));
            let local_queue = QueueLimits { length: 0, wait: Duration::ZERO };
            let backend = Backend { component, revision: key.1, endpoints, local_queue, counter: None };
            Some((key, Arc::new(backend)))
        });
        let withdrawn = withdrawn.collect();
        let kept: HashSet<&ComponentId> = backends.iter().map(|backend| &backend.component.id).collect();
        self.components.retain(|id, component| kept.contains(id) || component.waiting() > 0 || component.metrics.is_busy());
        // A later table may use what this one does not.
        self.remotes.retain(|_, set| Arc::strong_count(set) > 1 || set.is_listed());
        self.nodes.retain(|_, node| Arc::strong_count(node) > 1);
        withdrawn
    }
}
