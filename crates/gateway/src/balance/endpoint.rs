//! Endpoints and their current load. Owns the choice of the endpoint for the next request; must never know how requests
//! are queued.
//!
//! Order of choice: a local instance, unless another node of this region is [clearly less busy](offload); else the less
//! loaded of two random nodes; else any with room. Nodes that refused a request within the last milliseconds are chosen
//! after the others, silent and ejected nodes last. Each of these kinds is tried in this region first, then in the others by
//! distance, and never in one that cannot be reached. Among local instances, those with a free warm sandbox come first.

mod choice;
mod offload;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    },
    task::Waker,
    time::Duration,
};

use arc_swap::{ArcSwap, ArcSwapOption};
use model::{id::NodeId, placement::RegionName};
use tokio::sync::Notify;

use self::choice::{by_region, pick_nearest, pick_preferred, pick_warm};
use crate::{
    balance::{
        affinity,
        health::{self, NodeHealth},
        in_flight::{self, InFlight},
        load::{NodeLoad, RemoteLoad},
        region::FarRegion,
        room::Room,
        streams::{RequestKind, StreamCounts},
    },
    clock,
    limits::{LOAD_REFRESH_AFTER, REFUSED_BACKOFF, WITHDRAWN_GRACE},
    target::{EndpointLocation, Target},
};

/// The counters of one endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct EndpointStats {
    /// Requests since it was first in a table.
    pub requests: u64,
    /// Requests in flight.
    pub in_flight: u32,
    /// Maximum number of requests in flight.
    pub capacity: u32,
}

/// An instance of this process, or another node with instances. It survives table changes, so its counters continue
/// when a later table has it again.
#[derive(Debug)]
pub(crate) struct EndpointState {
    pub(crate) target: Arc<Target>,
    capacity: AtomicU32,
    /// What else limits an instance of this process.
    room: ArcSwapOption<Box<dyn Room>>,
    in_flight: InFlight,
    streams: StreamCounts,
    /// Requests admitted since the start.
    requests_total: AtomicU64,
    /// The instance is stopped, and its requests are aborted.
    aborted: AtomicBool,
    /// The instance is a stopped upstream, and only its requests to these targets are aborted.
    removed_targets: ArcSwapOption<Vec<String>>,
    /// `None` for an instance of this process.
    node: Option<Arc<NodeHealth>>,
    /// `None` in this region.
    region: Option<Arc<FarRegion>>,
    /// An instance of this process has only a failure rate.
    load: RemoteLoad,
    /// The node is not preferred until then, because it refused a request.
    refused_until: AtomicU64,
    /// When it left the table; zero while it is in it.
    withdrawn_at: AtomicU64,
    /// Notified when [`EndpointState::drained`] or [`EndpointState::withdrawn`] may be ready.
    drain_changed: Notify,
    baseline: LoadBaseline,
}

/// Totals at the last call of [`EndpointState::take_load_delta`].
#[derive(Debug, Default)]
struct LoadBaseline {
    request_micros: AtomicU64,
    finished: AtomicU64,
}

/// The load of one instance since the last call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct LoadDelta {
    /// The sum of the time of all requests.
    pub(crate) request_micros: i64,
    pub(crate) finished: u64,
}

/// The order in which endpoints are chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Preference {
    Normal,
    /// It refused a request within the last milliseconds.
    Refused,
    Last,
}

impl EndpointState {
    /// An instance of this process.
    pub(crate) fn local(target: Target, capacity: u32) -> Self {
        Self::new(target, capacity, None)
    }

    /// Another node.
    pub(crate) fn remote(target: Target, capacity: u32, node: Arc<NodeHealth>) -> Self {
        Self::new(target, capacity, Some(node))
    }

    pub(crate) fn in_region(self, region: Option<Arc<FarRegion>>) -> Self {
        Self { region, ..self }
    }

    /// `None` in this region.
    pub(crate) fn region(&self) -> Option<&FarRegion> {
        self.region.as_deref()
    }

    pub(crate) fn is_cut_off(&self) -> bool {
        self.region().is_some_and(FarRegion::is_cut_off)
    }

    fn new(target: Target, capacity: u32, node: Option<Arc<NodeHealth>>) -> Self {
        Self {
            target: Arc::new(target),
            capacity: capacity.into(),
            room: ArcSwapOption::empty(),
            in_flight: InFlight::default(),
            streams: StreamCounts::default(),
            requests_total: 0.into(),
            aborted: false.into(),
            removed_targets: ArcSwapOption::empty(),
            node,
            region: None,
            load: RemoteLoad::default(),
            refused_until: 0.into(),
            withdrawn_at: 0.into(),
            drain_changed: Notify::new(),
            baseline: LoadBaseline::default(),
        }
    }

    /// Applies a newer table. An instance that is in it serves again, also after it was stopped.
    pub(crate) fn update(&self, capacity: u32) {
        self.aborted.store(false, Ordering::Relaxed);
        if self.removed_targets.load().is_some() {
            self.removed_targets.store(None);
        }
        self.capacity.store(capacity, Ordering::Relaxed);
        if self.withdrawn_at.swap(0, Ordering::SeqCst) > 0 {
            self.drain_changed.notify_waiters();
        }
    }

    pub(crate) fn set_room(&self, room: Option<Box<dyn Room>>) {
        self.room.store(room.map(Arc::new));
    }

    /// How many requests it takes now: its capacity, or fewer for lack of room, beside those that take no room.
    pub(crate) fn requests_max(&self) -> u32 {
        let limit = |room: &dyn Room| self.capacity().min(room.requests_max()).saturating_add(room.unattended());
        let limited = if self.is_local() { self.room.load().as_deref().map(|room| limit(room.as_ref())) } else { None };
        limited.unwrap_or_else(|| self.capacity())
    }

    fn warm_sandboxes(&self) -> u32 {
        self.room.load().as_ref().map_or(0, |room| room.warm_sandboxes())
    }

    /// Ready when it has no requests, or is in the table, whose requests are not its own any more.
    pub(crate) async fn drained(&self) {
        loop {
            // Created before the check, so that no change is missed in between.
            let changed = self.drain_changed.notified();
            if self.withdrawn_at() == 0 || self.in_flight() == 0 {
                return;
            }
            changed.await;
        }
    }

    /// Ready when it has left the table.
    pub(crate) async fn withdrawn(&self) {
        loop {
            let changed = self.drain_changed.notified();
            if self.withdrawn_at() > 0 {
                return;
            }
            changed.await;
        }
    }

    pub(crate) fn in_flight(&self) -> u32 {
        self.in_flight.count()
    }

    pub(crate) fn capacity(&self) -> u32 {
        self.capacity.load(Ordering::Relaxed)
    }

    pub(crate) fn is_local(&self) -> bool {
        self.node.is_none()
    }

    /// `None` for an instance of this process.
    pub(crate) fn node(&self) -> Option<&NodeHealth> {
        self.node.as_deref()
    }

    /// Aborts its requests: each checks this flag when it is polled.
    pub(crate) fn abort(&self) {
        self.aborted.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_aborted(&self) -> bool {
        self.aborted.load(Ordering::Relaxed)
    }

    /// Aborts its requests to these targets of an upstream, in place of the targets of the last call.
    pub(crate) fn abort_transfers(&self, removed_targets: Vec<String>) {
        self.removed_targets.store(Some(Arc::new(removed_targets)));
    }

    /// `None` unless it has left the table, so that other requests take no lock to compare their target.
    pub(crate) fn removed_targets(&self) -> Option<Arc<Vec<String>>> {
        (self.withdrawn_at() > 0).then(|| self.removed_targets.load_full()).flatten()
    }

    /// Marks it as removed from the table.
    pub(crate) fn withdraw(&self, now: u64) {
        if self.withdrawn_at.compare_exchange(0, now, Ordering::SeqCst, Ordering::Relaxed).is_ok() {
            self.drain_changed.notify_waiters();
        }
    }

    /// When it left the table; zero while it is in it.
    pub(crate) fn withdrawn_at(&self) -> u64 {
        self.withdrawn_at.load(Ordering::SeqCst)
    }

    /// Whether it has left the table so recently that it still takes the requests of other gateways.
    pub(crate) fn is_in_grace(&self, now: u64) -> bool {
        let withdrawn_at = self.withdrawn_at();
        withdrawn_at > 0 && now < withdrawn_at + WITHDRAWN_GRACE.as_micros() as u64 && !self.is_aborted()
    }

    /// Admits one request, unless it is full.
    fn try_enter(&self, kind: RequestKind, now: u64) -> bool {
        self.try_enter_below(None, kind, now)
    }

    /// Streams get only their share of its room, also under a higher `limit`.
    fn try_enter_below(&self, limit: Option<u32>, kind: RequestKind, now: u64) -> bool {
        let slots = self.requests_max();
        let entered = self.streams.try_enter(kind, slots, || self.in_flight.try_enter(limit.unwrap_or(slots), now));
        if entered {
            self.requests_total.fetch_add(1, Ordering::Relaxed);
        }
        entered
    }

    pub(crate) fn stats(&self) -> EndpointStats {
        EndpointStats { requests: self.requests_total.load(Ordering::Relaxed), in_flight: self.in_flight(), capacity: self.capacity() }
    }

    /// The load since the last call. One caller at a time.
    pub(crate) fn take_load_delta(&self, now: u64) -> LoadDelta {
        let request_micros = self.in_flight.request_micros(now);
        let finished = self.requests_total.load(Ordering::Relaxed).saturating_sub(self.in_flight().into());
        let before = &self.baseline;
        LoadDelta {
            request_micros: in_flight::difference(request_micros, before.request_micros.swap(request_micros, Ordering::Relaxed)),
            // A request is counted as in flight before it is counted in the total.
            finished: finished.saturating_sub(before.finished.fetch_max(finished, Ordering::Relaxed)),
        }
    }

    /// Counts a short request as `kind` from now on. Returns false instead if it `may_be_refused`, and does not fit.
    pub(crate) fn count_as(&self, kind: RequestKind, may_be_refused: bool) -> bool {
        self.streams.try_enter(kind, if may_be_refused { self.requests_max() } else { u32::MAX }, || true)
    }

    /// Counts the end of a request.
    pub(crate) fn leave(&self, kind: RequestKind) {
        self.streams.leave(kind);
        if self.in_flight.leave(clock::now()) && self.withdrawn_at() > 0 {
            self.drain_changed.notify_waiters();
        }
    }

    /// Prefers other nodes for some milliseconds, because this one had no room.
    pub(crate) fn mark_refused(&self, now: u64) {
        self.refused_until.store(now + REFUSED_BACKOFF.as_micros() as u64, Ordering::Relaxed);
    }

    /// Whether it refused a request within the last milliseconds.
    pub(crate) fn has_refused(&self, now: u64) -> bool {
        self.refused_until.load(Ordering::Relaxed) > now
    }

    fn preference(&self, now: u64) -> Preference {
        match &self.node {
            None => Preference::Normal,
            Some(node) if node.is_silent() || node.is_ejected(now) => Preference::Last,
            Some(_) if self.has_refused(now) => Preference::Refused,
            Some(_) => Preference::Normal,
        }
    }

    /// Those of this region come first, and those of each other one together.
    pub(crate) fn order(&self) -> (Option<&str>, EndpointLocation) {
        (self.region().map(|region| region.name.as_str()), self.target.location)
    }

    /// Prefers an endpoint that is not failing, and then fewer requests per unit of capacity.
    fn is_better_than(&self, other: &Self, now: u64) -> bool {
        let rank = |one: &Self, other: &Self| {
            (
                one.load.fails_more_than(other.load.failure_permille(), LOAD_REFRESH_AFTER, now),
                u64::from(one.in_flight()) * u64::from(other.capacity()),
            )
        };
        rank(self, other) <= rank(other, self)
    }

    pub(crate) fn record_local_result(&self, has_failed: bool) {
        self.load.count_result(has_failed);
    }

    /// Records the result of a request at another node, and the load that came with it. The request still counts as in flight.
    pub(crate) fn record_response(&self, load: Option<NodeLoad>, has_failed: bool, now: u64) {
        if let Some(load) = load {
            self.load.record_load(load, self.in_flight(), now);
        }
        self.load.record_result(has_failed, now);
    }
}

/// The other nodes with one component at one revision. Replaced without a new table.
#[derive(Debug, Default)]
pub(crate) struct RemoteSet {
    nodes: ArcSwap<RemoteNodes>,
    /// Read before `nodes`, which costs more.
    has_nodes: AtomicBool,
}

/// The content of a [`RemoteSet`].
#[derive(Debug, Default)]
pub(crate) struct RemoteNodes {
    /// In the order of [`EndpointState::order`].
    pub(crate) endpoints: Box<[Arc<EndpointState>]>,
    /// The control plane lists the component.
    pub(crate) is_listed: bool,
    /// The queue settings that were listed last.
    pub(crate) queue: Option<QueueLimits>,
    /// The queue length was above zero before, and is zero now.
    pub(crate) is_scaled_to_0: bool,
}

/// The queue settings of a component.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct QueueLimits {
    /// Maximum number of queued requests.
    pub(crate) length: u32,
    /// Maximum time in the queue.
    pub(crate) wait: Duration,
}

impl RemoteSet {
    pub(crate) fn replace(&self, nodes: RemoteNodes) {
        let has_nodes = !nodes.endpoints.is_empty();
        self.nodes.store(Arc::new(nodes));
        self.has_nodes.store(has_nodes, Ordering::Release);
    }

    pub(crate) fn load(&self) -> arc_swap::Guard<Arc<RemoteNodes>> {
        self.nodes.load()
    }

    /// The capacity of all nodes together.
    pub(crate) fn capacity(&self) -> u64 {
        self.load().endpoints.iter().map(|endpoint| u64::from(endpoint.capacity())).sum()
    }

    pub(crate) fn is_listed(&self) -> bool {
        self.load().is_listed
    }
}

/// The endpoints of one component at one revision.
#[derive(Debug)]
pub(crate) struct EndpointSet {
    locals: Box<[Arc<EndpointState>]>,
    remotes: Arc<RemoteSet>,
    /// The cores of this node.
    cores: u32,
}

impl EndpointSet {
    pub(crate) fn new(mut locals: Vec<Arc<EndpointState>>, remotes: Arc<RemoteSet>, cores: u32) -> Self {
        locals.sort_by_key(|endpoint| endpoint.target.ordinal());
        Self { locals: locals.into(), remotes, cores }
    }

    /// The instances of this process.
    pub(crate) fn locals(&self) -> &[Arc<EndpointState>] {
        &self.locals
    }

    pub(crate) fn remotes(&self) -> &RemoteSet {
        &self.remotes
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.locals.is_empty() && !self.has_remotes()
    }

    pub(crate) fn len(&self) -> usize {
        self.locals.len() + self.remotes.load().endpoints.len()
    }

    fn has_remotes(&self) -> bool {
        self.remotes.has_nodes.load(Ordering::Acquire)
    }

    /// Chooses an endpoint with room and admits one request there.
    pub(crate) fn pick(&self, kind: RequestKind, now: u64) -> Option<Arc<EndpointState>> {
        if !self.has_remotes() {
            return self.pick_local(kind, now);
        }
        self.pick_less_busy_node(kind, now).or_else(|| self.pick_local(kind, now)).or_else(|| self.pick_remote(kind, now))
    }

    /// Chooses the first endpoint with room in the order that `hash` prefers. `own` is this node.
    pub(crate) fn pick_by_hash(&self, hash: u64, own: Option<NodeId>, kind: RequestKind, now: u64) -> Option<Arc<EndpointState>> {
        let remotes = self.remotes.load();
        let here = affinity::score(hash, own.unwrap_or_default().0, self.locals.iter().map(|local| u64::from(local.capacity())).sum());
        let others =
            remotes.endpoints.iter().filter(|endpoint| !endpoint.is_cut_off()).filter_map(|endpoint| match endpoint.target.location {
                EndpointLocation::Node(node) => {
                    Some((endpoint.preference(now), affinity::score(hash, node.0, endpoint.capacity().into()), Some(endpoint)))
                }
                EndpointLocation::Local { .. } => None,
            });
        let mut nodes: Vec<_> = others.chain([(Preference::Normal, here, None)]).collect();
        nodes.sort_by(|one, other| one.0.cmp(&other.0).then(other.1.total_cmp(&one.1)));
        nodes.into_iter().find_map(|(_, _, endpoint)| match endpoint {
            Some(endpoint) => endpoint.try_enter(kind, now).then(|| endpoint.clone()),
            None => self.pick_local_by_hash(hash, kind, now),
        })
    }

    /// The same among the instances of this process.
    pub(crate) fn pick_local_by_hash(&self, hash: u64, kind: RequestKind, now: u64) -> Option<Arc<EndpointState>> {
        // Another hash than for the node, or the instance with the number of its node would get most values.
        let score = |local: &EndpointState| affinity::score(!hash, local.target.ordinal().unwrap_or_default().into(), 1);
        let mut locals: Vec<_> = self.locals.iter().collect();
        locals.sort_by(|one, other| score(other).total_cmp(&score(one)));
        locals.into_iter().find(|local| local.try_enter(kind, now)).cloned()
    }

    /// Chooses among the instances of this process.
    pub(crate) fn pick_local(&self, kind: RequestKind, now: u64) -> Option<Arc<EndpointState>> {
        pick_warm(&self.locals, kind, now).or_else(|| pick_preferred(&self.locals, Preference::Normal, &[], kind, now))
    }

    /// Chooses an instance of this process that lacks only room, for a request that cannot wait in the queue any longer.
    /// The instance serves it after all, or refuses it with the name of what it lacks.
    pub(crate) fn pick_without_room(&self, kind: RequestKind, now: u64) -> Option<Arc<EndpointState>> {
        let limited = self.locals.iter().filter(|endpoint| endpoint.room.load().is_some());
        limited
            .min_by_key(|endpoint| endpoint.in_flight())
            .filter(|endpoint| endpoint.try_enter_below(Some(endpoint.capacity()), kind, now))
            .cloned()
    }

    /// Wakes `waker` when an instance of this process may have more room.
    pub(crate) fn wake_on_room(&self, waker: &Waker) {
        for endpoint in &self.locals {
            if let Some(room) = &*endpoint.room.load() {
                room.wake_on_growth(waker);
            }
        }
    }

    /// Chooses among the other nodes.
    pub(crate) fn pick_remote(&self, kind: RequestKind, now: u64) -> Option<Arc<EndpointState>> {
        pick_nearest(&self.remotes.load().endpoints, &[], kind, now)
    }

    /// Chooses among the endpoints that are not in `tried`, local instances first.
    pub(crate) fn pick_untried(&self, tried: &[Arc<EndpointState>], kind: RequestKind, now: u64) -> Option<Arc<EndpointState>> {
        pick_preferred(&self.locals, Preference::Normal, tried, kind, now)
            .or_else(|| pick_nearest(&self.remotes.load().endpoints, tried, kind, now))
    }

    /// The regions of the endpoints, if there are some and none of them can be reached.
    pub(crate) fn cut_off_regions(&self) -> Option<Vec<String>> {
        let remotes = self.remotes.load();
        let is_cut_off = self.locals.is_empty() && !remotes.endpoints.is_empty() && remotes.endpoints.iter().all(|one| one.is_cut_off());
        let regions = by_region(&remotes.endpoints).filter_map(|endpoints| endpoints[0].region());
        is_cut_off.then(|| regions.map(|region| RegionName(&region.name).to_string()).collect())
    }

    /// Whether the control plane has lost all endpoints on other nodes too.
    pub(crate) fn are_remotes_silent(&self) -> bool {
        self.remotes.load().endpoints.iter().all(|endpoint| endpoint.node().is_some_and(NodeHealth::is_silent))
    }

    /// Whether an endpoint would take a request once it has room, as far as this gateway knows.
    pub(crate) fn can_serve(&self) -> bool {
        let is_usable = |endpoint: &Arc<EndpointState>| !endpoint.is_cut_off() && !endpoint.node().is_some_and(NodeHealth::is_gone);
        !self.locals.is_empty() || self.remotes.load().endpoints.iter().any(is_usable)
    }

    /// Whether all endpoints are in `tried`.
    pub(crate) fn all_tried(&self, tried: &[Arc<EndpointState>]) -> bool {
        self.locals.iter().chain(&self.remotes.load().endpoints).all(|endpoint| tried.iter().any(|one| Arc::ptr_eq(one, endpoint)))
    }

    /// Records a request that failed at another node or on the way there. Returns whether the node is ejected for it.
    pub(crate) fn record_failure(&self, endpoint: &EndpointState, now: u64) -> bool {
        let Some(node) = endpoint.node().filter(|node| node.record_failure(now)) else { return false };
        let remotes = self.remotes.load();
        let near = || remotes.endpoints.iter().filter(|endpoint| endpoint.region.is_none());
        let ejected = near().filter_map(|endpoint| endpoint.node()).filter(|node| node.is_ejected(now)).count();
        // A whole region may be lost at once.
        let may_eject =
            endpoint.region.is_some() || health::may_eject(ejected, remotes.endpoints.len() + usize::from(!self.locals.is_empty()));
        if may_eject {
            node.eject(now);
        }
        may_eject
    }
}

#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
