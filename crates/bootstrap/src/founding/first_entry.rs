//! Writes the first log entry of a new or recovered group, which has only one server.

use std::{io, path::Path};

use api::peer::Introduction;
use consensus::{Consensus, Leadership, Peer};
use model::{id::NodeId, problem::chain};
use state::{
    Applied, Command, State,
    command::{CommandV1, FoundCluster, NamedCommand, NodeKeys, Recover, Restore, Revocation, SealedBytes},
};
use tokio::time::timeout;
use transport::{Clock, ClusterId, SystemClock};

use crate::founding::{
    files::FoundingAuthority,
    limits::LEADERSHIP_WAIT_MAX,
    node_facts::facts,
    recovery::{Recovery, RestoredCluster},
    replicated_state::ReplicatedState,
};

/// The only server of a group.
#[derive(Debug, Clone, Copy)]
pub struct FirstServer<'a> {
    pub name: &'a str,
    pub node: NodeId,
    pub cluster: ClusterId,
    pub group: ClusterId,
    pub introduction: &'a Introduction,
    pub keys: NodeKeys,
    /// The data directory.
    pub data: &'a Path,
}

impl FirstServer<'_> {
    pub(crate) fn failed(&self, message: String) -> FirstEntryError {
        FirstEntryError::Join { node: self.name.to_owned(), message }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum FirstEntryError {
    #[error("cannot join node `{node}`: {message}")]
    Join { node: String, message: String },
    #[error("cannot {attempt}")]
    Io { attempt: &'static str, source: io::Error },
}

/// Initializes the group and writes the founding entry. Does nothing if the cluster exists.
///
/// # Errors
/// The group elects no leader, or the entry cannot be written.
pub async fn write_founding(
    consensus: &Consensus<ReplicatedState>,
    first: &FirstServer<'_>,
    founding: &FoundingAuthority,
) -> Result<(), FirstEntryError> {
    let failed = |message: String| first.failed(message);
    if consensus.membership().borrow().index.is_none() {
        let address = first.introduction.peer.clone().unwrap_or_default();
        let own = Peer { id: first.node.0, address };
        consensus.initialize(own).await.map_err(|error| failed(chain(&error)))?;
    }
    let mut leadership = consensus.leadership();
    let mut applied = consensus.applied_index();
    let leads = async { leadership.wait_for(Leadership::is_leading).await.map(drop) };
    let begun = async { applied.wait_for(|_| consensus.state().0.cluster().is_some()).await.map(drop) };
    let either = async {
        tokio::select! {
            biased;
            begun = begun => begun,
            leads = leads => leads,
        }
    };
    timeout(LEADERSHIP_WAIT_MAX, either)
        .await
        .map_err(|_| failed("the new group has no leader".into()))?
        .map_err(|_| failed("the log is closed".into()))?;
    if consensus.state().0.cluster().is_some() {
        return Ok(());
    }
    let found = FoundCluster {
        at: SystemClock.now(),
        cluster: first.cluster.to_bytes(),
        ca_certificate: founding.certificate.clone(),
        ca_key: SealedBytes(founding.key.clone()),
        node: facts(first.introduction, first.keys),
    };
    let proposed = consensus.propose(Command::V1(CommandV1::FoundCluster(found))).await;
    match proposed.map_err(|error| failed(chain(&error)))?.1 {
        Ok(Applied::Founded { node }) if node == first.node => Ok(()),
        Ok(other) => unreachable!("a founding is answered by `Founded`, not {other:?}"),
        Err(refused) => Err(failed(refused.to_string())),
    }
}

/// Writes the first entry of a recovered group or a restored cluster, if `data` contains a recovery. `revocation` is called if the
/// restore revokes credentials.
///
/// # Errors
/// The group elects no leader, the entry cannot be written, or the recovery file cannot be read or removed.
pub async fn write_recovery(
    consensus: &Consensus<ReplicatedState>,
    first: &FirstServer<'_>,
    revocation: impl FnOnce(&State) -> Revocation,
) -> Result<(), FirstEntryError> {
    let failed = |message: String| first.failed(message);
    let io = |attempt: &'static str| move |source| FirstEntryError::Io { attempt, source };
    let Some(recovery) = Recovery::read(first.data).map_err(io("read control/recovery.json"))? else { return Ok(()) };
    if recovery.group != first.group {
        // The recovery was interrupted before this server had a new group. The entry would remove all other servers
        // from the old one.
        return Err(failed(
            "a recovery was started here and interrupted: run `shoal recover` again, or remove control/recovery.json to cancel the recovery"
                .into(),
        ));
    }
    let mut leadership = consensus.leadership();
    let leads = timeout(LEADERSHIP_WAIT_MAX, leadership.wait_for(Leadership::is_leading)).await;
    leads.map_err(|_| failed("the new group has no leader".into()))?.map_err(|_| failed("the log is closed".into()))?;
    let recover = Recover { at: SystemClock.now(), node: recovery.node, facts: facts(first.introduction, first.keys) };
    let command = match recovery.restored.clone() {
        Some(RestoredCluster { authority, is_drill, revokes_credentials }) => {
            let (cluster, ca_key) = (recovery.cluster.to_bytes(), SealedBytes(authority.key));
            let restore = Restore { recover, cluster, ca_certificate: authority.certificate, ca_key, is_drill };
            if revokes_credentials {
                NamedCommand::RestoreAndRevoke { restore: Box::new(restore), revocation: revocation(&consensus.state().0) }.into()
            } else {
                Command::V1(CommandV1::Restore(restore))
            }
        }
        None => Command::V1(CommandV1::Recover(recover)),
    };
    match consensus.propose(command).await.map_err(|error| failed(chain(&error)))?.1 {
        Ok(Applied::Recovered { node, .. }) if recovery.restored.is_some() => {
            let drill = recovery.restored.is_some_and(|restored| restored.is_drill);
            tracing::warn!(node.id = node.0, cluster.id = %recovery.cluster, drill, "a snapshot was restored as a new cluster");
            // Servers that join begin with the newest snapshot, which should not have the nodes and authorities of the saved
            // cluster. Without it they only log errors until they reach this entry.
            let _ = timeout(LEADERSHIP_WAIT_MAX, consensus.snapshot()).await;
        }
        Ok(Applied::Recovered { node, retired }) => {
            tracing::warn!(node.id = node.0, servers.retired = retired, "the group of servers was recovered with this one");
        }
        Ok(other) => unreachable!("a recovery is answered by `Recovered`, not {other:?}"),
        Err(refused) => return Err(failed(refused.to_string())),
    }
    Recovery::remove(first.data).map_err(io("remove control/recovery.json"))
}
