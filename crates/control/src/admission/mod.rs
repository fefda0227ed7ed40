//! Admission of change requests: from the documents of a request to the commands of the log.
//!
//! Authorization, validation against artifacts, ordering, sealing, permission checks, plans and dry runs. Does not
//! write, fetch artifacts or read a clock. Start with [`documents`] (validation), [`change_set`] (comparison with the
//! state) and [`proposal`] (the commands to write).

pub mod caller;
pub mod change_set;
pub mod conflict_retry;
mod connection_bounds;
pub mod data_changes;
pub mod deletion;
pub mod documents;
pub mod effects;
pub mod endpoint_policy;
pub mod jobs;
pub mod limits;
pub mod links;
pub mod objects;
pub(crate) mod parse_revision;
pub mod permissions;
pub mod plan_preview;
pub mod principal;
pub mod proposal;
pub mod protections;
pub mod providers;
pub mod revocation;
pub mod route_certificates;
pub mod route_policies;
pub mod scaling;
pub mod secret_values;
pub mod signatures;
mod storage_memory;
pub mod store_access;
pub mod stores;
pub mod volumes;
pub mod warnings;
