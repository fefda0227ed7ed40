//! The limits of a site, each with its reason.

/// Most files of a site: their index takes 5 MiB, and documentation with all its versions fits.
pub const FILES_MAX: usize = 100_000;

/// Most bytes of a site with the compressed forms of its files, which is the size of any artifact.
pub const BYTES_MAX: usize = 256 << 20;

/// Longest path of a file: what Linux opens.
pub(crate) const PATH_BYTES_MAX: usize = 4_096;
