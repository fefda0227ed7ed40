//! The toolchain for Rust: the user's Cargo, with edited copies of the crates that lack support for WASI.

mod cargo;
mod crates;
mod diagnostics;
mod graph;
mod installation;
mod patches;
mod workspace;

use std::{
    fs::{self, File},
    path::Path,
};

use anyhow::Context as _;

use self::cargo::Cargo;
pub use self::installation::require_target;
pub use self::workspace::{Program, Workspace};
use crate::{cache::replace, engines, error::Error, progress::Progress};

/// Builds the program `entry` into the command `to`. `entry` is a directory with a Cargo.toml, that file, or the source of a binary.
pub fn componentize(entry: &Path, features: &[String], to: &Path, progress: Progress<'_>) -> Result<(), Error> {
    let workspace = Workspace::around(entry)?;
    let program = workspace.program_at(entry)?;
    require_target(&program.directory, progress)?;

    // In the target directory, so that `cargo clean` removes it, but apart from other builds, whose flags differ.
    let work = workspace.target_directory.join("shoal");
    let turn = fs::create_dir_all(&work).and_then(|()| File::create(work.join("lock")));
    let _turn = turn.and_then(|turn| turn.lock().map(|()| turn)).with_context(|| format!("locking {}", work.display()))?;
    let sources = work.join("crates");
    let refusals = crates::provide(&workspace.locked_crates(progress)?, &sources)?;

    let cargo = Cargo { program, features, root: &workspace.root, work: &work, sources: &sources };
    let graph = cargo.graph()?;
    graph.check(&refusals, progress)?;
    let c_tools = cargo.needs_c_compiler()?.then(engines::c_compiler).transpose()?;
    let built = cargo.build(c_tools.as_deref(), &graph)?;
    fs::read(built).and_then(|component| replace(to, &component)).with_context(|| format!("writing {}", to.display()))?;
    Ok(())
}
