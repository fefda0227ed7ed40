//! Bounds the starts of a program by the CPUs: a sandbox starts only while fewer guests of the program compute than the
//! node has CPUs. Any further start would only slow down the others.
//!
//! A guest stops counting while it waits, and once it has computed for much longer than a start takes. Programs that start
//! quickly are not limited.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{
            AtomicBool, AtomicU64, AtomicUsize,
            Ordering::{Relaxed, SeqCst},
        },
    },
    task::{Context, Poll, Wake, Waker},
    time::Duration,
};

use antidote::{Mutex, MutexGuard};
use futures_util::task::AtomicWaker;
use tokio::time::Instant;

use crate::limits;

/// The computing guests of one program.
pub(super) struct StartGate {
    cpus: usize,
    /// Takes the place of `cpus` until a start has shown how much memory a sandbox needs.
    first_starts: usize,
    guests: Mutex<Vec<Arc<Activity>>>,
    /// The least CPU time that a sandbox has needed until its first response, without an image and with an image.
    start_nanos: [AtomicU64; 2],
    /// The least elapsed time until the first response of a sandbox without an image; `u64::MAX` before there is one.
    plain_start_millis: AtomicU64,
    has_image: AtomicBool,
    /// The length of the queue, which can be read without the lock of the pool.
    queued: AtomicUsize,
    /// Woken when another sandbox may be able to start.
    pub(super) timer_task: AtomicWaker,
}

/// Counts a guest while it computes, until it is dropped.
pub(super) struct CpuClaim {
    gate: Arc<StartGate>,
    activity: Arc<Activity>,
    is_start: bool,
    has_image: bool,
    begun: Instant,
}

/// The waker of a guest. A guest that is not woken during its turn waits.
struct Activity(Mutex<ActivityState>);

struct ActivityState {
    /// When the guest stops counting, even if it is never polled again.
    expires_at: Instant,
    waiting_since: Option<Instant>,
    /// The sum of its earlier waits.
    waited: Duration,
    /// For how long it may wait in total, and still count.
    grace: Duration,
    has_responded: bool,
    is_woken: bool,
    task: Waker,
}

impl StartGate {
    /// An instance has memory for `fitting` sandboxes at their limit.
    pub(super) fn new(cpus: usize, fitting: usize) -> Arc<Self> {
        let start_nanos = [limits::START_CPU_NANOS_MAX; 2].map(AtomicU64::new);
        Arc::new(Self {
            cpus,
            first_starts: fitting.min(cpus).max(1),
            guests: Mutex::default(),
            start_nanos,
            plain_start_millis: AtomicU64::new(u64::MAX),
            has_image: AtomicBool::new(false),
            queued: AtomicUsize::new(0),
            timer_task: AtomicWaker::new(),
        })
    }

    /// Sets whether sandboxes now start from a preloaded image.
    pub(super) fn set_has_image(&self, has_image: bool) {
        self.has_image.store(has_image, Relaxed);
    }

    /// The expected CPU time of the next start.
    pub(super) fn start_nanos(&self) -> u64 {
        self.start_nanos[usize::from(self.has_image.load(Relaxed))].load(Relaxed)
    }

    /// How long a start without an image takes, including its waits. Practically endless until a start has finished.
    pub(super) fn plain_start_time(&self) -> Duration {
        Duration::from_millis(self.plain_start_millis.load(Relaxed))
    }

    /// The CPU time beyond which a new sandbox is not starting any more.
    pub(super) fn start_nanos_max(&self) -> u64 {
        (self.start_nanos() * limits::START_CPU_VARIATION).min(limits::START_CPU_NANOS_MAX)
    }

    pub(super) fn is_open(&self) -> bool {
        let now = Instant::now();
        let is_known = self.has_image.load(Relaxed) || self.plain_start_millis.load(Relaxed) != u64::MAX;
        let computing_max = if is_known { self.cpus } else { self.first_starts };
        self.starts_quickly() || self.guests.lock().iter().filter(|guest| guest.state().counts(now)).count() < computing_max
    }

    pub(super) fn set_queued(&self, queued: usize) {
        if self.queued.load(Relaxed) != queued {
            self.queued.store(queued, SeqCst);
        }
    }

    pub(super) fn has_queued_requests(&self) -> bool {
        self.queued.load(SeqCst) > 0
    }

    fn notify(&self) {
        if self.has_queued_requests() {
            self.timer_task.wake();
        }
    }

    /// Counts a new sandbox until its first response. None for a program that is not limited.
    pub(super) fn claim_for_start(self: &Arc<Self>) -> Option<CpuClaim> {
        self.claim(true)
    }

    /// Counts a request in a warm sandbox, which a waiter can take next.
    pub(super) fn claim_for_request(self: &Arc<Self>) -> Option<CpuClaim> {
        self.claim(false)
    }

    fn claim(self: &Arc<Self>, is_start: bool) -> Option<CpuClaim> {
        if self.starts_quickly() {
            return None;
        }
        let begun = Instant::now();
        let activity = Arc::new(Activity(Mutex::new(ActivityState {
            expires_at: begun + limits::CPU_CLAIM_MAX,
            waiting_since: None,
            waited: Duration::ZERO,
            grace: Duration::ZERO,
            has_responded: false,
            is_woken: false,
            task: Waker::noop().clone(),
        })));
        self.guests.lock().push(Arc::clone(&activity));
        Some(CpuClaim { gate: Arc::clone(self), activity, is_start, has_image: self.has_image.load(Relaxed), begun })
    }

    fn starts_quickly(&self) -> bool {
        self.start_nanos() <= limits::HEAVY_CPU_NANOS
    }
}

impl CpuClaim {
    /// Polls `work`, which has used `cpu_nanos` so far, and records whether it computes or waits.
    pub(super) fn poll<F: Future + ?Sized>(&self, work: Pin<&mut F>, cpu_nanos: u64, context: &mut Context<'_>) -> Poll<F::Output> {
        let mut state = self.activity.state();
        state.task.clone_from(context.waker());
        if state.has_responded {
            drop(state);
            return work.poll(context);
        }
        let was_waiting = state.waiting_since.is_some();
        state.end_wait();
        state.is_woken = false;
        drop(state);
        let polled = work.poll(&mut Context::from_waker(&Waker::from(Arc::clone(&self.activity))));
        if polled.is_pending() && self.end_turn(cpu_nanos) && !was_waiting {
            self.gate.notify();
        }
        polled
    }

    /// Records the start of a response after `cpu_nanos`. The guest counts for a moment longer, even while it waits for
    /// its reader: its sandbox is about to become free.
    pub(super) fn record_response(&self, cpu_nanos: u64) {
        let mut state = self.activity.state();
        if std::mem::replace(&mut state.has_responded, true) {
            return;
        }
        if self.is_start {
            self.gate.start_nanos[usize::from(self.has_image)].fetch_min(cpu_nanos, Relaxed);
        }
        if self.is_start && !self.has_image {
            self.gate.plain_start_millis.fetch_min(self.begun.elapsed().as_millis() as u64, Relaxed);
        }
        state.expires_at = state.expires_at.min(Instant::now() + grace(self.gate.start_nanos()));
    }

    /// Returns whether the guest waits.
    fn end_turn(&self, cpu_nanos: u64) -> bool {
        let now = Instant::now();
        let mut state = self.activity.state();
        if cpu_nanos > self.cpu_nanos_max() {
            state.expires_at = state.expires_at.min(now);
        }
        if state.is_woken || state.has_responded {
            return false;
        }
        state.waiting_since = Some(now);
        if self.is_start {
            state.grace = grace(cpu_nanos);
        }
        true
    }

    fn cpu_nanos_max(&self) -> u64 {
        if self.is_start { self.gate.start_nanos_max() } else { self.gate.start_nanos() / limits::START_DELAY_DIVISOR }
    }
}

impl Drop for CpuClaim {
    fn drop(&mut self) {
        self.gate.guests.lock().retain(|other| !Arc::ptr_eq(other, &self.activity));
        self.gate.notify();
    }
}

/// A wait that is short compared to a start of `start_nanos`.
fn grace(start_nanos: u64) -> Duration {
    Duration::from_nanos(start_nanos / limits::START_DELAY_DIVISOR).min(limits::START_GRACE_MAX)
}

impl Activity {
    fn state(&self) -> MutexGuard<'_, ActivityState> {
        self.0.lock()
    }
}

impl Wake for Activity {
    fn wake(self: Arc<Self>) {
        let mut state = self.state();
        state.is_woken = true;
        state.end_wait();
        let task = state.task.clone();
        drop(state);
        task.wake();
    }
}

impl ActivityState {
    fn counts(&self, now: Instant) -> bool {
        now < self.expires_at && self.waiting_since.is_none_or(|since| self.waited + now.saturating_duration_since(since) < self.grace)
    }

    fn end_wait(&mut self) {
        if let Some(since) = self.waiting_since.take() {
            self.waited += since.elapsed();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{future::poll_fn, pin::pin};

    use super::*;

    const MILLISECOND: u64 = 1_000_000;

    /// What a guest does, with its CPU time so far, or how much time passes. In milliseconds.
    #[derive(Debug, Clone, Copy)]
    enum Step {
        Computes(u64),
        Waits(u64),
        Responds,
        Passes(u64),
    }

    /// A gate for one CPU and a program that starts in `start_ms`.
    fn gate(start_ms: u64) -> Arc<StartGate> {
        let gate = StartGate::new(1, 1);
        gate.claim_for_start().unwrap().record_response(start_ms * MILLISECOND);
        gate
    }

    async fn check(is_start: bool, steps: &[Step], is_open: bool) {
        let gate = gate(800);
        let claim = gate.claim(is_start).unwrap();
        for step in steps {
            match *step {
                Step::Computes(cpu_ms) | Step::Waits(cpu_ms) => {
                    let turn = pin!(poll_fn(|context| {
                        if matches!(step, Step::Computes(_)) {
                            context.waker().wake_by_ref();
                        }
                        Poll::<()>::Pending
                    }));
                    assert!(claim.poll(turn, cpu_ms * MILLISECOND, &mut Context::from_waker(Waker::noop())).is_pending());
                }
                Step::Responds => claim.record_response(800 * MILLISECOND),
                Step::Passes(millis) => tokio::time::advance(Duration::from_millis(millis)).await,
            }
        }
        assert_eq!(gate.is_open(), is_open, "{is_start} {steps:?}");
        drop(claim);
        assert!(gate.is_open());
    }

    #[tokio::test(start_paused = true)]
    async fn a_guest_counts_while_it_computes_and_never_for_long() {
        use Step::{Computes, Passes, Responds, Waits};
        check(true, &[Computes(1_000), Passes(1_000)], false).await;
        check(true, &[Computes(2_500)], true).await;
        check(true, &[Computes(1), Passes(10_000)], true).await;
        check(true, &[Waits(0)], true).await;
        check(true, &[Waits(400), Passes(30)], false).await;
        check(true, &[Waits(400), Passes(30), Waits(401), Passes(30)], true).await;
        check(true, &[Waits(400), Passes(500), Computes(401)], false).await;
        check(false, &[Computes(100)], false).await;
        check(false, &[Computes(300)], true).await;
        check(false, &[Waits(100)], true).await;
        check(false, &[Responds, Waits(1)], false).await;
        check(false, &[Responds, Passes(50)], true).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_program_that_loses_its_image_is_limited_again() {
        let gate = StartGate::new(1, 1);
        gate.set_has_image(true);
        gate.claim_for_start().unwrap().record_response(MILLISECOND);
        gate.set_has_image(false);
        let _running = gate.claim_for_start();
        assert!(!gate.is_open());
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_starts_fit_into_the_instance_at_their_memory_limit() {
        let gate = StartGate::new(4, 2);
        let start_all = || std::iter::from_fn(|| gate.is_open().then(|| gate.claim_for_start())).flatten().collect::<Vec<_>>();
        let first = start_all();
        first[0].record_response(800 * MILLISECOND);
        assert_eq!((first.len(), start_all().len()), (2, 2));
    }

    #[test]
    fn a_program_that_starts_quickly_is_not_limited() {
        let gate = gate(1);
        let _running = gate.claim_for_start();
        assert!(gate.is_open());
    }
}
