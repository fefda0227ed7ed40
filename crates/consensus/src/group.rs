//! Public types of a Raft group: id, members, leadership, replication progress, timing.

use std::{collections::BTreeMap, fmt, time::Duration};

use serde::{Deserialize, Serialize};

use crate::limits::PROCESS_STALL_MS;

/// Identifies a group: 128 random bits, chosen at initialization. Messages and directories of other groups are
/// rejected.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct GroupId(pub [u8; 16]);

impl fmt::Display for GroupId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(out, "{byte:02x}"))
    }
}

impl fmt::Debug for GroupId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "GroupId({self})")
    }
}

/// A member with its address at the time it was added. The transport may know a newer address.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Peer {
    /// Never reused in this group.
    pub id: u64,
    /// `host:port`
    pub address: String,
}

/// The members as this member knows them; the last change may be uncommitted.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Membership {
    /// The log entry of this membership; `None` before initialization.
    pub index: Option<u64>,
    /// In order of id. In [`MembershipState::Joint`], the voters of both sets.
    pub voters: Vec<Peer>,
    /// Members without a vote, in order of id.
    pub learners: Vec<Peer>,
    pub state: MembershipState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum MembershipState {
    /// One set of voters.
    #[default]
    Uniform,
    /// A change is in progress: the old and the new set must both agree.
    Joint,
}

impl Membership {
    /// The voter or learner `id`.
    pub fn member(&self, id: u64) -> Option<&Peer> {
        self.voters.iter().chain(&self.learners).find(|peer| peer.id == id)
    }

    pub fn is_voter(&self, id: u64) -> bool {
        self.voters.iter().any(|peer| peer.id == id)
    }
}

/// The leader, as this member knows it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Leadership {
    /// No known leader.
    #[default]
    Unknown,
    /// Another member leads.
    Following { leader: Peer, term: u64 },
    /// This member leads and has applied the first entry of its term, so its state contains every acknowledged write.
    Leading {
        /// A term has at most one leader.
        term: u64,
        /// The first entry of the term.
        since: u64,
    },
}

impl Leadership {
    pub fn is_leading(&self) -> bool {
        matches!(self, Self::Leading { .. })
    }
}

/// Replication progress of a member, as the leader knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicationProgress {
    pub id: u64,
    /// The last entry known to be on its disk.
    pub matched: Option<u64>,
    /// Time since its last response in this term; `None` without one, zero for the leader itself.
    pub last_response_age: Option<Duration>,
}

/// How fast a group detects the loss of its leader. The election timeout must be ten times the slowest round trip plus
/// fsync.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Profile {
    /// One site, local disks: heartbeat 100 ms, election timeout 250 to 400 ms.
    #[default]
    Lan,
    /// Several zones, or network disks: 150 ms, 500 to 900 ms.
    Cloud,
    /// Several regions: 500 ms, 1,500 to 3,000 ms.
    Wan,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    pub heartbeat_ms: u64,
    pub election_min_ms: u64,
    pub election_max_ms: u64,
}

impl Timing {
    pub(crate) fn heartbeat(self) -> Duration {
        Duration::from_millis(self.heartbeat_ms)
    }

    pub(crate) fn election_max(self) -> Duration {
        Duration::from_millis(self.election_max_ms)
    }

    /// How long after a request its response counts. This covers the round trip and the next one, each with a stall of both members.
    pub(crate) fn late_response_max(self) -> Duration {
        Duration::from_millis(self.election_max_ms + 4 * PROCESS_STALL_MS)
    }
}

impl Profile {
    pub fn timing(self) -> Timing {
        let (heartbeat_ms, election_min_ms, election_max_ms) = match self {
            Self::Lan => (100, 250, 400),
            Self::Cloud => (150, 500, 900),
            Self::Wan => (500, 1_500, 3_000),
        };
        Timing { heartbeat_ms, election_min_ms, election_max_ms }
    }
}

/// Address of a member, as openraft stores it beside each id.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Address(pub(crate) String);

impl Address {
    pub(crate) fn peer(&self, id: u64) -> Peer {
        Peer { id, address: self.0.clone() }
    }
}

/// Serialized membership, in the log, in snapshots and in messages. Fields never change.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct MembershipRecord {
    /// One set of voters, or two during a change.
    pub(crate) configs: Vec<Vec<u64>>,
    /// Voters and learners, in order of id.
    pub(crate) peers: Vec<Peer>,
}

impl MembershipRecord {
    pub(crate) fn from_raft(membership: &openraft::Membership<u64, Address>) -> Self {
        let configs = membership.get_joint_config().iter().map(|config| config.iter().copied().collect()).collect();
        Self { configs, peers: membership.nodes().map(|(id, address)| address.peer(*id)).collect() }
    }

    /// `None` if a voter is not among the peers or a set of voters is empty. No member writes that.
    pub(crate) fn to_raft(&self) -> Option<openraft::Membership<u64, Address>> {
        let configs = self.configs.iter().map(|config| config.iter().copied().collect()).collect();
        let addresses: BTreeMap<u64, Address> = self.peers.iter().map(|peer| (peer.id, Address(peer.address.clone()))).collect();
        openraft::Membership::new(configs, addresses).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn membership_survives_conversion() {
        let peer = |id: u64| Peer { id, address: format!("host{id}:7071") };
        let members = MembershipRecord { configs: vec![vec![1, 2], vec![1, 3]], peers: vec![peer(1), peer(2), peer(3), peer(9)] };
        assert_eq!(MembershipRecord::from_raft(&members.to_raft().expect("it is whole")), members);
        let stranger = MembershipRecord { configs: vec![vec![1, 4]], peers: vec![peer(1)] };
        assert!(stranger.to_raft().is_none());
        assert_eq!(MembershipRecord::from_raft(&openraft::Membership::default()), MembershipRecord::default());
    }
}
