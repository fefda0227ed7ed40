//! Compares a revision that serves alone with the track record of the old revision, which gets no request. Pure.
//!
//! An error counts unless the old revision failed as often. An unanswered request may be a long poll: it counts only if the old revision was
//! quick on its path, or if the new one answers nothing at all. A safe request also has to reach its timeout.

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

/// The paths of one component. Those without a record are counted together, by method and depth.
#[derive(Debug)]
pub(crate) struct Comparison {
    paths: HashMap<PathTag, ComparedPath>,
    /// The new revision has had a success on any path.
    has_answered: bool,
}

#[derive(Debug, Default)]
struct ComparedPath {
    old: Option<PathRecord>,
    /// It covers several paths. Its record may come from other paths, so it can excuse a failure but cannot prove one.
    is_coarse: bool,
    /// The answers of the new revision.
    new: Tally,
    /// The requests whose clients have given up since the last success.
    lost: Option<LostRequests>,
    /// The requests that have reached their timeout since the last success.
    timeouts: u32,
}

#[derive(Debug)]
struct LostRequests {
    since: Instant,
    count: u32,
    /// Those that have been counted as failures.
    reported: u32,
    is_safe: bool,
}

impl Comparison {
    pub(crate) fn new(old: HashMap<PathTag, PathRecord>) -> Self {
        let paths = old.into_iter().map(|(tag, old)| (tag, ComparedPath { old: Some(old), ..ComparedPath::default() })).collect();
        Self { paths, has_answered: false }
    }

    fn tag(&self, path: PathKeys) -> PathTag {
        let own = PathTag::of(path);
        if self.paths.contains_key(&own) { own } else { PathTag::of(path.coarse()) }
    }

    /// `None` if too many paths are watched.
    fn watch(&mut self, path: PathKeys) -> Option<&mut ComparedPath> {
        let tag = self.tag(path);
        if self.paths.len() >= STALL_PATHS_MAX && !self.paths.contains_key(&tag) {
            return None;
        }
        let compared = self.paths.entry(tag).or_default();
        compared.is_coarse = tag != PathTag::of(path);
        Some(compared)
    }

    pub(crate) fn note_success(&mut self, path: PathKeys) {
        self.has_answered = true;
        if let Some(path) = self.watch(path) {
            (path.new, path.lost, path.timeouts) = (path.new.with(false), None, 0);
        }
    }

    /// Returns whether the old revision failed the path as often.
    pub(crate) fn note_failure(&mut self, gate: &Gate, path: PathKeys) -> bool {
        let Some(path) = self.watch(path) else { return false };
        path.new = path.new.with(true);
        path.old.map(PathRecord::failures).is_some_and(|old| old.failed > 0 && !path.new.exceeds(gate, old))
    }

    /// Returns whether the new revision is shown to hang.
    pub(crate) fn note_timeout(&mut self, gate: &Gate, path: PathKeys) -> bool {
        let has_answered = self.has_answered;
        let Some(path) = self.watch(path) else { return false };
        path.timeouts += 1;
        path.is_worse(gate, path.timeouts, has_answered)
    }

    /// A client has given up a request. Returns how many such requests now count as failures: only unsafe ones do, which get no witness.
    pub(crate) fn note_lost(&mut self, gate: &Gate, path: PathKeys, is_safe: bool, begun: Instant, now: Instant) -> u32 {
        if now.duration_since(begun) < LOST_AFTER {
            return 0;
        }
        let Some(path) = self.watch(path) else { return 0 };
        let count = path.lost.as_ref().map_or(0, |lost| lost.count) + 1;
        let is_worse = !is_safe && !path.is_coarse && path.is_worse(gate, count, true);
        let lost = path.lost.get_or_insert(LostRequests { since: begun, count: 0, reported: 0, is_safe });
        lost.count = count;
        if is_worse && now.duration_since(lost.since) >= HANG_AFTER { count - std::mem::replace(&mut lost.reported, count) } else { 0 }
    }

    /// Whether a request for `path` should outlive its client, because only its end can tell a hang from a long poll.
    pub(crate) fn needs_witness(&self, gate: &Gate, path: PathKeys) -> bool {
        self.paths.get(&self.tag(path)).is_some_and(|path| path.needs_witness(gate, self.has_answered))
    }

    /// Whether a path may hang, and further requests will tell.
    pub(crate) fn is_undecided(&self, gate: &Gate) -> bool {
        self.paths.values().any(|path| {
            let can_tell = path.lost.as_ref().is_some_and(|lost| lost.is_safe || !path.is_coarse);
            let was_quick = path.delays(self.has_answered).is_some_and(|old| old.failed == 0);
            can_tell && was_quick || path.needs_witness(gate, self.has_answered)
        })
    }
}

impl ComparedPath {
    /// What unanswered requests are measured by. `None` if they prove nothing.
    fn delays(&self, has_answered: bool) -> Option<Tally> {
        (!self.is_coarse || !has_answered).then(|| self.old.map(PathRecord::delays).unwrap_or_default())
    }

    /// Whether the delays of the old revision do not explain a row of `unanswered` requests.
    fn is_worse(&self, gate: &Gate, unanswered: u32, has_answered: bool) -> bool {
        self.delays(has_answered).is_some_and(|old| Tally { answered: unanswered, failed: unanswered }.exceeds(gate, old))
    }

    fn needs_witness(&self, gate: &Gate, has_answered: bool) -> bool {
        self.lost.as_ref().is_some_and(|lost| lost.is_safe && self.is_worse(gate, lost.count, has_answered))
    }
}

#[cfg(test)]
mod tests {
    use model::{id::RevisionNumber, rollout::RolloutSpec};

    use super::*;
    use crate::release::track_record::{Ending, TrackRecord};

    fn get(path: &str) -> PathKeys {
        PathKeys::of(&http::Method::GET, path)
    }

    fn after(paths: &[&str], ending: Ending) -> Comparison {
        let record = TrackRecord::default();
        for path in paths {
            record.record(RevisionNumber(1), get(path), ending);
        }
        Comparison::new(record.of(RevisionNumber(1)))
    }

    #[test]
    fn three_timeouts_show_a_hang_if_the_path_was_quick_or_nothing_is_answered() {
        let gate = RolloutSpec::usual().gate;
        for (before, is_slow, has_answered, hangs) in [
            ("/room/red", false, true, true),
            ("/room/red", true, false, false),
            ("/room/blue", false, true, false),
            ("/room/blue", false, false, true),
            ("/room/blue", true, false, false),
            ("/", false, true, false),
            ("/", false, false, true),
        ] {
            let mut comparison = Comparison { has_answered, ..after(&[before], Ending { has_failed: false, is_slow }) };
            let shown = [(); 3].map(|()| comparison.note_timeout(&gate, get("/room/red")));
            assert_eq!(shown, [false, false, hangs], "{before} {is_slow} {has_answered}");
        }
    }

    #[test]
    fn a_new_slug_inherits_the_failures_of_the_others() {
        let gate = RolloutSpec::usual().gate;
        for has_failed in [true, false] {
            let mut comparison = after(&["/user/ada", "/user/bob"], Ending { has_failed, is_slow: false });
            let excused = ["/user/cy", "/user/di", "/user/ed", "/orders"].map(|path| comparison.note_failure(&gate, get(path)));
            assert_eq!(excused, [has_failed, has_failed, has_failed, false]);
        }
    }
}
