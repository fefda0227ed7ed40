//! The membership of a node in a cluster, as `node.json` stores it.

use std::{collections::BTreeSet, fs, io, net::IpAddr, path::Path};

use api::peer::ServerAddress;
use bootstrap::formation::with_port;
use model::id::{Digest, NodeId};
use serde::{Deserialize, Serialize};
use transport::{ClusterId, TokenId};

use crate::{options::ServerOptions, start_error::StartError};

/// The membership of a node, below its data directory.
pub const FILE: &str = "node.json";

/// The membership of a node, as `node.json` stores it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Enrollment {
    pub cluster: ClusterId,
    /// The Raft group that holds the cluster's state, when it differs from the first one after a recovery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<ClusterId>,
    pub node: NodeId,
    pub name: String,
    /// The servers at the time of the join; newer ones arrive later.
    pub servers: Vec<ServerAddress>,
    /// The address from which the node reached the server that admitted it; others reach it there too. None for a
    /// founder without a network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<IpAddr>,
    /// The digest of its worker's key, if it has a worker.
    pub worker_key: Option<Digest>,
    /// None for a node that has joined, and in files of release 0.1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub beginning: Option<Beginning>,
    /// How the node became a member.
    #[serde(skip)]
    pub since: EnrollmentOrigin,
}

/// How a cluster began on this node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Beginning {
    /// The node has founded it alone.
    Alone,
    /// With `--expect`, and the formation token of this id.
    Formed { token: TokenId },
    /// From a snapshot.
    Restored,
}

/// How a node became a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum EnrollmentOrigin {
    /// Before this start.
    #[default]
    Existing,
    /// It has just joined a cluster.
    Joined,
    /// It has just founded the cluster and is its only node.
    Founded,
}

/// Whether the data directory `data` belongs to a cluster, so that its node needs no token.
pub fn is_member(data: &Path) -> bool {
    data.join(FILE).exists()
}

impl Enrollment {
    /// The Raft group that holds the cluster's state: the first one has the id of the cluster.
    pub fn group(&self) -> ClusterId {
        self.group.unwrap_or(self.cluster)
    }

    /// Reads the file below `data`; none when the node is no member.
    pub fn read(data: &Path) -> Result<Option<Self>, StartError> {
        let path = data.join(FILE);
        let broken = |source| StartError::File { attempt: "read", path: path.clone(), source };
        match fs::read(&path) {
            Ok(text) => serde_json::from_slice(&text).map(Some).map_err(|error| broken(error.into())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(broken(source)),
        }
    }

    /// Writes a temporary file and renames it: from then on the node is a member.
    pub fn write(&self, data: &Path) -> Result<(), StartError> {
        let path = data.join(FILE);
        let text = serde_json::to_vec(self).expect("the membership has text and numbers only");
        atomic_file::write(&path, &text).map_err(|source| StartError::File { attempt: "write", path, source })
    }

    /// The servers that a worker tries first: those at the time of its join, and the one in its options.
    pub fn server_addresses(&self, options: &ServerOptions) -> Vec<String> {
        let configured = options.join.iter().map(|join| with_port(&join.address));
        let mut addresses: Vec<String> = self.servers.iter().map(|server| server.peer.clone()).chain(configured).collect();
        addresses.retain(|address| !address.is_empty());
        let mut seen = BTreeSet::new();
        addresses.retain(|address| seen.insert(address.clone()));
        addresses
    }
}
