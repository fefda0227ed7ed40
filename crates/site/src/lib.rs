//! Static sites: packs a directory into one artifact, and serves requests for its files.
//!
//! This crate defines the archive format, media types, caching rules, and conditional and range requests. It does not depend on routes or
//! revisions, and does not read directories. [`pack`] builds an artifact, [`Site::open`] validates it, and [`Server::answer`] serves it.

mod archive;
mod conditions;
mod fingerprint;
mod limits;
mod media_type;
mod pack;
mod private_names;
mod server;

pub use archive::{MountedFile, Site, SiteError, has_index, is_site};
pub use limits::{BYTES_MAX, FILES_MAX};
pub use pack::{PackError, is_pack_of, pack};
pub use server::{Server, SiteRequest, Substitute};

#[cfg(test)]
mod tests;
pub use private_names::has_private_name;
