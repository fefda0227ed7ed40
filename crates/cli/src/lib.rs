//! The commands of `shoal` that are clients of the API. Must never run a node or know the rules of the cluster, which belong to the server.
//!
//! Start in [`commands`], which has a file per command. [`input`] reads what users name, [`session`] reaches the cluster, [`output`] formats its answers.

pub mod commands;
pub mod context;
pub mod discovery;
pub mod failure;
pub mod globals;
pub mod inline_logs;
pub mod input;
pub mod interrupt;
pub mod node_autoscaler;
pub mod output;
pub mod reconnect;
mod release_verdict;
mod rollout_report;
pub mod rollout_watch;
pub mod run_watch;
pub mod session;
pub mod spin;
pub mod terminal;
mod verdict;
