//! Recovery of a group of servers: from a backup, or from one surviving server after a permanent loss of quorum. A file
//! marks the recovery until the log has it. No server may run on the directory meanwhile.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use api::peer::ServerAddress;
use consensus::{OpenError, Peer, RecoverError, RecoveredState};
use model::id::{Digest, Index, NodeId};
use serde::{Deserialize, Serialize};
use state::State;
use transport::{ClusterId, Credentials, Role};

use crate::founding::{
    files::{FoundingAuthority, identity_dir, read_json, write_atomic},
    log_watermark::{LogWatermark, remove_watermark},
    membership_check::{self, Group, Requester, check_log},
    node_facts::server_addresses,
    replicated_state::ReplicatedState,
    storage_group::{self, ReplicatedStorage},
};

const FILE: &str = "control/recovery.json";

/// A recovered group whose first entry is not written yet.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Recovery {
    /// New after a restore, else unchanged.
    pub cluster: ClusterId,
    /// New.
    pub group: ClusterId,
    /// The only server.
    pub node: NodeId,
    /// `None` for a surviving server, whose cluster continues.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<RestoredCluster>,
}

/// What a restored cluster does not take from its snapshot.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RestoredCluster {
    pub authority: FoundingAuthority,
    /// See [`State::is_drill`]. Under this name, release 0.5 refuses the file instead of ignoring `revokes_credentials`.
    #[serde(rename = "drill", alias = "is_drill")]
    pub is_drill: bool,
    /// Whether its first entry revokes the credentials of the snapshot.
    #[serde(default)]
    pub revokes_credentials: bool,
}

impl Recovery {
    /// `None` without a recovery.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read(data: &Path) -> io::Result<Option<Self>> {
        read_json(&data.join(FILE))
    }

    /// Writes the file atomically.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self, data: &Path) -> io::Result<()> {
        write_atomic(&data.join(FILE), self)
    }

    pub(crate) fn remove(data: &Path) -> io::Result<()> {
        let file = data.join(FILE);
        fs::remove_file(&file)?;
        // Flushed: if the file returned after a power failure, the group would be recovered twice.
        file.parent().map_or(Ok(()), atomic_file::sync)
    }
}

#[derive(Debug, thiserror::Error)]
pub enum SurvivorError {
    #[error("cannot use the log of this server")]
    Log(#[from] RecoverError),
    #[error("cannot use the identity of this server")]
    Identity(#[from] transport::CredentialsError),
    #[error("cannot write the recovery file")]
    File(#[from] io::Error),
    /// The server was a learner that had not caught up.
    #[error("this server's log does not list it as a node: it had not caught up")]
    Unlisted,
}

impl SurvivorError {
    /// Whether the log is intact and another version of shoal can read it.
    pub fn is_of_another_version(&self) -> bool {
        matches!(self, Self::Log(RecoverError::Open { source: OpenError::Version { .. } }))
    }
}

/// The state of a stopped server.
pub struct SurvivingServer {
    recovered: RecoveredState<ReplicatedState>,
    stored: Option<RecoveredState<ReplicatedStorage>>,
    data: PathBuf,
    node: NodeId,
    cluster: ClusterId,
    /// False if the server may not start, and thus is no part of a quorum.
    is_intact: bool,
    pub name: String,
    /// The other voters.
    pub others: Vec<OtherServer>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OtherServer {
    pub name: String,
    pub address: String,
    /// The last applied index. `None` if the server does not answer.
    pub index: Option<u64>,
}

impl SurvivingServer {
    /// Reads the log in `data` and queries the other servers.
    ///
    /// # Errors
    /// The log cannot be read, or another process has it open.
    pub async fn read(data: &Path, node: NodeId, cluster: ClusterId) -> Result<Self, SurvivorError> {
        let log = data.join("control/log");
        let read = tokio::task::spawn_blocking(move || RecoveredState::from_member_dir(&log, ReplicatedState::default())).await;
        let recovered = read.map_err(io::Error::other)??;
        let state = &recovered.machine().0;
        let read_stored = {
            let data = data.to_owned();
            let state = state.clone();
            move || storage_group::read_copy(&data, &state)
        };
        let stored = tokio::task::spawn_blocking(read_stored).await.map_err(io::Error::other)??;
        let name = state.node(node).filter(|record| record.is_server()).ok_or(SurvivorError::Unlisted)?.name.clone();
        let credentials = Credentials::read(&identity_dir(data, Role::Server))?;
        let requester = Requester { node, credentials: &credentials, known: membership_check::known_members(data, Role::Server) };
        let voters: Vec<u64> = recovered.voters().iter().map(|peer| peer.id).collect();
        // An interrupted recovery may have replaced the voters, while the state still lists the servers.
        let is_replaced = voters == [node.0] && Recovery::read(data)?.is_some();
        let mut others = Vec::new();
        for ServerAddress { node: id, peer } in
            server_addresses(state).into_iter().filter(|server| server.node != node && (is_replaced || voters.contains(&server.node.0)))
        {
            let index = membership_check::query_server(&peer, &requester).await.map(|answer| answer.index);
            let name = state.node(id).map_or_else(|| id.to_string(), |record| record.name.clone());
            others.push(OtherServer { name, address: peer, index });
        }
        let watermark = LogWatermark::read(data).ok().flatten().unwrap_or_default();
        let logs = [(Group::Control, Some(recovered.last())), (Group::Storage, stored.as_ref().map(RecoveredState::last))];
        let is_intact = watermark.barred.is_none() && logs.iter().all(|(group, found)| check_log(*group, *found, &watermark, "").is_none());
        Ok(Self { recovered, stored, data: data.to_owned(), node, cluster, is_intact, name, others })
    }

    /// The last index in the log.
    pub fn last(&self) -> u64 {
        self.recovered.last()
    }

    /// The last index that is known to be committed.
    pub fn committed(&self) -> u64 {
        self.recovered.committed().unwrap_or(0)
    }

    /// At the last index.
    pub fn state_hash(&self) -> Digest {
        Digest(self.recovered.machine().0.hash())
    }

    /// The last index in the storage log of this server, and its keys and messages; `None` for a cluster without Stores and Queues.
    pub fn stored(&self) -> Option<(u64, u64)> {
        let count = |stored: &ReplicatedStorage| {
            stored.0.bucket_ids().map(|bucket| stored.0.usage(bucket).keys).sum::<u64>() + stored.message_count()
        };
        let copy = self.stored.as_ref().map_or((0, 0), |stored| (stored.last(), count(stored.machine())));
        self.recovered.machine().0.has_stores_or_queues().then_some(copy)
    }

    /// Whether the servers that answer form a quorum, also of the storage group, whose voters follow later. Then no recovery is needed.
    pub fn has_quorum(&self) -> bool {
        let there = usize::from(self.is_intact) + self.others.iter().filter(|other| other.index.is_some()).count();
        let state = &self.recovered.machine().0;
        let answers = |id: u64| {
            let name = state.node(NodeId(id)).map(|node| &node.name);
            id == self.node.0 && self.is_intact || self.others.iter().any(|other| other.index.is_some() && Some(&other.name) == name)
        };
        let has_storage_quorum = match &self.stored {
            _ if !state.storage_group().is_some_and(|group| group.is_established) => true,
            Some(stored) => stored.voters().iter().filter(|peer| answers(peer.id)).count() * 2 > stored.voters().len(),
            None => false,
        };
        there * 2 > self.others.len() + 1 && has_storage_quorum
    }

    /// Whether the other servers can continue without this server.
    pub fn others_have_quorum(&self) -> bool {
        self.others.iter().filter(|other| other.index.is_some()).count() * 2 > self.others.len() + 1
    }

    /// Makes this server the only one of a new group. Can be repeated.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn begin_new_group(self) -> Result<Recovery, SurvivorError> {
        let group = ClusterId::random();
        let recovery = Recovery { cluster: self.cluster, group, node: self.node, restored: None };
        recovery.write(&self.data)?;
        remove_watermark(&self.data)?;
        begin(self.recovered, self.stored, &self.data, &recovery)?;
        Ok(recovery)
    }
}

/// Starts the logs of the new groups in `data`.
pub(crate) fn begin(
    recovered: RecoveredState<ReplicatedState>,
    stored: Option<RecoveredState<ReplicatedStorage>>,
    data: &Path,
    recovery: &Recovery,
) -> Result<(), RecoverError> {
    let counts_from = first_free_index(&recovered.machine().0, recovered.last());
    let config = consensus::Config {
        dir: data.join("control/log"),
        identity: consensus::MemberIdentity { group: consensus::GroupId(recovery.group.to_bytes()), node_id: recovery.node.0 },
        profile: consensus::Profile::Lan,
    };
    let address = recovered.machine().0.node(recovery.node).map(|record| record.addresses.peer.clone()).unwrap_or_default();
    let first = Peer { id: recovery.node.0, address };
    let storage = recovered.machine().0.storage_group();
    recovered.start_group(&config, first.clone(), counts_from)?;
    storage.map_or(Ok(()), |storage| storage_group::begin(stored, data, (recovery.group, storage.generation), first))
}

/// The last index before the entries of the new group.
pub(crate) fn first_free_index(state: &State, last: u64) -> u64 {
    state::recovery_start_index(Index(last.max(state.index().0))).0
}
