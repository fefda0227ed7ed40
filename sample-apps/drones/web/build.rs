//! Generates the map's country outlines with `map/make.mjs`. Without Node.js or a network the file is empty, and the page shows only cities.

use std::{env, fs, io, path::PathBuf, process::Command};

const SCRIPT: &str = "../map/make.mjs";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed={SCRIPT}");
    println!("cargo::rerun-if-changed=assets/map.js");
    let directory = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets OUT_DIR"));
    let cause = match Command::new("node").arg(SCRIPT).arg(&directory).output() {
        Ok(output) if output.status.success() => return Ok(()),
        Ok(output) => String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or("make.mjs failed").to_owned(),
        Err(error) => format!("cannot start Node.js: {error}"),
    };
    println!("cargo::warning=the map shows only cities ({cause}); to retry, touch sample-apps/drones/map/make.mjs");
    fs::write(directory.join("europe.path.gz"), "")
}
