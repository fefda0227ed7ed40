//! Runs the program in go/adapt, which makes packages compile that have no working files for wasip1.

use std::{
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context as _, ensure};

use super::{installation::Installation, overlay::Overlay};
use crate::progress::Progress;

/// Adds the changed packages to the overlay in the file `list`, and reports each of them.
pub async fn adapt(go: &Installation, overlay: &Overlay, list: &Path, target: &Path, progress: Progress<'_>) -> anyhow::Result<()> {
    // It reads the compiler's export data, so the same version must compile it.
    let program = overlay.directory().join(format!("adapt-{}", go.minor_version));
    if !program.exists() {
        progress("compiling the tool that adapts packages to WASI, once");
        let partial = tempfile::tempdir_in(overlay.directory()).context("making a temporary directory")?;
        let mut build = go.native_command(&overlay.directory().join("adapt"));
        build.args(["build", "-trimpath", "-o"]).arg(partial.path().join("adapt"));
        run(build).await?;
        std::fs::rename(partial.path().join("adapt"), &program).with_context(|| format!("writing {}", program.display()))?;
    }
    let mut command = go.command_of(&program);
    command.arg(list).arg(target).env("GOROOT", overlay.root());
    run(command).await?.lines().for_each(progress);
    Ok(())
}

async fn run(command: Command) -> anyhow::Result<String> {
    let output = tokio::process::Command::from(command).stdin(Stdio::null()).kill_on_drop(true).output().await.context("starting Go")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
