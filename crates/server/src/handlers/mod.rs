//! HTTP handlers, one file per subject. A handler reads the state, calls a pure function or the write queue, and responds.

pub(crate) mod apply;
pub(crate) mod apps;
pub(crate) mod artifacts;
pub(crate) mod authority;
pub(crate) mod cluster;
mod data_warnings;
pub(crate) mod events;
pub(crate) mod health;
pub(crate) mod join;
pub(crate) mod logs;
pub(crate) mod members;
pub(crate) mod metrics;
pub(crate) mod node;
pub(crate) mod nodes;
pub(crate) mod peer;
pub(crate) mod queues;
pub(crate) mod rate;
pub(crate) mod snapshot;
pub(crate) mod storage_protocol;
pub(crate) mod stores;
pub(crate) mod tokens;
pub(crate) mod top;
pub(crate) mod traffic;
pub(crate) mod triggers;
pub(crate) mod values;
pub(crate) mod watch;
pub(crate) mod why;
