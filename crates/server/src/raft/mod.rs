//! This server as a member of the Raft group: its replica, its network and its peers.

pub(crate) mod clones;
pub(crate) mod consensus_network;
pub(crate) mod divergence;
pub(crate) mod group_view;
pub(crate) mod log_watermark;
pub(crate) mod members;
pub(crate) mod own_clone;
pub(crate) mod quorum_contact;
pub(crate) mod replica;
pub(crate) mod startup_probe;
pub(crate) mod tolerance;
pub(crate) mod watermark_updates;
