//! Publishes routing tables and the ready instances of other nodes. The swap is atomic, endpoints and queues survive it, and queued requests
//! are routed again. Must never know how a request is served, nor read an app that has not changed.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use antidote::Mutex;
use arc_swap::{ArcSwap, Guard};
use model::{
    id::{AppId, ComponentId, NodeId},
    release::ReleaseReport,
};
use tokio::sync::watch;

use crate::{
    app_state::{AppState, RoomOf},
    balance::{
        endpoint::{EndpointState, EndpointStats, QueueLimits, RemoteNodes},
        health::NodeHealth,
        queue::{ComponentState, QueueTicket},
        region::FarRegion,
        remote::RemoteEndpoints,
    },
    clock,
    limits::{LEFTOVER_SWEEP_EVERY, LOAD_REPORTED_FOR},
    live_table::{AppBackends, LiveTable},
    release::counts::{CrashesOf, ReleaseCounts},
    table::{Instances, RoutingTable},
    target::{EndpointLocation, Target},
    telemetry::{component_metrics::LoadStats, metrics::Metrics},
};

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
#[derive(Debug, Default)]
struct Registry {
    apps: HashMap<AppId, AppState>,
    /// The apps that keep something which the table lacks.
    leftovers: BTreeSet<AppId>,
    swept_at: u64,
    /// The apps with instances here, or with recent requests at this gateway.
    reported: HashMap<AppId, LastRequests>,
    nodes: HashMap<NodeId, Arc<NodeHealth>>,
    regions: HashMap<String, Arc<FarRegion>>,
    releases: HashMap<AppId, ReleaseCounts>,
    /// The cores of this node.
    cores: u32,
    /// The grace period of a withdrawn instance begins this much later.
    propagation_micros: u64,
}

/// The number of an app's requests that have entered here, and when it last had any.
#[derive(Debug)]
struct LastRequests {
    entered: u64,
    at: u64,
}

impl Publisher {
    pub(crate) fn new(metrics: Metrics) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, |count| u32::try_from(count.get()).unwrap_or(u32::MAX));
        let registry = Registry { cores, ..Registry::default() };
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
        self.registry.lock().propagation_micros = delay.as_micros() as u64;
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

    /// The counts of the releases that had requests or crashes, in order of app.
    pub(crate) fn release_reports(&self, crashes_of: CrashesOf<'_>) -> Vec<ReleaseReport> {
        let mut reports: Vec<_> = self.registry.lock().releases.iter().filter_map(|(app, counts)| counts.report(app, crashes_of)).collect();
        reports.sort_by(|one, other| one.app.cmp(&other.app));
        reports
    }

    /// Counts a request that was queued.
    pub(crate) fn count_queued(&self, ticket: &QueueTicket) {
        ticket.component().metrics.held.fetch_add(1, Ordering::Relaxed);
        self.report_load_of(ticket.component());
        if ticket.is_first() {
            self.queue_starts.send_modify(|count| *count += 1);
        }
    }

    /// Makes `component`, which has a request, a part of [`Self::load_stats`].
    pub(crate) fn report_load_of(&self, component: &ComponentState) {
        if !component.is_reported.load(Ordering::SeqCst) {
            let mut registry = self.registry.lock();
            component.is_reported.store(true, Ordering::SeqCst);
            registry.report(&component.id.app);
        }
    }

    /// Replaces the table. Requests under way keep theirs; queued requests are routed again. Returns whether a changed app requires TLS.
    pub(crate) fn publish(&self, table: Arc<RoutingTable>, room_of: RoomOf<'_>) -> bool {
        let mut registry = self.registry.lock();
        let before = self.live.load_full();
        let mut changed = table.apps_changed_since(&before.table);
        changed.extend(registry.sweep());
        let mut apps = before.apps.clone();
        for app in &changed {
            match self.update_app(&mut registry, app, &table, room_of) {
                Some(backends) => apps.insert_mut(app.clone(), backends),
                None => _ = apps.remove_mut(app),
            }
        }
        let live = Arc::new(LiveTable { number: before.number + 1, table, apps });
        self.live.store(live.clone());
        for component in changed.iter().filter_map(|app| registry.apps.get(app)).flat_map(|state| state.components.values()) {
            let listed = live.apps.get(&component.id.app).into_iter().flat_map(|backends| &backends.listed);
            let own = listed.filter(|backend| backend.component.id == component.id);
            component.update(own.map(|backend| (backend.revision, backend.endpoints.clone())).collect());
        }
        self.changed.send_replace(());
        changed.iter().filter_map(|app| live.table.apps.get(app)).any(|part| part.requires_tls())
    }

    /// The backends of `app` in `table`, if it has any.
    fn update_app(&self, registry: &mut Registry, app: &AppId, table: &RoutingTable, room_of: RoomOf<'_>) -> Option<AppBackends> {
        let release = table.releases.get(app);
        if registry.releases.get(app).is_some_and(|counts| release.is_none_or(|release| release.rule.id != counts.id)) {
            registry.releases.remove(app);
        }
        let state = registry.apps.entry(app.clone()).or_default();
        let backend = |instances: &Instances| {
            let mut backend = state.backend(instances, room_of, registry.cores, &self.metrics);
            if let Some(release) = release.filter(|release| release.rule.new == instances.revision) {
                let new_counts = || ReleaseCounts::new(&release.rule, self.release_news.clone());
                let counts = registry.releases.entry(app.clone()).or_insert_with(new_counts);
                let counter = counts.counter(&instances.component.component, &backend.component.baseline, &backend.component.track_record);
                counter.set_issuers(release.new_issuers(&instances.component));
                backend.counter = Some(counter);
            }
            Arc::new(backend)
        };
        let listed: Vec<_> = table.instances(app).iter().map(backend).collect();
        let now = clock::now().max(1);
        let withdrawn = state.withdraw_unlisted(&listed, now, now + registry.propagation_micros);
        if state.remove_unused(&listed, &self.metrics) {
            registry.leftovers.insert(app.clone());
        }
        if state.is_empty() {
            registry.apps.remove(app);
        } else if !state.endpoints.is_empty() {
            registry.report(app);
        }
        (!listed.is_empty() || !withdrawn.is_empty()).then_some(AppBackends { listed, withdrawn })
    }

    /// Replaces the ready instances on other nodes without a new table. Queued requests are admitted, or refused where
    /// the queue length is now 0. Those of other gateways learn of the change too.
    pub(crate) fn set_remote_endpoints(&self, changed: Vec<RemoteEndpoints>) {
        let mut registry = self.registry.lock();
        let mut has_waiters = false;
        for remote in changed {
            let component = registry.apps.get(&remote.component.app).and_then(|app| app.components.get(&remote.component)).cloned();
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
        let mut registry = self.registry.lock();
        if far_region(&mut registry.regions, region).set_round_trip(round_trip) {
            registry.apps.values().flat_map(|app| app.components.values()).for_each(|component| component.admit_waiting());
        }
    }

    pub(crate) fn set_unreached(&self, node: NodeId, unreached: bool) {
        self.registry.lock().nodes.get(&node).inspect(|health| health.set_unreached(unreached));
    }

    /// Whether `component` has instances, here or on other nodes.
    pub(crate) fn has_component(&self, component: &ComponentId) -> bool {
        let has_it = |app: &AppState| app.components.contains_key(component) || app.remotes.keys().any(|(remote, _)| remote == component);
        self.registry.lock().apps.get(&component.app).is_some_and(has_it)
    }

    /// Requests in flight at one instance, also when it left the table.
    pub(crate) fn in_flight(&self, target: &Target) -> u32 {
        self.endpoint_stats(target).map_or(0, |reading| reading.in_flight)
    }

    /// The counters of one instance.
    pub(crate) fn endpoint_stats(&self, target: &Target) -> Option<EndpointStats> {
        self.registry.lock().endpoint(target).map(|endpoint| endpoint.stats())
    }

    /// One instance, while the table or a request has it.
    pub(crate) fn endpoint(&self, target: &Target) -> Option<Arc<EndpointState>> {
        self.registry.lock().endpoint(target).cloned()
    }

    /// The load of the components whose app has instances here, or has had requests at this gateway lately.
    pub(crate) fn load_stats(&self) -> Vec<LoadStats> {
        let Registry { apps, reported, .. } = &mut *self.registry.lock();
        let now = clock::now();
        let mut stats: Vec<LoadStats> = Vec::new();
        reported.retain(|app, last| {
            let Some(state) = apps.get(app) else { return false };
            let first = stats.len();
            stats.extend(state.read_load(now));
            let entered = stats[first..].iter().map(|load| load.entered).sum();
            if entered != last.entered || !state.endpoints.is_empty() {
                *last = LastRequests { entered, at: now };
            }
            let is_reported = now < last.at + LOAD_REPORTED_FOR.as_micros() as u64 || !state.end_reports();
            if !is_reported {
                // Its counters begin anew, which the reader learns from their absence.
                stats.truncate(first);
            }
            is_reported
        });
        stats
    }

    /// Aborts the requests at one instance and returns their number; zero when the current table has the instance,
    /// because its requests may belong to the new table.
    pub(crate) fn abort_requests(&self, target: &Target) -> u32 {
        // Held to the end, so that no new table adds the instance meanwhile.
        let registry = self.registry.lock();
        let Some(endpoint) = registry.endpoint(target).filter(|endpoint| endpoint.withdrawn_at() > 0) else { return 0 };
        endpoint.abort();
        endpoint.in_flight()
    }

    /// Does nothing when the current table has the instance.
    pub(crate) fn abort_transfers(&self, target: &Target, removed_targets: Vec<String>) {
        if let Some(endpoint) = self.registry.lock().endpoint(target).filter(|endpoint| endpoint.withdrawn_at() > 0) {
            endpoint.abort_transfers(removed_targets);
        }
    }

    /// Wakes queued requests without a new table: other state that they check has changed.
    pub(crate) fn wake_waiters(&self) {
        self.changed.send_replace(());
    }
}

impl Registry {
    fn endpoint(&self, target: &Target) -> Option<&Arc<EndpointState>> {
        self.apps.get(&target.component.app)?.endpoints.get(target)
    }

    fn report(&mut self, app: &AppId) {
        self.reported.entry(app.clone()).or_insert(LastRequests { entered: 0, at: 0 }).at = clock::now();
    }

    /// From time to time forgets the nodes without endpoints, and returns the apps with leftovers.
    fn sweep(&mut self) -> BTreeSet<AppId> {
        let now = clock::now();
        if now < self.swept_at + LEFTOVER_SWEEP_EVERY.as_micros() as u64 {
            return BTreeSet::new();
        }
        self.swept_at = now;
        self.nodes.retain(|_, node| Arc::strong_count(node) > 1);
        std::mem::take(&mut self.leftovers)
    }

    fn set_remote_endpoints(&mut self, remote: RemoteEndpoints) {
        let RemoteEndpoints { component, revision, max_in_flight, queue_length, queue_wait, nodes } = remote;
        let set = self.apps.entry(component.app.clone()).or_default().remotes.entry((component.clone(), revision)).or_default();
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
        if !is_listed {
            self.leftovers.insert(component.app);
        }
    }
}

/// Regions are few, and stay when their nodes have gone.
fn far_region(regions: &mut HashMap<String, Arc<FarRegion>>, name: &str) -> Arc<FarRegion> {
    regions.entry(name.to_owned()).or_insert_with(|| Arc::new(FarRegion::new(name.to_owned()))).clone()
}
