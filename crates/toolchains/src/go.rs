//! The toolchain for Go: the user's compiler, with Shoal's glue laid over its standard library.

mod component;
mod installation;
mod overlay;
mod packages;

use std::{
    fs, io,
    path::{Path, PathBuf},
    process::Stdio,
};

use anyhow::Context as _;

pub use self::installation::ADVICE;
use self::{installation::Installation, overlay::Overlay};
use crate::{error::Error, progress::Progress};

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
    let uses_os = packages::check(&go, &target, entry, progress)?;
    let mut overlay = Overlay::prepare(&go, progress)?;

    let scratch = tempfile::tempdir().context("making a temporary directory")?;
    let (list, module) = (scratch.path().join("overlay.json"), scratch.path().join("module.wasm"));
    let mut build = go.command();
    build.args(["build", "-buildmode=c-shared", "-trimpath", "-buildvcs=false", "-overlay"]).arg(&list).arg("-o").arg(&module).arg(target);
    if !uses_os {
        let (name, text) = IMPORTS_OF_MAIN;
        fs::write(scratch.path().join(name), text).context("writing the overlay")?;
        overlay.replace(directory.join(name), scratch.path().join(name));
        build.args(is_file.then_some(name));
    }
    fs::write(&list, overlay.to_json()).context("writing the overlay")?;
    build.env("GOROOT", overlay.root()).stdin(Stdio::null()).stdout(io::stderr());
    if !tokio::process::Command::from(build).kill_on_drop(true).status().await.context("starting Go")?.success() {
        let remedy = "see its errors above; a package that needs Linux or Unix does not compile for GOOS=wasip1";
        return Err(Error::new(format!("Go cannot build {}", entry.display()), remedy));
    }
    let component = component::encode(fs::read(&module).context("reading the output of Go")?)?;
    replace(to, &component).with_context(|| format!("writing {}", to.display()))?;
    Ok(())
}

/// `shoal dev` must never read half a component.
fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let partial = path.with_extension("partial");
    fs::create_dir_all(path.parent().unwrap_or(path))?;
    fs::write(&partial, content)?;
    fs::rename(partial, path)
}
