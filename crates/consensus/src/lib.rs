//! A replicated log by Raft. A proposal is acknowledged when a majority has it on disk, and every member applies the
//! entries in order.
//!
//! Contains log, elections, membership and snapshots, for any state machine and runtime. Commands are opaque.
//!
//! Start with [`Consensus`]. [`log`] defines the storage interface, with [`disk_log`] for production and [`memory_log`]
//! for tests; [`Network`] is the interface to the other members; [`snapshot`] defines the snapshot file.

pub mod disk_log;
pub mod frame;
#[cfg(fuzzing)]
pub mod fuzzing;
pub mod limits;
pub mod log;
pub mod memory_log;
pub mod snapshot;

mod any_machine;
mod any_member;
mod blocking;
mod compaction;
mod disk_faults;
mod entry;
mod errors;
mod failure_detector;
mod flushes;
mod group;
mod handle;
mod health;
mod identity;
mod leadership;
mod log_guard;
mod machine;
mod member;
mod membership_change;
mod message;
mod network;
mod observations;
mod parts;
mod proposal_tracker;
mod propose;
mod raft;
mod read;
mod recovery;
mod settings;
mod start;
mod thread;
mod ticks;
mod transfer;

pub use openraft::{AsyncRuntime, Instant};
pub use openraft_rt_tokio::TokioRuntime;

pub use crate::{
    errors::{InitializeError, MembershipError, OpenError, ProposeError, ReadError, TransferError},
    group::{GroupId, Leadership, Membership, MembershipState, Peer, Profile, ReplicationProgress, Timing},
    handle::Consensus,
    health::Health,
    log::{Entry, LogBackend, LogId, Vote},
    log_guard::{Acknowledgments, LogFault},
    machine::{Checkpoint, RestoreError, StateMachine},
    message::{is_vote_request, leader_of_message, reply_without_log},
    network::{Network, NoNetwork, TrafficClass},
    recovery::{RecoverError, RecoveredState, StateExport, last_log_index},
    settings::{Config, MemberIdentity, Tuning},
    snapshot::SnapshotError,
    start::{Runtime, Storage, roll_back_snapshots},
};
