//! Fetches components from OCI registries and web servers, and pushes them, on the user's machine. Nodes do not use this crate.
//!
//! Start with [`fetch`]. `repository` implements the OCI distribution protocol on top of `transfer`, which enforces size limits and
//! timeouts.

mod cache;
mod credentials;
mod limits;
mod manifest;
mod pull;
mod push;
mod repository;
mod signatures;
mod transfer;

pub use cache::directory as cache_directory;
pub use pull::{Fetched, Image, fetch};
pub use push::{Interfaces, push};
pub use transfer::Progress;
