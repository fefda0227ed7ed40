//! Decisions about the Raft group: voters, status, replacement of nodes, state divergence, quorum contact.
//!
//! Computed from the state, consensus metrics and a given time. Does not change members. Start with [`voters`], then
//! [`divergence`] and [`quorum_contact`].

pub mod address_change;
pub mod divergence;
pub mod group_status;
pub mod joining;
pub mod pending_removals;
pub mod quorum_contact;
pub mod replication_deadline;
pub mod storage_group;
pub mod vote_spread;
pub mod voters;

mod limits;
