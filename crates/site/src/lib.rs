//! Web sites: a directory as one artifact, and the answers to requests for its files.
//!
//! Owns the format, media types, caching rules, conditions and ranges. Must never know a route or a revision, or read a directory.
//! [`pack`] builds an artifact, [`Site::open`] checks one, and [`Server::answer`] serves it.

mod archive;
mod conditions;
mod fingerprint;
mod limits;
mod media_type;
mod pack;
mod server;

pub use archive::{MountedFile, Site, SiteError, has_index, is_site};
pub use limits::{BYTES_MAX, FILES_MAX};
pub use pack::{PackError, pack};
pub use server::{Server, SiteRequest, Substitute};

#[cfg(test)]
mod tests;
