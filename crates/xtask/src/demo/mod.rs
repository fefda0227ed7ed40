//! `cargo xtask demo`: from a clean checkout to the drone tracker on a cluster of three nodes. Uses the binary as a user does and must never access
//! its internals.

mod options;
mod scenes;
mod tour;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Instant,
};

use anyhow::{Context, Result};
use harness::cluster::Cluster;

use self::options::{DemoOptions, USAGE};
use crate::{fleet::Options, guests, process};

/// The directory of the app in `sample-apps`; building the other guests would take minutes.
const APP: &str = "drones";

/// Builds, starts and deploys, and flies drones until Ctrl-C.
///
/// # Errors
/// A build fails, the cluster does not start or exits, a report is lost, a broken release stays, or the number of instances does not follow the load.
pub fn run(root: &Path, arguments: &[String]) -> Result<()> {
    if arguments.iter().any(|argument| argument == "--help" || argument == "-h") {
        println!("{USAGE}");
        return Ok(());
    }
    let DemoOptions { once, release, binary } = DemoOptions::parse(arguments, std::env::var_os("SHOAL_BINARY"))?;
    binary.as_deref().map(check_binary).transpose()?;
    guests::build_named(root, &[APP])?;
    let shoal = binary.map_or_else(|| build(root, release), Ok)?;
    let directory = process::target_directory(root).join("demo");
    let _ = fs::remove_dir_all(&directory);
    let start = Instant::now();
    let mut cluster = Cluster::start(&shoal, &directory, once)?;
    println!("three nodes are one cluster after {:.1} s, and all of them vote", start.elapsed().as_secs_f64());
    let app = root.join("sample-apps").join(APP);
    let (manifest, overlay) = (app.join("app.yaml"), app.join("broken-api.yaml"));
    print!("{}", cluster.apply(&manifest)?);
    let broken_release = ["apply", "--prebuilt", "-f", &manifest.to_string_lossy(), "--overlay", &overlay.to_string_lossy()];
    cluster.wait_for_storage_votes("fleet")?;
    let gateways: Vec<String> = cluster.nodes.iter().map(|node| node.http.clone()).collect();
    let options = Options::new(root, &gateways)?;
    if once {
        scenes::play(&mut cluster, options, &broken_release)?;
    } else {
        tour::run(&mut cluster, options, if release { tour::FULL_FLEET } else { tour::SMALL_FLEET }, &broken_release)?;
    }
    cluster.stop()?;
    println!("stopped");
    Ok(())
}

fn build(root: &Path, release: bool) -> Result<PathBuf> {
    if !release {
        return process::build_debug(root, "shoal");
    }
    process::run(process::cargo().args(["build", "--release", "--package", "shoal"]).current_dir(root))?;
    Ok(process::target_directory(root).join("release/shoal"))
}

/// Fails before anything is built if `shoal` cannot run a node.
fn check_binary(shoal: &Path) -> Result<()> {
    let name = shoal.display();
    let version = process::output(Command::new(shoal).arg("--version"))
        .with_context(|| format!("cannot run `{name}`: install Shoal, or omit --binary and SHOAL_BINARY to build it"))?;
    process::output(Command::new(shoal).args(["server", "--help"]))
        .with_context(|| format!("`{name}` has no command `server`: install the full program, not only the client"))?;
    let expected = env!("CARGO_PKG_VERSION");
    if !version.split_whitespace().any(|word| word == expected) {
        eprintln!("warning: `{name}` is {}, but this demo is made for {expected}; if it fails, check out the matching tag", version.trim());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_binary_is_reported_before_any_build() {
        let arguments = ["--once", "--binary", "/missing/shoal"].map(str::to_owned);
        let error = run(Path::new("/missing/repository"), &arguments).unwrap_err();
        assert_eq!(error.to_string(), "cannot run `/missing/shoal`: install Shoal, or omit --binary and SHOAL_BINARY to build it");
    }
}
