//! What a member knows about its group beyond openraft's state. Its senders, its message handler and its timer share it.

use std::time::Duration;

use antidote::{Mutex, MutexGuard};
use openraft::{AsyncRuntime, Instant, RaftMetrics, ServerState};

use crate::{
    failure_detector::FailureDetector,
    group::Timing,
    log::{LogId, Vote},
    log_guard::{Acknowledgments, LogGuard},
    raft::{RaftStoredMembership, Types, from_raft_log_id, from_raft_vote},
};

pub(crate) struct Observations<R: AsyncRuntime> {
    started: R::Instant,
    detector: Mutex<FailureDetector>,
    guard: Mutex<LogGuard>,
    quorum_contact: Mutex<Option<R::Instant>>,
    /// The vote of the newest known leader. openraft forgets at a restart that this member was that leader.
    leader_vote: Mutex<Option<Vote>>,
}

impl<R: AsyncRuntime> Observations<R> {
    pub(crate) fn new(own: u64, timing: Timing, record: Acknowledgments, stored_vote: Option<Vote>) -> Self {
        Self {
            started: R::Instant::now(),
            detector: Mutex::new(FailureDetector::new(own, timing)),
            guard: Mutex::new(LogGuard::new(own, timing, record)),
            quorum_contact: Mutex::default(),
            leader_vote: Mutex::new(stored_vote.filter(|vote| vote.committed)),
        }
    }

    /// The detector at the current time.
    pub(crate) fn detector(&self) -> MutexGuard<'_, FailureDetector> {
        let mut detector = self.detector.lock();
        detector.set_time(self.started.elapsed());
        detector
    }

    pub(crate) fn guard(&self) -> MutexGuard<'_, LogGuard> {
        self.guard.lock()
    }

    pub(crate) fn running_time(&self) -> Duration {
        self.detector().running_time()
    }

    pub(crate) fn response_timeout(&self) -> Duration {
        self.detector().response_timeout()
    }

    pub(crate) fn may_vote_for(&self, candidate_last: Option<LogId>) -> bool {
        let now = self.running_time();
        self.guard().may_vote_for(candidate_last, now)
    }

    pub(crate) fn leader_vote(&self) -> Option<Vote> {
        *self.leader_vote.lock()
    }

    /// The time since a leader's last message or, if that is shorter, since a majority responded to this member.
    pub(crate) fn quorum_silence(&self) -> Option<Duration> {
        self.quorum_contact.lock().map(|at| at.elapsed())
    }

    pub(crate) fn record_quorum_contact(&self, at: R::Instant) {
        let mut contact = self.quorum_contact.lock();
        *contact = Some(at).max(*contact);
    }

    pub(crate) fn set_membership(&self, stored: &RaftStoredMembership) {
        let membership = stored.membership();
        self.detector().set_voters(membership.get_joint_config().iter().map(|voters| voters.iter().copied().collect()).collect());
        self.guard().set_members(&membership.nodes().map(|(id, _)| *id).collect());
    }

    pub(crate) fn observe(&self, metrics: &RaftMetrics<Types<R>>) {
        if metrics.vote.committed {
            *self.leader_vote.lock() = Some(from_raft_vote(&metrics.vote));
        }
        if metrics.state != ServerState::Leader {
            return;
        }
        if let Some(acknowledged_at) = &metrics.last_quorum_acked {
            self.record_quorum_contact(**acknowledged_at);
        }
        let committed = metrics.local_committed.as_ref().map(from_raft_log_id);
        let mut guard = self.guard();
        for (member, matched) in metrics.replication.iter().flatten() {
            guard.acknowledge(*member, matched.as_ref().map(from_raft_log_id), committed);
        }
    }
}
