//! The openraft integration: type configuration and conversions. Only this folder implements openraft's traits.

mod acknowledgments;
mod applier;
mod commit_coalescing;
mod elections;
mod log_checker;
mod log_store;
mod message_handler;
mod peer_client;
#[cfg(test)]
mod storage_suite;
mod types;

pub(crate) use self::{
    applier::{AppliedState, Applier, RaftOf},
    elections::campaign,
    log_checker::LogChecker,
    log_store::LogStore,
    message_handler::MessageHandler,
    peer_client::{PeerClients, PeerRpc},
    types::{EncodedCommand, RaftLogId, RaftStoredMembership, Types, forwarded_leader, from_raft_log_id, from_raft_vote},
};
