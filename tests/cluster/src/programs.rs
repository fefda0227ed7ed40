//! Finds what cargo has built.

use std::path::PathBuf;

/// `SHOAL_BINARY`, or the `shoal` binary of this build.
pub fn binary() -> PathBuf {
    std::env::var_os("SHOAL_BINARY").map_or_else(test_support::shoal_binary, PathBuf::from)
}
