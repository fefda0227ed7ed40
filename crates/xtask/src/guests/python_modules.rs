//! Builds the extension modules that the CPython of componentize-py lacks. The recipe is a script beside their sources.

use std::{fs, path::Path, process::Command};

use anyhow::{Context, Result};

use crate::process;

/// The archive of the modules whose recipe is in `directory`. The work is kept in the user's cache, so a second build repeats none of it.
///
/// # Errors
/// A tool is missing, or a module does not compile.
pub fn build(directory: &Path) -> Result<Vec<u8>> {
    for tool in ["python3", "micromamba", "apt-get", "make", "patch", "perl"] {
        process::output(Command::new(tool).arg("--version")).with_context(|| format!("the modules for Python need `{tool}`"))?;
    }
    let work = process::cache_directory()?.join("python-modules");
    process::run(Command::new("python3").arg("-B").arg(directory.join("build.py")).arg(&work))?;
    let archive = work.join("python-modules.tar.gz");
    fs::read(&archive).with_context(|| format!("reading {}", archive.display()))
}
