//! Whether the new revision hangs on a path. Pure.
//!
//! A client that leaves proves nothing: it may have asked for a long poll. So chance decides which of the next such requests the new revision
//! gets. No client knows that choice, so only a difference between the revisions makes exactly these go unanswered.

use std::{
    collections::HashMap,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    time::Duration,
};

use tokio::time::Instant;

use crate::limits::{ABANDONED_AFTER, STALL_AFTER, STALL_PATHS_MAX, STALL_REQUESTS};

/// One of this many drawn requests is a probe of the new revision.
pub(crate) const PROBE_ONE_IN: usize = 4;

/// What a drawn request multiplies the odds by. With equal revisions the expected factor is at most 1 for each kind of request: 3.5 / 4 + 3 / 4 / 6
/// for one that nobody answers, and 3 / 4 * 4 / 3 for one that both answer, whose probe ends the stall.
const LOST_PROBE: f64 = 3.5;
const LOST_CONTROL: f64 = 1.0 / 6.0;
const ANSWERED_CONTROL: f64 = 4.0 / 3.0;

/// Equal revisions reach these odds in at most one of this many stalls (Ville's inequality). A revision that hangs does after about six probes.
const ODDS_OF_A_HANG: f64 = 100_000.0;

/// The paths of one component, by [`PathKeys`].
#[derive(Debug, Default)]
pub(crate) struct Stalls {
    paths: HashMap<u64, Stall>,
    /// The last answer of the new revision on any path.
    pub(crate) answered_at: Option<Instant>,
}

/// What has happened on one path since the last answer of the new revision.
#[derive(Debug)]
pub(crate) struct Stall {
    /// When the first few requests began.
    unanswered: Vec<Instant>,
    /// Those that have ended so.
    lost: usize,
    /// Requests under way.
    pub(crate) waiting: usize,
    /// A path that is known to be slow gets more.
    patience: Duration,
    odds: f64,
    /// The old revision has answered a request in its place.
    pub(crate) is_bypassed: bool,
    /// Counts the answers, so that a request of an earlier stall changes no later one.
    round: u64,
}

/// A request that chance has assigned to a revision.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Drawn {
    pub(crate) is_probe: bool,
    pub(crate) path: u64,
    round: u64,
}

impl Default for Stall {
    fn default() -> Self {
        Self { unanswered: Vec::new(), lost: 0, waiting: 0, patience: STALL_AFTER, odds: 1.0, is_bypassed: false, round: 0 }
    }
}

/// Where a request is counted. The first one for a path stands with those of its method and depth, so that a hang shows although no path repeats.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PathKeys {
    /// The same for paths that differ only in ids, which are the elements with a digit.
    pub(crate) own: u64,
    first: u64,
}

impl PathKeys {
    pub(crate) fn of(method: &http::Method, path: &str) -> Self {
        let mut hasher = DefaultHasher::new();
        (method, path.split('/').count()).hash(&mut hasher);
        let first = hasher.finish();
        let elements = path.split('/').map(|element| if element.bytes().any(|byte| byte.is_ascii_digit()) { "0" } else { element });
        elements.for_each(|one| one.hash(&mut hasher));
        Self { own: hasher.finish(), first }
    }

    /// Stands for all paths of its method and depth.
    pub(crate) fn coarse(self) -> Self {
        Self { own: self.first, ..self }
    }
}

impl Stalls {
    pub(crate) fn key(&self, path: PathKeys) -> u64 {
        if self.paths.contains_key(&path.own) { path.own } else { path.first }
    }

    /// The old revision lacks the path, so it is neither a way around it nor a measure.
    pub(crate) fn exempt(&mut self, path: PathKeys) {
        self.watch(path.own).into_iter().for_each(|stall| stall.end(Duration::MAX));
    }

    /// `None` if too many paths are watched.
    fn watch(&mut self, key: u64) -> Option<&mut Stall> {
        let has_room = |paths: &HashMap<u64, Stall>| paths.len() < STALL_PATHS_MAX || paths.contains_key(&key);
        if !has_room(&self.paths) {
            self.paths.retain(|_, stall| stall.waiting > 0 || stall.lost > 1);
        }
        has_room(&self.paths).then(|| self.paths.entry(key).or_default())
    }

    /// The new revision gets a request. Returns where it is counted.
    pub(crate) fn begin(&mut self, path: PathKeys, now: Instant) -> u64 {
        let key = self.key(path);
        self.watch(path.own);
        let Some(stall) = self.watch(key) else { return key };
        stall.waiting += 1;
        if stall.unanswered.len() < STALL_REQUESTS {
            stall.unanswered.push(now);
        }
        key
    }

    pub(crate) fn of(&mut self, path: u64) -> Option<&mut Stall> {
        self.paths.get_mut(&path)
    }

    /// The stall of `path`, if a request for it would probably hang too.
    pub(crate) fn affecting(&mut self, path: u64, now: Instant) -> Option<&mut Stall> {
        self.paths.get_mut(&path).filter(|stall| stall.seems_to_hang(self.answered_at, now))
    }

    /// Whether only the old revision has answered some path since requests for it were lost.
    pub(crate) fn relies_on_old(&self) -> bool {
        self.paths.values().any(|stall| stall.is_bypassed && stall.lost >= STALL_REQUESTS)
    }

    /// Whether a stage must wait for a decision.
    pub(crate) fn is_undecided(&self, now: Instant) -> bool {
        self.paths.values().any(|stall| stall.seems_to_hang(self.answered_at, now) && (stall.waiting > 0 || stall.odds > 1.0))
    }
}

impl Stall {
    /// A request has ended. Unless it `has_hung`, it says nothing against its revision.
    pub(crate) fn finish(&mut self, begun: Instant, has_hung: bool) {
        self.waiting = self.waiting.saturating_sub(1);
        self.lost += usize::from(has_hung);
        self.unanswered.retain(|known| has_hung || *known != begun);
    }

    /// The new revision has answered, however badly.
    pub(crate) fn end(&mut self, took: Duration) {
        self.unanswered.clear();
        self.is_bypassed = false;
        (self.patience, self.odds, self.lost, self.round) = (self.patience.max(took.saturating_mul(2)), 1.0, 0, self.round + 1);
    }

    /// Requests that only wait, while other paths are answered, are long polls.
    fn seems_to_hang(&self, answered_at: Option<Instant>, now: Instant) -> bool {
        let late = self.unanswered.get(STALL_REQUESTS - 1).filter(|begun| now.duration_since(**begun) >= self.patience);
        late.is_some_and(|begun| {
            self.lost >= STALL_REQUESTS || answered_at.is_none_or(|at| at <= *begun || now.duration_since(at) >= self.patience)
        })
    }

    /// A request of the old revision counts as lost until it is answered.
    pub(crate) fn draw(&mut self, path: u64, is_probe: bool) -> Drawn {
        self.odds *= if is_probe { 1.0 } else { LOST_CONTROL };
        Drawn { path, is_probe, round: self.round }
    }

    /// Returns whether the new revision is shown to hang.
    pub(crate) fn settle(&mut self, drawn: Drawn, is_answered: bool, took: Duration) -> bool {
        match (drawn.is_probe, is_answered) {
            _ if drawn.round != self.round => return false,
            (true, false) if took >= ABANDONED_AFTER => self.odds *= LOST_PROBE,
            (true, _) | (false, false) => return false,
            (false, true) => self.odds *= ANSWERED_CONTROL / LOST_CONTROL,
        }
        drawn.is_probe && self.odds >= ODDS_OF_A_HANG
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_that_hang_leave_the_new_revision() {
        let (mut stalls, start) = (Stalls::default(), Instant::now());
        let get = |path: &str| PathKeys::of(&http::Method::GET, path);
        for number in 0..20 {
            stalls.begin(get(&format!("/room/{number}")), start);
        }
        let late = start + STALL_AFTER;
        let [room, admin, post] =
            [get("/room/99"), get("/admin/keys"), PathKeys::of(&http::Method::POST, "/room/1")].map(|path| stalls.key(path));
        let affected = [(room, start), (room, late), (admin, late), (post, late)].map(|(path, now)| stalls.affecting(path, now).is_some());
        assert_eq!(affected, [false, true, false, false]);
        stalls.answered_at = Some(late);
        assert!(stalls.affecting(room, late).is_none(), "long polls of a revision that answers");
        (0..STALL_REQUESTS).for_each(|_| stalls.of(room).expect("a stall").finish(start, true));
        stalls.affecting(room, late).expect("its clients have left").end(STALL_AFTER);
        assert!(!stalls.is_undecided(late));
    }

    #[test]
    fn no_kind_of_request_is_expected_to_raise_the_odds() {
        for (is_answered, millis) in [(true, 1), (true, 900), (true, 9_000), (false, 1), (false, 9_000)] {
            let odds = |is_probe| {
                let mut stall = Stall::default();
                let drawn = stall.draw(0, is_probe);
                stall.settle(drawn, is_answered, Duration::from_millis(millis));
                if is_probe && is_answered { 0.0 } else { stall.odds }
            };
            let chance = 1.0 / PROBE_ONE_IN as f64;
            assert!(chance * odds(true) + (1.0 - chance) * odds(false) < 1.000_001, "{is_answered} after {millis} ms");
        }
    }
}
