//! A simulated process, which can be paused and resumed, as by SIGSTOP and SIGCONT, and whose clock drifts. Provides
//! the async runtime for consensus. Network, disks and clients run outside.

use std::{
    cell::RefCell,
    future::Future,
    io,
    ops::{Add, AddAssign, Sub, SubAssign},
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Waker},
    time::Duration,
};

use consensus::{AsyncRuntime, Instant, Runtime, TokioRuntime};

use crate::{
    ordered_watch::OrderedWatch,
    virtual_time::{SimInstant, SimRuntime},
};

/// The minimum of every clock, so that durations can be subtracted.
const EPOCH: Duration = Duration::from_secs(86_400);

/// The speed of an exact clock, in thousandths.
const TRUE_PERMILLE: u32 = 1_000;

thread_local! {
    /// The process whose task is being polled.
    static CURRENT: RefCell<Option<Process>> = const { RefCell::new(None) };
}

/// Clones share the state.
#[derive(Clone)]
pub(crate) struct Process {
    /// Speed of its clock, in thousandths.
    permille: u32,
    pause_state: Arc<Mutex<PauseState>>,
}

#[derive(Default)]
struct PauseState {
    paused: bool,
    /// Tasks that were woken during the pause.
    wakers: Vec<Waker>,
}

impl Process {
    pub(crate) fn new(drift_permille: i32) -> Self {
        Self { permille: TRUE_PERMILLE.saturating_add_signed(drift_permille).max(1), pause_state: Arc::default() }
    }

    /// Stops all tasks. Time passes, and messages wait.
    pub(crate) fn pause(&self) {
        self.pause_state().paused = true;
    }

    pub(crate) fn resume(&self) {
        let parked = {
            let mut pause_state = self.pause_state();
            pause_state.paused = false;
            std::mem::take(&mut pause_state.wakers)
        };
        parked.into_iter().for_each(Waker::wake);
    }

    /// Runs `future` and everything it spawns in this process.
    pub(crate) fn run<F: Future>(&self, future: F) -> InProcess<F> {
        InProcess { process: self.clone(), future: Box::pin(future) }
    }

    fn pause_state(&self) -> MutexGuard<'_, PauseState> {
        self.pause_state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn current() -> Option<Self> {
        CURRENT.with_borrow(Clone::clone)
    }

    fn current_speed() -> u32 {
        CURRENT.with_borrow(|process| process.as_ref().map_or(TRUE_PERMILLE, |process| process.permille))
    }
}

pub(crate) struct InProcess<F> {
    process: Process,
    future: Pin<Box<F>>,
}

impl<F: Future> Future for InProcess<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        {
            let mut pause_state = self.process.pause_state();
            if pause_state.paused {
                pause_state.wakers.push(context.waker().clone());
                return Poll::Pending;
            }
        }
        let _entered = CurrentGuard::new(self.process.clone());
        self.future.as_mut().poll(context)
    }
}

/// Restores the previous process on drop.
struct CurrentGuard(Option<Process>);

impl CurrentGuard {
    fn new(process: Process) -> Self {
        Self(CURRENT.replace(Some(process)))
    }
}

impl Drop for CurrentGuard {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}

/// The time of a process's own clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ProcessInstant(Duration);

impl Add<Duration> for ProcessInstant {
    type Output = Self;

    fn add(self, later: Duration) -> Self {
        Self(self.0 + later)
    }
}

impl AddAssign<Duration> for ProcessInstant {
    fn add_assign(&mut self, later: Duration) {
        self.0 += later;
    }
}

impl Sub<Duration> for ProcessInstant {
    type Output = Self;

    fn sub(self, earlier: Duration) -> Self {
        Self(self.0 - earlier)
    }
}

impl SubAssign<Duration> for ProcessInstant {
    fn sub_assign(&mut self, earlier: Duration) {
        self.0 -= earlier;
    }
}

impl Sub for ProcessInstant {
    type Output = Duration;

    fn sub(self, other: Self) -> Duration {
        self.0.saturating_sub(other.0)
    }
}

impl Instant for ProcessInstant {
    fn now() -> Self {
        let passed = SimInstant::now().elapsed_since_start();
        Self(EPOCH + passed * Process::current_speed() / TRUE_PERMILLE)
    }

    fn checked_add(&self, later: Duration) -> Option<Self> {
        self.0.checked_add(later).map(Self)
    }

    fn checked_sub(&self, earlier: Duration) -> Option<Self> {
        self.0.checked_sub(earlier).map(Self)
    }
}

#[derive(Debug)]
pub(crate) struct ProcessRuntime(SimRuntime);

/// Not inlined, so that openraft is compiled here and not in each test program.
#[inline(never)]
pub(crate) fn runtime() -> Runtime {
    Runtime::of::<ProcessRuntime>()
}

/// Converts a duration of the current process's clock to virtual time.
fn simulated_duration(own: Duration) -> Duration {
    // Rounded up: a timer must not fire early.
    own * TRUE_PERMILLE / Process::current_speed() + Duration::from_nanos(1)
}

impl AsyncRuntime for ProcessRuntime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: Send + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = ProcessInstant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + Send> = <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = rand::rngs::SmallRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = OrderedWatch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: Send + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + Send + 'static,
        T::Output: Send + 'static,
    {
        match Process::current() {
            Some(process) => SimRuntime::spawn(process.run(future)),
            None => SimRuntime::spawn(future),
        }
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        SimRuntime::sleep(simulated_duration(duration))
    }

    fn sleep_until(deadline: ProcessInstant) -> Self::Sleep {
        Self::sleep(deadline - <ProcessInstant as Instant>::now())
    }

    fn timeout<R, F: Future<Output = R> + Send>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        SimRuntime::timeout(simulated_duration(duration), future)
    }

    fn timeout_at<R, F: Future<Output = R> + Send>(deadline: ProcessInstant, future: F) -> Self::Timeout<R, F> {
        Self::timeout(deadline - <ProcessInstant as Instant>::now(), future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        error.is_panic()
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        SimRuntime::thread_rng()
    }

    fn new(_threads: usize) -> Self {
        Self(SimRuntime::with_seed(0))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }

    fn spawn_blocking<F, T>(_work: F) -> impl Future<Output = Result<T, io::Error>> + Send
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        std::future::ready(Err(io::Error::new(io::ErrorKind::Unsupported, "a simulation has one thread")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paused_process_does_not_run_until_resumed() {
        SimRuntime::with_seed(1).block_on(async {
            let process = Process::new(0);
            let waits = SimRuntime::spawn(process.run(async {
                let began = ProcessInstant::now();
                ProcessRuntime::sleep(Duration::from_secs(1)).await;
                ProcessRuntime::spawn(async { ProcessInstant::now() }).await.map(|ended| ended - began)
            }));
            SimRuntime::sleep(Duration::from_millis(500)).await;
            process.pause();
            SimRuntime::sleep(Duration::from_secs(5)).await;
            process.resume();
            let took = waits.await.expect("it ends").expect("its task ends");
            assert_eq!(took.as_millis(), 5_500);
        });
    }

    #[test]
    fn timers_follow_clock_drift() {
        SimRuntime::with_seed(1).block_on(async {
            for (drift, truly_ms) in [(0, 1_000), (50, 952), (-50, 1_052)] {
                let began = SimInstant::now();
                Process::new(drift)
                    .run(async {
                        let before = ProcessInstant::now();
                        ProcessRuntime::sleep(Duration::from_secs(1)).await;
                        assert!(ProcessInstant::now() - before >= Duration::from_millis(999), "a timer fired before its time");
                    })
                    .await;
                assert_eq!((SimInstant::now() - began).as_millis(), truly_ms);
            }
        });
    }
}
