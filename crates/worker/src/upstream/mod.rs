//! The reverse proxy behind a component with `upstream`. Start with `proxy.rs`, which sends a request and decides about
//! retries. A target is a URL of the manifest, and has one server for each of its addresses; `monitor.rs` resolves and
//! checks them. Must never connect except through [`runtime::TargetConnector`], which enforces the egress rules.

mod budget;
mod buffer;
mod call;
mod connection;
mod headers;
mod health;
mod leftovers;
mod limits;
mod monitor;
pub(crate) mod proxy;
pub(crate) mod registry;
mod request_scan;
pub(crate) mod response;
mod reuse;
mod servers;
mod socket;
mod spelling;
mod tasks;
mod upload;
