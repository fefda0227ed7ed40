//! The container image of a release, as a file for `docker load`. It is built from the archive, so both contain the same program.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Result, ensure};

use super::{Platform, tar};
use crate::process;

/// Builds the image from the archive of this machine in `directory`, and returns the path of the image.
pub fn build(docker: &Path, directory: &Path, version: &str) -> Result<PathBuf> {
    let archive = directory.join(Platform::HOST.archive(version));
    ensure!(Platform::HOST.runs_nodes(), "the image is built on Linux");
    ensure!(archive.is_file(), "there is no {}: run `cargo xtask package` first", archive.display());
    let unpacked = tempfile::tempdir()?;
    process::run(tar().args(["--extract", "--file"]).arg(&archive).arg("--directory").arg(unpacked.path()))?;
    let tag = format!("shoal:{version}");
    process::run(Command::new(docker).args(["build", "--tag", &tag]).arg(unpacked.path().join(Platform::HOST.directory(version))))?;
    let printed = process::output(Command::new(docker).args(["run", "--rm", &tag, "--version"]))?;
    ensure!(printed.trim() == format!("shoal {version}"), "the program in the image reports `{}`", printed.trim());
    let image = directory.join(Platform::HOST.image(version));
    process::run(Command::new(docker).args(["save", &tag, "--output"]).arg(image.with_extension("")))?;
    process::run(Command::new("gzip").args(["--force", "--no-name"]).arg(image.with_extension("")))?;
    Ok(image)
}
