//! The release builds that benchmarks start. Must never depend on what is measured.

use std::path::{Path, PathBuf};

use anyhow::Result;

use super::server::Bench;
use crate::process;

/// Builds `program` for release and returns its path. The packages are always the same, so that dependencies are compiled once.
pub fn build(root: &Path, program: &str) -> Result<PathBuf> {
    let mut cargo = process::cargo();
    cargo.args(["build", "--release", "--package", "shoal", "--package", "cluster-tests", "--bin", program]);
    process::run(cargo.current_dir(root))?;
    Ok(process::target_directory(root).join("release").join(program))
}

/// A program of `tests/cluster`. It is built, unless a measured program from elsewhere has it in its directory.
pub fn helper(bench: &Bench, name: &str) -> Result<PathBuf> {
    let beside = bench.shoal.with_file_name(name);
    let is_own_build = beside.starts_with(process::target_directory(&process::root()).join("release"));
    if beside.is_file() && !is_own_build { Ok(beside) } else { build(&process::root(), name) }
}
