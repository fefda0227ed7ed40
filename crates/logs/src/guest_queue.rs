//! Rate limits and queues for guest lines. Owns fairness: every component has its own rate limit and queue, so that a
//! noisy one drops only its own lines; must never block a producer or know about files.

use std::{
    collections::{HashMap, HashSet, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Instant,
};

use antidote::{Mutex, MutexGuard, RwLock};
use api::v1::{LogLine, LogStream};
use model::id::ComponentId;
use serde::{Deserialize, Serialize};

use crate::limits::{
    BURST_SECONDS, BYTES_PER_SECOND, LINES_PER_SECOND, LINES_WAITING_MAX, TASK_LINES_WAITING, TASK_LINES_WAITING_MAX, WAITING_BYTES_MAX,
};

/// The rate limit of one component, averaged over [`BURST_SECONDS`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LogRate {
    /// Lines per second.
    pub lines: u32,
    /// Bytes of text per second.
    pub bytes: u64,
}

impl LogRate {
    /// The default, unless the operator configures another.
    pub fn standard() -> Self {
        Self { lines: LINES_PER_SECOND, bytes: BYTES_PER_SECOND }
    }
}

/// The queues of all components.
#[derive(Debug)]
pub(super) struct GuestQueues {
    rate: LogRate,
    map: RwLock<HashMap<ComponentId, Arc<GuestQueue>>>,
    /// Queues with lines for the writer, each at most once.
    ready: Mutex<Vec<Arc<GuestQueue>>>,
    waiting_bytes: AtomicUsize,
}

/// The queue of one component.
#[derive(Debug)]
pub(super) struct GuestQueue {
    pub(super) component: ComponentId,
    inner: Mutex<GuestQueueState>,
    dropped: AtomicU64,
}

#[derive(Debug)]
struct GuestQueueState {
    queue: VecDeque<LogLine>,
    guest: RateLimiter,
    /// Lines of the host explain errors of the guest, so a noisy guest must not displace them.
    host: RateLimiter,
    /// Dropped lines that were not yet reported in the log.
    unreported: u64,
    /// The queue is in `ready`.
    is_ready: bool,
}

/// Two token buckets: lines and bytes.
#[derive(Debug)]
struct RateLimiter {
    lines: f64,
    bytes: f64,
    filled_at: Instant,
}

/// The content of a queue.
#[derive(Debug, Default)]
pub(super) struct QueuedLines {
    pub(super) lines: VecDeque<LogLine>,
    pub(super) has_unreported: bool,
}

impl GuestQueues {
    pub(super) fn new(rate: LogRate) -> Self {
        Self { rate, map: RwLock::new(HashMap::new()), ready: Mutex::default(), waiting_bytes: AtomicUsize::new(0) }
    }

    /// Queues `line`, or counts it as dropped; returns whether it was queued.
    pub(super) fn push(&self, line: LogLine) -> bool {
        self.push_within(line, Some(self.rate))
    }

    /// Whether a task of `component` may write on.
    pub(super) fn has_room(&self, component: &ComponentId) -> bool {
        let is_short = |queue: &Arc<GuestQueue>| queue.lock().queue.len() < TASK_LINES_WAITING;
        self.waiting_bytes.load(Relaxed) < WAITING_BYTES_MAX / 4 && self.map.read().get(component).is_none_or(is_short)
    }

    /// As [`Self::push`]. A task has no `rate`.
    pub(super) fn push_within(&self, line: LogLine, rate: Option<LogRate>) -> bool {
        let queue = self.get_or_create(&line.component);
        let (kept, was_ready) = queue.push(line, rate, &self.waiting_bytes);
        if !was_ready {
            self.ready.lock().push(queue);
        }
        kept
    }

    /// Counts a line of `component` that could not be written.
    pub(super) fn count_lost(&self, component: &ComponentId) {
        let queue = self.get_or_create(component);
        if !queue.count_lost() {
            self.ready.lock().push(queue);
        }
    }

    /// The queues with lines for the writer, which must call `take` for each.
    pub(super) fn take_ready(&self) -> Vec<Arc<GuestQueue>> {
        std::mem::take(&mut *self.ready.lock())
    }

    /// Takes all lines of a queue.
    pub(super) fn take(&self, queue: &GuestQueue) -> QueuedLines {
        let mut inner = queue.lock();
        inner.is_ready = false;
        let taken = QueuedLines { lines: std::mem::take(&mut inner.queue), has_unreported: inner.unreported > 0 };
        drop(inner);
        self.waiting_bytes.fetch_sub(taken.lines.iter().map(|line| line.text.len()).sum(), Relaxed);
        taken
    }

    /// Dropped lines of `component`.
    pub(super) fn dropped(&self, component: &ComponentId) -> u64 {
        self.map.read().get(component).map_or(0, |queue| queue.dropped.load(Relaxed))
    }

    /// Dropped lines of every component that has any.
    pub(super) fn dropped_by_component(&self) -> Vec<(ComponentId, u64)> {
        let lost = |queue: &Arc<GuestQueue>| (queue.component.clone(), queue.dropped.load(Relaxed));
        let mut all: Vec<_> = self.map.read().values().map(lost).filter(|(_, count)| *count > 0).collect();
        all.sort_unstable();
        all
    }

    /// Removes components that are not `assigned` and have an empty queue.
    pub(super) fn retain(&self, assigned: &HashSet<&ComponentId>) {
        let mut map = self.map.write();
        map.retain(|component, queue| assigned.contains(component) || queue.lock().is_ready);
    }

    fn get_or_create(&self, component: &ComponentId) -> Arc<GuestQueue> {
        if let Some(queue) = self.map.read().get(component) {
            return queue.clone();
        }
        let mut map = self.map.write();
        map.entry(component.clone()).or_insert_with(|| Arc::new(GuestQueue::new(component.clone(), self.rate))).clone()
    }
}

impl GuestQueue {
    fn new(component: ComponentId, rate: LogRate) -> Self {
        let now = Instant::now();
        let inner = GuestQueueState {
            queue: VecDeque::new(),
            guest: RateLimiter::full(rate, now),
            host: RateLimiter::full(rate, now),
            unreported: 0,
            is_ready: false,
        };
        Self { component, inner: Mutex::new(inner), dropped: AtomicU64::new(0) }
    }

    fn lock(&self) -> MutexGuard<'_, GuestQueueState> {
        self.inner.lock()
    }

    /// Returns whether `line` was queued, and whether the queue was in `ready` before.
    fn push(&self, line: LogLine, rate: Option<LogRate>, waiting_bytes: &AtomicUsize) -> (bool, bool) {
        let bytes = line.text.len();
        let mut inner = self.lock();
        let inner = &mut *inner;
        let limiter = if line.stream == LogStream::Host { &mut inner.host } else { &mut inner.guest };
        let lines_max = if rate.is_some() { LINES_WAITING_MAX } else { TASK_LINES_WAITING_MAX };
        let has_room = inner.queue.len() < lines_max && waiting_bytes.load(Relaxed) + bytes <= WAITING_BYTES_MAX;
        let kept = has_room && rate.is_none_or(|rate| limiter.take(bytes, rate, Instant::now()));
        if kept {
            waiting_bytes.fetch_add(bytes, Relaxed);
            inner.queue.push_back(line);
        } else {
            inner.unreported += 1;
            self.dropped.fetch_add(1, Relaxed);
        }
        (kept, std::mem::replace(&mut inner.is_ready, true))
    }

    fn count_lost(&self) -> bool {
        self.dropped.fetch_add(1, Relaxed);
        let mut inner = self.lock();
        inner.unreported += 1;
        std::mem::replace(&mut inner.is_ready, true)
    }

    /// The dropped lines since the last call.
    pub(super) fn take_unreported(&self) -> u64 {
        std::mem::take(&mut self.lock().unreported)
    }
}

impl RateLimiter {
    fn full(rate: LogRate, now: Instant) -> Self {
        let (lines, bytes) = burst(rate);
        Self { lines, bytes, filled_at: now }
    }

    /// Takes the tokens for one line of `bytes`; returns whether there were enough.
    fn take(&mut self, bytes: usize, rate: LogRate, now: Instant) -> bool {
        let seconds = now.saturating_duration_since(self.filled_at).as_secs_f64();
        let (lines_max, bytes_max) = burst(rate);
        self.filled_at = now;
        self.lines = (self.lines + seconds * f64::from(rate.lines)).min(lines_max);
        self.bytes = (self.bytes + seconds * as_float(rate.bytes)).min(bytes_max);
        // A line larger than a full bucket passes when the bucket is full.
        let cost = as_float(bytes as u64).min(bytes_max);
        let is_enough = self.lines >= 1.0 && self.bytes >= cost;
        if is_enough {
            self.lines -= 1.0;
            self.bytes -= cost;
        }
        is_enough
    }
}

fn burst(rate: LogRate) -> (f64, f64) {
    (f64::from(rate.lines) * BURST_SECONDS, as_float(rate.bytes) * BURST_SECONDS)
}

// Rates are far below 2^53.
#[allow(clippy::cast_precision_loss)]
fn as_float(count: u64) -> f64 {
    count as f64
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::tests::line;

    const RATE: LogRate = LogRate { lines: 10, bytes: 1_000 };

    #[test]
    fn rate_limiter_allows_a_burst_and_then_the_rate() {
        let start = Instant::now();
        let mut limiter = RateLimiter::full(RATE, start);
        let mut taken_at = |after: u64, bytes: usize| {
            let now = start + Duration::from_millis(after);
            std::iter::repeat_with(|| limiter.take(bytes, RATE, now)).take(1_000).filter(|taken| *taken).count()
        };
        assert_eq!(taken_at(0, 1), 40, "four seconds' worth of lines at once");
        assert_eq!(taken_at(1_000, 1), 10);
        assert_eq!(taken_at(60_000, 500), 8, "four seconds' worth of bytes at once");
        assert_eq!(taken_at(61_000, 500), 2);
        assert_eq!(taken_at(120_000, 1 << 20), 1, "a line larger than a full bucket");
    }

    #[test]
    fn a_noisy_component_drops_only_its_own_lines() {
        let queues = GuestQueues::new(RATE);
        let kept = (0..1_000).filter(|number| queues.push(line("noisy/web", *number, None, "x"))).count() as u64;
        assert!((40..200).contains(&kept), "{kept}");
        assert!(queues.push(line("quiet/web", 1, None, "hello")));
        let mut trap = line("noisy/web", 2, None, "the component trapped");
        trap.stream = LogStream::Host;
        assert!(queues.push(trap), "lines of the host have their own rate limit");
        let ready = queues.take_ready();
        let taken_lines: Vec<_> = ready.iter().map(|queue| (queue.component.to_string(), queues.take(queue).lines.len() as u64)).collect();
        assert_eq!(taken_lines, [("noisy/web".to_owned(), kept + 1), ("quiet/web".to_owned(), 1)]);
        assert_eq!(ready[0].take_unreported(), 1_000 - kept);
        assert_eq!(queues.dropped_by_component(), [("noisy/web".parse().unwrap(), 1_000 - kept)]);
        assert_eq!(queues.waiting_bytes.load(Relaxed), 0);
    }

    #[test]
    fn limits_queued_lines_per_component_and_in_total() {
        let queues = GuestQueues::new(LogRate { lines: u32::MAX, bytes: u64::MAX >> 12 });
        let kept = (0..LINES_WAITING_MAX as u64 + 10).filter(|number| queues.push(line("many/web", *number, None, ""))).count();
        assert_eq!(kept, LINES_WAITING_MAX);
        let text = "x".repeat(16 << 10);
        let mut kept_bytes = 0;
        for number in 0..LINES_WAITING_MAX * 3 {
            let component = format!("large/web-{}", number % 3);
            kept_bytes += if queues.push(line(&component, 1, None, &text)) { text.len() } else { 0 };
        }
        assert_eq!(kept_bytes, WAITING_BYTES_MAX);
    }

    #[test]
    fn removes_unassigned_components_after_their_lines_are_written() {
        let queues = GuestQueues::new(RATE);
        for component in ["stays/web", "goes/web"] {
            queues.push(line(component, 1, None, "x"));
        }
        let stays: ComponentId = "stays/web".parse().unwrap();
        let assigned = HashSet::from([&stays]);
        queues.retain(&assigned);
        assert_eq!(queues.map.read().len(), 2, "a line is queued");
        queues.take_ready().iter().for_each(|queue| drop(queues.take(queue)));
        queues.retain(&assigned);
        assert_eq!(queues.map.read().keys().collect::<Vec<_>>(), [&stays]);
    }
}
