//! The `shoal` commands that are API clients. This crate does not run a node, and leaves all cluster logic to the server.
//!
//! Start in [`commands`], which has a file per command. [`input`] reads manifests and arguments, [`session`] connects to the cluster, and
//! [`output`] formats the responses.

pub mod commands;
pub mod context;
pub mod dashboard;
pub mod discovery;
pub mod failure;
pub mod globals;
pub mod inline_logs;
pub mod input;
pub mod interrupt;
#[cfg(test)]
mod mock_server;
mod needs;
pub mod node_autoscaler;
mod oidc;
pub mod output;
mod previous_release;
pub mod progress_bar;
pub mod reconnect;
mod release_verdict;
mod rollout_report;
pub mod rollout_watch;
pub mod run_watch;
pub mod s3;
pub mod session;
pub mod spin;
pub mod terminal;
mod verdict;
