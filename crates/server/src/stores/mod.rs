//! The data of Stores: a second Raft group among the servers, with its own log, thread and connections. Nothing runs until the first Store exists.
//!
//! `member` is this server's handle to the group, `lifecycle` creates and opens it, `maintenance` has the duties of its leader, and `service` answers
//! reads and writes.

pub(crate) mod lifecycle;
pub(crate) mod maintenance;
pub(crate) mod member;
pub(crate) mod service;
