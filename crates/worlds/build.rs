//! Copies the WIT files of WASI from the sources of `wasmtime-wasi-http` into `OUT_DIR`, without compiling that crate.
//!
//! Only Cargo knows where a crate's sources are, so this script asks `cargo metadata`. It asks about a generated package in `OUT_DIR`:
//! for the workspace, Cargo would download all test dependencies and might rewrite Cargo.lock.

use std::{
    env,
    error::Error,
    fs,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

const CRATE: &str = "wasmtime-wasi-http";

/// The version in the workspace's Cargo.lock; a test compares them. Watching that file would rebuild the CLI after every change to it.
const VERSION: &str = "52.0.1";

/// Names the crate's unpacked sources, for builds in which a second Cargo process cannot find them.
const SOURCES_VARIABLE: &str = "SHOAL_WASI_HTTP_SOURCES";

/// Each WASI version with its directory in the crate.
const DIRECTORIES: [(&str, &str); 2] = [("0.2", "wit/deps"), ("0.3", "src/p3/wit/deps")];

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> ExitCode {
    println!("cargo::rerun-if-env-changed={SOURCES_VARIABLE}");
    println!("cargo::rustc-env=WASI_HTTP_VERSION={VERSION}");
    let Err(error) = copy_interfaces() else { return ExitCode::SUCCESS };
    eprintln!("cannot read the WIT files of WASI from the crate {CRATE} {VERSION}: {error}");
    eprintln!("help: run `cargo fetch` while online, or set {SOURCES_VARIABLE} to the absolute path of that crate's sources");
    ExitCode::FAILURE
}

fn copy_interfaces() -> Result<()> {
    let output = PathBuf::from(env::var("OUT_DIR")?);
    let sources = match env::var_os(SOURCES_VARIABLE) {
        Some(directory) => directory.into(),
        None => find_sources(&output.join("query"))?,
    };
    for (version, directory) in DIRECTORIES {
        let directory = sources.join(directory);
        fs::create_dir_all(output.join(version))?;
        for entry in fs::read_dir(&directory).map_err(|error| format!("{}: {error}", directory.display()))? {
            let entry = entry?;
            // `fs::copy` would keep the permissions of read-only sources, and fail in the next run.
            fs::write(output.join(version).join(entry.file_name()), fs::read(entry.path())?)?;
        }
    }
    Ok(())
}

fn find_sources(package: &Path) -> Result<PathBuf> {
    // Build scripts are not told about `--offline`, so the network is the second choice.
    let metadata = query(package, &["--offline"]).or_else(|_| query(package, &[]))?;
    // Vendored directories can have any name, so the manifest identifies the crate.
    let name = format!("name = \"{CRATE}\"");
    let paths = metadata.split(r#""manifest_path":""#).skip(1).filter_map(|rest| rest.split_once(r#"Cargo.toml""#));
    paths
        .map(|(directory, _)| PathBuf::from(directory.replace(r#"\""#, "\"").replace(r"\\", r"\")))
        .find(|directory| fs::read_to_string(directory.join("Cargo.toml")).is_ok_and(|text| text.lines().any(|line| line == name)))
        .ok_or_else(|| "`cargo metadata` does not list it".into())
}

/// Creates a package that depends only on [`CRATE`], and returns its metadata as JSON.
fn query(package: &Path, flags: &[&str]) -> Result<String> {
    let manifest = format!(
        "[workspace]\n[package]\nname = 'query'\nedition = '2024'\n[lib]\npath = 'lib.rs'\n\
         [dependencies]\n{CRATE} = {{ version = '={VERSION}', default-features = false }}\n"
    );
    fs::create_dir_all(package)?;
    fs::write(package.join("Cargo.toml"), manifest)?;
    // It provides the checksums, and selects the versions that the workspace has already downloaded.
    let lock = fs::read("../../Cargo.lock").map_err(|error| format!("the workspace's Cargo.lock: {error}"))?;
    fs::write(package.join("Cargo.lock"), lock)?;
    // The working directory stays in the workspace, so its mirrors and vendored sources apply. `metadata` takes no lock that a build holds.
    let output = Command::new(env::var("CARGO")?)
        .args(["metadata", "--format-version", "1", "--filter-platform", &env::var("TARGET")?, "--manifest-path"])
        .arg(package.join("Cargo.toml"))
        .args(flags)
        .env("CARGO_TARGET_DIR", package.join("target"))
        .output()?;
    if !output.status.success() {
        return Err(format!("`cargo metadata` failed:\n{}", String::from_utf8_lossy(&output.stderr).trim_end()).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}
