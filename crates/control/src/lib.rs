//! Decisions of the control plane as functions of its state: admission, reconciliation, voters, views, CA rotation.
//!
//! The `server` crate does all I/O and supplies the time. Start with [`admission`] for writes and [`views`] for reads.

pub mod acme;
pub mod admission;
pub mod cron;
pub mod data;
pub mod jobs;
pub mod login;
pub mod membership;
pub mod rate_ledger;
pub mod reconcile;
pub mod rotation;
pub mod version_gate;
pub mod views;
