//! Fetches components from OCI registries and web servers, and pushes them, on the machine of the user. Must never be used by a node.
//!
//! Start with [`fetch`]. `repository` speaks the distribution protocol, over `transfer`, which limits sizes and times.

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
