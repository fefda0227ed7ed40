//! Connections with other nodes: requests to their instances, and what they ask of this node.

pub(crate) mod client;
pub(crate) mod endpoint_watcher;
pub(crate) mod handlers;
pub(crate) mod pool;
pub(crate) mod probes;
pub(crate) mod region_probes;
pub(crate) mod remote_body;
pub(crate) mod server;
mod upload;
