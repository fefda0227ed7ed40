//! The executor for guests that compute: threads of idle priority, and threads of normal priority for booked processor
//! time. [`FairQueue`] orders the turns. Metrics and user documentation call it the slow lane.
//!
//! An unprivileged thread cannot regain its priority. So while other programs keep the machine busy, the threads of idle
//! priority end and the booked threads take their turns ([`SpareTurns`]).

use std::{
    collections::VecDeque,
    num::NonZeroUsize,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU8, Ordering::SeqCst},
    },
    task::{Context, Wake, Waker},
    thread,
    time::Duration,
};

use antidote::{Condvar, Mutex, MutexGuard};
use rustix::time::ClockId;

use crate::{
    clock::read_clock,
    contention::{Monitor, SpareTurns},
    fair_queue::{Claim, FairQueue, Lane},
    limits,
};

/// One thread per processor and lane. Dropping it does not wait for running guests.
pub(crate) struct BackgroundPool {
    shared: Arc<Shared>,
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
    spare_turns: SpareTurns,
    /// Indexes of the threads of the spare lane that do not run.
    missing_spare_threads: Vec<usize>,
    /// None while a thread calls it.
    monitor: Option<Monitor>,
    next_check_nanos: u64,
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
    /// Starts the booked threads, which inherit the caller's priority. None when the system has no more threads.
    pub(crate) fn start(threads: usize, monitor: Monitor) -> Option<Self> {
        let state = State {
            queue: FairQueue::new(threads),
            aborted: VecDeque::new(),
            spare_sleepers: 0,
            booked_sleepers: 0,
            booked_alarm_nanos: None,
            spare_turns: SpareTurns::NormalPriority,
            missing_spare_threads: (0..threads).collect(),
            monitor: Some(monitor),
            next_check_nanos: 0,
            is_closed: false,
        };
        let shared = Arc::new(Shared { state: Mutex::new(state), spare_work: Condvar::new(), booked_work: Condvar::new() });
        let started = (0..threads).take_while(|index| shared.start_thread(Lane::Booked, *index)).count();
        (started > 0).then_some(Self { shared })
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
    /// False when the system has no more threads.
    fn start_thread(self: &Arc<Self>, lane: Lane, index: usize) -> bool {
        let shared = Arc::clone(self);
        let run = move || {
            match lane {
                // Idle threads get almost no time on a busy node, but aborted guests hold memory. So one thread
                // has the lowest normal priority: it takes 1.5 % of a processor.
                Lane::Spare if index == 0 => set_lowest_nice(),
                Lane::Spare => set_idle_scheduling(),
                Lane::Booked => {}
            }
            shared.work(lane, index);
        };
        let name = if lane == Lane::Spare { "background" } else { "booked" };
        thread::Builder::new().name(name.to_owned()).spawn(run).is_ok()
    }

    /// The loop of a thread.
    fn work(self: &Arc<Self>, lane: Lane, index: usize) {
        let mut state = self.state();
        while !state.is_closed {
            let now = read_clock(ClockId::Monotonic);
            if lane == Lane::Spare && !state.uses_spare_threads() {
                state.missing_spare_threads.push(index);
                return self.unlock_and_notify(state, now);
            }
            if lane == Lane::Booked
                && state.next_check_nanos <= now
                && let Some(monitor) = state.monitor.take()
            {
                self.unlock_and_notify(state, now);
                self.check_contention(monitor);
                state = self.state();
                continue;
            }
            let Some((charged_lane, task)) = state.pop(lane, now) else {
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
            state.queue.charge(instance, charged_lane, cpu_nanos, read_clock(ClockId::Monotonic));
            again.into_iter().for_each(|task| state.push(task));
        }
        // Entries of ended tasks refer to the pool.
        state.queue.clear();
        state.aborted.clear();
    }

    /// Starts or ends the spare threads as `monitor` decides.
    fn check_contention(self: &Arc<Self>, mut monitor: Monitor) {
        let current = self.state().spare_turns;
        let next = monitor(current);
        let mut state = self.state();
        state.spare_turns = next;
        let mut missing = if state.uses_spare_threads() { std::mem::take(&mut state.missing_spare_threads) } else { Vec::new() };
        drop(state);
        if next != current {
            tracing::debug!(spare_turns = ?next, "changed the priority of the background pool");
            self.spare_work.notify_all();
        }
        missing.retain(|index| !self.start_thread(Lane::Spare, *index));
        let mut state = self.state();
        if !missing.is_empty() {
            state.spare_turns = SpareTurns::NormalPriority;
            state.missing_spare_threads.append(&mut missing);
        }
        state.monitor = Some(monitor);
        state.next_check_nanos = read_clock(ClockId::Monotonic) + limits::CONTENTION_CHECK_NANOS;
    }

    /// Waits for work of `lane`. The guest that this thread has just queued may belong in the other one.
    fn sleep<'a>(&'a self, mut state: MutexGuard<'a, State>, lane: Lane, now: u64) -> MutexGuard<'a, State> {
        if lane == Lane::Spare {
            if state.needs_booked_thread(now) {
                // The woken thread preempts this thread, which may then wait for seconds. Requests need the lock meanwhile.
                drop(state);
                self.booked_work.notify_one();
                state = self.state();
                if state.is_closed || !state.uses_spare_threads() || state.has_spare_work(now) {
                    return state;
                }
            }
            state.spare_sleepers += 1;
            state = self.spare_work.wait(state);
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
            state = self.booked_work.wait_timeout(state, left).0;
            state.booked_alarm_nanos.take_if(|set| *set == alarm);
        } else {
            state = self.booked_work.wait(state);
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
        self.state.lock()
    }
}

impl State {
    fn push(&mut self, task: Arc<PoolTask>) {
        match task.is_aborted.load(SeqCst) {
            true => self.aborted.push_back(task),
            false => self.queue.push(task.claim, task),
        }
    }

    /// The next task for a thread of `lane`, and the lane to which its turn is charged.
    fn pop(&mut self, lane: Lane, now: u64) -> Option<(Lane, Arc<PoolTask>)> {
        if (lane == Lane::Spare || !self.uses_spare_threads())
            && let Some(task) = self.aborted.pop_front()
        {
            return Some((Lane::Spare, task));
        }
        let second_lane = (self.spare_turns == SpareTurns::NormalPriority).then_some(Lane::Spare);
        [lane].into_iter().chain(second_lane).find_map(|lane| Some((lane, self.queue.pop(lane, now)?)))
    }

    fn uses_spare_threads(&self) -> bool {
        self.spare_turns == SpareTurns::IdlePriority
    }

    fn has_spare_work(&self, now: u64) -> bool {
        !self.aborted.is_empty() || (self.spare_turns != SpareTurns::Suspended && self.queue.has_guest(Lane::Spare, now))
    }

    fn needs_spare_thread(&self, now: u64) -> bool {
        self.spare_sleepers > 0 && self.uses_spare_threads() && self.has_spare_work(now)
    }

    fn needs_booked_thread(&self, now: u64) -> bool {
        let takes_spare_work = || !self.uses_spare_threads() && self.has_spare_work(now);
        self.booked_sleepers > 0 && (self.queue.has_guest(Lane::Booked, now) || self.missing_alarm().is_some() || takes_spare_work())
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
        let mut slot = self.future.lock();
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
        self.phase.try_update(SeqCst, SeqCst, next).unwrap_or_else(|phase| phase)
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

    fn pool_with(spare_turns: SpareTurns) -> BackgroundPool {
        BackgroundPool::start(1, Box::new(move |_| spare_turns)).unwrap()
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
            let pool = pool_with(SpareTurns::IdlePriority);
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

    /// Uses up the common booking for good.
    fn exhaust_common_booking(pool: &BackgroundPool) {
        pool.spawn(claim(0, false), async {});
        pool.shared.state().queue.charge(claim(0, false).instance, Lane::Booked, u64::MAX, 0);
    }

    #[test]
    fn spare_turns_move_to_normal_priority_and_back() {
        let setting = Arc::new(Mutex::new(SpareTurns::IdlePriority));
        let monitored = Arc::clone(&setting);
        let pool = BackgroundPool::start(1, Box::new(move |_| *monitored.lock())).unwrap();
        exhaust_common_booking(&pool);
        let (idle, normal) = ((SpareTurns::IdlePriority, "background"), (SpareTurns::NormalPriority, "booked"));
        for (spare_turns, name) in [idle, normal, idle] {
            *setting.lock() = spare_turns;
            // Without a booking, nothing else wakes the thread that checks.
            while pool.shared.state().spare_turns != spare_turns {
                pool.shared.state().next_check_nanos = 0;
                pool.shared.booked_work.notify_one();
                thread::yield_now();
            }
            let (ran, has_run) = mpsc::channel();
            pool.spawn(claim(1, false), async move { ran.send(thread::current().name().map(str::to_owned)).unwrap() });
            assert_eq!(has_run.recv_timeout(DEADLINE).unwrap().as_deref(), Some(name));
        }
    }

    #[test]
    fn bookings_and_aborts_continue_while_spare_turns_are_suspended() {
        let pool = pool_with(SpareTurns::Suspended);
        exhaust_common_booking(&pool);
        let (unbooked_ran, has_run) = mpsc::channel();
        let booked_ran = unbooked_ran.clone();
        let unbooked = pool.spawn(claim(1, false), async move { unbooked_ran.send("unbooked").unwrap() });
        pool.spawn(claim(2, true), async move { booked_ran.send("booked").unwrap() });
        assert_eq!(has_run.recv_timeout(DEADLINE), Ok("booked"));
        unbooked.abort();
        assert_eq!(has_run.recv_timeout(DEADLINE), Err(mpsc::RecvTimeoutError::Disconnected));
    }

    #[test]
    fn aborted_guest_goes_first_and_panic_spares_the_thread() {
        let pool = pool_with(SpareTurns::IdlePriority);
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
