//! The API: versioned types for users and for the processes of a cluster, the error body, and typed clients.
//!
//! Start with [`v1`] for the public API, [`node`], [`mesh`] and [`peer`] for internal calls, and [`client`] for the
//! clients.

#![warn(missing_docs)]

mod call_queue;
pub mod client;
pub mod endpoints;
pub mod key_export;
pub mod limits;
pub mod load;
pub mod mesh;
pub mod metrics_format;
pub mod node;
pub mod openapi;
pub mod pace;
pub mod peer;
pub mod peer_credentials;
pub mod rate;
mod schema;
pub mod store_client;
mod store_outages;
pub mod tasks;
pub mod time;
pub mod v1;
