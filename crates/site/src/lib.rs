//! Web sites: a directory as one artifact, and the answers to requests for its files.
//!
//! Owns the format, media types, caching rules, conditions and ranges. Must never know a route or a revision, or read a directory.
//! [`pack`] builds an artifact, [`Site::open`] checks one, and [`Server::answer`] serves it.

mod archive;
mod conditions;
mod fingerprint;
mod media_type;
mod pack;
mod server;

pub use archive::{Site, SiteError, is_site};
pub use pack::{PackError, pack};
pub use server::{Server, SiteRequest};

/// Most files of a site: their index takes 5 MiB, and documentation with all its versions fits.
pub const FILES_MAX: usize = 100_000;

/// Most bytes of a site with the compressed forms of its files, which is the size of any artifact.
pub const BYTES_MAX: usize = 256 << 20;

/// Longest path of a file: what Linux opens.
const PATH_BYTES_MAX: usize = 4_096;

#[cfg(test)]
mod tests;
