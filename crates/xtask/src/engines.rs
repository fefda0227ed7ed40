//! `cargo xtask engines`: builds the engines of this checkout into the user's cache, with the command that users run.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Result;

use crate::process;

/// The arguments of `shoal engines` for all engines of a release.
pub const SHIPPED: [&str; 3] = ["javascript", "python", "python-packages"];

/// `arguments` go to `shoal engines build`.
pub fn run(root: &Path, arguments: &[String]) -> Result<()> {
    process::run(Command::new(process::build_debug(root, "shoal")?).args(["engines", "build"]).args(arguments))
}

/// The Cargo.toml of the JavaScript engine, in a copy that has the patched sources of QuickJS.
pub fn javascript_manifest(root: &Path) -> Result<PathBuf> {
    path_from_recipe(root, "manifest")
}

/// The sources of QuickJS without Shoal's changes.
pub fn original_quickjs(root: &Path) -> Result<PathBuf> {
    Ok(path_from_recipe(root, "original")?.join("quickjs"))
}

fn path_from_recipe(root: &Path, action: &str) -> Result<PathBuf> {
    let mut command = Command::new("python3");
    command.args(["-B", "-m", "recipes.javascript.lint", "--work"]).arg(process::cache_directory()?.join("engines/work")).arg(action);
    Ok(process::output(command.current_dir(root.join("crates/toolchains")))?.trim_end().into())
}
