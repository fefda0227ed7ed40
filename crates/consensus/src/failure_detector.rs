//! Decides when a member regards its leader, or a leader its majority, as lost. Pure.
//!
//! Silence is measured in running time, which leaves out most of this member's own stalls: the missing message may have been waiting in
//! a socket. Timeouts are also longer for a while after any stall. Only availability depends on these decisions, never correctness.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    group::Timing,
    limits::{PROCESS_STALL_MS, STALL_MEMORY_MS},
};

#[derive(Debug)]
pub(crate) struct FailureDetector {
    own: u64,
    timing: Timing,
    /// Real time since the start of this member.
    now: Duration,
    /// The real time of the last tick.
    ticked_at: Duration,
    /// The running time of the last tick. The times below are running times too.
    running_at_tick: Duration,
    stalled_at: Option<Duration>,
    /// The leader, or the candidate that has this member's vote.
    supported: Option<u64>,
    /// The last message of the supported member. A restarted member may have had a leader until its start.
    heard_at: Duration,
    /// The election timeout runs from this time.
    timeout_from: Duration,
    campaign: Campaign,
    /// The last response of each member to this member's requests as a candidate or leader.
    responses: BTreeMap<u64, Duration>,
    /// One set of voters, or two during a membership change.
    voter_sets: Vec<Vec<u64>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Campaign {
    None,
    Running,
    /// A rival goes first, for one election timeout.
    Yielded,
}

impl FailureDetector {
    pub(crate) fn new(own: u64, timing: Timing) -> Self {
        Self {
            own,
            timing,
            now: Duration::ZERO,
            ticked_at: Duration::ZERO,
            running_at_tick: Duration::ZERO,
            stalled_at: None,
            supported: None,
            heard_at: Duration::ZERO,
            timeout_from: timing.election_max(),
            campaign: Campaign::None,
            responses: BTreeMap::new(),
            voter_sets: Vec::new(),
        }
    }

    pub(crate) fn set_time(&mut self, now: Duration) {
        self.now = now;
    }

    pub(crate) fn set_voters(&mut self, voter_sets: Vec<Vec<u64>>) {
        self.voter_sets = voter_sets;
    }

    /// Call once per heartbeat interval. A late tick shows that this member has stalled.
    pub(crate) fn tick(&mut self) {
        self.observe_delay(self.now.saturating_sub(self.ticked_at));
        self.resume_ticks();
    }

    /// The first tick after a deliberate pause.
    pub(crate) fn resume_ticks(&mut self) {
        self.running_at_tick = self.running_time();
        self.ticked_at = self.now;
    }

    pub(crate) fn running_time(&self) -> Duration {
        self.running_at_tick + self.now.saturating_sub(self.ticked_at).min(self.usual_delay_max())
    }

    /// The total time that running time has left out.
    pub(crate) fn stalled_time(&self) -> Duration {
        self.now.saturating_sub(self.running_time())
    }

    /// Records the duration of something that takes at most one heartbeat interval on healthy machines.
    pub(crate) fn observe_delay(&mut self, delay: Duration) {
        if delay > self.usual_delay_max() {
            self.stalled_at = Some(self.running_time());
        }
    }

    fn usual_delay_max(&self) -> Duration {
        2 * self.timing.heartbeat()
    }

    fn age(&self, at: Duration) -> Duration {
        self.running_time().saturating_sub(at)
    }

    pub(crate) fn has_recent_stall(&self) -> bool {
        self.stalled_at.is_some_and(|at| self.age(at) < Duration::from_millis(STALL_MEMORY_MS))
    }

    fn stall_allowance(&self) -> Duration {
        Duration::from_millis(if self.has_recent_stall() { PROCESS_STALL_MS } else { 0 })
    }

    /// The real time after which a member without a response counts as unresponsive.
    pub(crate) fn response_timeout(&self) -> Duration {
        let usual = 2 * self.timing.election_max();
        if self.has_recent_stall() { usual.max(self.timing.late_response_max()) } else { usual }
    }

    /// A message of the leader `id` has arrived, or this member has voted for `id`.
    pub(crate) fn support(&mut self, id: u64) {
        if self.supported.replace(id) == Some(id) {
            self.observe_delay(self.age(self.heard_at));
        }
        self.heard_at = self.running_time();
        self.stop_campaign();
    }

    /// Whether this member refuses candidates. That includes a candidate with the leader's ID, which may be a clone.
    pub(crate) fn supports_leader(&self) -> bool {
        self.age(self.heard_at) < self.timing.election_max() + self.stall_allowance()
    }

    /// The group has a leader. The next campaign starts only after the other members have stopped supporting that leader.
    pub(crate) fn stop_campaign(&mut self) {
        self.timeout_from = self.running_time() + self.timing.election_max();
        self.campaign = Campaign::None;
    }

    /// Zero if a campaign is due. `election_timeout` is random.
    pub(crate) fn time_until_campaign(&self, election_timeout: Duration) -> Duration {
        (self.timeout_from + election_timeout + self.stall_allowance()).saturating_sub(self.running_time())
    }

    /// This member requests pre-votes or votes.
    pub(crate) fn start_campaign(&mut self) {
        self.timeout_from = self.running_time();
        self.campaign = Campaign::Running;
    }

    pub(crate) fn has_yielded(&self) -> bool {
        self.campaign == Campaign::Yielded
    }

    /// This member has granted a pre-vote to `rival`. With slow round trips both would become candidates and split the vote, so only one
    /// continues. A member yields once per campaign, because the rival may be unable to win.
    pub(crate) fn yield_to(&mut self, rival: u64) {
        if self.campaign == Campaign::None || self.campaign == Campaign::Running && rival < self.own {
            self.timeout_from = self.timeout_from.max(self.running_time());
            self.campaign = Campaign::Yielded;
        }
    }

    pub(crate) fn record_response(&mut self, id: u64) {
        let now = self.running_time();
        let limit = self.majority_silence_max();
        self.responses.retain(|_, at| now.saturating_sub(*at) <= limit);
        self.responses.insert(id, now);
    }

    fn majority_silence_max(&self) -> Duration {
        2 * self.timing.election_max() + self.stall_allowance()
    }

    /// Whether a majority has recently responded to this member.
    pub(crate) fn has_majority(&self) -> bool {
        let responds = |id: u64| id == self.own || self.responses.get(&id).is_some_and(|at| self.age(*at) <= self.majority_silence_max());
        self.voter_sets.iter().all(|voters| voters.iter().filter(|id| responds(**id)).count() > voters.len() / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Profile;

    const TIMEOUT: Duration = Duration::from_millis(300);

    /// Member 2, which has just heard from its leader 3.
    fn follower() -> FailureDetector {
        let mut detector = FailureDetector::new(2, Profile::Lan.timing());
        detector.support(3);
        detector
    }

    impl FailureDetector {
        fn stall(&mut self, ms: u64) {
            self.set_time(self.now + Duration::from_millis(ms));
            self.tick();
        }

        fn run(&mut self, ms: u64) {
            (0..ms / 100).for_each(|_| self.stall(100));
        }

        fn wait_ms(&self) -> u128 {
            self.time_until_campaign(TIMEOUT).as_millis()
        }
    }

    #[test]
    fn own_stall_is_no_silence_of_the_leader() {
        let mut detector = follower();
        detector.stall(60_000);
        assert!(detector.supports_leader());
        assert_eq!(detector.wait_ms(), 900);
    }

    #[test]
    fn timeouts_are_longer_only_after_a_recent_stall() {
        let mut detector = follower();
        let mut heartbeat_after = |ms| {
            detector.run(ms);
            detector.support(3);
            (detector.wait_ms(), detector.response_timeout().as_millis())
        };
        assert_eq!(heartbeat_after(100), (700, 800));
        assert_eq!(heartbeat_after(300), (1_100, 2_000));
        for _ in 1..STALL_MEMORY_MS / 100 {
            assert_eq!(heartbeat_after(100), (1_100, 2_000));
        }
        assert_eq!(heartbeat_after(100), (700, 800));
    }

    #[test]
    fn yields_once_and_during_a_campaign_only_to_a_lower_id() {
        let mut detector = follower();
        detector.run(600);
        for expected in [300, 200, 100, 0] {
            detector.yield_to(1);
            assert_eq!(detector.wait_ms(), expected);
            detector.run(100);
        }
        detector.start_campaign();
        detector.yield_to(3);
        assert!(!detector.has_yielded());
        detector.yield_to(1);
        assert!(detector.has_yielded());
    }

    #[test]
    fn majority_needs_recent_responses_in_every_set_of_voters() {
        let mut detector = follower();
        detector.set_voters(vec![vec![1, 2, 3], vec![2, 3, 4]]);
        detector.record_response(1);
        assert!(!detector.has_majority());
        detector.record_response(4);
        detector.run(800);
        assert!(detector.has_majority());
        detector.run(100);
        assert!(!detector.has_majority());
    }
}
