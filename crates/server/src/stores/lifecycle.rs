//! Creates the storage group when the first Store or Queue exists, and keeps its log open. A failure of this log stops the control plane
//! only if the log is outdated or has diverged.

use std::{collections::BTreeSet, path::PathBuf, sync::Arc};

use bootstrap::founding::{
    membership_check::Group,
    storage_group::{self, ReplicatedStorage},
};
use consensus::{Consensus, InitializeError, Peer, Profile, Storage, Tuning};
use control::membership::storage_group::{FoundingProgress, next_founding_step};
use model::{
    id::{Index, NodeId},
    problem::chain,
};
use state::{Command, StorageGroup, command::CommandV1};
use tokio::time::{Instant, sleep};
use transport::ClusterId;

use super::{
    local_reads, maintenance,
    member::{StorageConsensus, StorageMember},
};
use crate::{
    limits::{STORAGE_FOUNDING_CHECK_EVERY, STORAGE_FREE_BYTES_MIN, STORAGE_REOPEN_PAUSE, STORAGE_SNAPSHOT_ENTRIES},
    raft::{consensus_network::PeerNetwork, log_watermark::WatermarkFile},
};

#[derive(Debug, Clone)]
pub(crate) struct StorageSettings {
    pub(crate) data: PathBuf,
    pub(crate) control_group: ClusterId,
    pub(crate) profile: Profile,
    pub(crate) watermark: Arc<WatermarkFile>,
}

/// Runs until the process stops.
pub(crate) async fn run(member: Arc<StorageMember>, settings: StorageSettings) {
    member.wait_until(|state| state.storage_group().is_some() || state.has_stores_or_queues()).await;
    tokio::join!(create_group(&member), keep_open(&member, &settings));
}

/// Takes the steps of the creation while this server leads the control plane. Returns when the group is established.
async fn create_group(member: &StorageMember) {
    let control = &member.replica.consensus;
    let mut seen = (None, Instant::now());
    while !member.is_established() {
        let group = member.replica.state().storage_group();
        let leads = control.leadership().borrow().is_leading();
        if seen.0 != group || !leads {
            seen = (group, Instant::now());
        }
        if leads {
            let storage_voters = confirmed_voters(member, group).await.unwrap_or_default();
            let progress = FoundingProgress {
                leader: member.replica.node,
                control_voters: member.control_voters(),
                storage_voters,
                age: seen.1.elapsed(),
            };
            if let Some(step) = next_founding_step(group, &progress)
                && let Err(error) = control.propose(Command::V1(CommandV1::StorageGroup(step))).await
            {
                tracing::warn!(error = %chain(&error), "cannot create the storage group yet");
                sleep(STORAGE_REOPEN_PAUSE).await;
            }
        }
        sleep(STORAGE_FOUNDING_CHECK_EVERY).await;
    }
}

/// The voters of `group`, if it works.
async fn confirmed_voters(member: &StorageMember, group: Option<StorageGroup>) -> Option<BTreeSet<NodeId>> {
    let consensus = member.log_of(group?.generation)?;
    let membership = consensus.membership().borrow().clone();
    let confirmed = consensus.read_barrier(consensus.response_timeout()).await.ok()?;
    let is_committed = membership.index? <= confirmed && membership.state == consensus::MembershipState::Uniform;
    is_committed.then(|| membership.voters.iter().map(|peer| NodeId(peer.id)).collect())
}

async fn keep_open(member: &StorageMember, settings: &StorageSettings) {
    loop {
        member.wait_until(|state| state.storage_group().is_some()).await;
        let group = member.replica.state().storage_group().expect("a group is never removed");
        let failure = match open(member, settings, group).await {
            Ok(consensus) => {
                member.set_open(group.generation, consensus.clone());
                tokio::select! {
                    () = member.wait_until(|state| state.storage_group().is_some_and(|now| now.generation != group.generation)) => None,
                    message = settings.watermark.wait_failed(&member.replica, Group::Storage, &consensus) => Some(message),
                    () = maintenance::run(member, &consensus) => None,
                    () = local_reads::confirm_copy(member, &consensus) => None,
                    () = consensus.clone().monitor_disk() => None,
                }
            }
            Err(message) => Some(message),
        };
        member.close().await;
        let is_over = member.replica.stop.is_cancelled() || settings.watermark.barred().is_some();
        if let Some(error) = failure.filter(|_| !is_over) {
            tracing::error!(error, "the log of the stores failed and is opened again; if it is damaged, replace this server");
            sleep(STORAGE_REOPEN_PAUSE).await;
        }
        if is_over || member.replica.stop.is_cancelled() {
            return;
        }
    }
}

/// Opens the log of `group`, and initializes the group on its founder.
async fn open(member: &StorageMember, settings: &StorageSettings, group: StorageGroup) -> Result<StorageConsensus, String> {
    let node = member.replica.node;
    let network = Arc::new(PeerNetwork::new(Group::Storage, member.peers.clone()));
    let settings = settings.clone();
    let opened = tokio::task::spawn_blocking(move || open_log(&settings, group.generation, node, network)).await;
    let consensus = opened.map_err(|error| error.to_string())??;
    if group.founder == node && !group.is_established {
        let address = member.replica.state().node(node).map(|node| node.addresses.peer.clone()).unwrap_or_default();
        match consensus.initialize(Peer { id: node.0, address }).await {
            Ok(()) | Err(InitializeError::AlreadyInitialized { .. }) => {}
            Err(error) => {
                consensus.shutdown().await;
                return Err(chain(&error));
            }
        }
    }
    Ok(consensus)
}

fn open_log(settings: &StorageSettings, generation: Index, node: NodeId, network: Arc<PeerNetwork>) -> Result<StorageConsensus, String> {
    storage_group::remove_abandoned(&settings.data, generation).map_err(|error| format!("preparing control/storage: {error}"))?;
    let identity = storage_group::identity(settings.control_group, generation, node);
    let directory = storage_group::directory(&settings.data, generation);
    let mut storage = Storage::open_keeping_free(&directory, identity, STORAGE_FREE_BYTES_MIN).map_err(|error| chain(&error))?;
    if let Some(saved) = settings.watermark.latest().storage.filter(|saved| saved.generation == generation) {
        storage.acknowledgments = saved.acknowledgments;
    }
    let tuning =
        Tuning { snapshot_entries: STORAGE_SNAPSHOT_ENTRIES, log_entries_kept: 2 * STORAGE_SNAPSHOT_ENTRIES, ..settings.profile.into() };
    Consensus::open_with(identity, tuning, storage, ReplicatedStorage::default(), network).map_err(|error| chain(&error))
}
