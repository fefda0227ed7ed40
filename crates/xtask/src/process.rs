//! Runs cargo and other programs, and finds the directories of the repository.

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};
#[cfg(target_os = "linux")]
use harness::command;

pub use self::command::{output, run};

// The other modules of the harness compile only for Linux.
#[cfg(not(target_os = "linux"))]
#[path = "../../../tests/harness/src/command.rs"]
mod command;

/// The root of the repository.
pub fn root() -> PathBuf {
    let manifest = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    let root = Path::new(&manifest).join("../..");
    root.canonicalize().unwrap_or(root)
}

/// The cargo that started this program, without its variables for this package: build scripts depend on the same variables and would rebuild the
/// crates.
pub fn cargo() -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    let is_own = |name: &OsString| ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|own| name.to_string_lossy().starts_with(own));
    std::env::vars_os().map(|(name, _)| name).filter(is_own).for_each(|name| {
        command.env_remove(name);
    });
    command
}

/// Builds the program `name` with the profile and the features of the tests, and returns its path.
pub fn build_debug(root: &Path, name: &str) -> Result<PathBuf> {
    // There are no examples. The flag turns on the features of development dependencies, which the tests have.
    run(cargo().args(["build", "--workspace", "--examples", "--bin", name]).current_dir(root))?;
    Ok(target_directory(root).join("debug").join(name))
}

/// The rustc of [`cargo()`].
pub fn rustc() -> OsString {
    std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into())
}

/// The target triple of this machine.
pub fn host_target() -> Result<String> {
    Ok(output(Command::new(rustc()).args(["--print", "host-tuple"]))?.trim_end().to_owned())
}

/// Directory of downloads: `$XDG_CACHE_HOME/shoal`, else `~/.cache/shoal`.
pub fn cache_directory() -> Result<PathBuf> {
    let set = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let base = set("XDG_CACHE_HOME").or_else(|| set("HOME").map(|home| home.join(".cache")));
    Ok(base.context("neither XDG_CACHE_HOME nor HOME is set, so there is nowhere to keep downloads")?.join("shoal"))
}

/// The target directory of the workspace at `root`.
pub fn target_directory(root: &Path) -> PathBuf {
    root.join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}
