//! HTTP requests of the program itself to servers outside the cluster, such as issuers of certificates and tokens.
//!
//! Owns the trusted certificates of the machine, and a client with limits for size and time. Must never decide which destination is
//! allowed: its caller does.

mod client;
mod retry_after;
mod roots;

pub use client::{AddressFilter, Client, RequestError};
pub use retry_after::{retry_after, retry_wait};
pub use roots::{root_certificates, tls_config};
