//! Precompiles code before an instance needs it, so that scaling onto this node does not wait for the compiler. Owns
//! the order of the artifacts; placements of this node come first.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use model::id::Digest;

use crate::{limits::PRECOMPILE_RETRY, programs::engine::RetryPolicy};

/// Artifacts that no placement needs yet and that have no code. One is compiled at a time.
#[derive(Debug, Default)]
pub struct PrecompileQueue {
    /// The earliest time for each.
    waiting: BTreeMap<Digest, Instant>,
    current: Option<Digest>,
}

impl PrecompileQueue {
    /// Adds artifacts; one that waits for a retry keeps its time.
    pub fn add(&mut self, digests: impl IntoIterator<Item = Digest>, now: Instant) {
        for digest in digests.into_iter().filter(|digest| self.current != Some(*digest)) {
            self.waiting.entry(digest).or_insert(now);
        }
    }

    /// Starts the next artifact that is still `wanted`; none while one is being compiled.
    pub fn start_next(&mut self, now: Instant, wanted: impl Fn(Digest) -> bool) -> Option<Digest> {
        if self.current.is_some() {
            return None;
        }
        self.waiting.retain(|digest, at| *at > now || wanted(*digest));
        self.current = self.waiting.iter().find(|(_, at)| **at <= now).map(|(digest, _)| *digest);
        self.current.inspect(|digest| {
            self.waiting.remove(digest);
        })
    }

    pub fn is_empty(&self) -> bool {
        self.current.is_none() && self.waiting.is_empty()
    }

    pub fn is_current(&self, digest: Digest) -> bool {
        self.current == Some(digest)
    }

    /// Ends the current artifact: it has its code, or has `failed`.
    pub fn finish(&mut self, failed: Option<RetryPolicy>, now: Instant) {
        let ended = self.current.take();
        if failed.is_some_and(|again| again != RetryPolicy::Never) {
            self.waiting.extend(ended.map(|digest| (digest, now + PRECOMPILE_RETRY)));
        }
    }

    /// How long to wait before the next start.
    pub fn time_until_next(&self, now: Instant) -> Duration {
        let next = self.waiting.values().min().filter(|_| self.current.is_none());
        next.map_or(Duration::MAX, |at| at.saturating_duration_since(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn precompiles_one_at_a_time_and_delays_retry() {
        let start = Instant::now();
        let [one, two, gone] = [Digest([1; 32]), Digest([2; 32]), Digest([3; 32])];
        let is_wanted = |digest| digest != gone;
        let mut preparation = PrecompileQueue::default();
        assert_eq!((preparation.start_next(start, is_wanted), preparation.time_until_next(start)), (None, Duration::MAX));
        preparation.add([gone, one, two], start);
        assert_eq!(preparation.time_until_next(start), Duration::ZERO);
        assert_eq!(preparation.start_next(start, is_wanted), Some(one));
        assert_eq!((preparation.start_next(start, is_wanted), preparation.time_until_next(start)), (None, Duration::MAX), "one at a time");
        preparation.add([one], start);
        preparation.finish(Some(RetryPolicy::Always), start);
        assert_eq!(preparation.start_next(start, is_wanted), Some(two));
        preparation.finish(Some(RetryPolicy::Never), start);
        assert_eq!((preparation.start_next(start, is_wanted), preparation.time_until_next(start)), (None, PRECOMPILE_RETRY));
        preparation.add([one], start);
        assert_eq!(preparation.start_next(start, is_wanted), None, "adding it again does not shorten the delay");
        assert_eq!(preparation.start_next(start + PRECOMPILE_RETRY, is_wanted), Some(one));
        preparation.finish(None, start);
        assert_eq!(preparation.start_next(start + PRECOMPILE_RETRY, is_wanted), None);
    }
}
