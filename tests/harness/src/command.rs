//! Finds programs and runs them to completion.

use std::{env, fs, path::PathBuf, process::Command};

use anyhow::{Context, Result, bail, ensure};

/// Searches `PATH` and Debian's directories of PostgreSQL programs.
pub fn find(name: &str) -> Option<PathBuf> {
    let postgres = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten().map(|version| version.path().join("bin"));
    let path = env::var_os("PATH").unwrap_or_default();
    postgres.chain(env::split_paths(&path)).map(|directory| directory.join(name)).find(|program| program.is_file())
}

/// Runs `command` with its output on this terminal.
pub fn run(command: &mut Command) -> Result<()> {
    let shown = show(command);
    let status = command.status().with_context(|| format!("starting `{shown}`"))?;
    ensure!(status.success(), "`{shown}` failed: {status}");
    Ok(())
}

/// Runs `command` and returns its standard output; an error has the end of its standard error.
pub fn output(command: &mut Command) -> Result<String> {
    let shown = show(command);
    let output = command.output().with_context(|| format!("starting `{shown}`"))?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        let last: Vec<&str> = stderr.trim().lines().rev().take(4).collect();
        bail!("`{shown}` failed: {}", last.into_iter().rev().collect::<Vec<_>>().join("; "));
    }
    String::from_utf8(output.stdout).with_context(|| format!("`{shown}` wrote something that is not text"))
}

/// The program and its first arguments, for messages.
fn show(command: &Command) -> String {
    let words = std::iter::once(command.get_program()).chain(command.get_args().take(4));
    let name = |word: &std::ffi::OsStr| word.to_string_lossy().into_owned();
    words.map(name).collect::<Vec<_>>().join(" ")
}
