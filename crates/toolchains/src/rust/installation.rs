//! The user's installation of Rust.

use std::{
    path::Path,
    process::{Command, Stdio},
};

use super::patches::numbers;
use crate::{
    cache::{is_installed, run},
    error::Error,
    progress::Progress,
};

pub const TARGET: &str = "wasm32-wasip2";

/// The patches are tested with its wasi-libc.
const RUST_VERSION_MIN: [u64; 2] = [1, 100];

/// Checks the toolchain that rustup selects in `directory`, and adds the target to it.
pub fn require_target(directory: &Path, progress: Progress<'_>) -> Result<(), Error> {
    let ask = |words: &[&str]| {
        let output = Command::new("rustc").args(words).current_dir(directory).stderr(Stdio::inherit()).output();
        let output = output.ok().filter(|output| output.status.success()).ok_or_else(missing_rust)?;
        Ok::<_, Error>(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    let version = ask(&["--version"])?;
    if numbers(version.split(' ').nth(1).unwrap_or_default())[..] < RUST_VERSION_MIN[..] {
        let help =
            "Rust 1.100 or later is needed: run `rustup update`, and raise the version in rust-toolchain.toml if the project has one";
        return Err(Error::new(format!("{version} is too old"), help));
    }
    if Path::new(&ask(&["--print=target-libdir", "--target", TARGET])?).is_dir() {
        return Ok(());
    }
    if !is_installed("rustup") {
        return Err(Error::new(format!("this installation of Rust lacks the target {TARGET}"), "install Rust from https://rustup.rs"));
    }
    progress(&format!("adding the target {TARGET} to Rust, once"));
    Ok(run(Command::new("rustup").args(["target", "add", TARGET]).current_dir(directory))?)
}

pub fn missing_rust() -> Error {
    Error::new("Rust programs cannot be built on this machine", "Rust 1.100 or later is needed: see https://rustup.rs")
}
