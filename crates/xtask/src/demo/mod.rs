//! `cargo xtask demo`: from a clean checkout to the drone tracker on a cluster of three nodes. Uses the binary as a user does and must never access
//! its internals.

mod scenes;
mod tour;

use std::{fs, path::Path, time::Instant};

use anyhow::{Result, ensure};
use harness::cluster::Cluster;

use crate::{fleet::Options, guests, process};

const USAGE: &str = "usage: cargo xtask demo [--once] [--release]
  --release   build with all optimizations, which takes much longer, and fly the full fleet
  --once      play a rush hour, a broken release and the loss of a machine in the terminal, check the result, and stop
SHOAL_BINARY names a program that is built already";

/// The directory of the app in `sample-apps`; building the other guests would take minutes.
const APP: &str = "drones";

/// Builds, starts and deploys, and flies drones until Ctrl-C.
///
/// # Errors
/// A build fails, the cluster does not start or exits, a report is lost, a broken release stays, or the number of instances does not follow the load.
pub fn run(root: &Path, arguments: &[String]) -> Result<()> {
    ensure!(arguments.iter().all(|flag| flag == "--once" || flag == "--release"), USAGE);
    let once = arguments.iter().any(|flag| flag == "--once");
    let release = arguments.iter().any(|flag| flag == "--release");
    guests::build_named(root, &[APP])?;
    let target = process::target_directory(root);
    let shoal = match std::env::var_os("SHOAL_BINARY") {
        Some(built) => built.into(),
        None if release => {
            process::run(process::cargo().args(["build", "--release", "--package", "shoal"]).current_dir(root))?;
            target.join("release/shoal")
        }
        None => process::build_debug(root, "shoal")?,
    };
    let directory = target.join("demo");
    let _ = fs::remove_dir_all(&directory);
    let start = Instant::now();
    let mut cluster = Cluster::start(&shoal, &directory, once)?;
    println!("three nodes are one cluster after {:.1} s, and all of them vote", start.elapsed().as_secs_f64());
    let app = root.join("sample-apps").join(APP);
    let (manifest, overlay) = (app.join("app.yaml"), app.join("broken-api.yaml"));
    print!("{}", cluster.apply(&manifest)?);
    let broken_release = ["apply", "-f", &manifest.to_string_lossy(), "--overlay", &overlay.to_string_lossy()];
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
