//! What the gateway records of requests: access records, metrics, ids and trace contexts.

pub mod access;
pub(crate) mod component_metrics;
pub mod metrics;
pub(crate) mod request_id;
pub(crate) mod trace;
