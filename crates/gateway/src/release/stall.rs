//! Whether the new revision hangs. Pure.
//!
//! A client that leaves proves nothing: it may have asked for a long poll. So chance decides which of the next such requests the new revision
//! gets. No client knows that choice, so only a difference between the revisions makes exactly these go unanswered.

use std::time::Duration;

use tokio::time::Instant;

use crate::limits::{ABANDONED_AFTER, STALL_AFTER, STALL_PATHS_MAX, STALL_REQUESTS};

/// One of this many drawn requests is a probe of the new revision.
pub(crate) const PROBE_ONE_IN: usize = 4;

/// What a drawn request multiplies the odds by. With equal revisions the expected factor is at most 1 for each kind of request: 3.5 / 4 + 3 / 4 / 6
/// for one that nobody answers, and 3 / 4 * 4 / 3 for a quick one, whose probe ends the stall.
const LOST_PROBE: f64 = 3.5;
const LOST_CONTROL: f64 = 1.0 / 6.0;
const QUICK_CONTROL: f64 = 4.0 / 3.0;

/// Equal revisions reach these odds in at most one of this many stalls (Ville's inequality). A revision that hangs does after about six probes.
const ODDS_OF_A_HANG: f64 = 100_000.0;

/// What has happened since the last answer of the new revision.
#[derive(Debug)]
pub(crate) struct Stall {
    /// The hashes of paths, with the start of their request: the first few requests, and then one for each path.
    unanswered: Vec<(u64, Instant)>,
    /// An app that is known to be slow gets more.
    patience: Duration,
    odds: f64,
    /// Counts the answers, so that a request of an earlier stall changes no later one.
    round: u64,
}

/// A request that chance has assigned to a revision.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Drawn {
    pub(crate) is_probe: bool,
    round: u64,
}

impl Default for Stall {
    fn default() -> Self {
        Self { unanswered: Vec::new(), patience: STALL_AFTER, odds: 1.0, round: 0 }
    }
}

impl Stall {
    /// The new revision gets a request.
    pub(crate) fn begin(&mut self, path: u64, now: Instant) {
        let count = self.unanswered.len();
        if count < STALL_REQUESTS || count < STALL_PATHS_MAX && self.unanswered.iter().all(|(known, _)| *known != path) {
            self.unanswered.push((path, now));
        }
    }

    /// A request has ended for another reason than its revision.
    pub(crate) fn forget(&mut self, path: u64, begun: Instant) {
        self.unanswered.retain(|known| *known != (path, begun));
    }

    /// The new revision has answered, however badly.
    pub(crate) fn end(&mut self, took: Duration) {
        self.unanswered.clear();
        (self.patience, self.odds, self.round) = (self.patience.max(took * 2), 1.0, self.round + 1);
    }

    fn late_paths(&self, now: Instant) -> impl Iterator<Item = u64> {
        self.unanswered.iter().filter(move |(_, begun)| now >= *begun + self.patience).map(|(path, _)| *path)
    }

    /// Whether a request for `path` would probably hang too. Other paths stay with the new revision, and an answer to them ends the stall.
    pub(crate) fn affects(&self, path: u64, now: Instant) -> bool {
        let count = self.late_paths(now).count();
        count >= STALL_PATHS_MAX || count >= STALL_REQUESTS && self.late_paths(now).any(|late| late == path)
    }

    /// Whether a stage must wait for a decision.
    pub(crate) fn is_undecided(&self, has_requests: bool, now: Instant) -> bool {
        self.late_paths(now).count() >= STALL_REQUESTS && (has_requests || self.odds > 1.0)
    }

    /// A request of the old revision counts as lost until it is answered.
    pub(crate) fn draw(&mut self, is_probe: bool) -> Drawn {
        self.odds *= if is_probe { 1.0 } else { LOST_CONTROL };
        Drawn { is_probe, round: self.round }
    }

    /// Returns whether the new revision is shown to hang. The gap between the two times keeps a revision that is only a little slower out of it.
    pub(crate) fn settle(&mut self, drawn: Drawn, is_answered: bool, took: Duration) -> bool {
        match (drawn.is_probe, is_answered) {
            _ if drawn.round != self.round => return false,
            (true, false) if took >= ABANDONED_AFTER => self.odds *= LOST_PROBE,
            (true, _) | (false, false) => return false,
            (false, true) if took <= ABANDONED_AFTER / 2 => self.odds *= QUICK_CONTROL / LOST_CONTROL,
            (false, true) => self.odds /= LOST_CONTROL,
        }
        drawn.is_probe && self.odds >= ODDS_OF_A_HANG
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_that_hang_leave_the_new_revision() {
        let (mut stall, start) = (Stall::default(), Instant::now());
        let late = start + STALL_AFTER;
        for _ in 0..STALL_REQUESTS {
            assert!(!stall.affects(1, late));
            stall.begin(1, start);
        }
        assert_eq!([stall.affects(1, start), stall.affects(1, late), stall.affects(2, late)], [false, true, false]);
        (10..30).for_each(|path| stall.begin(path, start));
        assert!(stall.affects(2, late), "every path hangs");
        stall.end(STALL_AFTER);
        (0..STALL_REQUESTS).for_each(|_| stall.begin(1, start));
        assert_eq!([stall.affects(1, late), stall.affects(1, late + STALL_AFTER)], [false, true], "it is known to be slow");
    }

    #[test]
    fn no_kind_of_request_is_expected_to_raise_the_odds() {
        for (is_answered, millis) in [(true, 1), (true, 900), (true, 9_000), (false, 1), (false, 9_000)] {
            let odds = |is_probe| {
                let mut stall = Stall::default();
                let drawn = stall.draw(is_probe);
                stall.settle(drawn, is_answered, Duration::from_millis(millis));
                if is_probe && is_answered { 0.0 } else { stall.odds }
            };
            let chance = 1.0 / PROBE_ONE_IN as f64;
            assert!(chance * odds(true) + (1.0 - chance) * odds(false) < 1.000_001, "{is_answered} after {millis} ms");
        }
    }
}
