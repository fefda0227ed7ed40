//! Compares this member's log with what other members send, and stops the member if the log is outdated or has diverged.
//! [`crate::log_guard`] has the rules.

use std::{io, sync::Arc};

use openraft::{AsyncRuntime, async_runtime::watch::WatchReceiver};

use super::{
    applier::{AppliedState, RaftOf},
    peer_client::PeerRpc,
    types::{from_raft_log_id, from_raft_vote, invalid, raft_error},
};
use crate::{
    health::HealthStatus,
    log::{LogId, Vote},
    log_guard::{Acknowledgments, ExchangeOutcome, LogFault, LogReport, check_log_end, fit_one_log},
    message::{Message, MessageReply},
    network::{Network, TrafficClass},
    observations::Observations,
    settings::MemberIdentity,
};

pub(crate) struct LogChecker<R: AsyncRuntime> {
    pub(crate) identity: MemberIdentity,
    pub(crate) raft: RaftOf<R>,
    pub(crate) observations: Arc<Observations<R>>,
    pub(crate) applied: Arc<AppliedState>,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) status: HealthStatus,
}

/// The vote and the last entry of this member. Unlike openraft's metrics, they never lag.
pub(super) struct Position {
    pub(super) vote: Vote,
    pub(super) last: Option<LogId>,
}

pub(super) async fn position<R: AsyncRuntime>(raft: &RaftOf<R>) -> io::Result<Position> {
    // `with_raft_state` would log an error whenever the caller has left, as the peers of a stalled server do.
    let (sender, answer) = tokio::sync::oneshot::channel();
    let request = raft.external_request(|state| {
        let last = state.log_ids.last().or(state.log_ids.purged()).map(from_raft_log_id);
        let _ = sender.send(Position { vote: from_raft_vote(state.vote_ref()), last });
    });
    request.await.map_err(raft_error)?;
    answer.await.map_err(|_| io::Error::other("raft stopped"))
}

impl<R: AsyncRuntime> LogChecker<R> {
    pub(super) async fn report(&self) -> io::Result<LogReport> {
        let last = position(&self.raft).await?.last;
        Ok(LogReport { record: self.observations.guard().record().clone(), last })
    }

    /// Checks the log against the `report` of the member `from`, and adds the reported record to this member's record.
    pub(super) async fn receive_report(&self, from: u64, report: &LogReport) -> io::Result<()> {
        self.check_record(&report.record).await?;
        let now = self.observations.running_time();
        self.observations.guard().merge(from, report, now);
        Ok(())
    }

    pub(crate) async fn check_record(&self, record: &Acknowledgments) -> io::Result<()> {
        let last = position(&self.raft).await?.last;
        check_log_end(last, record.of(self.identity.node_id)).map_err(|fault| self.status.bar(fault))
    }

    /// Checks that the leader of `vote`, whose log contains `entries`, continues the history that this member has committed. openraft
    /// assumes this, and would panic or overwrite committed entries.
    pub(super) async fn check_leader(&self, vote: Vote, entries: impl IntoIterator<Item = LogId>) -> io::Result<()> {
        if self.observations.leader_vote().is_some_and(|known| known.term == vote.term && known.node != vote.node) {
            // The side that has a majority continues.
            let has_majority = self.observations.quorum_silence().is_some_and(|silence| silence <= self.observations.response_timeout());
            let fault = LogFault::SecondLeader { term: vote.term };
            return Err(if has_majority { invalid(format!("term {} has another leader", vote.term)) } else { self.status.bar(fault) });
        }
        let applied = self.applied.published().meta.as_ref().map(|meta| meta.last);
        let Some(committed) = applied.max(self.observations.guard().record().of(self.identity.node_id)) else { return Ok(()) };
        let fits = entries.into_iter().all(|entry| fit_one_log(entry, committed));
        // A replaced leader can have other entries. openraft rejects its vote.
        if fits || vote.term < position(&self.raft).await?.vote.term {
            return Ok(());
        }
        Err(self.status.bar(LogFault::Diverged { committed: committed.index }))
    }

    /// Each exchange has its own task, so that an unreachable member delays no other member.
    pub(crate) fn start_exchanges(self: &Arc<Self>) {
        let now = self.observations.running_time();
        let due = self.observations.guard().start_exchanges(now);
        for id in due {
            let checker = self.clone();
            drop(R::spawn(async move {
                let outcome = checker.exchange(id).await;
                checker.observations.guard().finish_exchange(id, outcome);
            }));
        }
    }

    async fn exchange(&self, id: u64) -> ExchangeOutcome {
        let peer = self.raft.metrics().borrow_watched().membership_config.get_node(&id).map(|address| address.peer(id));
        let Some(to) = peer else { return ExchangeOutcome::Failed };
        let rpc = PeerRpc { group: self.identity.group, network: self.network.clone(), to };
        let Ok(sent) = self.report().await else { return ExchangeOutcome::Failed };
        match rpc.call::<R>(TrafficClass::Urgent, Message::LogReportV1(sent.clone()), self.observations.response_timeout()).await {
            Ok(MessageReply::LogReportV1(report)) if self.receive_report(id, &report).await.is_ok() => {
                ExchangeOutcome::Delivered(sent.record)
            }
            _ => ExchangeOutcome::Failed,
        }
    }
}
