//! Compares a revision that serves alone with the track record of the old revision, which gets no request. Pure.
//!
//! A request fails if it gets an error, or no response until its timeout. Only the record of the old revision excuses that. A client that
//! leaves decides nothing: it makes later requests run without their clients.

use std::collections::HashMap;

use model::{
    gate::{FAILURES_IN_A_ROW, Tally},
    rollout::Gate,
};

use crate::{
    limits::STALL_PATHS_MAX,
    release::{
        stall::PathKeys,
        track_record::{PathRecord, PathTag},
    },
};

/// The paths of one component. As in the track record, the first request for a path counts for its method and depth.
#[derive(Debug)]
pub(crate) struct Comparison {
    paths: HashMap<PathTag, ComparedPath>,
}

#[derive(Debug, Default)]
struct ComparedPath {
    /// Empty without a record, which excuses nothing.
    old: PathRecord,
    /// The answers of the new revision.
    new: Tally,
    /// The requests whose clients have given up since the last success.
    lost: u32,
    /// The requests that have reached their timeout since the last success.
    timeouts: u32,
}

impl Comparison {
    pub(crate) fn new(old: HashMap<PathTag, PathRecord>) -> Self {
        Self { paths: old.into_iter().map(|(tag, old)| (tag, ComparedPath::after(old))).collect() }
    }

    fn tag(&self, path: PathKeys) -> PathTag {
        let own = PathTag::of(path);
        if self.paths.contains_key(&own) { own } else { PathTag::of(path.coarse()) }
    }

    /// Where a request that has ended is counted. `None` if too many methods and depths are watched.
    fn watch(&mut self, path: PathKeys) -> Option<&mut ComparedPath> {
        let tag = self.tag(path);
        if self.paths.len() < STALL_PATHS_MAX {
            let old = self.paths.get(&tag).map(|known| known.old).unwrap_or_default();
            self.paths.entry(PathTag::of(path)).or_insert(ComparedPath::after(old));
        }
        (self.paths.len() < 2 * STALL_PATHS_MAX || self.paths.contains_key(&tag)).then(|| self.paths.entry(tag).or_default())
    }

    pub(crate) fn note_success(&mut self, path: PathKeys) {
        if let Some(path) = self.watch(path) {
            (path.new, path.lost, path.timeouts) = (path.new.with(false), 0, 0);
        }
    }

    /// Returns whether the old revision failed the path as often.
    pub(crate) fn note_failure(&mut self, gate: &Gate, path: PathKeys) -> bool {
        let Some(path) = self.watch(path) else { return false };
        path.new = path.new.with(true);
        path.old.failures().failed > 0 && !path.new.exceeds(gate, path.old.failures())
    }

    /// Returns whether the new revision is shown to hang. If not, the request is also noted as a failure.
    pub(crate) fn note_timeout(&mut self, gate: &Gate, path: PathKeys) -> bool {
        let Some(path) = self.paths.get_mut(&self.tag(path)) else { return false };
        path.timeouts += 1;
        path.is_worse(gate, path.timeouts)
    }

    /// A client has given up a request.
    pub(crate) fn note_lost(&mut self, path: PathKeys) {
        if let Some(path) = self.watch(path) {
            path.lost = path.lost.saturating_add(1);
        }
    }

    /// Whether a request for `path` should outlive its client, because only its end can tell a hang from a slow response.
    pub(crate) fn needs_witness(&self, gate: &Gate, path: PathKeys) -> bool {
        self.paths.get(&self.tag(path)).is_some_and(|path| path.is_worse(gate, path.lost))
    }

    /// Whether a path may hang, and further requests will tell.
    pub(crate) fn is_undecided(&self, gate: &Gate) -> bool {
        self.paths.values().any(|path| path.lost > 0 && path.is_worse(gate, path.lost.max(FAILURES_IN_A_ROW)))
    }
}

impl ComparedPath {
    fn after(old: PathRecord) -> Self {
        Self { old, ..Self::default() }
    }

    /// Whether the record of the old revision does not explain a row of `unanswered` requests.
    fn is_worse(&self, gate: &Gate, unanswered: u32) -> bool {
        Tally { answered: unanswered, failed: unanswered }.exceeds(gate, self.old.unanswered())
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

    /// `*` is a slug that never repeats. A healthy path of the same depth gets requests in between.
    #[test]
    fn a_path_hangs_unless_the_old_revision_left_its_requests_unanswered() {
        let gate = RolloutSpec::usual().gate;
        for (before, is_unanswered, asked, hangs) in [
            ("/room/red", false, "/room/red", true),
            ("/room/red", true, "/room/red", false),
            ("/room/blue", false, "/room/red", true),
            ("/room/blue", true, "/room/red", false),
            ("/room/blue", false, "/room/*", true),
            ("/room/blue", true, "/room/*", false),
            ("/", true, "/room/red", true),
            ("/", true, "/room/*", true),
        ] {
            let mut comparison = after(&[before], Ending { has_failed: false, is_unanswered });
            let is_shown = ('a'..='j').any(|slug| {
                let path = get(&asked.replace('*', &slug.to_string()));
                comparison.note_success(get("/api/list"));
                if !comparison.needs_witness(&gate, path) {
                    comparison.note_lost(path);
                    return false;
                }
                comparison.note_timeout(&gate, path)
            });
            assert_eq!((is_shown, comparison.is_undecided(&gate)), (hangs, hangs), "{before} {is_unanswered} {asked}");
        }
    }

    #[test]
    fn a_new_slug_inherits_the_failures_of_the_others() {
        let gate = RolloutSpec::usual().gate;
        for has_failed in [true, false] {
            let mut comparison = after(&["/user/ada", "/user/bob"], Ending { has_failed, is_unanswered: false });
            let excused = ["/user/cy", "/user/di", "/user/di", "/orders"].map(|path| comparison.note_failure(&gate, get(path)));
            assert_eq!(excused, [has_failed, has_failed, has_failed, false]);
        }
    }
}
