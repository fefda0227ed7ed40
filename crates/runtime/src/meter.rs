//! Measures the processor time of a guest around each turn, and enforces the limit per request. Time in which the
//! thread was preempted is not charged.

use std::{
    cell::Cell,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use http_body::Frame;
use rustix::time::ClockId;

use crate::{
    clock::read_clock,
    component_metrics::ComponentMetrics,
    io_budget::{IoBudget, IoUsage},
    limits,
    logs::SandboxLog,
};

/// The processor time of one sandbox. All fields in nanoseconds unless stated otherwise.
pub(crate) struct CpuMeter {
    limit: Duration,
    /// Total usage. Written only within a turn, and turns do not overlap.
    used_nanos: AtomicU64,
    /// Total usage at which the guest must end.
    allowed_nanos: AtomicU64,
    /// Total usage at the start of the current request.
    begun_nanos: AtomicU64,
    /// Total usage when the guest last started a request or paid for I/O.
    settled_nanos: AtomicU64,
    /// Bytes transferred between guest and client since then.
    moved_bytes: AtomicU64,
    /// Usage since then in turns that ended in waiting.
    io_turn_nanos: AtomicU64,
    /// Usage since then that is not heavy. Grows with the requests of a shared sandbox.
    light_nanos: AtomicU64,
    /// Usage that was added to the metrics.
    reported_nanos: AtomicU64,
    /// The current request is included in the component's average.
    recorded: AtomicU64,
    /// The current request ran in the background pool.
    was_in_background: AtomicBool,
    /// It starts in the background pool, however light its component is.
    is_deferred: AtomicBool,
    metrics: Arc<ComponentMetrics>,
    log: SandboxLog,
}

impl CpuMeter {
    /// A meter with `limit` per request.
    pub(crate) fn new(limit: Duration, metrics: Arc<ComponentMetrics>, log: SandboxLog) -> Arc<Self> {
        let zero = || AtomicU64::new(0);
        Arc::new(Self {
            limit,
            used_nanos: zero(),
            allowed_nanos: AtomicU64::new(nanos(limit)),
            begun_nanos: zero(),
            settled_nanos: zero(),
            moved_bytes: zero(),
            io_turn_nanos: zero(),
            light_nanos: AtomicU64::new(limits::HEAVY_CPU_NANOS),
            reported_nanos: zero(),
            recorded: zero(),
            was_in_background: AtomicBool::new(false),
            is_deferred: AtomicBool::new(false),
            metrics,
            log,
        })
    }

    /// Runs `work` and charges its processor time.
    pub(crate) fn measure<T>(&self, work: impl FnOnce() -> T) -> T {
        let left_nanos = self.allowed_nanos.load(Relaxed).saturating_sub(self.used_nanos.load(Relaxed));
        self.log.set_records_position(left_nanos <= limits::POSITION_RECORDED_NANOS);
        let turn = TurnTimer::begin();
        let done = work();
        self.charge(turn.end());
        done
    }

    fn charge(&self, turn: Turn) {
        let used = self.used_nanos.load(Relaxed) + turn.cpu_nanos;
        self.used_nanos.store(used, Relaxed);
        if turn.elapsed_nanos < limits::IO_TURN_NANOS {
            self.io_turn_nanos.store(self.io_turn_nanos.load(Relaxed) + turn.cpu_nanos, Relaxed);
        }
        if used - self.reported_nanos.load(Relaxed) >= limits::CPU_REPORT_NANOS {
            self.report_cpu(used);
        }
    }

    /// Resets the limit, because the guest has sent a part of its response.
    pub(crate) fn credit_response_frame(&self, piece: &Frame<Bytes>) {
        self.reset_budget();
        self.count_body_frame(piece);
    }

    /// Resets the limit, because the client of a WebSocket has sent `bytes`.
    pub(crate) fn credit_bytes(&self, bytes: usize) {
        self.reset_budget();
        self.moved_bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// Counts the bytes of a body frame.
    pub(crate) fn count_body_frame(&self, piece: &Frame<Bytes>) {
        self.moved_bytes.fetch_add(piece.data_ref().map_or(0, Bytes::len) as u64, Relaxed);
    }

    fn reset_budget(&self) {
        let used = self.used_nanos.load(Relaxed);
        self.allowed_nanos.store(used.saturating_add(nanos(self.limit)), Relaxed);
    }

    /// Starts the next request of a reused sandbox.
    pub(crate) fn begin_request(&self) {
        self.record_request();
        self.reset_budget();
        self.begun_nanos.store(self.used_nanos.load(Relaxed), Relaxed);
        self.settle();
        self.recorded.store(0, Relaxed);
        self.was_in_background.store(false, Relaxed);
    }

    /// Starts a request beside `in_flight` others. Their time cannot be told apart, so what they have not used of a
    /// light request's time stays available.
    pub(crate) fn begin_concurrent_request(&self, in_flight: u32) {
        let unused = self.light_nanos.load(Relaxed).saturating_sub(self.unsettled_nanos());
        self.begin_request();
        self.light_nanos.fetch_add(unused.min(u64::from(in_flight) * limits::HEAVY_CPU_NANOS), Relaxed);
    }

    pub(crate) fn is_exhausted(&self) -> bool {
        self.used_nanos.load(Relaxed) > self.allowed_nanos.load(Relaxed)
    }

    pub(crate) fn limit(&self) -> Duration {
        self.limit
    }

    /// Total usage before the current turn, in nanoseconds.
    pub(crate) fn total_nanos(&self) -> u64 {
        self.used_nanos.load(Relaxed)
    }

    /// Usage of the current request, in nanoseconds.
    pub(crate) fn request_nanos(&self) -> u64 {
        self.used_nanos.load(Relaxed) - self.begun_nanos.load(Relaxed)
    }

    /// Whether the guest has used too much processor time to run inline, after subtracting what `budget` pays for.
    pub(crate) fn is_heavy(&self, budget: &IoBudget) -> bool {
        let owed = self.unsettled_nanos();
        if owed <= self.light_nanos.load(Relaxed) {
            return false;
        }
        let is_paid = budget.try_spend(owed, self.io_usage(), read_clock(ClockId::Monotonic));
        if is_paid {
            self.settle();
        }
        !is_paid
    }

    /// Makes the guest start in the background pool.
    pub(crate) fn defer(&self) {
        self.is_deferred.store(true, Relaxed);
    }

    /// Whether it belongs in the background pool until its own use tells.
    pub(crate) fn starts_in_background(&self) -> bool {
        self.is_deferred.load(Relaxed) || self.metrics.is_cpu_heavy()
    }

    /// Whether the current request alone shows that it is heavy.
    pub(crate) fn exceeds_heavy_threshold(&self) -> bool {
        self.request_nanos() > self.light_nanos.load(Relaxed)
    }

    fn unsettled_nanos(&self) -> u64 {
        self.used_nanos.load(Relaxed) - self.settled_nanos.load(Relaxed)
    }

    fn io_usage(&self) -> IoUsage {
        IoUsage { bytes: self.moved_bytes.load(Relaxed), turn_nanos: self.io_turn_nanos.load(Relaxed) }
    }

    fn settle(&self) {
        self.settled_nanos.store(self.used_nanos.load(Relaxed), Relaxed);
        self.moved_bytes.store(0, Relaxed);
        self.io_turn_nanos.store(0, Relaxed);
        self.light_nanos.store(limits::HEAVY_CPU_NANOS, Relaxed);
    }

    /// Adds the current request to the component's average, once.
    fn record_request(&self) {
        if self.recorded.swap(1, Relaxed) == 0 {
            let owed = self.unsettled_nanos();
            // I/O does not predict the cost of the next request.
            let computed = owed.saturating_sub(self.io_usage().cpu_allowance_nanos());
            // Recorded at once and with the maximum, not with the value just above the threshold.
            self.metrics.record_request_cpu(if owed > self.light_nanos.load(Relaxed) && computed > 0 { u64::MAX } else { computed });
        }
    }

    /// Records a move to the background pool. True for the first move of a request.
    pub(crate) fn record_background_move(&self) -> bool {
        // A request that starts there has used no time yet and would count as light; it is recorded at its end.
        if self.request_nanos() > 0 {
            self.record_request();
        }
        !self.was_in_background.swap(true, Relaxed)
    }

    /// Ends the request: updates the component's average and the request's usage.
    pub(crate) fn end_request(&self) {
        self.record_request();
        self.report_usage();
    }

    /// Updates the usage of the request, if it is recorded. It never is for reused sandboxes.
    pub(crate) fn report_usage(&self) {
        if let Some(usage) = self.log.usage() {
            usage.cpu_nanos.store(self.request_nanos(), Relaxed);
        }
    }

    pub(crate) fn metrics(&self) -> &ComponentMetrics {
        &self.metrics
    }

    pub(crate) fn log(&self) -> &SandboxLog {
        &self.log
    }

    fn report_cpu(&self, used: u64) {
        let reported = self.reported_nanos.swap(used, Relaxed);
        self.metrics.cpu_nanos.fetch_add(used - reported, Relaxed);
    }
}

impl Drop for CpuMeter {
    fn drop(&mut self) {
        self.report_cpu(self.used_nanos.load(Relaxed));
    }
}

/// Measures one turn. Reading the thread's CPU clock takes half a microsecond, the monotonic clock a twentieth of that.
/// So short turns are charged by the monotonic clock, which never shows less, and only long turns read the CPU clock.
struct TurnTimer {
    begin_nanos: u64,
    reading: ClockReading,
}

/// The length of a turn.
#[derive(Debug, Clone, Copy)]
struct Turn {
    elapsed_nanos: u64,
    /// The charged time.
    cpu_nanos: u64,
}

/// A reading of both clocks.
#[derive(Debug, Clone, Copy)]
struct ClockReading {
    monotonic_nanos: u64,
    thread_nanos: u64,
}

thread_local! {
    /// The last reading of this thread, reused while it is recent.
    static LAST_READING: Cell<Option<ClockReading>> = const { Cell::new(None) };
}

impl TurnTimer {
    fn begin() -> Self {
        let begin_nanos = read_clock(ClockId::Monotonic);
        let last = LAST_READING.get().filter(|reading| begin_nanos - reading.monotonic_nanos <= limits::CLOCK_READING_AGE_NANOS_MAX);
        Self { begin_nanos, reading: last.unwrap_or_else(|| ClockReading::now(begin_nanos)) }
    }

    /// A long turn is charged the thread's processor time since the reading, at most the elapsed time.
    fn end(self) -> Turn {
        let end_nanos = read_clock(ClockId::Monotonic);
        let elapsed_nanos = end_nanos - self.begin_nanos;
        if elapsed_nanos <= limits::SHORT_TURN_NANOS {
            return Turn { elapsed_nanos, cpu_nanos: elapsed_nanos };
        }
        Turn { elapsed_nanos, cpu_nanos: elapsed_nanos.min(ClockReading::now(end_nanos).thread_nanos - self.reading.thread_nanos) }
    }
}

impl ClockReading {
    fn now(monotonic_nanos: u64) -> Self {
        let reading = Self { monotonic_nanos, thread_nanos: read_clock(ClockId::ThreadCPUTime) };
        LAST_READING.set(Some(reading));
        reading
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::{
        pin::Pin,
        task::{Context, Waker},
    };

    use model::{id::RevisionNumber, quantity::CpuMillis};
    use tokio_util::task::TaskTracker;

    use super::*;
    use crate::{
        epoch_ticker::EpochTicker,
        failure_log::FailureLog,
        guest_task::{GuestExecutors, GuestExit, GuestShare, GuestTask},
        logs::{LogRecord, LogSink, ProgramLog},
        metrics::Counters,
    };

    struct Silent;

    impl LogSink for Silent {
        fn write(&self, _: LogRecord) {}
    }

    fn meter(limit: Duration) -> (Arc<CpuMeter>, Arc<ComponentMetrics>) {
        let component = "hello/web".parse().unwrap();
        let source = ProgramLog {
            component,
            revision: RevisionNumber(1),
            is_task: false,
            sink: Arc::new(Silent),
            redactor: Default::default(),
            failures: FailureLog::default(),
            profiles: Arc::default(),
        };
        let metrics = Arc::new(ComponentMetrics::default());
        (CpuMeter::new(limit, Arc::clone(&metrics), SandboxLog::new(&Arc::new(source), None)), metrics)
    }

    fn share() -> Arc<GuestShare> {
        let ticker = EpochTicker::start(Duration::from_millis(1)).unwrap();
        GuestShare::new(&Arc::new(GuestExecutors::new(ticker, Arc::new(Counters::new(1)), TaskTracker::new(), true)), CpuMillis(100), false)
    }

    fn use_up(meter: &CpuMeter) {
        while !meter.is_exhausted() {
            meter.measure(|| std::hint::black_box((0..1_000).sum::<u64>()));
        }
    }

    #[test]
    fn resets_cpu_budget_for_next_request() {
        let limit = Duration::from_micros(50);
        let (meter, metrics) = meter(limit);
        assert!(!meter.is_exhausted());
        use_up(&meter);
        let first = meter.request_nanos();
        assert!(first > 50_000, "{first}");
        meter.reset_budget();
        assert!(!meter.is_exhausted());
        use_up(&meter);
        assert!(meter.request_nanos() > first + 50_000, "the same request continued");
        meter.begin_request();
        assert_eq!((meter.request_nanos(), meter.is_exhausted()), (0, false), "the next request of the same sandbox");
        use_up(&meter);
        let total = meter.used_nanos.load(Relaxed);
        drop(meter);
        assert_eq!(metrics.read().cpu_nanos, total, "every request of it");
    }

    /// The callback that returns the sandbox reads the meter.
    #[test]
    fn measures_last_turn_before_sandbox_is_reused() {
        let (meter, _) = meter(Duration::from_secs(1));
        let measured = Arc::new(AtomicU64::new(0));
        let seen = Arc::clone(&measured);
        let of = Arc::clone(&meter);
        let on_exit = move || {
            seen.store(of.request_nanos(), Relaxed);
            of.begin_request();
        };
        let work = async move {
            std::hint::black_box((0..1_000).sum::<u64>());
            GuestExit { result: Ok(()), sandbox: None, on_exit: Some(Box::new(on_exit)) }
        };
        let mut guest = GuestTask::new(work, Arc::clone(&meter), &share(), 0);
        assert!(Pin::new(&mut guest).poll(&mut Context::from_waker(Waker::noop())).is_ready());
        drop(guest);
        assert!(measured.load(Relaxed) > 0);
        assert_eq!((meter.request_nanos(), meter.recorded.load(Relaxed)), (0, 0), "the next request starts at zero");
    }

    /// The guest ends in the background pool and is dropped before its result is read.
    #[tokio::test]
    async fn late_drop_does_not_charge_next_request() {
        let (meter, _) = heavy_meter();
        let (given, taken) = tokio::sync::oneshot::channel();
        let of = Arc::clone(&meter);
        let on_exit = move || {
            of.begin_request();
            let _ = given.send(());
        };
        let (may_end, waiting) = tokio::sync::oneshot::channel::<()>();
        let work = async move {
            let _ = waiting.await;
            GuestExit { result: Ok(()), sandbox: None, on_exit: Some(Box::new(on_exit)) }
        };
        let mut guest = GuestTask::new(work, Arc::clone(&meter), &share(), 0);
        assert!(Pin::new(&mut guest).poll(&mut Context::from_waker(Waker::noop())).is_pending() && guest.is_in_background());
        drop(may_end);
        tokio::time::timeout(Duration::from_secs(60), taken).await.expect("in time").expect("it is returned");
        drop(guest);
        assert_eq!(meter.recorded.load(Relaxed), 0, "the next request has just started");
    }

    fn heavy_meter() -> (Arc<CpuMeter>, Arc<ComponentMetrics>) {
        let (meter, metrics) = meter(Duration::from_secs(1));
        use_heavy_cpu(&meter);
        (meter, metrics)
    }

    fn use_heavy_cpu(meter: &CpuMeter) {
        meter.charge(turn(2_100));
    }

    fn turn(micros: u64) -> Turn {
        Turn { elapsed_nanos: micros * 1_000, cpu_nanos: micros * 1_000 }
    }

    #[test]
    fn guests_that_mostly_wait_are_not_heavy() {
        let preempted = Turn { elapsed_nanos: 2_000_000, cpu_nanos: 100_000 };
        let cases = [
            ("an event stream", vec![turn(100); 100], false),
            ("a start and some queries", [vec![turn(900)], vec![turn(300); 10]].concat(), false),
            ("a loop", vec![turn(1_000); 3], true),
            ("a loop after a query", vec![turn(300), turn(1_000), turn(1_000)], true),
            ("a loop on a busy machine", vec![preempted; 21], true),
        ];
        for (what, turns, expected) in cases {
            let (meter, budget) = (meter(Duration::from_secs(1)).0, IoBudget::new(2));
            let became_heavy = turns.into_iter().any(|turn| {
                meter.charge(turn);
                meter.is_heavy(&budget)
            });
            assert_eq!(became_heavy, expected, "{what}");
        }
    }

    #[test]
    fn each_concurrent_request_adds_the_time_of_a_light_one() {
        let (meter, budget) = (meter(Duration::from_secs(1)).0, IoBudget::new(2));
        (1..16).for_each(|in_flight| meter.begin_concurrent_request(in_flight));
        meter.charge(turn(32_000));
        assert!(!meter.is_heavy(&budget), "sixteen requests of 2 ms");
        meter.charge(turn(1_000));
        assert!(meter.is_heavy(&budget));
        (0..100).for_each(|_| meter.begin_concurrent_request(1));
        meter.charge(turn(4_100));
        assert!(meter.is_heavy(&budget), "finished requests leave no time behind");
    }

    /// Each request transfers 32 KB, worth half of its processor time.
    #[test]
    fn small_bodies_do_not_hide_cpu_use() {
        let (meter, metrics) = meter(Duration::from_secs(1));
        for _ in 0..12 {
            use_heavy_cpu(&meter);
            meter.count_body_frame(&Frame::data(vec![0; 32 << 10].into()));
            meter.begin_request();
        }
        assert!(metrics.is_cpu_heavy());
    }

    fn is_in_pool() -> bool {
        matches!(std::thread::current().name(), Some("background" | "booked"))
    }

    /// Every request must start in the background pool.
    #[tokio::test]
    async fn cpu_heavy_component_stays_in_background() {
        let metrics = Arc::new(ComponentMetrics::default());
        let share = share();
        (0..8).for_each(|_| metrics.record_request_cpu(u64::MAX));
        for number in 0..20 {
            let meter = CpuMeter::new(Duration::from_secs(1), Arc::clone(&metrics), meter(Duration::ZERO).0.log().clone());
            let of = Arc::clone(&meter);
            let work = async move {
                assert!(is_in_pool(), "request {number}");
                use_heavy_cpu(&of);
                GuestExit::from(Ok(()))
            };
            tokio::time::timeout(Duration::from_secs(60), GuestTask::new(work, meter, &share, 0)).await.expect("in time").unwrap();
        }
        assert_eq!(metrics.read().moved_to_background, 20);
    }

    fn megabyte() -> Frame<Bytes> {
        Frame::data(vec![0; 1 << 20].into())
    }

    /// Both guests use the same time, one of them to transfer a megabyte.
    #[tokio::test]
    async fn streaming_guest_stays_inline() {
        for (piece, in_background) in [(megabyte(), false), (Frame::data(Bytes::from_static(b"a word")), true)] {
            let (meter, metrics) = heavy_meter();
            meter.count_body_frame(&piece);
            let mut guest = GuestTask::new(std::future::pending(), meter, &share(), 0);
            assert!(Pin::new(&mut guest).poll(&mut Context::from_waker(Waker::noop())).is_pending());
            assert_eq!((guest.is_in_background(), metrics.read().moved_to_background), (in_background, u64::from(in_background)));
        }
    }

    /// The guest streams until it runs inline again.
    #[tokio::test]
    async fn streaming_guest_returns_from_background() {
        let (meter, metrics) = heavy_meter();
        let of = Arc::clone(&meter);
        let work = async move {
            while is_in_pool() {
                of.count_body_frame(&megabyte());
                tokio::task::yield_now().await;
            }
            GuestExit::from(Ok(()))
        };
        tokio::time::timeout(Duration::from_secs(60), GuestTask::new(work, meter, &share(), 0)).await.expect("in time").unwrap();
        assert_eq!(metrics.read().moved_to_background, 1, "it ran in the background");
    }

    #[test]
    fn counts_only_measured_turns() {
        let (meter, _) = meter(Duration::from_micros(50));
        let other = CpuMeter::new(meter.limit, Arc::default(), meter.log().clone());
        use_up(&other);
        assert_eq!(meter.request_nanos(), 0);
    }
}
