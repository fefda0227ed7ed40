//! Finds what cargo has built.

use std::path::PathBuf;

/// `SHOAL_BINARY`, or the `shoal` binary next to the test's executable. Panics with the command that builds it.
pub fn binary() -> PathBuf {
    if let Some(named) = std::env::var_os("SHOAL_BINARY") {
        return named.into();
    }
    let mut path = std::env::current_exe().expect("a test knows its own path");
    path.pop();
    if path.ends_with("deps") {
        path.pop();
    }
    path.push("shoal");
    assert!(path.is_file(), "{} is missing: run the test through `cargo xtask test --test PROGRAM`", path.display());
    path
}

/// The directory of the build, such as `target/debug`. None if this program is a benchmark and not a test.
pub(crate) fn test_build_directory() -> Option<PathBuf> {
    let program = std::env::current_exe().ok()?;
    Some(program.parent().filter(|directory| directory.ends_with("deps"))?.parent()?.to_owned())
}
