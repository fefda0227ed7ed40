//! Runs other programs, and finds processes and paths. Must never decide what to run.

use std::{
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, bail, ensure};

/// The root of the repository.
pub fn root() -> PathBuf {
    let manifest = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    let root = Path::new(&manifest).join("../..");
    root.canonicalize().unwrap_or(root)
}

/// The cargo that started this program, without its variables for this package: build scripts depend on the same variables and would rebuild the
/// crates.
pub fn cargo() -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    let is_own = |name: &OsString| ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|own| name.to_string_lossy().starts_with(own));
    std::env::vars_os().map(|(name, _)| name).filter(is_own).for_each(|name| {
        command.env_remove(name);
    });
    command
}

/// Builds the program `name` with the profile and the features of the tests, and returns its path.
pub fn build_debug(root: &Path, name: &str) -> Result<PathBuf> {
    // There are no examples. The flag turns on the features of development dependencies, which the tests have.
    run(cargo().args(["build", "--workspace", "--examples", "--bin", name]).current_dir(root))?;
    Ok(target_directory(root).join("debug").join(name))
}

/// The rustc of [`cargo()`].
pub fn rustc() -> OsString {
    std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into())
}

/// Directory of downloads: `$XDG_CACHE_HOME/shoal`, else `~/.cache/shoal`.
pub fn cache_directory() -> Result<PathBuf> {
    let set = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let base = set("XDG_CACHE_HOME").or_else(|| set("HOME").map(|home| home.join(".cache")));
    Ok(base.context("neither XDG_CACHE_HOME nor HOME is set, so there is nowhere to keep downloads")?.join("shoal"))
}

/// The target directory of the workspace at `root`.
pub fn target_directory(root: &Path) -> PathBuf {
    root.join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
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

/// The child of `parent` that was started as `shoal internal ROLE`.
pub fn child(parent: u32, role: &str) -> Result<u32> {
    for entry in fs::read_dir("/proc")? {
        let Some(pid) = entry?.file_name().to_str().and_then(|name| name.parse::<u32>().ok()) else { continue };
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        let found = stat.rsplit_once(") ").and_then(|(_, rest)| rest.split(' ').nth(1)?.parse::<u32>().ok());
        let command = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        if found == Some(parent) && String::from_utf8_lossy(&command).contains(&format!("internal\0{role}")) {
            return Ok(pid);
        }
    }
    bail!("process {parent} has no child `{role}`")
}
