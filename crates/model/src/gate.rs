//! The gate of a release: what gateways count, and whether that condemns the new revision. Pure.
//!
//! A failure is *confirmed* if the old revision answered the same request. Other requests, like a `POST`, cannot be
//! sent twice. Too many failures of those make the release *suspect*: the gateway then uses the old revision, and its
//! next answers show whether it fails too. While all failures are of one path, only that path is suspect.
//!
//! An old revision with `reuse.keepRunning` cannot be asked. Its track record from before the switch takes its place.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{id::Name, limits::TALLY_MAX, rollout::Gate};

/// Failures without a success that condemn a revision, however few requests there are.
pub const FAILURES_IN_A_ROW: u32 = 3;

/// Crashes of a program with `reuse.keepRunning` that show a defect. A single crash may have had a rare cause.
pub const CRASH_LOOP: u32 = 3;

/// The chance of such a row at the tolerated share, at most.
const ROW_CHANCE_MAX: f64 = 0.001;

/// Answers of the old revision that decide a suspicion, as a multiple of `gate.requests`: enough to show an outage that
/// fails a third of them.
const CONTROL_FACTOR: u32 = 3;

/// Answers, and how many of them were failures.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Tally {
    /// All answers.
    pub answered: u32,
    /// The failures among them.
    pub failed: u32,
}

/// What one gateway has seen of one component during a release, or the sum over gateways.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Evidence {
    /// What follows from the counts.
    pub verdict: Verdict,
    /// Recent answers of the new revision.
    pub new: Tally,
    /// Failures among them that the old revision does not excuse.
    pub confirmed: u32,
    /// Confirmed timeouts since the last success.
    pub hung: u32,
    /// The new revision has stopped answering. No stage ends until that is decided.
    pub is_stalled: bool,
    /// One path has failed or hung, and too few have asked for it since to tell a bad revision from a bad client.
    pub is_untested: bool,
    /// Lately the new revision has had no room for a write, or for a read that the old one then answered.
    pub is_overloaded: bool,
    /// That has gone on for long, and for more requests than the gate tolerates.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stays_overloaded: bool,
    /// Recent answers of the old revision, also from before the release.
    pub old: Tally,
    /// Answers of the old revision since the release began or became suspect.
    pub control: Tally,
    /// Failures that are not counted, because the old revision failed too.
    pub shared: u32,
    /// Failures that are not counted, because the old revision had failed such requests before the switch. Unlike `shared`, they show no
    /// outage, and so excuse no other failure.
    #[serde(skip_serializing_if = "is_zero")]
    pub inherited: u32,
    /// Recent crashes of the new revision, if it has `reuse.keepRunning`.
    #[serde(skip_serializing_if = "is_zero")]
    pub crashes: u32,
    /// The same of the old revision, before the switch.
    #[serde(skip_serializing_if = "is_zero")]
    pub old_crashes: u32,
    /// All counted answers of the new revision.
    pub new_total: Tally,
    /// All answers of the old revision during the release.
    pub old_total: Tally,
    /// Requests that the new revision has not answered yet.
    pub outstanding: u32,
    /// The last counted failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<FailedRequest>,
    /// What condemns the new revision without any request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fault: Option<String>,
    /// Recent responses of the new revision and its policies, with the refusals as `failed`. They decide nothing.
    pub refused: Tally,
    /// The same of the old revision.
    pub old_refused: Tally,
    /// The part of `new` that cannot be sent twice. Many reads must not hide that every write fails.
    #[serde(skip)]
    writes: Tally,
    /// Whether the last unconfirmed failure was of a safe request. Only requests of that kind decide a suspicion.
    #[serde(skip)]
    is_suspect_safe: bool,
    /// Answers of the old revision that confirm the suspicion.
    #[serde(skip)]
    decisive: u32,
    #[serde(skip)]
    failed_paths: FailedPaths,
}

/// Where the new revision has failed. A path is a hash, which includes the method.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum FailedPaths {
    #[default]
    None,
    One(u64),
    Several,
}

/// Whether a release may go on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Verdict {
    /// Nothing speaks against it.
    #[default]
    Passing,
    /// It fails too often, and the old revision has not shown yet that it does better.
    Suspect,
    /// It is worse than the old revision.
    Bad,
}

/// A request that the new revision failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FailedRequest {
    /// Its id, by which its log lines are found.
    pub id: String,
    /// `GET /orders`, without the query.
    pub request: String,
    /// `500`, or an error code with its title.
    pub result: String,
}

/// The result of one request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// The new revision answered.
    New {
        /// Whether it changes nothing, like a `GET`.
        is_safe: bool,
    },
    /// The new revision failed. The old one answered the same request, or has no counterpart that could fail.
    Confirmed {
        /// The request.
        failure: FailedRequest,
        /// Whether it was a timeout.
        has_hung: bool,
    },
    /// The new revision failed a request that the old one did not get.
    Unconfirmed {
        /// The request.
        failure: FailedRequest,
        /// Whether it changes nothing, like a `GET`.
        is_safe: bool,
        /// Its head was counted as a success, and then its body broke off.
        was_counted: bool,
    },
    /// Both revisions failed the same request. The failure of the old one is an answer of its own.
    Shared,
    /// The new revision failed a request, and fails its path no more often than the old revision did before the switch.
    Inherited,
    /// The old revision answered or failed.
    Old {
        /// Whether it failed.
        failed: bool,
        /// Whether it changes nothing, like a `GET`.
        is_safe: bool,
    },
}

/// Whether `status` turns a client away. That may be the purpose of a release, so it is no failure.
pub fn is_refusal(status: u16) -> bool {
    matches!(status, 401 | 403 | 404 | 429)
}

fn is_zero(count: &u32) -> bool {
    *count == 0
}

impl Tally {
    /// Whether nine in ten have failed, of more than a few.
    pub fn is_nearly_all(self) -> bool {
        self.failed >= FAILURES_IN_A_ROW && u64::from(self.failed) * 10 >= u64::from(self.answered) * 9
    }

    /// With one more answer; halved at [`TALLY_MAX`].
    #[must_use]
    pub fn with(self, failed: bool) -> Self {
        let Self { answered, failed } = self.plus(Self { answered: 1, failed: u32::from(failed) });
        if answered > TALLY_MAX { Self { answered: answered / 2, failed: failed / 2 } } else { Self { answered, failed } }
    }

    /// The sum of both.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self { answered: self.answered.saturating_add(other.answered), failed: self.failed.saturating_add(other.failed) }
    }

    /// Whether no answer was a success.
    pub fn has_no_success(self) -> bool {
        self.failed >= self.answered
    }

    /// Whether it has more failures than chance explains: three standard deviations above the tolerated share, or a row
    /// of failures from the first answer on.
    pub fn exceeds(self, gate: &Gate, old: Self) -> bool {
        let old_share = f64::from(old.failed) / f64::from(old.answered.max(1));
        let tolerated = (f64::from(gate.errors.0) / 100.0).max(f64::from(gate.factor) * old_share);
        let expected = tolerated * f64::from(self.answered);
        let is_above = self.answered >= gate.requests && f64::from(self.failed) > expected + 3.0 * expected.sqrt() + 1.0;
        let is_row = self.has_no_success() && self.answered >= FAILURES_IN_A_ROW;
        is_above || is_row && tolerated.powf(f64::from(self.answered)) <= ROW_CHANCE_MAX
    }
}

impl Evidence {
    /// At the start of a release, with the recent answers of the old revision.
    pub fn new(old: Tally) -> Self {
        Self { old, ..Self::default() }
    }

    /// Counts the `answer` to a request for `path` at a gateway. `Bad` is final.
    pub fn record(&mut self, gate: &Gate, path: u64, answer: Answer) {
        let is_only_path = [FailedPaths::None, FailedPaths::One(path)].contains(&self.failed_paths);
        let failed_paths = match answer {
            Answer::Unconfirmed { .. } if is_only_path => FailedPaths::One(path),
            Answer::Unconfirmed { .. } | Answer::Confirmed { .. } => FailedPaths::Several,
            Answer::New { .. } | Answer::Shared | Answer::Inherited | Answer::Old { .. } => self.failed_paths,
        };
        match answer {
            Answer::New { is_safe } => {
                (self.hung, self.writes) = (0, if is_safe { self.writes } else { self.writes.with(false) });
                self.count_new(Tally { answered: 1, failed: 0 });
            }
            Answer::Confirmed { failure, has_hung } => {
                (self.confirmed, self.hung, self.failure) = (self.confirmed + 1, self.hung + u32::from(has_hung), Some(failure));
                self.count_new(Tally { answered: 1, failed: 1 });
            }
            Answer::Unconfirmed { failure, is_safe, was_counted } => {
                (self.is_suspect_safe, self.failure) = (is_safe, Some(failure));
                self.writes = if is_safe || was_counted { self.writes } else { self.writes.with(true) };
                self.count_new(Tally { answered: u32::from(!was_counted || self.new.has_no_success()), failed: 1 });
            }
            Answer::Shared => self.shared = self.shared.saturating_add(1),
            Answer::Inherited => self.inherited = self.inherited.saturating_add(1),
            Answer::Old { failed, is_safe } => self.count_old(path, failed, is_safe),
        }
        // Beside a suspect path, others have their tolerance.
        if self.suspect_path().is_none() || self.failed_row(gate).is_some() || self.new.exceeds(gate, self.old) {
            self.failed_paths = failed_paths;
        }
        self.advance_verdict(gate);
        self.is_untested = self.suspect_path().is_some() && self.control.answered == 0;
    }

    /// The only path that has to leave the new revision.
    pub fn suspect_path(&self) -> Option<u64> {
        match (self.verdict, self.failed_paths) {
            (Verdict::Suspect, FailedPaths::One(path)) => Some(path),
            _ => None,
        }
    }

    /// The new revision gets a request for `path`. If the suspect path cannot leave it alone, as with a call over a link, all must.
    pub fn begin(&mut self, path: u64) {
        self.outstanding += 1;
        if self.suspect_path() == Some(path) {
            (self.failed_paths, self.is_untested) = (FailedPaths::Several, false);
        }
    }

    /// Whether the new revision refuses nearly everybody, and the old one is not known to refuse most.
    pub fn refuses_everybody(&self) -> bool {
        self.refused.is_nearly_all() && self.old_refused.failed <= self.old_refused.answered / 2
    }

    fn count_new(&mut self, more: Tally) {
        self.new_total = self.new_total.plus(more);
        self.new = self.new.plus(more);
        if self.new.answered > TALLY_MAX {
            self.new = Tally { answered: self.new.answered / 2, failed: self.new.failed / 2 };
            self.confirmed /= 2;
        }
    }

    fn count_old(&mut self, path: u64, failed: bool, is_safe: bool) {
        self.old_total = self.old_total.plus(Tally { answered: 1, failed: u32::from(failed) });
        if self.verdict == Verdict::Passing {
            self.old = self.old.with(failed);
        }
        if self.verdict == Verdict::Passing || self.suspect_path().map_or(is_safe == self.is_suspect_safe, |suspect| suspect == path) {
            self.control = self.control.with(failed);
        }
    }

    fn failed_row(&self, gate: &Gate) -> Option<Tally> {
        [self.writes, self.new].into_iter().find(|tally| tally.has_no_success() && tally.exceeds(gate, self.old))
    }

    fn advance_verdict(&mut self, gate: &Gate) {
        let row = self.failed_row(gate);
        match self.verdict {
            _ if self.is_confirmed_bad(gate) => self.verdict = Verdict::Bad,
            Verdict::Passing if row.is_some() || self.new.exceeds(gate, self.old) => {
                let decisive = row.map_or(u32::MAX, |row| row.answered).min(CONTROL_FACTOR * gate.requests);
                (self.verdict, self.control, self.decisive) = (Verdict::Suspect, Tally::default(), decisive);
            }
            Verdict::Suspect if self.control.exceeds(gate, self.old) => self.excuse(),
            Verdict::Suspect if self.control.answered >= self.decisive => self.verdict = Verdict::Bad,
            Verdict::Passing | Verdict::Suspect | Verdict::Bad => {}
        }
    }

    /// The old revision fails the gate too. Its present share is the measure from now on.
    fn excuse(&mut self) {
        let excused = std::mem::take(&mut self.new).failed;
        self.shared = self.shared.saturating_add(excused);
        let Tally { answered, failed } = self.new_total;
        self.new_total = Tally { answered: answered.saturating_sub(excused), failed: failed.saturating_sub(excused) };
        (self.verdict, self.confirmed, self.hung, self.failure) = (Verdict::Passing, 0, 0, None);
        (self.old, self.writes, self.failed_paths) = (self.control, Tally::default(), FailedPaths::None);
    }

    /// Timeouts take long, so a short row of them is enough, and one without any success.
    fn is_confirmed_bad(&self, gate: &Gate) -> bool {
        let hung_max = if self.new.has_no_success() { 1 } else { FAILURES_IN_A_ROW };
        Tally { failed: self.confirmed, ..self.new }.exceeds(gate, self.old)
            || (self.hung >= hung_max || self.fault.is_some()) && gate.errors.0 < 100
    }

    /// A first crash prolongs the stage, so that further crashes can show.
    fn judge_crashes(&mut self) {
        match self.crashes {
            _ if self.old_crashes >= CRASH_LOOP => {}
            0 => {}
            1..CRASH_LOOP => self.is_stalled = true,
            crashes => self.fault = self.fault.take().or(Some(format!("crashed {crashes} times, and lost its memory each time"))),
        }
    }

    fn add(&mut self, other: &Self) {
        self.inherited = self.inherited.saturating_add(other.inherited);
        self.crashes = self.crashes.saturating_add(other.crashes);
        self.old_crashes = self.old_crashes.saturating_add(other.old_crashes);
        self.new = self.new.plus(other.new);
        self.old = self.old.plus(other.old);
        self.control = self.control.plus(other.control);
        self.new_total = self.new_total.plus(other.new_total);
        self.old_total = self.old_total.plus(other.old_total);
        self.confirmed = self.confirmed.saturating_add(other.confirmed);
        self.shared = self.shared.saturating_add(other.shared);
        self.outstanding = self.outstanding.saturating_add(other.outstanding);
        self.hung = self.hung.saturating_add(other.hung);
        self.refused = self.refused.plus(other.refused);
        self.old_refused = self.old_refused.plus(other.old_refused);
        self.fault = self.fault.take().or_else(|| other.fault.clone());
        self.is_stalled |= other.is_stalled;
        self.is_untested |= other.is_untested;
        self.is_overloaded |= other.is_overloaded;
        self.stays_overloaded |= other.stays_overloaded;
        self.failure = self.failure.take().or_else(|| other.failure.clone());
    }
}

/// The evidence of each component, from that of all gateways. A verdict that rests on a few answers counts only if the
/// others have no better evidence, and a suspicion only if the old revision has failed nowhere.
pub fn combine(gate: &Gate, gateways: &[(&Name, &Evidence)]) -> BTreeMap<Name, Evidence> {
    let mut sums: BTreeMap<Name, Evidence> = BTreeMap::new();
    for (component, evidence) in gateways {
        sums.entry((*component).clone()).or_default().add(evidence);
    }
    let fails_too = |control: Tally| control.failed > 0 && control.has_no_success();
    let is_excused = sums.values().any(|sum| sum.shared > 0 || fails_too(sum.control) || sum.control.exceeds(gate, sum.old));
    for (name, sum) in &mut sums {
        sum.judge_crashes();
        let exceeds = sum.new.exceeds(gate, sum.old);
        let counts = |one: &Evidence| exceeds || one.new.answered >= gate.requests || sum.new.answered < gate.requests;
        let local = gateways.iter().filter(|(component, one)| *component == name && counts(one)).map(|(_, one)| one.verdict).max();
        let mut suspects = gateways.iter().filter(|(component, one)| *component == name && one.verdict != Verdict::Passing);
        sum.is_untested &= suspects.all(|(_, one)| one.is_untested && !sum.new.has_no_success());
        sum.verdict = match local.unwrap_or_default() {
            _ if sum.is_confirmed_bad(gate) => Verdict::Bad,
            Verdict::Bad => Verdict::Bad,
            local if (exceeds || local == Verdict::Suspect) && !is_excused => Verdict::Suspect,
            _ => Verdict::Passing,
        };
    }
    sums
}

#[cfg(test)]
mod tests;
