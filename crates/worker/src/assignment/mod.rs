//! What this node is told to run and where other nodes run theirs, in memory and on disk.

pub(crate) mod backends;
pub(crate) mod busy_instances;
pub(crate) mod change_log;
pub(crate) mod counts;
pub(crate) mod endpoints;
pub(crate) mod history;
pub(crate) mod journal;
pub(crate) mod next_step;
pub(crate) mod persistence;
pub mod secret_handoff;
pub(crate) mod secrets;
pub(crate) mod state;
