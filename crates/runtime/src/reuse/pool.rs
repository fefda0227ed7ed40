//! The reusable sandboxes of a program, and the queues of requests for them.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{
            AtomicBool, AtomicU64, AtomicUsize,
            Ordering::{Relaxed, SeqCst},
        },
    },
    time::Duration,
};

use tokio::{
    sync::{Semaphore, oneshot},
    time::Instant,
};
use wasmtime_wasi_http::WasiBody;

use super::{
    policy::ReusePolicy,
    shared_sandbox::{PendingRequest, SharedSandbox},
    spare::Recipients,
    start_gate::StartGate,
};
use crate::{
    background_pool::BackgroundPool,
    error::SandboxError,
    handler::{GuestResponse, HandlerInstance},
    limits,
    logs::SandboxLog,
    meter::CpuMeter,
    metrics::Counters,
    request::Scheme,
    sandbox::Sandbox,
};

/// The id of the requests that wake a sandbox for `reuse.keepRunning`.
pub(crate) const BACKGROUND_REQUEST_ID: &str = "background";

/// The reusable sandboxes of one program.
pub(crate) struct ReusePools {
    pub(crate) policy: ReusePolicy,
    /// One pool per instance, by ordinal. Pools are few and stay when their instance is gone.
    pools: Mutex<BTreeMap<u32, Arc<SandboxPool>>>,
    /// The task that ends idle sandboxes is running.
    pub(super) is_expiry_running: AtomicBool,
    keeps_one_warm: AtomicBool,
    pub(super) gate: Arc<StartGate>,
    pub(super) recipients: Recipients,
}

impl ReusePools {
    pub(crate) fn new(policy: ReusePolicy) -> Self {
        let gate = StartGate::new(BackgroundPool::threads(), policy.sandboxes_fitting);
        let [is_expiry_running, keeps_one_warm] = [false; 2].map(AtomicBool::new);
        Self { policy, pools: Mutex::default(), is_expiry_running, keeps_one_warm, gate, recipients: Recipients::default() }
    }

    /// Sets whether one sandbox outlasts the idle timeout. It is still evicted when the node needs room.
    pub(crate) fn keep_one_warm(&self, keeps: bool) {
        self.keeps_one_warm.store(keeps, Relaxed);
    }

    /// Ends sandboxes that were idle for `idle_max`. Returns when the next one expires.
    pub(super) fn evict_expired(&self, now: Instant, idle_max: Duration) -> Option<Instant> {
        let pools = self.pools();
        // The instance with the lowest ordinal is the most likely to remain when the component scales down.
        let first = pools.iter().find(|pool| pool.idle_since().is_some());
        let keeper = first.filter(|_| self.keeps_one_warm.load(Relaxed)).map(|pool| pool.ordinal);
        pools.iter().filter_map(|pool| pool.evict_expired(now, idle_max, usize::from(keeper == Some(pool.ordinal)))).min()
    }

    /// Ends idle sandboxes now, and shared sandboxes as soon as they have no clients.
    pub(crate) fn end_all(&self) {
        for pool in self.pools() {
            pool.state().sandboxes.iter().for_each(|sandbox| sandbox.drain());
            while pool.evict_oldest() {}
        }
    }

    /// Ends the sandboxes that have had no client for `grace`, or no new request for `timeout`, except in the instances `kept`.
    pub(crate) fn end_unused(&self, kept: &BTreeSet<u32>, grace: Duration, timeout: Duration) {
        let now = Instant::now();
        for pool in self.pools() {
            if kept.contains(&pool.ordinal) {
                let mut state = pool.state();
                (state.last_needed, state.spared_until) = (Some(now), None);
                // A long response in a closed sandbox would keep its successor from starting.
                let closed = state.sandboxes.iter().filter(|sandbox| sandbox.is_closed());
                let patience = grace.max(self.policy.queue_timeout / 2);
                closed.filter(|sandbox| now >= *sandbox.closed_since.get_or_init(|| now) + patience).for_each(|sandbox| sandbox.abort());
                continue;
            }
            if pool.state().spared_until.is_some_and(|until| now < until) {
                continue;
            }
            pool.evict_expired(now, grace, 0);
            let mut state = pool.state();
            if state.queue.iter().any(|job| job.pending.is_waiting()) {
                continue;
            }
            if state.last_needed.is_some_and(|at| now >= at + timeout + grace) {
                // An endless response must not keep a second scheduler running.
                state.sandboxes.iter().for_each(|sandbox| sandbox.abort());
            } else if state.sandboxes.iter().any(|sandbox| sandbox.has_waiters()) {
                state.last_client = Some(now);
            } else if state.last_client.is_none_or(|at| now >= at + grace) {
                state.sandboxes.iter().for_each(|sandbox| sandbox.drain());
            }
        }
    }

    /// Exempts the instance `ordinal` from [`Self::end_unused`] for `time`.
    pub(crate) fn spare(&self, ordinal: u32, time: Duration) {
        self.pool(ordinal).state().spared_until = Some(Instant::now() + time);
    }

    pub(crate) fn has_shared_sandboxes(&self) -> bool {
        self.pools().iter().any(|pool| !pool.state().sandboxes.is_empty())
    }

    /// Whether all serial sandboxes of the instance `ordinal` are in use.
    pub(crate) fn is_occupied(&self, ordinal: u32) -> bool {
        self.pool(ordinal).permits.available_permits() == 0
    }

    /// Takes an idle serial sandbox for a request of the instance `own`, preferably from that instance.
    pub(super) fn pop_for(&self, own: &SandboxPool) -> Option<WarmSandbox> {
        own.pop().or_else(|| if self.policy.lends_sandboxes() { self.pools().iter().find_map(|pool| pool.pop()) } else { None })
    }

    /// Whether a request that starts a serial sandbox could take another sandbox instead.
    pub(super) fn has_other_serial_sandbox(&self) -> bool {
        self.policy.lends_sandboxes() && self.pools().iter().map(|pool| pool.members()).sum::<usize>() > 1
    }

    /// Assigns a new serial sandbox to an instance that has more requests than sandboxes: `own`, or an instance that has
    /// borrowed from it. None when a sandbox is about to become free or to end.
    pub(super) fn join_for(&self, own: &Arc<SandboxPool>) -> Option<PoolMember> {
        let pools = self.pools.lock().unwrap_or_else(PoisonError::into_inner);
        let others = pools.values().filter(|_| self.policy.lends_sandboxes());
        let requests = |pool: &SandboxPool| self.policy.sandboxes_max as usize - pool.permits.available_permits();
        std::iter::once(own).chain(others).find(|pool| pool.members() < requests(pool)).map(|pool| pool.join())
    }

    pub(super) fn pool(&self, ordinal: u32) -> Arc<SandboxPool> {
        let mut pools = self.pools.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(pools.entry(ordinal).or_insert_with(|| Arc::new(SandboxPool::new(&self.policy, ordinal))))
    }

    pub(super) fn pools(&self) -> Vec<Arc<SandboxPool>> {
        self.pools.lock().unwrap_or_else(PoisonError::into_inner).values().cloned().collect()
    }

    /// When its longest idle sandbox became idle.
    pub(super) fn idle_since(&self) -> Option<Instant> {
        self.pools().iter().filter_map(|pool| pool.idle_since()).min()
    }

    /// Ends the longest idle sandbox.
    pub(crate) fn evict_oldest(&self) -> bool {
        let oldest = self.pools().into_iter().filter_map(|pool| Some((pool.idle_since()?, pool))).min_by_key(|(since, _)| *since);
        oldest.is_some_and(|(_, pool)| pool.evict_oldest())
    }
}

/// The reusable sandboxes of one instance.
pub(super) struct SandboxPool {
    pub(super) policy: ReusePolicy,
    /// The instance, whose memory the sandboxes use.
    pub(super) ordinal: u32,
    state: Mutex<PoolState>,
    /// Counts how often sandboxes polled the queue.
    queue_polls: AtomicU64,
    /// Length of the queue, readable without the lock.
    pub(super) queued: AtomicUsize,
    /// In serial mode, one permit for each request that may have a sandbox.
    pub(super) permits: Arc<Semaphore>,
    /// The sandboxes that use the memory of the instance.
    members: Arc<AtomicUsize>,
}

/// Counts a sandbox as belonging to the instance `ordinal` until it is dropped.
pub(super) struct PoolMember {
    pub(super) ordinal: u32,
    members: Arc<AtomicUsize>,
}

impl Drop for PoolMember {
    fn drop(&mut self) {
        self.members.fetch_sub(1, SeqCst);
    }
}

/// An idle sandbox. It keeps its slot and its memory.
pub(super) struct WarmSandbox {
    pub(super) sandbox: Sandbox,
    pub(super) instance: HandlerInstance,
    pub(super) meter: Arc<CpuMeter>,
    pub(super) log: SandboxLog,
    pub(super) born: Instant,
    /// Requests it has handled.
    pub(super) requests: u32,
    pub(super) counted: KeptSandboxGauge,
    pub(super) member: PoolMember,
}

/// Counts a reusable sandbox in the metrics until it is dropped.
pub(super) struct KeptSandboxGauge(Arc<Counters>);

/// A request in the queue for shared sandboxes.
pub(super) struct QueuedRequest {
    pub(super) request: http::Request<WasiBody>,
    pub(super) scheme: Scheme,
    pub(super) answer: oneshot::Sender<GuestResponse>,
    pub(super) pending: Arc<PendingRequest>,
}

/// An entry of the idle list.
pub(super) struct IdleSandbox {
    since: Instant,
    /// The thread that used it last.
    thread: usize,
    warm: WarmSandbox,
}

#[derive(Default)]
pub(super) struct PoolState {
    /// The most recently used one is last. Recently used ones are reused first, so that the others expire.
    pub(super) idle: VecDeque<IdleSandbox>,
    /// Running or starting shared sandboxes.
    pub(super) sandboxes: Vec<Arc<SharedSandbox>>,
    pub(super) queue: VecDeque<QueuedRequest>,
    /// When a shared sandbox was last seen with a client. Only for `reuse.keepRunning`.
    last_client: Option<Instant>,
    /// When the instance last served or took a request. Only for `reuse.keepRunning`.
    last_needed: Option<Instant>,
    spared_until: Option<Instant>,
}

impl PoolState {
    pub(super) fn sandbox_count(&self) -> usize {
        self.sandboxes.len() + self.idle.len()
    }

    fn spares(&self) -> usize {
        self.sandboxes.iter().filter(|sandbox| sandbox.is_spare()).count()
    }

    /// The queued requests whose client still waits, less one request for each spare sandbox.
    pub(super) fn requests_without_spare(&self) -> usize {
        self.queue.iter().filter(|job| job.pending.is_waiting()).count().saturating_sub(self.spares())
    }

    /// Takes an idle sandbox. Also returns expired ones, which must be dropped after the lock is released.
    pub(super) fn pop_idle(&mut self, policy: &ReusePolicy) -> (Option<WarmSandbox>, Vec<WarmSandbox>) {
        let here = this_thread();
        let mut expired = Vec::new();
        loop {
            let next = pick_idle(self.idle.iter().map(|idle| idle.thread), here).and_then(|at| self.idle.remove(at));
            match next.map(|idle| idle.warm) {
                Some(warm) if policy.is_expired(warm.requests, warm.born) => expired.push(warm),
                next => return (next, expired),
            }
        }
    }

    pub(super) fn push_idle(&mut self, warm: WarmSandbox) {
        self.idle.push_back(IdleSandbox { since: Instant::now(), thread: this_thread(), warm });
    }
}

/// Picks an idle sandbox: the last one that thread `here` used, if it is among the most recent ones, else the most
/// recent one. The state of a guest fills hundreds of cache lines, which another core would have to load.
fn pick_idle(threads: impl DoubleEndedIterator<Item = usize> + ExactSizeIterator, here: usize) -> Option<usize> {
    let last = threads.len().checked_sub(1)?;
    Some(last - threads.rev().take(limits::REUSE_IDLE_SEARCH_MAX).position(|thread| thread == here).unwrap_or(0))
}

/// A unique number for this thread.
fn this_thread() -> usize {
    thread_local!(static HERE: u8 = const { 0 });
    HERE.with(|here| std::ptr::from_ref(here).addr())
}

impl SandboxPool {
    pub(super) fn new(policy: &ReusePolicy, ordinal: u32) -> Self {
        let permits = Arc::new(Semaphore::new(policy.sandboxes_max as usize));
        Self {
            policy: policy.clone(),
            ordinal,
            state: Mutex::default(),
            queue_polls: AtomicU64::new(0),
            queued: AtomicUsize::new(0),
            permits,
            members: Arc::default(),
        }
    }

    pub(super) fn join(&self) -> PoolMember {
        self.members.fetch_add(1, SeqCst);
        PoolMember { ordinal: self.ordinal, members: Arc::clone(&self.members) }
    }

    pub(super) fn members(&self) -> usize {
        self.members.load(SeqCst)
    }

    /// Takes an idle sandbox and drops expired ones.
    fn pop(&self) -> Option<WarmSandbox> {
        let (warm, expired) = self.state().pop_idle(&self.policy);
        expired.into_iter().for_each(|warm| warm.sandbox.count_recycled());
        warm
    }

    /// Returns the sandbox, or ends it when it must be replaced.
    pub(super) fn recycle_if_expired(&self, warm: WarmSandbox) -> Option<WarmSandbox> {
        let is_expired = self.policy.is_expired(warm.requests, warm.born) || warm.sandbox.store.data().is_nearly_full();
        if is_expired {
            warm.sandbox.count_recycled();
        }
        (!is_expired).then_some(warm)
    }

    /// When the longest idle sandbox became idle.
    pub(super) fn idle_since(&self) -> Option<Instant> {
        self.state().idle.front().map(|idle| idle.since)
    }

    /// Ends the longest idle sandbox.
    pub(super) fn evict_oldest(&self) -> bool {
        // Drops the sandbox after the lock is released.
        let evicted = self.state().idle.pop_front();
        evicted.inspect(|idle| idle.warm.sandbox.count_recycled()).is_some()
    }

    /// Ends sandboxes that were idle for `idle_max`, except the last `kept`. Returns when the next one expires.
    fn evict_expired(&self, now: Instant, idle_max: Duration, kept: usize) -> Option<Instant> {
        loop {
            let ended = {
                let mut state = self.state();
                let due = state.idle.front().filter(|_| state.idle.len() > kept)?.since + idle_max;
                if due > now {
                    return Some(due);
                }
                state.idle.pop_front()
            };
            drop(ended);
        }
    }

    pub(super) fn count_queue_poll(&self) {
        self.queue_polls.fetch_add(1, Relaxed);
    }

    pub(super) fn queue_polls(&self) -> u64 {
        self.queue_polls.load(Relaxed)
    }

    /// Whether no sandbox can take a request, and the starting sandboxes do not suffice for the queue.
    pub(super) fn is_full(&self) -> bool {
        let is_open = |sandbox: &SharedSandbox| sandbox.can_accept(&self.policy) && !sandbox.is_blocked();
        let state = self.state();
        !state.sandboxes.iter().any(|sandbox| sandbox.awaits_cpu() || is_open(sandbox))
            && (state.spares() == 0 || state.requests_without_spare() > 0)
    }

    pub(super) fn has_spare(&self) -> bool {
        self.state().spares() > 0
    }

    /// Whether a shared sandbox other than the new `sandbox` may take a request soon.
    pub(super) fn has_alternative_to(&self, sandbox: &Arc<SharedSandbox>) -> bool {
        let state = self.state();
        !state.idle.is_empty()
            || state.sandboxes.iter().any(|other| !other.awaits_cpu() && !other.is_closed() && !Arc::ptr_eq(other, sandbox))
    }

    /// Whether a shared sandbox stays after a request has timed out. With `reuse.keepRunning` it holds the state of all clients, so it
    /// stays until requests without a client fill half of it.
    pub(super) fn tolerates_timeout(&self) -> bool {
        self.policy.keeps_running && self.state().sandboxes.iter().all(|sandbox| sandbox.abandoned() < self.policy.concurrent_max / 2)
    }

    pub(super) fn has_queued_requests(&self) -> bool {
        self.queued.load(SeqCst) > 0
    }

    /// Takes the next request whose client still waits.
    pub(super) fn dequeue(&self, sandbox: &Arc<SharedSandbox>) -> Option<QueuedRequest> {
        if self.queued.load(SeqCst) == 0 {
            return None;
        }
        let mut state = self.state();
        let taken = loop {
            match state.queue.pop_front() {
                Some(job) if job.pending.assign_to(sandbox) => break Some(job),
                Some(_) => {}
                None => break None,
            }
        };
        self.queued.store(state.queue.len(), SeqCst);
        if self.policy.keeps_running && taken.as_ref().is_some_and(|job| &*job.pending.request_id != BACKGROUND_REQUEST_ID) {
            state.last_client = Some(Instant::now());
            state.last_needed = state.last_client;
        }
        taken
    }

    /// Closes a sandbox that has nothing to do. False when a request was queued in the meantime.
    pub(super) fn close_if_queue_is_empty(&self, sandbox: &Arc<SharedSandbox>) -> bool {
        let state = self.state();
        let is_empty = state.queue.is_empty();
        if is_empty {
            sandbox.close();
        }
        is_empty
    }

    /// Removes a sandbox that ended.
    pub(super) fn remove(&self, sandbox: &Arc<SharedSandbox>) {
        self.state().sandboxes.retain(|other| !Arc::ptr_eq(other, sandbox));
    }

    /// Handles a failed start. True when other sandboxes exist: they take the queued requests, because another start
    /// would fail for the same lack of resources. Otherwise the oldest queued request fails.
    pub(super) fn start_failed(&self, sandbox: &Arc<SharedSandbox>, error: &SandboxError) -> bool {
        let mut state = self.state();
        state.sandboxes.retain(|other| !Arc::ptr_eq(other, sandbox));
        if error.is_transient() && state.sandbox_count() > 0 {
            return true;
        }
        drop(state);
        self.fail_oldest(error);
        false
    }

    pub(super) fn fail_oldest(&self, error: &SandboxError) {
        let mut state = self.state();
        let job = state.queue.pop_front();
        self.queued.store(state.queue.len(), SeqCst);
        drop(state);
        if let Some(job) = job {
            job.pending.fail(error.clone());
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, PoolState> {
        // Each change is atomic under the lock, so the state is consistent after a panic.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl KeptSandboxGauge {
    pub(super) fn increment(counters: &Arc<Counters>) -> Self {
        counters.kept.fetch_add(1, SeqCst);
        Self(Arc::clone(counters))
    }
}

impl Drop for KeptSandboxGauge {
    fn drop(&mut self) {
        self.0.kept.fetch_sub(1, SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefers_idle_sandbox_of_same_thread() {
        let check = |threads: &[usize], expected| assert_eq!(pick_idle(threads.iter().copied(), 1), expected, "{threads:?}");
        check(&[], None);
        check(&[2], Some(0));
        check(&[2, 3, 4], Some(2));
        check(&[1, 2, 1, 3, 4], Some(2));
        check(&[[1].as_slice(), &[2; limits::REUSE_IDLE_SEARCH_MAX]].concat(), Some(limits::REUSE_IDLE_SEARCH_MAX));
    }
}
