//! Increments the epoch of the engines when a guest turn lasts longer than a tick, which makes the guest yield. The
//! ticker thread parks while no guest runs. During a profile a second thread also ticks at random times, so that short turns are sampled.

use std::{
    cell::RefCell,
    hash::{BuildHasher, RandomState},
    io,
    sync::{
        Arc, Weak,
        atomic::{
            AtomicBool, AtomicU64,
            Ordering::{Relaxed, Release, SeqCst},
        },
    },
    thread::{self, Thread},
    time::Duration,
};

use antidote::Mutex;
use wasmtime::{Engine, EngineWeak};

use crate::limits;

/// The epoch ticker of a runtime. Its thread ends when this is dropped.
pub(crate) struct EpochTicker {
    state: Arc<TickerState>,
    thread: Thread,
    sampler: Mutex<Weak<Sampler>>,
}

/// Ticks for profiles until it is dropped.
pub(crate) struct Sampler(Arc<TickerState>);

/// Shared by the ticker thread and the threads that run guests.
struct TickerState {
    /// Unique in this process.
    id: u64,
    engines: Mutex<Vec<EngineWeak>>,
    activities: Mutex<Vec<ObservedThread>>,
    parked: AtomicBool,
    ended: AtomicBool,
}

/// On its own cache line.
#[derive(Default)]
#[repr(align(128))]
struct ThreadActivity {
    /// Odd while the thread runs a guest, incremented at each change. Written only by that thread.
    turn: AtomicU64,
    /// The turn at the last tick of the sampler.
    sampled_turn: AtomicU64,
}

/// A counter and its value at the last tick.
struct ObservedThread {
    activity: Arc<ThreadActivity>,
    last_value: u64,
}

/// The changes since the last tick.
struct ObservedTurns {
    /// A guest had a turn.
    turns: bool,
    /// One guest turn lasted for the whole tick.
    long_turn: bool,
}

thread_local! {
    /// The counters of this thread by ticker: a server has one ticker, tests have several.
    static ACTIVITIES: RefCell<Vec<(u64, Arc<ThreadActivity>)>> = const { RefCell::new(Vec::new()) };
}

/// Marks this thread as running a guest until it is dropped.
pub(crate) struct GuestGuard(Option<Arc<ThreadActivity>>);

impl EpochTicker {
    pub(crate) fn start(every: Duration) -> io::Result<Self> {
        static BOARDS: AtomicU64 = AtomicU64::new(0);
        let state = Arc::new(TickerState {
            id: BOARDS.fetch_add(1, Relaxed),
            engines: Mutex::default(),
            activities: Mutex::default(),
            parked: AtomicBool::new(false),
            ended: AtomicBool::new(false),
        });
        let shared = Arc::clone(&state);
        let thread = thread::Builder::new().name("ticker".into()).spawn(move || run(&shared, every))?.thread().clone();
        Ok(Self { state, thread, sampler: Mutex::default() })
    }

    /// Increments the epoch of `engine` too, while it exists.
    pub(crate) fn watch(&self, engine: &Engine) {
        lock(&self.state.engines).push(engine.weak());
    }

    /// All profiles share one sampler.
    pub(crate) fn sampler(&self) -> io::Result<Arc<Sampler>> {
        let mut current = self.sampler.lock();
        if let Some(sampler) = current.upgrade() {
            return Ok(sampler);
        }
        let sampler = Arc::new(Sampler(Arc::clone(&self.state)));
        let weak = Arc::downgrade(&sampler);
        thread::Builder::new().name("sampler".into()).spawn(move || sample(&weak))?;
        *current = Arc::downgrade(&sampler);
        Ok(sampler)
    }

    /// Marks this thread as running a guest until the guard is dropped.
    pub(crate) fn enter(&self) -> GuestGuard {
        let activity = self.activity();
        let turn = activity.turn.load(Relaxed);
        if turn % 2 == 1 {
            // A nested guest within a host call: the outer guard is active.
            return GuestGuard(None);
        }
        // Either the ticker sees the new value before it parks, or this thread sees that it has parked.
        activity.turn.store(turn + 1, SeqCst);
        if self.state.parked.load(SeqCst) && self.state.parked.swap(false, SeqCst) {
            self.thread.unpark();
        }
        GuestGuard(Some(activity))
    }

    fn activity(&self) -> Arc<ThreadActivity> {
        let id = self.state.id;
        ACTIVITIES.with_borrow_mut(|activities| match activities.iter().find(|(ticker, _)| *ticker == id) {
            Some((_, activity)) => Arc::clone(activity),
            None => {
                // Counters with one reference belong to tickers that were dropped.
                activities.retain(|(_, activity)| Arc::strong_count(activity) > 1);
                let activity = Arc::new(ThreadActivity::default());
                lock(&self.state.activities).push(ObservedThread { activity: Arc::clone(&activity), last_value: 0 });
                activities.push((id, Arc::clone(&activity)));
                activity
            }
        })
    }
}

/// Whether this thread runs a guest, or a host call of one.
pub(crate) fn is_in_guest_turn() -> bool {
    ACTIVITIES.with_borrow(|activities| activities.iter().any(|(_, activity)| activity.turn.load(Relaxed) % 2 == 1))
}

/// Whether the sampler has ticked during this turn, once for each tick. A guest also notices a tick during its wait, when it resumes:
/// sampling that would inflate the functions that wait.
pub(crate) fn take_sample() -> bool {
    let is_sampled = |activity: &ThreadActivity| {
        let turn = activity.turn.load(Relaxed);
        turn % 2 == 1 && activity.sampled_turn.swap(0, SeqCst) == turn
    };
    ACTIVITIES.with_borrow(|activities| activities.iter().any(|(_, activity)| is_sampled(activity)))
}

impl Drop for EpochTicker {
    fn drop(&mut self) {
        self.state.ended.store(true, SeqCst);
        self.thread.unpark();
    }
}

impl Drop for GuestGuard {
    fn drop(&mut self) {
        if let Some(activity) = &self.0 {
            activity.turn.store(activity.turn.load(Relaxed) + 1, Release);
        }
    }
}

/// Runs on its own thread, because a busy tokio runtime would delay it.
fn run(state: &TickerState, every: Duration) {
    let mut quiet_ticks = 0;
    while !state.ended.load(SeqCst) {
        if quiet_ticks < limits::IDLE_TICKS_MAX {
            thread::sleep(every);
        } else {
            state.park();
            quiet_ticks = 0;
        }
        let seen = state.observe_threads();
        if seen.long_turn {
            state.tick();
        }
        quiet_ticks = if seen.turns { 0 } else { quiet_ticks + 1 };
    }
}

/// The intervals are random, because a fixed one could follow the rhythm of a guest.
fn sample(sampler: &Weak<Sampler>) {
    loop {
        let percent = 50 + RandomState::new().hash_one(()) % 101;
        thread::sleep(limits::SAMPLE_INTERVAL * percent as u32 / 100);
        let Some(sampler) = sampler.upgrade() else { return };
        sampler.0.tick_for_sample();
    }
}

impl TickerState {
    fn tick_for_sample(&self) {
        for ObservedThread { activity, .. } in lock(&self.activities).iter() {
            activity.sampled_turn.store(activity.turn.load(SeqCst), SeqCst);
        }
        self.tick();
    }

    /// Compares all counters with their last value and removes those of ended threads.
    fn observe_threads(&self) -> ObservedTurns {
        let mut seen = ObservedTurns { turns: false, long_turn: false };
        lock(&self.activities).retain_mut(|ObservedThread { activity, last_value }| {
            let value = activity.turn.load(SeqCst);
            let is_inside = value % 2 == 1;
            seen.turns |= is_inside || value != *last_value;
            seen.long_turn |= is_inside && value == *last_value;
            *last_value = value;
            is_inside || Arc::strong_count(activity) > 1
        });
        seen
    }

    /// Parks until a thread runs a guest.
    fn park(&self) {
        self.parked.store(true, SeqCst);
        let runs_guest = lock(&self.activities).iter().any(|thread| thread.activity.turn.load(SeqCst) % 2 == 1);
        while !runs_guest && self.parked.load(SeqCst) && !self.ended.load(SeqCst) {
            thread::park();
        }
        self.parked.store(false, SeqCst);
    }

    fn tick(&self) {
        lock(&self.engines).retain(|engine| {
            let engine = engine.upgrade();
            engine.as_ref().inspect(|engine| engine.increment_epoch()).is_some()
        });
    }
}

/// Each change of a list is atomic under the lock, so it is consistent after a panic.
fn lock<T>(list: &Mutex<Vec<T>>) -> antidote::MutexGuard<'_, Vec<T>> {
    list.lock()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state() -> Arc<TickerState> {
        let engines = Mutex::default();
        let activities = Mutex::default();
        Arc::new(TickerState { id: u64::MAX, engines, activities, parked: AtomicBool::new(true), ended: AtomicBool::new(false) })
    }

    #[test]
    fn advances_epoch_only_for_long_turns() {
        let ticker = EpochTicker { state: state(), thread: thread::current(), sampler: Mutex::default() };
        let look = || {
            let seen = ticker.state.observe_threads();
            (seen.turns, seen.long_turn)
        };
        assert_eq!(look(), (false, false));
        drop(ticker.enter());
        assert_eq!(look(), (true, false), "a short turn between two ticks");
        assert_eq!(look(), (false, false));
        let inside = ticker.enter();
        assert_eq!(look(), (true, false), "it may have started just now");
        assert_eq!(look(), (true, true));
        drop(ticker.enter());
        assert_eq!(look(), (true, true), "a nested guest changes nothing");
        drop(inside);
        drop(ticker.enter());
        let _inside = ticker.enter();
        assert_eq!(look(), (true, false), "another turn of the same thread");
    }

    #[test]
    fn samples_only_the_turn_of_a_tick() {
        let ticker = EpochTicker { state: state(), thread: thread::current(), sampler: Mutex::default() };
        let inside = ticker.enter();
        assert!(!take_sample());
        ticker.state.tick_for_sample();
        assert_eq!((take_sample(), take_sample()), (true, false));
        ticker.state.tick_for_sample();
        drop(inside);
        let inside = ticker.enter();
        assert!(!take_sample(), "the tick was in an earlier turn");
        drop(inside);
        ticker.state.tick_for_sample();
        let _inside = ticker.enter();
        assert!(!take_sample(), "the guest was waiting");
    }

    #[test]
    fn entering_guest_wakes_parked_ticker() {
        let ticker = EpochTicker { state: state(), thread: thread::current(), sampler: Mutex::default() };
        let inside = ticker.enter();
        assert!(!ticker.state.parked.load(SeqCst));
        thread::park();
        ticker.state.park();
        drop(inside);
        assert!(!ticker.state.parked.load(SeqCst), "it does not park while a thread runs a guest");
    }

    #[test]
    fn forgets_threads_that_ended() {
        let ticker = EpochTicker { state: state(), thread: thread::current(), sampler: Mutex::default() };
        thread::scope(|scope| scope.spawn(|| drop(ticker.enter())).join().unwrap());
        assert_eq!(lock(&ticker.state.activities).len(), 1);
        ticker.state.observe_threads();
        assert_eq!(lock(&ticker.state.activities).len(), 0);
    }
}
