//! The request queue of a component. Owns the order by the start of the wait and the transfer of a free slot to the next
//! waiter; must never know timeouts, nor more of a request than its kind. Uses a `std` mutex that is never held across an await, and not
//! locked while the queue is empty.

use std::{
    collections::VecDeque,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::{Wake, Waker},
};

use antidote::{Mutex, MutexGuard};
use http::{HeaderMap, Method};
use model::{
    Code,
    id::{ComponentId, RevisionNumber},
};
use tokio::sync::oneshot;

use crate::{
    balance::{
        endpoint::{EndpointSet, EndpointState},
        streams::{RequestKind, StreamPaths, is_event_stream},
    },
    clock,
    error::{CallError, CallErrorKind, Retry},
    limits::{QUEUE_ABANDONED_MIN, QUEUE_ANSWERED_MIN, QUEUE_FULL_KINDS_MAX},
    release::{counts::Baseline, track_record::TrackRecord},
    telemetry::component_metrics::ComponentMetrics,
};

/// Which endpoints may serve a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EndpointScope {
    Any,
    /// Instances of this process, for a request that another gateway forwarded.
    Local,
}

/// The state of a component. It survives table changes, so that queued requests keep their position.
#[derive(Debug)]
pub(crate) struct ComponentState {
    pub(crate) id: ComponentId,
    pub(crate) metrics: ComponentMetrics,
    pub(crate) baseline: Baseline,
    pub(crate) track_record: TrackRecord,
    pub(crate) stream_paths: StreamPaths,
    /// A request has made it a part of the load statistics.
    pub(crate) is_reported: AtomicBool,
    /// Length of the queue, read without the lock at the start and end of every request.
    waiting: AtomicUsize,
    queue: Mutex<Queue>,
}

#[derive(Debug, Default)]
struct Queue {
    sets: Vec<(RevisionNumber, Arc<EndpointSet>)>,
    /// Ordered by `position`.
    waiters: VecDeque<Waiter>,
    /// How many of them have [`EndpointScope::Any`].
    any_scope: usize,
    next_number: u64,
    /// One bit for each of the last requests that got a slot from this queue: its client left before the response.
    abandoned: u8,
    /// The responses since a client last left, in the queue or after it.
    answered: u32,
    /// The oldest requests have waited for as long as their clients do. Lasts until the queue is empty or clients stop leaving.
    serves_newest: bool,
    /// Admits waiters when an instance has more room. Made for the first of them.
    waker: Option<Waker>,
}

/// When a request began to wait, on any node, and a number that is unique in its queue.
type Position = (u64, u64);

/// Weak, because the instances that hold it belong to the component.
struct AdmitWaiting(Weak<ComponentState>);

impl Wake for AdmitWaiting {
    fn wake(self: Arc<Self>) {
        if let Some(component) = self.0.upgrade() {
            component.admit_waiting();
        }
    }
}

#[derive(Debug)]
struct Waiter {
    position: Position,
    revision: RevisionNumber,
    scope: EndpointScope,
    kind: RequestKind,
    turn: oneshot::Sender<Permit>,
}

/// A slot at an endpoint. Dropping it gives the slot to the next waiter.
#[derive(Debug)]
pub(crate) struct Permit {
    endpoint: Arc<EndpointState>,
    component: Arc<ComponentState>,
    kind: RequestKind,
    skip_wake: bool,
    /// The request has entered at another gateway.
    is_forwarded: bool,
    was_queued: bool,
    /// The endpoint has responded or failed.
    has_result: bool,
}

/// A position in the queue. Dropping it leaves the queue.
#[derive(Debug)]
pub(crate) struct QueueTicket {
    component: Arc<ComponentState>,
    position: Position,
    is_first: bool,
    turn: oneshot::Receiver<Permit>,
}

#[derive(Debug)]
pub(crate) enum Admission {
    /// An endpoint has room.
    Granted(Permit),
    /// The request waits in the queue.
    Queued(QueueTicket),
    /// The queue is full.
    QueueFull,
}

impl ComponentState {
    pub(crate) fn new(id: ComponentId) -> Self {
        Self {
            id,
            metrics: ComponentMetrics::new(),
            baseline: Baseline::default(),
            track_record: TrackRecord::default(),
            stream_paths: StreamPaths::default(),
            is_reported: AtomicBool::new(false),
            waiting: AtomicUsize::new(0),
            queue: Mutex::default(),
        }
    }

    /// A permit without queueing, if the queue is empty and an endpoint has room. Nearly all requests take this path,
    /// without a lock.
    pub(crate) fn try_admit(self: &Arc<Self>, set: &EndpointSet, scope: EndpointScope, kind: RequestKind, now: u64) -> Option<Permit> {
        if self.waiting() > 0 {
            return None;
        }
        self.permit_at(
            kind,
            match scope {
                EndpointScope::Any => set.pick(kind, now),
                EndpointScope::Local => set.pick_local(kind, now),
            },
        )
    }

    /// The same at the endpoint that `pick` chooses. The queue would forget that choice, so a short request passes waiting streams here.
    pub(crate) fn try_admit_at(self: &Arc<Self>, kind: RequestKind, pick: impl FnOnce() -> Option<Arc<EndpointState>>) -> Option<Permit> {
        let passes = || kind == RequestKind::Short && self.lock().waiters.iter().all(|waiter| waiter.kind != RequestKind::Short);
        if self.waiting() == 0 || passes() { self.permit_at(kind, pick()) } else { None }
    }

    /// The permit for an endpoint that was picked without the queue.
    pub(crate) fn permit_at(self: &Arc<Self>, kind: RequestKind, picked: Option<Arc<EndpointState>>) -> Option<Permit> {
        picked.map(|endpoint| Permit::new(endpoint, kind, self))
    }

    /// A permit, or a position in the queue of at most `length_max` for a request that has waited `since`.
    pub(crate) fn admit(
        self: &Arc<Self>,
        revision: RevisionNumber,
        scope: EndpointScope,
        kind: RequestKind,
        length_max: u32,
        since: u64,
    ) -> Admission {
        let mut queue = self.lock();
        // Counted before looking for room, so that a request that ends from now on sees the waiter.
        self.waiting.fetch_add(1, Ordering::SeqCst);
        self.wake_on_room(&mut queue);
        if let Some(endpoint) = queue.pick_new(revision, scope, kind) {
            self.waiting.fetch_sub(1, Ordering::SeqCst);
            return Admission::Granted(Permit::new(endpoint, kind, self));
        }
        if !queue.has_place(revision, kind, length_max as usize) {
            self.waiting.fetch_sub(1, Ordering::SeqCst);
            return Admission::QueueFull;
        }
        let position = (since, queue.next_number);
        queue.next_number += 1;
        let is_first = queue.waiters.is_empty();
        let (sender, turn) = oneshot::channel();
        queue.push(Waiter { position, revision, scope, kind, turn: sender });
        Admission::Queued(QueueTicket { component: self.clone(), position, is_first, turn })
    }

    /// Replaces the endpoints after a table change and admits queued requests.
    pub(crate) fn update(self: &Arc<Self>, sets: Vec<(RevisionNumber, Arc<EndpointSet>)>) {
        let mut queue = self.lock();
        queue.sets = sets;
        self.admit_waiting_locked(&mut queue);
    }

    /// Admits queued requests after endpoints or room were added without a new table.
    pub(crate) fn admit_waiting(self: &Arc<Self>) {
        if self.waiting() > 0 {
            let mut queue = self.lock();
            self.admit_waiting_locked(&mut queue);
        }
    }

    /// The length of the queue.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.load(Ordering::SeqCst)
    }

    /// Whether a request waits, or is at an instance on any node.
    pub(crate) fn has_requests(&self) -> bool {
        self.waiting() > 0 || self.metrics.open_requests() > 0
    }

    /// Gives free slots to queued requests.
    fn admit_waiting_locked(self: &Arc<Self>, queue: &mut Queue) {
        if !queue.waiters.is_empty() {
            self.wake_on_room(queue);
        }
        let mut skipped = 0;
        // What the waiters without room have wanted. Those behind them mostly want the same.
        let mut full = Vec::new();
        while let Some(at) = queue.next_after(skipped) {
            let waiter = &queue.waiters[at];
            let wanted = (waiter.revision, waiter.scope, waiter.kind);
            let is_known = full.contains(&wanted);
            let room = if is_known { None } else { queue.pick(waiter.revision, waiter.scope, waiter.kind) };
            let Some(endpoint) = room else {
                if queue.sets.len() <= 1 && waiter.scope == EndpointScope::Any && waiter.kind == RequestKind::Short {
                    return;
                }
                if !is_known && full.len() < QUEUE_FULL_KINDS_MAX {
                    full.push(wanted);
                }
                skipped += 1;
                continue;
            };
            let waiter = queue.remove(at);
            self.waiting.fetch_sub(1, Ordering::SeqCst);
            let mut permit = Permit::new(endpoint, waiter.kind, self);
            permit.was_queued = true;
            if let Err(unwanted) = waiter.turn.send(permit) {
                unwanted.release_locked();
            }
        }
    }

    /// Called before looking for room, so that none is missed that appears afterwards.
    fn wake_on_room(self: &Arc<Self>, queue: &mut Queue) {
        let waker = queue.waker.get_or_insert_with(|| Arc::new(AdmitWaiting(Arc::downgrade(self))).into());
        queue.sets.iter().for_each(|(_, set)| set.wake_on_room(waker));
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }
}

impl Queue {
    fn push(&mut self, waiter: Waiter) {
        self.any_scope += usize::from(waiter.scope == EndpointScope::Any);
        let at = self.waiters.partition_point(|other| other.position < waiter.position);
        self.waiters.insert(at, waiter);
    }

    fn remove(&mut self, at: usize) -> Waiter {
        let waiter = self.waiters.remove(at).expect("the caller found it under this lock");
        self.any_scope -= usize::from(waiter.scope == EndpointScope::Any);
        if self.waiters.is_empty() {
            (self.abandoned, self.serves_newest) = (0, false);
        }
        waiter
    }

    /// The index of the waiter whose turn it is after `skipped` others.
    fn next_after(&self, skipped: usize) -> Option<usize> {
        let newest = self.waiters.len().checked_sub(skipped + 1)?;
        Some(if self.serves_newest { newest } else { skipped })
    }

    /// In arrival order, a long overload would give every slot to a client that is about to leave.
    fn record_end(&mut self, is_abandoned: bool) {
        self.abandoned = self.abandoned << 1 | u8::from(is_abandoned);
        self.answered = if is_abandoned { 0 } else { self.answered.saturating_add(1) };
        self.serves_newest |= self.abandoned.count_ones() >= QUEUE_ABANDONED_MIN;
        self.serves_newest &= self.answered < QUEUE_ANSWERED_MIN;
    }

    /// The requests that wait for the endpoints of `revision`. A revision that hangs must not fill the queue of the other.
    fn length(&self, revision: RevisionNumber) -> usize {
        if self.sets.len() <= 1 { self.waiters.len() } else { self.waiters_for(revision).count() }
    }

    fn waiters_for(&self, revision: RevisionNumber) -> impl Iterator<Item = &Waiter> {
        self.waiters.iter().filter(move |waiter| self.sets.len() <= 1 || waiter.revision == revision)
    }

    /// Streams get the same share of the queue as of an instance.
    fn has_place(&self, revision: RevisionNumber, kind: RequestKind, length_max: usize) -> bool {
        let streams = || self.waiters_for(revision).filter(|waiter| waiter.kind != RequestKind::Short);
        let fits = || kind.fits(length_max, streams().count(), streams().filter(|waiter| waiter.kind == kind).count());
        self.length(revision) < length_max && (kind == RequestKind::Short || fits())
    }

    /// An endpoint for a new request, if that overtakes no queued request that could have the same slot.
    fn pick_new(&self, revision: RevisionNumber, scope: EndpointScope, kind: RequestKind) -> Option<Arc<EndpointState>> {
        if !self.waiters_for(revision).any(|waiter| waiter.kind == RequestKind::Short || waiter.kind == kind) {
            return self.pick(revision, scope, kind);
        }
        // Forwarded requests wait for local instances only.
        let is_free = self.any_scope == 0 && scope == EndpointScope::Any;
        self.set(revision).filter(|_| is_free).and_then(|set| set.pick_remote(kind, clock::now()))
    }

    fn pick(&self, revision: RevisionNumber, scope: EndpointScope, kind: RequestKind) -> Option<Arc<EndpointState>> {
        self.set(revision).and_then(|set| match scope {
            EndpointScope::Any => set.pick(kind, clock::now()),
            EndpointScope::Local => set.pick_local(kind, clock::now()),
        })
    }

    /// The endpoints for `revision`. While the table has a single revision, requests queued for another one use that: a
    /// rollout must not strand them.
    fn set(&self, revision: RevisionNumber) -> Option<&EndpointSet> {
        match self.sets.as_slice() {
            [(_, set)] => Some(set),
            sets => sets.iter().find(|(of, _)| *of == revision).map(|(_, set)| &**set),
        }
    }
}

impl Permit {
    fn new(endpoint: Arc<EndpointState>, kind: RequestKind, component: &Arc<ComponentState>) -> Self {
        component.metrics.in_flight_at(&endpoint).fetch_add(1, Ordering::Relaxed);
        Self { endpoint, component: component.clone(), kind, skip_wake: false, is_forwarded: false, was_queued: false, has_result: false }
    }

    /// For a request that has entered at another gateway.
    pub(crate) fn forwarded(mut self) -> Self {
        self.component.metrics.from_other_nodes.fetch_add(1, Ordering::Relaxed);
        self.is_forwarded = true;
        self
    }

    pub(crate) fn endpoint(&self) -> &Arc<EndpointState> {
        &self.endpoint
    }

    /// The endpoint has responded or failed while the client still waited.
    pub(crate) fn record_result(&mut self) {
        self.has_result = true;
    }

    /// Counts a short request as a stream if its response `head` shows that it is one. Only a GET can still be refused.
    pub(crate) fn check_response(&mut self, head: &HeaderMap, method: &Method, path: &str) -> Result<(), CallError> {
        if self.kind != RequestKind::Short || !is_event_stream(head) {
            return Ok(());
        }
        let kind = self.component.stream_paths.add(method, path);
        if !self.endpoint.count_as(kind, method == Method::GET) {
            let message = "streams have their whole share of the instance".to_owned();
            return Err(CallError { kind: CallErrorKind::Overloaded, code: Code::E0504, message, retry: Retry::Unread });
        }
        self.kind = kind;
        Ok(())
    }

    /// Releases the slot without admitting a waiter: the caller holds the lock and continues to admit.
    fn release_locked(mut self) {
        self.skip_wake = true;
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.component.metrics.in_flight_at(&self.endpoint).fetch_sub(1, Ordering::Relaxed);
        if self.is_forwarded {
            self.component.metrics.from_other_nodes.fetch_sub(1, Ordering::Relaxed);
        }
        self.endpoint.leave(self.kind);
        if !self.skip_wake && self.component.waiting() > 0 {
            let mut queue = self.component.lock();
            if self.was_queued && !queue.waiters.is_empty() {
                queue.record_end(!self.has_result);
            }
            self.component.admit_waiting_locked(&mut queue);
        }
    }
}

impl QueueTicket {
    pub(crate) fn component(&self) -> &Arc<ComponentState> {
        &self.component
    }

    /// Whether the queue was empty before.
    pub(crate) fn is_first(&self) -> bool {
        self.is_first
    }

    /// Waits for the permit. Cancel safe.
    pub(crate) async fn turn(&mut self) -> Permit {
        (&mut self.turn).await.expect("a waiter leaves the queue only with a permit or by its ticket")
    }

    /// Waits for another revision, in the same position.
    pub(crate) fn set_revision(&self, revision: RevisionNumber) {
        let mut queue = self.component.lock();
        if let Ok(at) = queue.waiters.binary_search_by_key(&self.position, |waiter| waiter.position) {
            queue.waiters[at].revision = revision;
            self.component.admit_waiting_locked(&mut queue);
        }
    }
}

impl Drop for QueueTicket {
    fn drop(&mut self) {
        let mut queue = self.component.lock();
        if let Ok(at) = queue.waiters.binary_search_by_key(&self.position, |waiter| waiter.position) {
            queue.remove(at);
            queue.answered = 0;
            self.component.waiting.fetch_sub(1, Ordering::SeqCst);
        }
        // A permit that was sent but not received is dropped with the receiver, after the lock: it then admits the next
        // waiter.
        drop(queue);
    }
}

#[cfg(test)]
mod tests;
