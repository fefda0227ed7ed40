//! Detects a server whose state diverged from the majority. Each server reports the hash of its state at checkpoints;
//! `control::membership::divergence` compares them.
//!
//! A diverged server halts, and its supervisor restarts it. Until its state matches again, it takes part in consensus, which needs its log
//! only. It serves no requests and hands leadership over as soon as another server can lead.

use std::{
    collections::BTreeSet,
    path::PathBuf,
    sync::{Arc, OnceLock},
};

use api::peer::{ATTEST_PATH, AttestRequest};
use bootstrap::founding::{divergence_record, replicated_state::ReplicatedState};
use consensus::{Checkpoint, Leadership, Membership};
use control::membership::divergence::{DivergenceStatus, OwnCheckpoints};
use data_encoding::HEXLOWER;
use model::{
    Code,
    id::{Index, NodeId},
    problem::chain,
};
use state::{
    Applied, Command,
    command::{CommandV1, ReportStateHash},
    limits::CHECKPOINT_EVERY,
};
use tokio::sync::watch;
use transport::ClusterId;

use crate::{
    api_error::ApiError,
    limits::{STATE_HASH_RETRY, STATE_HASH_TRIES},
    metrics::Metrics,
    peers::Peers,
    raft::replica::Replica,
    settings::Settings,
};

pub(crate) struct DivergenceDetector {
    replica: Replica,
    peers: Arc<Peers>,
    metrics: Metrics,
    /// The data directory, which keeps the record of a divergence.
    data: PathBuf,
    group: ClusterId,
    /// Why this server halted.
    halted: OnceLock<String>,
    /// The checkpoint at which the state differed from the majority, until a later one matches.
    diverged_at: watch::Sender<Option<Index>>,
}

impl DivergenceDetector {
    /// `diverged_at` is the result of [`rewind_diverged_log`].
    pub(crate) fn new(replica: Replica, peers: Arc<Peers>, metrics: Metrics, settings: &Settings, diverged_at: Option<Index>) -> Self {
        Self {
            replica,
            peers,
            metrics,
            data: settings.data.clone(),
            group: settings.group,
            halted: OnceLock::new(),
            diverged_at: watch::Sender::new(diverged_at),
        }
    }

    /// The message that describes the difference.
    pub(crate) fn halted(&self) -> Option<&str> {
        self.halted.get().map(String::as_str)
    }

    pub(crate) fn is_diverged(&self) -> bool {
        self.diverged_at.borrow().is_some()
    }

    /// Returns once the state matches that of the majority.
    pub(crate) async fn resolved(&self) {
        // The sender is a field of `self` and cannot be closed.
        let _ = self.diverged_at.subscribe().wait_for(Option::is_none).await;
    }

    /// Runs until the process stops or this server halts.
    pub(crate) async fn run(self: Arc<Self>) {
        let consensus = &self.replica.consensus;
        let updates = ConsensusUpdates { hashes: consensus.checkpoints(), membership: consensus.membership() };
        self.compare_hashes(updates).await;
    }

    /// Compares the hashes of this server with those in the log.
    pub(crate) async fn compare_hashes(&self, ConsensusUpdates { mut hashes, membership }: ConsensusUpdates) {
        let mut applied = self.replica.consensus.applied_index();
        let mut own = OwnCheckpoints::default();
        // A checkpoint may have been reached while the log was replayed.
        hashes.mark_changed();
        loop {
            let latest = tokio::select! {
                biased;
                () = self.replica.stop.cancelled() => return,
                changed = hashes.changed() => match changed { Ok(()) => *hashes.borrow_and_update(), Err(_) => return },
                // Hashes of other servers matter only while a comparison is open.
                changed = applied.changed(), if own.has_unverified() || self.is_diverged() => match changed { Ok(()) => None, Err(_) => return },
            };
            if let Some(checkpoint) = latest {
                own.add(checkpoint);
                self.report_hash(checkpoint).await;
            }
            let voters: BTreeSet<NodeId> = membership.borrow().voters.iter().map(|peer| NodeId(peer.id)).collect();
            if voters.iter().eq([&self.replica.node]) {
                // The only voter has no other state to match.
                self.end_dispute(Index(u64::MAX));
            }
            match own.verify(&self.replica.state(), self.replica.node, &voters) {
                DivergenceStatus::Unknown => {}
                DivergenceStatus::Agreed(at) => self.end_dispute(at),
                DivergenceStatus::NoMajority(sentence) => {
                    self.metrics.divergences.inc();
                    tracing::error!(code = Code::E0618.as_str(), "{sentence}");
                }
                DivergenceStatus::Halt(at, sentence) => {
                    self.halt(at, sentence);
                    return;
                }
            }
        }
    }

    /// Stops consensus on this server, whose state differed from the majority at the checkpoint `at`.
    fn halt(&self, at: Index, sentence: String) {
        tracing::error!(code = Code::E0618.as_str(), "{sentence}");
        // Keeps the earliest checkpoint that differed.
        let first = self.diverged_at.borrow().map_or(at, |before| before.min(at));
        if let Err(error) = divergence_record::write(&self.data, self.group, first) {
            tracing::error!(error = %error, "cannot save that the state diverged");
        }
        let _ = self.halted.set(sentence.clone());
        self.replica.consensus.halt(sentence);
    }

    /// Ends the dispute if this server matched the majority at the checkpoint `at`.
    fn end_dispute(&self, at: Index) {
        if self.diverged_at.borrow().is_none_or(|diverged_at| diverged_at > at) {
            return;
        }
        if let Err(error) = divergence_record::remove(&self.data) {
            tracing::warn!(error = %chain(&error), "cannot delete the mark of a diverged state");
        }
        tracing::info!("the state matches the majority again");
        self.diverged_at.send_replace(None);
    }

    /// Reports a hash to the leader, with a few retries. The next checkpoint replaces a lost report.
    async fn report_hash(&self, Checkpoint { index, hash }: Checkpoint) {
        let report = ReportStateHash { node: self.replica.node, index: Index(index), hash };
        for _ in 0..STATE_HASH_TRIES {
            let leadership = self.replica.consensus.leadership().borrow().clone();
            let reported = match leadership {
                Leadership::Leading { .. } => self.propose_hash(report.clone()).await,
                Leadership::Following { leader, .. } => self.send_hash(leader.id, &report).await,
                Leadership::Unknown => Err(ApiError::no_leader("there is currently no leader")),
            };
            match reported {
                Ok(()) => return,
                Err(error) => tracing::debug!(log.index = index, error = error.message(), "cannot report the state hash yet"),
            }
            tokio::select! {
                () = self.replica.stop.cancelled() => return,
                () = tokio::time::sleep(STATE_HASH_RETRY) => {}
            }
        }
    }

    /// Proposes the hash of a server.
    pub(crate) async fn propose_hash(&self, report: ReportStateHash) -> Result<(), ApiError> {
        match self.replica.consensus.propose(Command::V1(CommandV1::ReportStateHash(report))).await?.1 {
            // A hash that arrives after the comparison is dropped.
            Ok(Applied::StateHashReported { .. }) => Ok(()),
            Ok(other) => unreachable!("a state hash is answered by `StateHashReported`, not {other:?}"),
            Err(refused) => Err(ApiError::new(Code::E0408, refused.to_string(), "")),
        }
    }

    async fn send_hash(&self, leader: u64, report: &ReportStateHash) -> Result<(), ApiError> {
        let message = AttestRequest { index: report.index, hash: HEXLOWER.encode(&report.hash) };
        self.peers.post_json::<serde_json::Value>(leader, ATTEST_PATH, &message).await.map(drop)
    }
}

/// The inputs of the comparison.
#[derive(Debug)]
pub(crate) struct ConsensusUpdates {
    /// The latest state hash of this server.
    pub(crate) hashes: watch::Receiver<Option<Checkpoint>>,
    /// The voters.
    pub(crate) membership: watch::Receiver<Membership>,
}

/// If the state had diverged, removes the snapshots since the last matching checkpoint, which may contain the wrong state. The log is
/// replayed from there.
pub(crate) fn rewind_diverged_log(settings: &Settings) -> std::io::Result<Option<Index>> {
    let diverged_at = divergence_record::read(&settings.data, settings.group)?;
    if let Some(at) = diverged_at {
        let agreed = at.0.saturating_sub(CHECKPOINT_EVERY);
        let again = consensus::roll_back_snapshots::<ReplicatedState>(&settings.data.join("control/log"), agreed)?;
        tracing::warn!(
            log.index = at.0,
            made.again = again,
            "the state of this server diverged from the majority; it serves requests once the states match"
        );
    }
    Ok(diverged_at)
}

/// `None` if the hash is not valid hex of 32 bytes.
pub(crate) fn parse_hash(node: NodeId, request: &AttestRequest) -> Option<ReportStateHash> {
    let hash = HEXLOWER.decode(request.hash.as_bytes()).ok()?.try_into().ok()?;
    Some(ReportStateHash { node, index: request.index, hash })
}
