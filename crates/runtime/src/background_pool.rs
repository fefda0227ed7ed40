//! The executor for guests that compute: threads of idle priority, and threads of normal priority for booked processor
//! time. [`FairQueue`] orders the turns. Metrics and user documentation call it the slow lane.

use std::{
    collections::VecDeque,
    num::NonZeroUsize,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::{
        Arc, Condvar, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU8, Ordering::SeqCst},
    },
    task::{Context, Wake, Waker},
    thread,
    time::Duration,
};

use rustix::time::ClockId;

use crate::{
    clock::read_clock,
    fair_queue::{Claim, FairQueue, Lane},
    limits,
};

/// One thread per processor and lane. Dropping it does not wait for running guests.
pub(crate) struct BackgroundPool {
    shared: Arc<Shared>,
    threads: usize,
}

/// A future in the pool.
pub(crate) struct PoolHandle(Arc<PoolTask>);

struct Shared {
    state: Mutex<State>,
    spare_work: Condvar,
    booked_work: Condvar,
}

struct State {
    queue: FairQueue<Arc<PoolTask>>,
    /// Aborted tasks. They go first, because they hold memory and need no turn.
    aborted: VecDeque<Arc<PoolTask>>,
    /// Threads of each lane that wait.
    spare_sleepers: usize,
    booked_sleepers: usize,
    /// When a thread of the booked lane wakes by itself.
    booked_alarm_nanos: Option<u64>,
    is_closed: bool,
}

struct PoolTask {
    /// Locked only by the thread that made it [`RUNNING`].
    future: Mutex<Option<Pin<Box<dyn Future<Output = ()> + Send>>>>,
    phase: AtomicU8,
    is_aborted: AtomicBool,
    claim: Claim,
    pool: Arc<Shared>,
}

const WAITING: u8 = 0;
const QUEUED: u8 = 1;
const RUNNING: u8 = 2;
/// Woken during its turn.
const WOKEN: u8 = 3;
const ENDED: u8 = 4;

impl BackgroundPool {
    /// Starts the threads. Those for bookings inherit the caller's priority. None when the system has no more.
    pub(crate) fn start(threads: usize) -> Option<Self> {
        let (queue, aborted) = (FairQueue::new(threads), VecDeque::new());
        let state = State { queue, aborted, spare_sleepers: 0, booked_sleepers: 0, booked_alarm_nanos: None, is_closed: false };
        let shared = Arc::new(Shared { state: Mutex::new(state), spare_work: Condvar::new(), booked_work: Condvar::new() });
        let pool = Self { shared, threads };
        (pool.start_lane(Lane::Spare, "background") && pool.start_lane(Lane::Booked, "booked")).then_some(pool)
    }

    /// Number of threads of a lane on this machine.
    pub(crate) fn threads() -> usize {
        thread::available_parallelism().map_or(1, NonZeroUsize::get)
    }

    /// Each poll of `future` is a turn.
    pub(crate) fn spawn(&self, claim: Claim, future: impl Future<Output = ()> + Send + 'static) -> PoolHandle {
        let (phase, is_aborted, pool) = (AtomicU8::new(WAITING), AtomicBool::new(false), Arc::clone(&self.shared));
        let task = Arc::new(PoolTask { future: Mutex::new(Some(Box::pin(future))), phase, is_aborted, claim, pool });
        task.wake_by_ref();
        PoolHandle(task)
    }

    /// Forgets what a program has used, when it has no more guests.
    pub(crate) fn forget(&self, program: u64) {
        self.shared.state().queue.forget(program);
    }

    fn start_lane(&self, lane: Lane, name: &str) -> bool {
        let start = |index: &usize| {
            let (shared, is_first) = (Arc::clone(&self.shared), *index == 0);
            let run = move || {
                match lane {
                    // Idle threads get almost no time on a busy machine, but aborted guests hold memory. So one thread
                    // has the lowest normal priority: it takes 1.5 % of a processor.
                    Lane::Spare if is_first => set_lowest_nice(),
                    Lane::Spare => set_idle_scheduling(),
                    Lane::Booked => {}
                }
                shared.work(lane);
            };
            thread::Builder::new().name(name.to_owned()).spawn(run).is_ok()
        };
        (0..self.threads).take_while(start).count() > 0
    }
}

impl Drop for BackgroundPool {
    fn drop(&mut self) {
        self.shared.state().is_closed = true;
        self.shared.spare_work.notify_all();
        self.shared.booked_work.notify_all();
    }
}

impl PoolHandle {
    /// Drops the future in the pool: next, or after its current turn.
    pub(crate) fn abort(&self) {
        let task = &self.0;
        task.is_aborted.store(true, SeqCst);
        // One that is queued already is then queued twice, and the second entry finds it ended.
        if matches!(task.mark_woken(), WAITING | QUEUED) {
            task.enqueue();
        }
    }
}

impl Shared {
    /// The loop of a thread.
    fn work(&self, lane: Lane) {
        let mut state = self.state();
        while !state.is_closed {
            let now = read_clock(ClockId::Monotonic);
            let aborted = if lane == Lane::Spare { state.aborted.pop_front() } else { None };
            let next = aborted.or_else(|| state.queue.pop(lane, now));
            let Some(task) = next else {
                state = self.sleep(state, lane, now);
                continue;
            };
            self.unlock_and_notify(state, now);
            let begin = read_clock(ClockId::ThreadCPUTime);
            let is_woken = task.run_turn();
            let cpu_nanos = read_clock(ClockId::ThreadCPUTime) - begin;
            // Its last reference may hold a future, which must not be dropped under the lock.
            let (instance, again) = (task.claim.instance, is_woken.then_some(task));
            state = self.state();
            state.queue.charge(instance, lane, cpu_nanos, read_clock(ClockId::Monotonic));
            again.into_iter().for_each(|task| state.push(task));
        }
        // Entries of ended tasks refer to the pool.
        state.queue.clear();
        state.aborted.clear();
    }

    /// Waits for work of `lane`. The guest that this thread has just queued may belong in the other one.
    fn sleep<'a>(&self, mut state: MutexGuard<'a, State>, lane: Lane, now: u64) -> MutexGuard<'a, State> {
        if lane == Lane::Spare {
            if state.needs_booked_thread(now) {
                self.booked_work.notify_one();
            }
            state.spare_sleepers += 1;
            state = self.spare_work.wait(state).unwrap_or_else(PoisonError::into_inner);
            state.spare_sleepers -= 1;
            return state;
        }
        if state.needs_spare_thread(now) {
            self.spare_work.notify_one();
        }
        state.booked_sleepers += 1;
        if let Some(alarm) = state.missing_alarm() {
            state.booked_alarm_nanos = Some(alarm);
            let left = Duration::from_nanos(alarm.saturating_sub(now));
            state = self.booked_work.wait_timeout(state, left).unwrap_or_else(PoisonError::into_inner).0;
            state.booked_alarm_nanos.take_if(|set| *set == alarm);
        } else {
            state = self.booked_work.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        state.booked_sleepers -= 1;
        state
    }

    /// Wakes a thread of each lane that has work. That one wakes the next.
    fn unlock_and_notify(&self, state: MutexGuard<'_, State>, now: u64) {
        let (spare, booked) = (state.needs_spare_thread(now), state.needs_booked_thread(now));
        // A woken thread may preempt this one.
        drop(state);
        if spare {
            self.spare_work.notify_one();
        }
        if booked {
            self.booked_work.notify_one();
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // No guest runs under the lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn push(&mut self, task: Arc<PoolTask>) {
        match task.is_aborted.load(SeqCst) {
            true => self.aborted.push_back(task),
            false => self.queue.push(task.claim, task),
        }
    }

    fn needs_spare_thread(&self, now: u64) -> bool {
        self.spare_sleepers > 0 && (!self.aborted.is_empty() || self.queue.has_guest(Lane::Spare, now))
    }

    fn needs_booked_thread(&self, now: u64) -> bool {
        self.booked_sleepers > 0 && (self.queue.has_guest(Lane::Booked, now) || self.missing_alarm().is_some())
    }

    /// When a booking has saved a turn, unless a thread wakes by then.
    fn missing_alarm(&self) -> Option<u64> {
        self.queue.next_booked_nanos().filter(|due| self.booked_alarm_nanos.is_none_or(|alarm| *due < alarm))
    }
}

impl PoolTask {
    /// Polls the future once. True when it must be queued again.
    fn run_turn(self: &Arc<Self>) -> bool {
        if self.phase.compare_exchange(QUEUED, RUNNING, SeqCst, SeqCst).is_err() {
            return false;
        }
        let mut slot = self.future.lock().unwrap_or_else(PoisonError::into_inner);
        let waker = Waker::from(Arc::clone(self));
        let future = slot.take().filter(|_| !self.is_aborted.load(SeqCst));
        let poll = || future.and_then(|mut future| future.as_mut().poll(&mut Context::from_waker(&waker)).is_pending().then_some(future));
        // A panic of a host call ends its guest, not the thread.
        *slot = catch_unwind(AssertUnwindSafe(poll)).unwrap_or_default();
        if slot.is_none() {
            self.phase.store(ENDED, SeqCst);
            return false;
        }
        drop(slot);
        let is_woken = self.phase.compare_exchange(RUNNING, WAITING, SeqCst, SeqCst).is_err();
        if is_woken {
            self.phase.store(QUEUED, SeqCst);
        }
        is_woken
    }

    /// Returns the phase before.
    fn mark_woken(&self) -> u8 {
        let next = |phase| match phase {
            WAITING => Some(QUEUED),
            RUNNING => Some(WOKEN),
            _ => None,
        };
        self.phase.fetch_update(SeqCst, SeqCst, next).unwrap_or_else(|phase| phase)
    }

    fn enqueue(self: &Arc<Self>) {
        let mut state = self.pool.state();
        state.push(Arc::clone(self));
        self.pool.unlock_and_notify(state, read_clock(ClockId::Monotonic));
    }
}

impl Wake for PoolTask {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.mark_woken() == WAITING {
            self.enqueue();
        }
    }
}

fn set_lowest_nice() {
    // Lowering the own priority is always allowed. A failure only affects fairness.
    let _ = rustix::process::setpriority_process(None, limits::BACKGROUND_NICE);
}

fn set_idle_scheduling() {
    let parameters = libc::sched_param { sched_priority: 0 };
    // SAFETY: 0 is the calling thread, and the parameters outlive the call.
    let result = unsafe { libc::sched_setscheduler(0, libc::SCHED_IDLE, &parameters) };
    if result != 0 {
        set_lowest_nice();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;
    use crate::fair_queue::InstanceKey;

    const DEADLINE: Duration = Duration::from_secs(120);

    fn claim(program: u64, is_booked: bool) -> Claim {
        Claim { instance: InstanceKey { program, ordinal: 0 }, cpu_millis: 101, is_booked }
    }

    /// Holds the only spare thread until the result is dropped, as a busy node does.
    fn occupy(pool: &BackgroundPool) -> mpsc::Sender<()> {
        let ((release, released), (began, has_begun)) = (mpsc::channel(), mpsc::channel());
        pool.spawn(claim(0, false), async move {
            while thread::current().name() != Some("background") {
                tokio::task::yield_now().await;
            }
            began.send(()).unwrap();
            let _ = released.recv();
        });
        has_begun.recv_timeout(DEADLINE).unwrap();
        release
    }

    /// Each needs more than its booking has saved.
    #[test]
    fn no_guest_needs_a_spare_thread() {
        for (is_booked, cpu_nanos) in [(true, limits::BOOKING_SAVED_NANOS_MAX / 8), (false, limits::BOOKING_SAVED_NANOS_MAX / 80)] {
            let pool = BackgroundPool::start(1).unwrap();
            let _occupied = occupy(&pool);
            let (ended, has_ended) = mpsc::channel();
            pool.spawn(claim(1, is_booked), async move {
                let begin = read_clock(ClockId::ThreadCPUTime);
                while read_clock(ClockId::ThreadCPUTime) - begin < cpu_nanos {
                    tokio::task::yield_now().await;
                }
                ended.send(thread::current().name().map(str::to_owned)).unwrap();
            });
            assert_eq!(has_ended.recv_timeout(DEADLINE).unwrap().as_deref(), Some("booked"));
        }
    }

    #[test]
    fn aborted_guest_goes_first_and_panic_spares_the_thread() {
        let pool = BackgroundPool::start(1).unwrap();
        let occupied = occupy(&pool);
        let (memory, (seen, has_seen)) = (Arc::new(()), mpsc::channel());
        let holders = Arc::downgrade(&memory);
        // No turn is left for the booked lane.
        pool.shared.state().queue.charge(claim(0, false).instance, Lane::Booked, u64::MAX, 0);
        pool.spawn(claim(1, false), async { panic!("a host call") });
        pool.spawn(claim(1, false), async move { seen.send(holders.strong_count()).unwrap() });
        let hold = async move {
            std::future::pending::<()>().await;
            drop(memory);
        };
        pool.spawn(claim(1, false), hold).abort();
        drop(occupied);
        assert_eq!(has_seen.recv_timeout(DEADLINE), Ok(0));
    }
}
