//! Builds a service without its lock file, and so with the newest releases of the crates that the Rust build edits. A new project gets those releases on the day
//! that they appear.

use std::{path::Path, process::Command};

use anyhow::{Context as _, Result};

use crate::process;

/// Fails if an edit no longer applies, or the result does not compile.
pub fn check(root: &Path) -> Result<()> {
    let (service, project) = (root.join("tests/rust-service"), tempfile::tempdir()?);
    process::run(Command::new("cp").arg("-R").args(["Cargo.toml", "src"]).arg(project.path()).current_dir(service))?;
    let mut build = Command::new(process::build_debug(root, "shoal")?);
    build.args(["componentize", "."]).env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "0").current_dir(project.path());
    process::run(&mut build).context("the newest crates do not build; update crates/toolchains/rust/patches.toml")
}
