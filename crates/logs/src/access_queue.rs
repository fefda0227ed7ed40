//! The queue of access lines between requests and the writer thread, as buffers of whole lines. Owns their size limit;
//! must never parse a line.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::Instant,
};

use antidote::{Mutex, MutexGuard};
use model::id::ComponentId;

use crate::limits::ACCESS_BYTES_WAITING_MAX;

/// The queue, filled by every request and emptied by the writer in one step. Each thread has its own shard, so requests share no lock.
#[derive(Debug)]
pub(super) struct AccessQueue(Box<[Shard]>);

/// Aligned so that two shards share no cache line.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Shard(Mutex<AccessLines>);

/// Lines in order of arrival, each with its line end.
#[derive(Debug, Default)]
pub(super) struct AccessLines {
    bytes: Vec<u8>,
    runs: Vec<Run>,
    /// The arrival and the length of each line.
    arrivals: Vec<(Instant, usize)>,
}

/// Consecutive lines of one component.
#[derive(Debug)]
struct Run {
    component: Option<ComponentId>,
    lines: u64,
    bytes: usize,
}

/// The buffers of the writer, which it exchanges for the buffers of the queue.
#[derive(Debug, Default)]
pub(super) struct TakenLines {
    shards: Vec<AccessLines>,
    merged: AccessLines,
}

thread_local! {
    static THREAD_NUMBER: usize = {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        THREADS.fetch_add(1, Ordering::Relaxed)
    };
}

impl Default for AccessQueue {
    fn default() -> Self {
        Self::with_shards(std::thread::available_parallelism().map_or(1, usize::from))
    }
}

impl AccessQueue {
    fn with_shards(count: usize) -> Self {
        Self((0..count).map(|_| Shard::default()).collect())
    }

    /// Adds a line that includes its line end. Returns false when the shard is full.
    pub(super) fn push(&self, component: Option<&ComponentId>, line: &[u8]) -> bool {
        let mut lines = self.0[THREAD_NUMBER.with(|number| number % self.0.len())].lines();
        let fits = lines.bytes.len() + line.len() <= ACCESS_BYTES_WAITING_MAX;
        if fits {
            lines.push(component, line);
            lines.arrivals.push((Instant::now(), line.len()));
        }
        fits
    }

    /// Takes all lines, in order of arrival. `taken` keeps its allocations for the next call.
    pub(super) fn take<'a>(&self, taken: &'a mut TakenLines) -> &'a AccessLines {
        let TakenLines { shards, merged } = taken;
        shards.resize_with(self.0.len(), AccessLines::default);
        shards.iter_mut().chain([&mut *merged]).for_each(AccessLines::clear);
        // All are locked at once, so that no line overtakes an earlier line of another shard.
        let locked: Vec<_> = self.0.iter().map(Shard::lines).collect();
        locked.into_iter().zip(&mut *shards).for_each(|(mut queued, empty)| std::mem::swap(&mut *queued, empty));
        let mut lines: Vec<_> = shards.iter().flat_map(AccessLines::lines).collect();
        lines.sort_by_key(|(arrival, ..)| *arrival);
        lines.into_iter().for_each(|(_, component, line)| merged.push(component, line));
        merged
    }
}

impl Shard {
    fn lines(&self) -> MutexGuard<'_, AccessLines> {
        self.0.lock()
    }
}

impl AccessLines {
    fn push(&mut self, component: Option<&ComponentId>, line: &[u8]) {
        self.bytes.extend_from_slice(line);
        match self.runs.last_mut().filter(|run| run.component.as_ref() == component) {
            Some(run) => {
                run.lines += 1;
                run.bytes += line.len();
            }
            None => self.runs.push(Run { component: component.cloned(), lines: 1, bytes: line.len() }),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Component, number of lines, and bytes of each run.
    pub(super) fn runs(&self) -> impl Iterator<Item = (&Option<ComponentId>, u64, &[u8])> {
        let mut rest = self.bytes.as_slice();
        self.runs.iter().map(move |run| {
            let (lines, after) = rest.split_at(run.bytes);
            rest = after;
            (&run.component, run.lines, lines)
        })
    }

    fn lines(&self) -> impl Iterator<Item = (Instant, Option<&ComponentId>, &[u8])> {
        let components = self.runs.iter().flat_map(|run| (0..run.lines).map(|_| run.component.as_ref()));
        let mut rest = self.bytes.as_slice();
        self.arrivals
            .iter()
            .zip(components)
            .map(move |((arrival, bytes), component)| (*arrival, component, rest.split_off(..*bytes).expect("each line has its length")))
    }

    fn clear(&mut self) {
        self.bytes.clear();
        self.runs.clear();
        self.arrivals.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_the_order_of_lines_from_different_threads() {
        let [one, two] = ["hello/web", "hello/api"].map(|text| text.parse::<ComponentId>().unwrap());
        let (waiting, mut taken) = (AccessQueue::with_shards(3), TakenLines::default());
        for (component, line) in [(Some(&one), "a\n"), (Some(&one), "bc\n"), (None, "d\n"), (Some(&two), "e\n"), (Some(&one), "f\n")] {
            std::thread::scope(|threads| drop(threads.spawn(|| assert!(waiting.push(component, line.as_bytes())))));
        }
        let found: Vec<_> =
            waiting.take(&mut taken).runs().map(|(component, count, bytes)| (component.clone(), count, bytes.to_vec())).collect();
        let expected = [(Some(&one), 2, "a\nbc\n"), (None, 1, "d\n"), (Some(&two), 1, "e\n"), (Some(&one), 1, "f\n")];
        assert_eq!(found, expected.map(|(component, count, text)| (component.cloned(), count, text.as_bytes().to_vec())));
        assert!(waiting.take(&mut taken).is_empty());
    }

    #[test]
    fn rejects_lines_beyond_the_limit() {
        let (waiting, line) = (AccessQueue::default(), vec![b'x'; ACCESS_BYTES_WAITING_MAX / 4]);
        let fit = std::iter::repeat_with(|| waiting.push(None, &line)).take(6).filter(|fits| *fits).count();
        assert_eq!(fit, 4);
        assert_eq!(waiting.take(&mut TakenLines::default()).runs().map(|(_, count, _)| count).sum::<u64>(), 4);
    }
}
