//! Runs guests: inline in the task of their request while they use little processor time, else in the background pool.

use std::{
    pin::Pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

use model::{limits::CPU_UNBOOKED_MAX, quantity::CpuMillis};
use tokio::{runtime::Handle, sync::oneshot};
use tokio_util::task::TaskTracker;

use crate::{
    background_pool::{BackgroundPool, PoolHandle},
    contention,
    epoch_ticker::EpochTicker,
    error::SandboxError,
    fair_queue::{Claim, InstanceKey},
    io_budget::IoBudget,
    meter::CpuMeter,
    metrics::Counters,
    sandbox::Sandbox,
};

/// The executors for guests.
pub(crate) struct GuestExecutors {
    pub(crate) ticker: EpochTicker,
    counters: Arc<Counters>,
    tasks: TaskTracker,
    /// Processor time that the tasks of all Jobs may use inline before they show whether they compute.
    pub(crate) task_starts: IoBudget,
    /// Started for the first guest that needs it; none when it is disabled or the system has no more threads.
    background: OnceLock<Option<BackgroundPool>>,
}

/// Limits of one program for guests of both kinds.
pub(crate) struct GuestShare {
    executors: Arc<GuestExecutors>,
    /// That of its first instance in the background pool.
    claim: Claim,
    /// All instances have one claim together.
    is_pooled: bool,
    /// Processor time for I/O that the program may use inline.
    io: IoBudget,
}

/// A running guest with its sandbox. Dropping it ends both: at once when it runs inline, at its next turn in the
/// background pool.
pub(crate) struct GuestTask {
    location: GuestLocation,
    /// Its instance.
    ordinal: u32,
    meter: Arc<CpuMeter>,
    share: Arc<GuestShare>,
}

pub(crate) type GuestFuture = Pin<Box<dyn Future<Output = GuestExit> + Send>>;

/// The result of a guest and its sandbox. The result is reported before the sandbox is dropped.
pub(crate) struct GuestExit {
    pub(crate) result: Result<(), SandboxError>,
    pub(crate) sandbox: Option<Sandbox>,
    /// Returns the sandbox to its pool. Called after the last turn was measured, because the next user gets the same
    /// meter.
    pub(crate) on_exit: Option<OnExit>,
}

pub(crate) type OnExit = Box<dyn FnOnce() + Send>;

enum GuestLocation {
    /// In the task that polls it.
    Inline(GuestFuture),
    /// In a task of the background pool.
    Background {
        back: oneshot::Receiver<BackgroundOutcome>,
        task: PoolHandle,
    },
    Ended,
}

enum BackgroundOutcome {
    Ended(Result<(), SandboxError>),
    /// The guest may run inline again: it has a new request, or it is I/O-bound.
    Return(GuestFuture),
}

impl GuestExecutors {
    pub(crate) fn new(ticker: EpochTicker, counters: Arc<Counters>, tasks: TaskTracker, background_pool: bool) -> Self {
        let background = if background_pool { OnceLock::new() } else { OnceLock::from(None) };
        Self { ticker, counters, tasks, task_starts: IoBudget::new(BackgroundPool::threads()), background }
    }

    fn background(&self) -> Option<&BackgroundPool> {
        let start = || {
            let threads = BackgroundPool::threads();
            BackgroundPool::start(threads, contention::monitor(threads))
        };
        self.background.get_or_init(start).as_ref()
    }
}

impl GuestShare {
    /// The share of a program whose instances have `cpu` each.
    pub(crate) fn new(executors: &Arc<GuestExecutors>, cpu: CpuMillis, is_task: bool) -> Arc<Self> {
        static PROGRAMS: AtomicU64 = AtomicU64::new(0);
        let is_booked = cpu > CPU_UNBOOKED_MAX;
        let instance = InstanceKey { program: PROGRAMS.fetch_add(1, Relaxed), ordinal: 0 };
        Arc::new(Self {
            executors: Arc::clone(executors),
            claim: Claim { instance, cpu_millis: cpu.0.max(1), is_booked },
            // Otherwise `parallelism` would multiply a share that costs nothing.
            is_pooled: is_task && !is_booked,
            io: IoBudget::new(BackgroundPool::threads()),
        })
    }

    fn claim(&self, ordinal: u32) -> Claim {
        if self.is_pooled { self.claim } else { Claim { instance: InstanceKey { ordinal, ..self.claim.instance }, ..self.claim } }
    }

    /// Polls a guest once: measures the time, registers the turn with the epoch ticker, and ends the guest when its
    /// processor time is used up. `at_end` is measured too.
    fn poll_turn<T>(
        &self,
        meter: &CpuMeter,
        work: &mut GuestFuture,
        context: &mut Context<'_>,
        at_end: impl FnOnce(GuestExit) -> T,
    ) -> Poll<T> {
        let inside = self.executors.ticker.enter();
        let turn = meter.measure(|| match work.as_mut().poll(context) {
            Poll::Ready(ended) => Ok(at_end(ended)),
            Poll::Pending => Err(at_end),
        });
        drop(inside);
        match turn {
            Ok(ended) => Poll::Ready(ended),
            Err(at_end) if meter.is_exhausted() => Poll::Ready(at_end(Err(self.cpu_time_exhausted(meter)).into())),
            Err(_) => Poll::Pending,
        }
    }

    fn cpu_time_exhausted(&self, meter: &CpuMeter) -> SandboxError {
        let counters = &self.executors.counters;
        let metrics = meter.metrics();
        counters.count(&counters.cpu_exhausted);
        metrics.count(&metrics.cpu_exhausted);
        let limit = meter.limit();
        let position = meter.log().take_position();
        if meter.log().is_task() {
            meter.log().write_host_line(SandboxError::CpuTime { limit }.task_message() + &position);
            return SandboxError::CpuTime { limit };
        }
        meter.log().write_host_line(format!(
            "CPU time used up: the component computed for {} ms on one request; the sandbox was terminated; raise `resources.cpuTime` of the component{position}",
            limit.as_millis()
        ));
        SandboxError::CpuTime { limit }
    }
}

impl Drop for GuestShare {
    fn drop(&mut self) {
        if let Some(Some(pool)) = self.executors.background.get() {
            pool.forget(self.claim.instance.program);
        }
    }
}

impl GuestTask {
    /// Creates a guest of the instance `ordinal` that has not started.
    pub(crate) fn new(
        work: impl Future<Output = GuestExit> + Send + 'static,
        meter: Arc<CpuMeter>,
        share: &Arc<GuestShare>,
        ordinal: u32,
    ) -> Self {
        Self { location: GuestLocation::Inline(Box::pin(work)), ordinal, meter, share: Arc::clone(share) }
    }

    pub(crate) fn meter(&self) -> &CpuMeter {
        &self.meter
    }

    pub(crate) fn is_in_background(&self) -> bool {
        matches!(self.location, GuestLocation::Background { .. })
    }

    /// Whether it needs too much processor time to run inline: for this request, or typically for its component.
    fn belongs_in_background(&self) -> bool {
        self.meter.is_heavy(&self.share.io) || (self.meter.request_nanos() == 0 && self.meter.starts_in_background())
    }

    /// Moves the guest to the background pool. False when there is no pool or no tokio runtime.
    fn move_to_background(&mut self) -> bool {
        let executors = &self.share.executors;
        let (Some(background), Ok(origin)) = (executors.background(), Handle::try_current()) else { return false };
        let GuestLocation::Inline(work) = std::mem::replace(&mut self.location, GuestLocation::Ended) else {
            panic!("only an inline guest can move")
        };
        // An I/O-bound guest may move several times, but counts once.
        if self.meter.record_background_move() {
            let metrics = self.meter.metrics();
            metrics.count(&metrics.moved_to_background);
            executors.counters.count(&executors.counters.moved_to_background);
        }
        let (sender, back) = oneshot::channel();
        let guest = BackgroundGuest { work: Some(work), origin, meter: Arc::clone(&self.meter), share: Arc::clone(&self.share) };
        let task = background.spawn(self.share.claim(self.ordinal), executors.tasks.track_future(guest.run(sender)));
        self.location = GuestLocation::Background { back, task };
        true
    }

    fn poll_inline(&mut self, context: &mut Context<'_>) -> Poll<Result<(), SandboxError>> {
        let GuestLocation::Inline(work) = &mut self.location else { panic!("only an inline guest is polled here") };
        // Drops the sandbox within the measured turn.
        let (result, on_exit) =
            ready!(self.share.poll_turn(&self.meter, work, context, |GuestExit { result, on_exit, .. }| (result, on_exit)));
        self.meter.end_request();
        if let Some(on_exit) = on_exit {
            on_exit();
        }
        self.location = GuestLocation::Ended;
        Poll::Ready(result)
    }

    /// Receives the guest back from the background pool, or its result.
    fn poll_background(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<(), SandboxError>>> {
        let GuestLocation::Background { back, .. } = &mut self.location else { panic!("only a background guest can return") };
        let result = match ready!(Pin::new(back).poll(context)) {
            Ok(BackgroundOutcome::Return(work)) => {
                self.location = GuestLocation::Inline(work);
                return Poll::Ready(None);
            }
            Ok(BackgroundOutcome::Ended(result)) => result,
            // The process is shutting down, or a host call panicked.
            Err(_) => Err(SandboxError::Ended { reason: "the node stopped it" }),
        };
        // The background task has updated the meter, which may belong to another request by now.
        self.location = GuestLocation::Ended;
        Poll::Ready(Some(result))
    }
}

impl Future for GuestTask {
    type Output = Result<(), SandboxError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        loop {
            match this.location {
                GuestLocation::Background { .. } => {
                    if let Some(result) = ready!(this.poll_background(context)) {
                        return Poll::Ready(result);
                    }
                }
                GuestLocation::Inline(_) => {
                    if this.belongs_in_background() && this.move_to_background() {
                        continue;
                    }
                    let turn = this.poll_inline(context);
                    if turn.is_ready() || !this.belongs_in_background() || !this.move_to_background() {
                        return turn;
                    }
                }
                GuestLocation::Ended => panic!("a guest that ended is not polled again"),
            }
        }
    }
}

impl Drop for GuestTask {
    fn drop(&mut self) {
        match &self.location {
            GuestLocation::Inline(_) => self.meter.end_request(),
            GuestLocation::Background { task, .. } => {
                // Does not update the average: the guest may have ended, and its sandbox and meter may belong to
                // another request by now.
                self.meter.report_usage();
                task.abort();
            }
            GuestLocation::Ended => {}
        }
    }
}

/// A guest in the background pool.
struct BackgroundGuest {
    work: Option<GuestFuture>,
    /// The tokio runtime it came from. Its timers, connections and tasks stay there; only the guest itself runs in the
    /// background.
    origin: Handle,
    meter: Arc<CpuMeter>,
    share: Arc<GuestShare>,
}

impl BackgroundGuest {
    async fn run(mut self, sender: oneshot::Sender<BackgroundOutcome>) {
        let origin = self.origin.clone();
        // Never blocks. Unlike `enter` it has tokio's budget, which ends the turn of a host call whose I/O is always ready.
        let back = std::future::poll_fn(|context| origin.block_on(async { self.poll_turn(context) })).await;
        match back {
            Ok(work) => drop(sender.send(BackgroundOutcome::Return(work))),
            Err(GuestExit { result, sandbox, on_exit }) => {
                self.meter.end_request();
                if let Some(on_exit) = on_exit {
                    // The sandbox must be in its pool before the result is reported. It ends if its request was given up in this turn.
                    self.in_origin(|| if sender.is_closed() { drop(on_exit) } else { on_exit() });
                    let _ = sender.send(BackgroundOutcome::Ended(result));
                    return;
                }
                // The reader of the response needs the error before the sandbox drops the other end of the body.
                let _ = sender.send(BackgroundOutcome::Ended(result));
                self.in_origin(|| self.meter.measure(|| drop(sandbox)));
                self.meter.end_request();
            }
        }
    }

    fn in_origin(&self, act: impl FnOnce()) {
        let _runtime = self.origin.enter();
        act();
    }

    fn poll_turn(&mut self, context: &mut Context<'_>) -> Poll<Result<GuestFuture, GuestExit>> {
        // The component's average is only a guess until the request itself has used enough time.
        let is_light = (self.meter.exceeds_heavy_threshold() || !self.meter.starts_in_background()) && !self.meter.is_heavy(&self.share.io);
        match &mut self.work {
            Some(_) if is_light => Poll::Ready(Ok(self.work.take().expect("checked by the match"))),
            Some(work) => self.share.poll_turn(&self.meter, work, context, Err),
            None => panic!("a guest that ended or returned is not polled again"),
        }
    }
}

impl Drop for BackgroundGuest {
    fn drop(&mut self) {
        // Dropping a sandbox may require its tokio runtime.
        let _runtime = self.origin.enter();
        self.work = None;
    }
}

impl From<Result<(), SandboxError>> for GuestExit {
    fn from(result: Result<(), SandboxError>) -> Self {
        Self { result, sandbox: None, on_exit: None }
    }
}
