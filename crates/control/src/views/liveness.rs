//! Which nodes are alive, from the messages that one server receives. Every server keeps this, so a new leader knows
//! what it knew as a follower.
//!
//! Only a message from a node makes it live, and only time in which a message could have arrived counts against it. That
//! time is measured by a [`ListeningClock`]: one for this server, and one for each server that forwards the messages of
//! its workers. A stall stops a clock, so it neither condemns a living node nor revives a dead one.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use api::pace::Pace;
use model::id::{NodeId, Timestamp};
use state::{NodeRecord, State};

use crate::views::limits::{
    CHECK_GAP_MAX, CONGESTED_NODES_MIN, CONGESTED_ONE_IN, FORWARD_GAP_MAX, LATE_AFTER, MASS_SILENCE_MAX, QUIET_AFTER,
    QUIET_AFTER_CONGESTION, SILENT_AFTER, STEADY_AFTER,
};

/// The way by which a message came.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Via {
    /// From the worker itself.
    Direct,
    /// Forwarded by another server.
    Server(NodeId),
}

/// The place of this server in its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Leader,
    /// It has heard from a leader just now.
    Follower,
    /// There is an election, or this server is cut off.
    Leaderless,
}

/// Until a quiet node loses its Volumes. A takeover is safe at any time, but a needless one interrupts the service.
pub const LAPSED_AFTER: Duration = Duration::from_secs(3);

/// The workers in each state but the normal one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeStates {
    /// No report for [`Pace::silent_after`], or quiet for [`SILENT_AFTER`].
    pub silent: BTreeSet<NodeId>,
    /// No message for [`Pace::quiet_after`], for [`QUIET_AFTER_CONGESTION`], or for [`Pace::quiet_after_lost_server`].
    pub quiet: BTreeSet<NodeId>,
    /// Quiet for [`LAPSED_AFTER`].
    pub lapsed: BTreeSet<NodeId>,
    /// Neither quiet nor known to follow a server.
    pub unheard: BTreeSet<NodeId>,
    /// Live for [`STEADY_AFTER`].
    pub steady: BTreeSet<NodeId>,
    /// So many stopped lately that the network may be the cause.
    pub mass_silence: bool,
}

#[derive(Debug)]
pub struct Liveness {
    /// This server.
    node: NodeId,
    own: ListeningClock,
    forwarders: BTreeMap<NodeId, ListeningClock>,
    nodes: BTreeMap<NodeId, LastHeard>,
    /// When many heartbeats were late last, on the own clock.
    congested_at: Option<Duration>,
}

/// Time in which messages could arrive on one way.
#[derive(Debug, Clone, Copy, Default)]
struct ListeningClock {
    listened: Duration,
    advanced_at: Timestamp,
    /// Gaps after which workers may have left for another server.
    interruptions: u32,
    /// `listened` at the end of the last one.
    resumed_at: Option<Duration>,
}

/// Times are those of the own clock.
#[derive(Debug, Clone, Copy)]
struct LastHeard {
    at: Duration,
    via: Via,
    /// The clock of that way at that time.
    way: ListeningClock,
    /// The last report with the phases of its instances.
    reported_at: Duration,
    /// The first message since it was quiet.
    live_since: Duration,
    was_quiet: bool,
    pace: Pace,
}

impl ListeningClock {
    fn advance(&mut self, now: Timestamp, gap_max: Duration) {
        let gap = elapsed(self.advanced_at, now);
        self.listened += gap.min(gap_max);
        if gap > QUIET_AFTER {
            (self.interruptions, self.resumed_at) = (self.interruptions + 1, Some(self.listened));
        }
        self.advanced_at = now;
    }

    /// Whether what arrives now may have waited in a stalled server.
    fn has_just_resumed(&self) -> bool {
        self.resumed_at.is_some_and(|at| self.listened - at < FORWARD_GAP_MAX)
    }
}

impl Liveness {
    /// For the server `node`, which starts to listen at `now`.
    pub fn new(node: NodeId, now: Timestamp) -> Self {
        let own = ListeningClock { advanced_at: now, ..ListeningClock::default() };
        Self { node, own, forwarders: BTreeMap::new(), nodes: BTreeMap::new(), congested_at: None }
    }

    /// Takes the load reports of `nodes`. A server forwards them also when there are none, to show that it listens.
    pub fn record_heartbeats(&mut self, via: Via, nodes: impl IntoIterator<Item = NodeId>, now: Timestamp) {
        if let Via::Server(server) = via {
            self.forwarders.entry(server).or_default().advance(now, FORWARD_GAP_MAX);
        }
        for node in nodes {
            self.record_message(via, node);
        }
    }

    pub fn record_report(&mut self, via: Via, node: NodeId) {
        let at = self.own.listened;
        let heard = self.record_message(via, node);
        if at - heard.reported_at > heard.pace.silent_after() {
            heard.live_since = at;
        }
        heard.reported_at = at;
    }

    /// Notes the pace that the last message of `node` has named.
    pub fn set_pace(&mut self, node: NodeId, pace: Pace) {
        self.nodes.entry(node).and_modify(|heard| heard.pace = pace);
    }

    fn record_message(&mut self, via: Via, node: NodeId) -> &mut LastHeard {
        let (at, way) = (self.own.listened, self.clock(via));
        let heard = self.nodes.entry(node).or_insert(LastHeard {
            at,
            via,
            way,
            reported_at: Duration::ZERO,
            live_since: at,
            was_quiet: false,
            pace: Pace::Normal,
        });
        let live_since = if heard.was_quiet { at } else { heard.live_since };
        // A late message does not say which server the node follows now.
        let is_late = way.has_just_resumed() && via != heard.via && at - heard.at <= heard.pace.quiet_after();
        let (via, way) = if is_late { (heard.via, heard.way) } else { (via, way) };
        *heard = LastHeard { at, via, way, live_since, was_quiet: false, ..*heard };
        heard
    }

    fn clock(&self, via: Via) -> ListeningClock {
        match via {
            Via::Direct => self.own,
            Via::Server(server) => self.forwarders.get(&server).copied().unwrap_or_default(),
        }
    }

    /// Lets time pass, unless this server is cut off. Must be called more often than [`CHECK_GAP_MAX`].
    pub fn check(&mut self, state: &State, role: Role, now: Timestamp) -> NodeStates {
        self.advance(role, now);
        if self.is_congested() {
            self.congested_at = Some(self.own.listened);
        }
        let states = self.states(state);
        for node in &states.quiet {
            self.nodes.entry(*node).and_modify(|heard| heard.was_quiet = true);
        }
        states
    }

    /// Whether many nodes of the slow pace are late at once. Servers that are busy delay heartbeats, and would get busier by replacing
    /// the instances of living nodes.
    fn is_congested(&self) -> bool {
        let is_late = |heard: &&LastHeard| heard.pace == Pace::Slow && !heard.was_quiet && self.own.listened - heard.at > LATE_AFTER;
        self.nodes.values().filter(is_late).count() >= CONGESTED_NODES_MIN.max(self.nodes.len() / CONGESTED_ONE_IN)
    }

    fn quiet_after(&self, pace: Pace) -> Duration {
        let is_congested = self.congested_at.is_some_and(|at| self.own.listened - at <= QUIET_AFTER_CONGESTION);
        if pace == Pace::Slow && is_congested { QUIET_AFTER_CONGESTION } else { pace.quiet_after() }
    }

    /// As [`Self::check`], without reading the nodes.
    pub fn advance(&mut self, role: Role, now: Timestamp) {
        let hears_server = self.forwarders.values().any(|clock| elapsed(clock.advanced_at, now) <= FORWARD_GAP_MAX);
        if role != Role::Leaderless || hears_server {
            self.own.advance(now, CHECK_GAP_MAX);
        }
    }

    /// Drops the nodes for which `is_gone` holds.
    pub fn forget(&mut self, is_gone: impl Fn(&NodeId) -> bool) {
        self.nodes.retain(|node, _| !is_gone(node));
        self.forwarders.retain(|node, _| !is_gone(node));
    }

    pub fn states(&self, state: &State) -> NodeStates {
        let mut states = NodeStates::default();
        let (mut lost_lately, mut lost_long_ago, mut steady) = (0, 0, Vec::new());
        let oldest_schema = crate::version_gate::oldest_node_schema(state);
        for node in state.nodes().filter(|node| node.is_worker()) {
            // An unsupported worker cannot run every revision, so its instances must move as if it were silent.
            let heard = self.nodes.get(&node.id).filter(|_| node.schema >= oldest_schema);
            let since = |at: fn(&LastHeard) -> Duration| self.own.listened - heard.map_or(Duration::ZERO, at);
            let is_quiet = heard.map_or_else(|| self.is_missed_since_start(state, node), |heard| self.is_quiet(node, heard));
            let pace = heard.map_or(Pace::Normal, |heard| heard.pace);
            let is_silent = since(|heard| heard.reported_at) > pace.silent_after() || is_quiet && since(|heard| heard.at) > SILENT_AFTER;
            states.silent.extend(is_silent.then_some(node.id));
            states.quiet.extend(is_quiet.then_some(node.id));
            states.lapsed.extend((is_quiet && since(|heard| heard.at) > LAPSED_AFTER).then_some(node.id));
            if is_silent || is_quiet {
                let missing = if is_quiet { since(|heard| heard.at) } else { since(|heard| heard.reported_at) };
                *(if missing > MASS_SILENCE_MAX { &mut lost_long_ago } else { &mut lost_lately }) += 1;
            } else if heard.is_none_or(|heard| !self.follows_server(node, heard)) {
                states.unheard.insert(node.id);
            } else if heard.is_some() && since(|heard| heard.live_since) >= STEADY_AFTER {
                steady.push(node.id);
            }
        }
        states.steady = steady.into_iter().collect();
        states.mass_silence = is_mass_silence(lost_lately, state.worker_count() - lost_long_ago);
        states
    }

    fn is_quiet(&self, node: &NodeRecord, heard: &LastHeard) -> bool {
        let missing = self.own.listened - heard.at;
        let quiet_after = self.quiet_after(heard.pace);
        if missing <= quiet_after {
            return heard.was_quiet;
        }
        let way = self.clock(heard.via);
        let was_missed = way.interruptions == heard.way.interruptions && way.listened.saturating_sub(heard.way.listened) > quiet_after;
        // The worker of a server reaches another one at once, so it was lost with its machine.
        heard.was_quiet || missing > heard.pace.quiet_after_lost_server() || was_missed || node.is_server()
    }

    /// A server that was lost during the start of this one has never been heard. Its worker would have reached this server at once.
    fn is_missed_since_start(&self, state: &State, node: &NodeRecord) -> bool {
        let is_other_server = node.is_server() && node.id != self.node;
        is_other_server && !self.nodes.contains_key(&node.id) && self.own.listened > 2 * pace_of(state).quiet_after()
    }

    /// Whether `node` would confirm a new assignment. The worker of a server reports only to its own control plane, and sends
    /// heartbeats to another one while that does not answer.
    fn follows_server(&self, node: &NodeRecord, heard: &LastHeard) -> bool {
        let own_way = if node.id == self.node { Via::Direct } else { Via::Server(node.id) };
        self.own.listened - heard.at <= heard.pace.quiet_after() && (!node.is_server() || heard.via == own_way)
    }
}

/// The pace that the workers of `state` should keep.
pub fn pace_of(state: &State) -> Pace {
    Pace::of(state.worker_count())
}

fn elapsed(since: Timestamp, now: Timestamp) -> Duration {
    Duration::from_millis(now.millis_since(since))
}

/// Whether so many of `workers` are lost that the network may be the cause.
pub(super) fn is_mass_silence(lost: usize, workers: usize) -> bool {
    lost >= 2 && lost * 3 > workers
}

#[cfg(test)]
mod tests;
