//! The data of Stores and Queues: a second Raft group among the servers, with its own log, thread and connections. Nothing runs until the first of them exists.
//!
//! `member` is this server's handle to the group, `lifecycle` creates and opens it, `maintenance` has the duties of its leader, `service` answers
//! reads and writes, `subscribing` tells when a topic has a new consumer, and `dispatch` hands messages to workers.
//!
//! A Store or a Queue with a provider has its data in one of the `databases`. `provided` passes calls on to them, and `upkeep` has the duties of the leader.
//!
//! For both, the leader of the control plane keeps the `ledger` by which data is deleted, and writes `events`.

pub(crate) mod databases;
pub(crate) mod dispatch;
pub(crate) mod events;
pub(crate) mod forwarded_reads;
pub(crate) mod ledger;
pub(crate) mod lifecycle;
pub(crate) mod local_reads;
pub(crate) mod maintenance;
pub(crate) mod member;
pub(crate) mod provided;
pub(crate) mod service;
pub(crate) mod subscribing;
pub(crate) mod upkeep;
