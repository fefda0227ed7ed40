//! Keeps a member that has lost acknowledged entries from voting. Pure.
//!
//! Such a member cannot see the loss in its own directory, which may be a complete older copy. All members therefore share a record of
//! what each member has acknowledged, and a member compares its log with that record before its first vote.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use crate::{
    group::Timing,
    limits::{RECORD_EXCHANGE_MS, RECORD_WAIT_MS},
    log::LogId,
};

/// The last committed entry that each member is known to have flushed. An intact log never ends before that entry, because only
/// uncommitted entries are ever truncated.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Acknowledgments(BTreeMap<u64, LogId>);

impl Acknowledgments {
    pub fn of(&self, member: u64) -> Option<LogId> {
        self.0.get(&member).copied()
    }
}

/// What two members exchange. Fields never change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogReport {
    pub(crate) record: Acknowledgments,
    /// The last entry of the sender, which may be uncommitted.
    pub(crate) last: Option<LogId>,
}

/// Why a member must never take part in its group again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LogFault {
    #[error("is older than what it had acknowledged: it lacks entry {acknowledged}")]
    Outdated { acknowledged: u64 },
    #[error("has diverged from the log of the leader, which lacks the committed entry {committed}")]
    Diverged { committed: u64 },
    #[error("has diverged from the log of the leader: term {term} had another leader")]
    SecondLeader { term: u64 },
}

/// Times are running times of the failure detector.
#[derive(Debug)]
pub(crate) struct LogGuard {
    own: u64,
    record: Acknowledgments,
    /// The other members.
    peers: BTreeMap<u64, Exchange>,
    first_contact_at: Option<Duration>,
    /// The end of the longest reported log, and the time of that report. A crash may have kept its entries out of the record.
    longest: Option<(LogId, Duration)>,
    /// How long that log has precedence. Its member may be unable to win.
    precedence: Duration,
    /// The log has been up to date at some time since the start.
    is_verified: bool,
}

/// The exchange of records with one member.
#[derive(Debug, Default)]
struct Exchange {
    /// This member's log has been compared with the other member's record.
    is_compared: bool,
    delivered: Option<Acknowledgments>,
    is_running: bool,
    /// An exchange has succeeded or failed since the start.
    has_ended: bool,
    next_at: Duration,
}

pub(crate) enum ExchangeOutcome {
    Delivered(Acknowledgments),
    Failed,
}

impl LogGuard {
    pub(crate) fn new(own: u64, timing: Timing, record: Acknowledgments) -> Self {
        let precedence = Duration::from_millis(RECORD_WAIT_MS) + 3 * timing.election_max();
        Self { own, record, peers: BTreeMap::new(), first_contact_at: None, longest: None, precedence, is_verified: false }
    }

    pub(crate) fn record(&self) -> &Acknowledgments {
        &self.record
    }

    pub(crate) fn set_members(&mut self, members: &BTreeSet<u64>) {
        self.record.0.retain(|id, _| *id == self.own || members.contains(id));
        self.peers.retain(|id, _| members.contains(id));
        for id in members.iter().filter(|id| **id != self.own) {
            self.peers.entry(*id).or_default();
        }
    }

    /// The flushed log of `member` matches the leader's log up to `matched`, and the leader has committed `committed`.
    pub(crate) fn acknowledge(&mut self, member: u64, matched: Option<LogId>, committed: Option<LogId>) {
        let Some(entry) = matched.min(committed) else { return };
        self.is_verified |= member == self.own && matched >= committed;
        self.raise(member, entry);
    }

    fn raise(&mut self, member: u64, entry: LogId) {
        if member == self.own || self.peers.contains_key(&member) {
            let known = self.record.0.entry(member).or_insert(entry);
            *known = entry.max(*known);
        }
    }

    /// Adds the `report` of the member `from`, after [`check_log_end`] has accepted it.
    pub(crate) fn merge(&mut self, from: u64, report: &LogReport, now: Duration) {
        if report.last > self.longest.map(|(last, _)| last) {
            self.longest = report.last.map(|last| (last, now));
        }
        report.record.0.iter().for_each(|(member, entry)| self.raise(*member, *entry));
        self.note_contact(now);
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.is_compared = true;
        }
    }

    /// Another member is reachable, so an election may be possible from now on.
    pub(crate) fn note_contact(&mut self, now: Duration) {
        self.first_contact_at.get_or_insert(now);
    }

    /// Whether this member may vote for a candidate whose log ends at `candidate_last`. The candidate can be this member.
    pub(crate) fn may_vote_for(&self, candidate_last: Option<LogId>, now: Duration) -> bool {
        let has_asked_all = self.peers.values().all(|peer| peer.is_compared);
        let has_waited = self.first_contact_at.is_some_and(|at| now >= at + Duration::from_millis(RECORD_WAIT_MS));
        let awaits_longer = self.longest.is_some_and(|(last, at)| candidate_last < Some(last) && now < at + self.precedence);
        // A voter has had entries before its promotion. A member that knows no other member has lost them, and cannot ask.
        let is_checked = self.is_verified || !self.peers.is_empty() && (has_asked_all || has_waited) && !awaits_longer;
        is_checked && candidate_last >= self.record.0.values().max().copied()
    }

    /// Whether the first exchanges go on. The loss of a member during them would delay an election by [`RECORD_WAIT_MS`].
    pub(crate) fn is_comparing(&self) -> bool {
        !self.is_verified && self.peers.values().any(|peer| !peer.is_compared && !peer.has_ended)
    }

    /// The members that need the record now. Each exchange must end with [`Self::finish_exchange`].
    pub(crate) fn start_exchanges(&mut self, now: Duration) -> Vec<u64> {
        let mut due = Vec::new();
        for (id, peer) in &mut self.peers {
            if !peer.is_running && now >= peer.next_at && peer.delivered.as_ref() != Some(&self.record) {
                peer.is_running = true;
                peer.next_at = now + Duration::from_millis(RECORD_EXCHANGE_MS);
                due.push(*id);
            }
        }
        due
    }

    pub(crate) fn finish_exchange(&mut self, id: u64, outcome: ExchangeOutcome) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        (peer.is_running, peer.has_ended) = (false, true);
        match outcome {
            ExchangeOutcome::Delivered(record) => peer.delivered = Some(record),
            ExchangeOutcome::Failed => {}
        }
    }

    /// Exchanges the record again although it is unchanged, because some member may have missed that it is outdated.
    pub(crate) fn repeat_exchanges(&mut self) {
        self.peers.values_mut().for_each(|peer| peer.delivered = None);
    }
}

/// Checks a log that ends at `last`. Read `last` after `acknowledged`, because both grow.
pub(crate) fn check_log_end(last: Option<LogId>, acknowledged: Option<LogId>) -> Result<(), LogFault> {
    acknowledged.filter(|entry| last < Some(*entry)).map_or(Ok(()), |entry| Err(LogFault::Outdated { acknowledged: entry.index }))
}

/// Whether one log can contain both entries: terms never fall along a log.
pub(crate) fn fit_one_log(one: LogId, other: LogId) -> bool {
    one.term == other.term || one.term.cmp(&other.term) == one.index.cmp(&other.index)
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Duration = Duration::ZERO;
    const LATER: Duration = Duration::from_secs(60);

    fn at(term: u64, index: u64) -> Option<LogId> {
        Some(LogId { term, index })
    }

    /// Member 1 of three, after its start.
    fn guard() -> LogGuard {
        let mut guard = LogGuard::new(1, crate::Profile::Lan.timing(), Acknowledgments::default());
        guard.set_members(&[1, 2, 3].into());
        guard
    }

    #[test]
    fn only_a_log_that_ends_before_its_acknowledgment_is_outdated() {
        for (last, is_intact) in [(None, false), (at(2, 8), false), (at(1, 20), false), (at(2, 9), true), (at(3, 10), true)] {
            assert_eq!(check_log_end(last, at(2, 9)).is_ok(), is_intact, "{last:?}");
            assert_eq!(check_log_end(last, None), Ok(()));
        }
    }

    #[test]
    fn entries_of_one_log_have_ascending_terms() {
        for (term, index, fits) in [(2, 1, true), (1, 8, true), (3, 10, true), (3, 9, false), (3, 8, false), (1, 9, false), (1, 10, false)]
        {
            assert_eq!(fit_one_log(LogId { term: 2, index: 9 }, LogId { term, index }), fits, "{term} {index}");
        }
    }

    #[test]
    fn records_only_committed_entries_of_members() {
        let mut guard = guard();
        for (member, matched) in [(2, 12), (3, 5), (3, 4), (7, 9)] {
            guard.acknowledge(member, at(2, matched), at(2, 9));
        }
        assert_eq!([2, 3, 7].map(|id| guard.record().of(id)), [at(2, 9), at(2, 5), None]);
    }

    #[test]
    fn votes_once_every_reachable_member_has_answered() {
        let mut guard = guard();
        assert!(!guard.may_vote_for(at(2, 9), LATER), "time without any contact does not count");
        guard.merge(2, &LogReport { record: Acknowledgments([(3, LogId { term: 2, index: 9 })].into()), last: None }, LATER);
        assert!(!guard.may_vote_for(at(2, 9), LATER));
        assert!(guard.may_vote_for(at(2, 9), 2 * LATER), "member 3 is down");
        guard.merge(3, &LogReport { record: Acknowledgments::default(), last: None }, LATER);
        assert!(guard.may_vote_for(at(2, 9), LATER));
        assert!(!guard.may_vote_for(at(2, 8), LATER), "the candidate lacks a committed entry");
    }

    #[test]
    fn comparison_lasts_until_each_member_has_answered_or_failed() {
        let mut guard = guard();
        guard.merge(2, &LogReport { record: Acknowledgments::default(), last: None }, START);
        assert!(guard.is_comparing());
        guard.finish_exchange(3, ExchangeOutcome::Failed);
        assert!(!guard.is_comparing() && !guard.may_vote_for(at(2, 9), START));
    }

    #[test]
    fn longest_log_has_precedence_for_a_limited_time() {
        let mut guard = guard();
        for (from, index) in [(2, 9), (3, 5)] {
            guard.merge(from, &LogReport { record: Acknowledgments::default(), last: at(2, index) }, START);
        }
        assert!(guard.may_vote_for(at(2, 9), START) && !guard.may_vote_for(at(2, 5), START));
        assert!(guard.may_vote_for(at(2, 5), LATER));
    }

    #[test]
    fn member_without_a_log_votes_only_after_it_has_caught_up() {
        let mut guard = LogGuard::new(1, crate::Profile::Lan.timing(), Acknowledgments::default());
        guard.note_contact(START);
        assert!(!guard.may_vote_for(at(2, 9), LATER));
        guard.acknowledge(1, at(2, 9), at(2, 9));
        assert!(guard.may_vote_for(at(2, 9), START));
    }

    #[test]
    fn idle_group_exchanges_nothing() {
        let mut guard = guard();
        assert_eq!(guard.start_exchanges(START), [2, 3]);
        guard.finish_exchange(2, ExchangeOutcome::Delivered(guard.record().clone()));
        guard.finish_exchange(3, ExchangeOutcome::Failed);
        assert!(guard.start_exchanges(START).is_empty());
        assert_eq!(guard.start_exchanges(LATER), [3]);
        guard.acknowledge(1, at(1, 1), at(1, 1));
        assert_eq!(guard.start_exchanges(2 * LATER), [2]);
    }
}
