//! The toolchain for Go: the user's compiler, with Shoal's glue laid over its standard library.

mod adapter;
mod component;
mod installation;
mod jumps;
mod overlay;
mod packages;

use std::{
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
};

use anyhow::Context as _;

pub use self::{installation::ADVICE, jumps::with_direct_jumps};
use self::{
    installation::{Installation, TESTED_ADVICE},
    overlay::Overlay,
};
use crate::{cache::replace, error::Error, progress::Progress};

/// Package os brings the exports of the component, so a program that does not use it gets this file.
const IMPORTS_OF_MAIN: (&str, &str) = ("shoal_imports.go", "package main\n\nimport _ \"os\"\n");

/// Builds the main package `entry` into the component `to`.
pub async fn componentize(entry: &Path, to: &Path, progress: Progress<'_>) -> Result<(), Error> {
    let is_file = entry.is_file();
    let (directory, target) = match (entry.parent(), entry.file_name()) {
        (Some(parent), Some(name)) if is_file => (Path::new(".").join(parent), PathBuf::from(name)),
        _ => (entry.to_owned(), PathBuf::from(".")),
    };
    // Go looks up the files of an overlay by the path that it sees.
    let directory = directory.canonicalize().with_context(|| format!("reading {}", entry.display()))?;
    let go = Installation::for_package(&directory)?;
    if !go.is_tested() {
        progress(&format!("warning: {} is newer than the versions that Shoal was tested with", go.version));
    }
    let packages::Imports { uses_os, needs_adapter } = packages::check(&go, &target, entry, progress)?;
    let mut overlay = Overlay::prepare(&go, progress)?;

    let scratch = tempfile::tempdir().context("making a temporary directory")?;
    let (list, module) = (scratch.path().join("overlay.json"), scratch.path().join("module.wasm"));
    let (name, text) = IMPORTS_OF_MAIN;
    if !uses_os {
        fs::write(scratch.path().join(name), text).context("writing the overlay")?;
        overlay.replace(directory.join(name), scratch.path().join(name));
    }
    fs::write(&list, overlay.to_json()).context("writing the overlay")?;
    let build = || {
        let mut build = go.command();
        build.args(["build", "-buildmode=c-shared", "-trimpath", "-buildvcs=false", "-overlay"]).arg(&list).arg("-o").arg(&module);
        build.arg(&target).args((is_file && !uses_os).then_some(name)).env("GOROOT", overlay.root());
        output_of(build)
    };
    let mut built = build().await?;
    if needs_adapter || !built.status.success() {
        match adapter::adapt(&go, &overlay, &list, &target, progress).await {
            Ok(()) => built = build().await?,
            Err(error) => progress(&format!("warning: packages cannot be adapted to WASI: {error:#}")),
        }
    }
    io::stderr().write_all(&[built.stdout, built.stderr].concat()).context("showing the output of Go")?;
    if !built.status.success() {
        let remedy = match go.is_tested() {
            true => "see its errors above; if the program builds for Linux, replace the failing package or use an `upstream`".to_owned(),
            false => format!("see its errors above; if they are in the standard library, {TESTED_ADVICE}"),
        };
        return Err(Error::new(format!("Go cannot build {}", entry.display()), remedy));
    }
    let component = component::encode(with_direct_jumps(&fs::read(&module).context("reading the output of Go")?)?)?;
    replace(to, &component).with_context(|| format!("writing {}", to.display()))?;
    Ok(())
}

/// Fails unless this machine has a Go that can build the module in `directory`.
pub fn require_installation(directory: &Path) -> Result<(), Error> {
    Installation::for_package(directory).map(drop)
}

async fn output_of(command: Command) -> anyhow::Result<Output> {
    tokio::process::Command::from(command).stdin(Stdio::null()).kill_on_drop(true).output().await.context("starting Go")
}
