//! The platform that guests are compiled for. Must never install anything for all users.

use std::{path::Path, process::Command};

use anyhow::{Context, Result};

use crate::process;

/// The target of every guest.
pub const TARGET: &str = "wasm32-wasip2";

/// Adds the target to the toolchain if it is missing.
///
/// # Errors
/// rustup is missing or cannot install the target.
pub fn require() -> Result<()> {
    let libraries = process::output(Command::new(process::rustc()).args(["--print=target-libdir", "--target", TARGET]))?;
    if Path::new(libraries.trim()).is_dir() {
        return Ok(());
    }
    eprintln!("guests: rustup target add {TARGET}");
    let added = process::output(Command::new("rustup").args(["target", "add", TARGET]));
    added.map(drop).with_context(|| format!("this installation of Rust lacks the target {TARGET}; install Rust from https://rustup.rs"))
}
