//! Keeps the members of the Raft group in line with the servers of the state. The leader takes one step at a time; `control::membership`
//! decides which.

use std::{collections::BTreeSet, sync::Arc};

use bootstrap::founding::{latency_check::Profile, replicated_state::ReplicatedState};
use consensus::{Leadership, ProposeError};
use control::membership::{
    group_status::GroupStatus,
    joining::{LastSeen, LeaderTenure},
    pending_removals::PendingRemovals,
    replication_deadline::ReplicationDeadline,
    vote_spread::{self, Reach, Seat},
    voters::{MemberGroup, MembershipStep, ReplicationStatus, VoterChange, new_choice, next_step, record_outcome},
};
use control::views::live_reports::LiveReports;
use model::{
    id::{Index, NodeId},
    problem::chain,
};
use state::{NodeRecord, ObjectKey, State, command::NamedCommand};
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::{
    artifact_replication::ArtifactReplicator,
    clock,
    limits::{MEMBERSHIP_CHECK_EVERY, MEMBERSHIP_CHECK_PAUSE, MEMBERSHIP_PAUSE_FACTOR},
    metrics::Metrics,
    peers::Peers,
    raft::{group_view::GroupView, replica::Replica},
};

pub(crate) struct MembershipController {
    replica: Replica,
    live: Arc<LiveReports>,
    peers: Arc<Peers>,
    artifacts: Arc<ArtifactReplicator>,
    metrics: Metrics,
    leader_tenure: LeaderTenure,
    /// Entries that all members have had time to replicate, while this server leads.
    replication_deadline: ReplicationDeadline,
    /// Servers that are being removed.
    pub(crate) pending_removals: PendingRemovals,
    /// How far votes may move with the timeouts of this cluster.
    pub(crate) reach: Reach,
}

impl MembershipController {
    pub(crate) fn new(
        replica: Replica,
        live: Arc<LiveReports>,
        peers: Arc<Peers>,
        artifacts: Arc<ArtifactReplicator>,
        metrics: Metrics,
        profile: Profile,
    ) -> Self {
        Self {
            replica,
            live,
            peers,
            artifacts,
            metrics,
            leader_tenure: LeaderTenure::default(),
            replication_deadline: ReplicationDeadline::default(),
            pending_removals: PendingRemovals::default(),
            reach: if profile == Profile::Lan { Reach::Zones } else { Reach::Regions },
        }
    }

    /// Runs until the process stops: after each entry and each change of the group, and periodically.
    pub(crate) async fn run(self: Arc<Self>) {
        let consensus = &self.replica.consensus;
        let mut applied = consensus.applied_index();
        let mut membership = consensus.membership();
        let mut leadership = consensus.leadership();
        let mut ticks = interval(MEMBERSHIP_CHECK_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut published = PublishedMembers::default();
        let mut refused = BTreeSet::new();
        let mut has_advised = false;
        loop {
            let change = tokio::select! {
                biased;
                () = self.replica.stop.cancelled() => return,
                changed = leadership.changed() => Some(changed),
                changed = membership.changed() => Some(changed),
                changed = applied.changed() => Some(changed),
                _ = ticks.tick() => None,
            };
            if matches!(change, Some(Err(_))) {
                return;
            }
            if self.leader_tenure.observe(&leadership.borrow(), Instant::now()) {
                self.metrics.elections.inc();
            }
            let voters: BTreeSet<u64> = membership.borrow().voters.iter().map(|peer| peer.id).collect();
            let begin = Instant::now();
            self.publish(&mut published, &self.replica.state(), voters);
            let pause = MEMBERSHIP_CHECK_PAUSE.max((begin.elapsed() * MEMBERSHIP_PAUSE_FACTOR).min(MEMBERSHIP_CHECK_EVERY));
            let leads = leadership.borrow().is_leading();
            if leads {
                let (group, state) = self.current_group(&refused);
                if !group.in_joint_consensus
                    && let Err(error) = self.record_choice(VoterChange::Found, group.voters.len()).await
                {
                    tracing::debug!(error = %chain(&error), "cannot record the number of voters yet");
                }
                let spread = || if group.in_joint_consensus { None } else { self.spreading_step(&state, &mut has_advised) };
                if let Some(step) = next_step(&group).or_else(spread) {
                    let taken = self.apply_step(&state, step).await;
                    record_outcome(&mut refused, step, taken);
                }
            }
            // Groups entries, most of which do not concern nodes.
            if change.is_some() {
                tokio::time::sleep(pause).await;
            }
        }
    }

    /// Records that the cluster keeps `voters` voters from now on, if `change` makes that the operator's choice.
    pub(crate) async fn record_choice(&self, change: VoterChange, voters: usize) -> Result<(), ProposeError> {
        let Some(count) = new_choice(&self.replica.state(), change, voters) else { return Ok(()) };
        self.replica.consensus.propose(NamedCommand::ChooseVoters { count }.into()).await.map(drop)
    }

    /// Votes move by themselves only for a server that has just joined. Otherwise the log names the command, once.
    fn spreading_step(&self, state: &State, has_advised: &mut bool) -> Option<MembershipStep> {
        let seats = self.seats(state);
        vote_spread::better_voters(&seats, self.reach)?;
        if let Some(wanted) = vote_spread::newcomer(state, clock::now()).and_then(|id| vote_spread::voters_through(id, &seats, self.reach))
        {
            let seat = vote_spread::next_move(&seats, &wanted)?;
            return Some(if seat.votes { MembershipStep::Demote(seat.id) } else { MembershipStep::Promote(seat.id) });
        }
        if seats.iter().all(|seat| seat.is_ready) && !std::mem::replace(has_advised, true) {
            tracing::warn!(
                "the cluster would survive the loss of a region or a zone with other voters; `shoal member spread` moves the votes"
            );
        }
        None
    }

    /// The members, while this server leads.
    pub(crate) fn seats(&self, state: &State) -> Vec<Seat> {
        self.with_group_view(|status| status.seats(state, self.replica.node))
    }

    /// Notifies other modules of the members if any entry since the last time changed a node. Comparing two states is not enough: a node
    /// that joined and was removed in between must be rejected too.
    pub(crate) fn publish(&self, published: &mut PublishedMembers, state: &State, voters: BTreeSet<u64>) {
        let of_nodes = |since| match state.changes_after(since) {
            Ok(mut changes) => changes.any(|change| matches!(change.object, ObjectKey::Node(..))),
            // The changes are dropped, or a snapshot replaced the entries.
            Err(_) => true,
        };
        if published.index.is_none_or(of_nodes) || published.voters != voters {
            self.peers.update_members(state);
            self.live.retain_nodes(state);
            self.artifacts.clear_replicated();
        }
        *published = PublishedMembers { index: Some(state.index()), voters };
    }

    /// The group and the state that it was compared with.
    fn current_group(&self, refused: &BTreeSet<NodeId>) -> (MemberGroup, State) {
        self.with_group_view(|status| {
            let state = self.replica.state();
            (MemberGroup::of(&state, status, refused), state)
        })
    }

    /// The group of the control plane alone. [`super::tolerance`] adds the storage group.
    pub(crate) fn overview(&self, state: &State) -> GroupStatus {
        self.view().status(state, || self.pending_removals.nodes())
    }

    pub(crate) fn contacted_leadership(&self) -> Leadership {
        self.view().contacted_leadership()
    }

    /// When this server, which leads, last heard from `node`.
    pub(crate) fn last_seen(&self, node: &NodeRecord) -> LastSeen {
        let consensus = &self.replica.consensus;
        LastSeen {
            server: consensus.progress().iter().find(|known| known.id == node.id.0).and_then(|known| known.last_response_age),
            leading_for: self.leader_tenure.duration(&consensus.leadership().borrow(), Instant::now()),
            worker: self.live.node_state(node.id, clock::now()),
        }
    }

    fn with_group_view<T>(&self, conclude: impl FnOnce(&ReplicationStatus<'_>) -> T) -> T {
        self.view().replication(|| self.pending_removals.nodes(), conclude)
    }

    fn view(&self) -> GroupView<'_, ReplicatedState> {
        GroupView { consensus: &self.replica.consensus, deadline: &self.replication_deadline }
    }

    /// Returns whether the step succeeded.
    async fn apply_step(&self, state: &State, step: MembershipStep) -> bool {
        let name = |id: NodeId| state.node(id).map_or_else(|| id.to_string(), |node| node.name.clone());
        let (what, id) = match step {
            MembershipStep::AddLearner(id) => ("added a server as a non-voter", id),
            MembershipStep::Promote(id) => ("promoted a server to voter", id),
            MembershipStep::Demote(id) => ("demoted a server to non-voter", id),
            MembershipStep::Remove(id) => ("removed a member", id),
        };
        let outcome = self.view().apply(state, step).await;
        match &outcome {
            Ok(()) => tracing::info!(node.id = id.0, node.name = name(id), "{what}"),
            Err(error) => {
                tracing::warn!(node.id = id.0, node.name = name(id), step = what, error = %chain(error), "cannot change the members yet");
            }
        }
        outcome.is_ok()
    }
}

/// The members that the other modules were notified of last.
#[derive(Debug, Default)]
pub(crate) struct PublishedMembers {
    /// The state index of that notification.
    index: Option<Index>,
    voters: BTreeSet<u64>,
}
