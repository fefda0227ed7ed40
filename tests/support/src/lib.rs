//! What the tests of all crates share. Must never depend on another crate.

pub mod recorded_log;

use std::{
    fmt::Display,
    io::{self, Write as _},
    thread,
};

/// Reports that the running test cannot check its subject on this machine. `cargo xtask test` counts it as skipped, not as passed.
pub fn skip(reason: impl Display) {
    let line = format!("SKIPPED {}: {reason}\n", thread::current().name().unwrap_or("test"));
    // Not `eprintln!`: the test harness hides what a passing test prints with it.
    let _ = io::stderr().write_all(line.as_bytes());
}
