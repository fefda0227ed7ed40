//! Compares a revision that serves alone with the track record of the old revision, which gets no request. Pure.
//!
//! A request that fails, or whose client gives up, counts against the new revision only if the old revision did better on its path.
//! Without a record of the path a failure counts, and a client that leaves may have asked for a long poll. Only a timeout tells then.

use std::collections::HashMap;

use model::{gate::Tally, rollout::Gate};
use tokio::time::Instant;

use crate::{
    limits::{HANG_AFTER, LOST_AFTER, STALL_PATHS_MAX},
    release::{
        stall::PathKeys,
        track_record::{PathRecord, PathTag},
    },
};

/// The paths of one component.
#[derive(Debug)]
pub(crate) struct Comparison {
    paths: HashMap<PathTag, ComparedPath>,
}

#[derive(Debug, Default)]
struct ComparedPath {
    old: Option<PathRecord>,
    /// The answers of the new revision.
    new: Tally,
    /// The requests whose clients have given up since the last success.
    lost: Option<LostRequests>,
    /// The new revision has answered after a client had given up, as it does with long polls.
    has_recovered: bool,
}

#[derive(Debug)]
struct LostRequests {
    since: Instant,
    count: u32,
    /// Those that have been counted as failures.
    reported: u32,
    is_safe: bool,
    /// A request has reached its timeout meanwhile.
    has_timed_out: bool,
}

impl Comparison {
    pub(crate) fn new(old: HashMap<PathTag, PathRecord>) -> Self {
        Self { paths: old.into_iter().map(|(tag, old)| (tag, ComparedPath { old: Some(old), ..ComparedPath::default() })).collect() }
    }

    pub(crate) fn note_success(&mut self, path: PathKeys) {
        let Some(path) = self.paths.get_mut(&PathTag::of(path)) else { return };
        path.new = path.new.with(false);
        path.has_recovered |= path.lost.take().is_some();
    }

    /// Returns whether the old revision failed the path as often.
    pub(crate) fn note_failure(&mut self, gate: &Gate, path: PathKeys) -> bool {
        let Some(path) = self.paths.get_mut(&PathTag::of(path)) else { return false };
        path.new = path.new.with(true);
        path.old.map(PathRecord::failures).is_some_and(|old| old.failed > 0 && !path.new.exceeds(gate, old))
    }

    pub(crate) fn note_timeout(&mut self, path: PathKeys) {
        if let Some(lost) = self.paths.get_mut(&PathTag::of(path)).and_then(|path| path.lost.as_mut()) {
            lost.has_timed_out = true;
        }
    }

    /// A client has given up a request. Returns how many such requests now count as failures.
    pub(crate) fn note_lost(&mut self, gate: &Gate, path: PathKeys, is_safe: bool, begun: Instant, now: Instant) -> u32 {
        let tag = PathTag::of(path);
        if now.duration_since(begun) < LOST_AFTER || self.paths.len() >= STALL_PATHS_MAX && !self.paths.contains_key(&tag) {
            return 0;
        }
        let path = self.paths.entry(tag).or_default();
        let lost = path.lost.get_or_insert(LostRequests { since: begun, count: 0, reported: 0, is_safe, has_timed_out: false });
        lost.count += 1;
        let old = path.old.map(PathRecord::delays).or(lost.has_timed_out.then(Tally::default));
        let is_worse = old.is_some_and(|old| Tally { answered: lost.count, failed: lost.count }.exceeds(gate, old));
        if is_worse && now.duration_since(lost.since) >= HANG_AFTER {
            lost.count - std::mem::replace(&mut lost.reported, lost.count)
        } else {
            0
        }
    }

    /// Whether a request for `path` should outlive its client, because only its end can tell a hang from a long poll.
    pub(crate) fn needs_witness(&self, path: PathKeys) -> bool {
        self.paths.get(&PathTag::of(path)).is_some_and(ComparedPath::needs_witness)
    }

    /// Whether a path may hang, and further requests will tell.
    pub(crate) fn is_undecided(&self) -> bool {
        let was_quick = |path: &ComparedPath| path.old.is_some_and(|old| old.delays().failed == 0);
        self.paths.values().any(|path| path.needs_witness() || path.lost.is_some() && was_quick(path))
    }
}

impl ComparedPath {
    fn needs_witness(&self) -> bool {
        self.old.is_none() && !self.has_recovered && self.lost.as_ref().is_some_and(|lost| lost.is_safe && !lost.has_timed_out)
    }
}
