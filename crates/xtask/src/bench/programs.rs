//! The release builds that benchmarks start. Must never depend on what is measured.

use std::path::{Path, PathBuf};

use anyhow::Result;

use super::server::Bench;
use crate::process;

/// Builds the programs of `packages` for release, and returns the path of `program`.
pub fn build(root: &Path, packages: &[&str], program: &str) -> Result<PathBuf> {
    let mut cargo = process::cargo();
    cargo.args(["build", "--release", "--bins"]).args(packages.iter().flat_map(|package| ["--package", package]));
    process::run(cargo.current_dir(root))?;
    Ok(process::target_directory(root).join("release").join(program))
}

/// A program of `tests/cluster`: the one beside the measured program, or else a new build, since a package has none.
pub fn helper(bench: &Bench, name: &str) -> Result<PathBuf> {
    let beside = bench.shoal.with_file_name(name);
    if beside.is_file() { Ok(beside) } else { build(&process::root(), &["cluster-tests"], name) }
}
