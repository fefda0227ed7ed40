//! Decisions of the control plane as functions of its state: admission, reconciliation, voters, views, authority rotation.
//!
//! No I/O and no clock: `server` has both. Start with [`admission`] for writes and [`views`] for reads.

pub mod acme;
pub mod admission;
pub mod cron;
pub mod data;
pub mod jobs;
pub mod membership;
pub mod rate_ledger;
pub mod reconcile;
pub mod rotation;
pub mod views;
