//! `cargo xtask simulate`: builds and starts the simulation. Its output and exit code are its own.

use std::{path::Path, process::Command};

use anyhow::{Context, Result};

use crate::process;

/// Builds the simulation and runs it with `arguments`. Exits with its exit code: 1 if a seed fails.
///
/// # Errors
/// It does not build or does not start.
pub fn run(root: &Path, arguments: &[String]) -> Result<()> {
    let program = process::build_debug(root, "simulation")?;
    let status = Command::new(&program).args(arguments).current_dir(root).status();
    let status = status.with_context(|| format!("starting {}", program.display()))?;
    // The simulation has printed its errors.
    if !status.success() {
        std::process::exit(status.code().unwrap_or(1));
    }
    Ok(())
}
