//! HTTP requests from Shoal itself to servers outside the cluster, such as certificate and token issuers.
//!
//! This crate decides which certificates all outgoing TLS accepts, and provides a client with size limits and timeouts. The caller
//! decides which destinations are allowed.

mod client;
pub mod issuer;
mod retry_after;
mod trust;

pub use client::{AddressFilter, Client, KeepAliveClient, RequestError};
pub use retry_after::{retry_after, retry_wait};
pub use trust::{TrustStore, Verification, certificate_problem, tls_config};
