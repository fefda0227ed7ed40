//! SQLite on a Volume. Owns the options and the build of `tests/sqlite-guest`; the program `cluster-figures` measures.

use std::env;

use anyhow::{Context, Result};

use super::{cluster, report::Section, server::Bench};
use crate::process;

/// The parts that `--only` selects among.
pub const PARTS: [&str; 4] = ["latency", "inserts", "lost", "release"];

/// The C compiler for SQLite, from Debian's packages `clang` and `wasi-libc`. Variables of the environment take precedence.
const C_COMPILER: [(&str, &str); 2] = [("CC_wasm32_wasip2", "clang"), ("CFLAGS_wasm32_wasip2", "--target=wasm32-wasi --sysroot=/usr")];

/// Measures the parts `only`, or all if it is empty.
pub fn measure(bench: &Bench, rounds: usize, seconds: u64, only: &[String]) -> Result<Vec<Section>> {
    let selected = PARTS.into_iter().filter(|part| only.is_empty() || only.iter().any(|only| only == part));
    let figure = |part| {
        let arguments = match part {
            // Each release is built and compiled.
            "release" => vec![rounds.div_ceil(2).to_string()],
            "lost" => vec![rounds.to_string(), build_guest()?],
            _ => vec![rounds.to_string(), build_guest()?, seconds.to_string()],
        };
        cluster::figure_with(bench, &format!("volume-{part}"), &arguments)
    };
    selected.map(figure).collect()
}

/// Returns the path of the component.
fn build_guest() -> Result<String> {
    let target = process::cache_directory()?.join("sqlite-guest");
    let mut cargo = process::cargo();
    cargo.args(["build", "--quiet", "--release", "--locked", "--target", "wasm32-wasip2", "--target-dir"]).arg(&target);
    cargo.env("LIBSQLITE3_FLAGS", "-DSQLITE_TEMP_STORE=3");
    if C_COMPILER.iter().all(|(name, _)| env::var_os(name).is_none()) {
        cargo.envs(C_COMPILER);
    }
    process::run(cargo.current_dir(process::root().join("tests/sqlite-guest")))
        .context("building the guest with SQLite, which needs a C compiler for WASI: apt-get install clang wasi-libc")?;
    Ok(target.join("wasm32-wasip2/release/sqlite_guest.wasm").display().to_string())
}
