//! `cargo xtask rehearse`: an operator's week on three machines under steady traffic. Owns preparing the programs and playing the scenes in order;
//! must use the binary only as the manual does.

mod balancer;
mod ledger;
mod local_workers;
mod machine;
mod network;
mod options;
mod play;
mod previous;
mod prometheus;
mod raft_group;
mod regions;
mod request;
mod scenes;
mod shell;
mod soak;
mod stage;
mod traffic;
mod verdict;
mod wait;
mod why;

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail, ensure};
use harness::{postgres, registry, seaweedfs};

use crate::{guests, pebble, process};
use network::Network;
use options::Options;
use play::play_all;
use stage::{CHAT_COMPONENT, FILES_COMPONENT, Programs, Stage, TASK_COMPONENT};
use verdict::Outcome;

/// Plays the scenes and prints their table.
///
/// # Errors
/// A program cannot be built, the network cannot be made, or a scene fails.
pub fn run(root: &Path, arguments: &[String]) -> Result<()> {
    let options = Options::parse(arguments)?;
    let mut scenes = scenes::select(&options.only)?;
    if options.soak.is_some() {
        scenes = soak::select(scenes, &options.only)?;
    }
    network::check()?;
    let plays = |name: &str| scenes.iter().any(|scene| scene.name == name);
    ensure!(!plays(scenes::CERTIFICATES) || pebble::is_installed(), "the scene `{}` {}", scenes::CERTIFICATES, pebble::NEEDS);
    ensure!(!plays(scenes::TOTAL_LOSS) || seaweedfs::is_installed(), "the scene `{}` {}", scenes::TOTAL_LOSS, seaweedfs::NEEDS);
    ensure!(!plays(scenes::REGISTRY) || registry::is_installed(), "the scene `{}` {}", scenes::REGISTRY, registry::NEEDS);
    for scene in [scenes::POSTGRESQL, scenes::HELPDESK, scenes::OUTAGES] {
        ensure!(!plays(scene) || postgres::programs().is_some(), "the scene `{scene}` {}", postgres::NEEDS);
    }
    ensure!(!plays(scenes::OUTAGES) || prometheus::is_installed(), "the scene `{}` {}", scenes::OUTAGES, prometheus::NEEDS);
    ensure!(!plays(scenes::UPSTREAM) || scenes::upstream::is_installed(), "the scene `{}` {}", scenes::UPSTREAM, scenes::upstream::NEEDS);
    let chat = if plays(scenes::WEBSOCKETS) { guests::build_named(root, &["chat"])?.pop() } else { None };
    let task = if plays(scenes::JOB) || plays(scenes::OUTAGES) { guests::build_named(root, &["task"])?.pop() } else { None };
    let files = if plays(scenes::VOLUME) || plays(scenes::VOLUME_REWRITES) { guests::build_named(root, &["files"])?.pop() } else { None };
    let drones = if plays(scenes::REGIONS) { guests::build_named(root, &scenes::regions::GUESTS)? } else { Vec::new() };
    let has_samples = plays(scenes::LISTENING) || plays(scenes::DEPENDENCY);
    let samples = if has_samples { guests::build_named(root, &scenes::programs::GUESTS)? } else { Vec::new() };
    let component = guests::build_language(root, "shop")?;
    let programs = programs(root, &options, plays(scenes::UPGRADE))?;
    let parent = process::target_directory(root).join("rehearsals");
    fs::create_dir_all(&parent).with_context(|| format!("making {}", parent.display()))?;
    let directory = tempfile::Builder::new().prefix("").tempdir_in(parent)?.keep();
    println!("logs and data are in {}", directory.display());
    if plays(scenes::HELPDESK) {
        scenes::helpdesk::build(&programs.current, &directory)?;
    }

    let network = Network::enter()?;
    let mut stage = Stage::new(&network, &directory, programs, options)?;
    stage.copy_shop(&root.join("sample-apps/shop"), &component)?;
    for (name, built) in [(CHAT_COMPONENT, chat), (TASK_COMPONENT, task), (FILES_COMPONENT, files)] {
        built.iter().try_for_each(|built| stage.laptop.write(name, fs::read(built)?))?;
    }
    for (name, built) in scenes::programs::GUESTS.iter().zip(samples) {
        stage.laptop.write(&format!("{name}.wasm"), fs::read(built)?)?;
    }
    if plays(scenes::CERTIFICATES) {
        stage.trust_pebble()?;
    }
    if plays(scenes::REGIONS) {
        stage.regions = Some(regions::Regions::new(&network, &directory, &stage.programs.current)?);
        scenes::regions::copy_drones(&stage, &root.join("sample-apps/drones"), &drones)?;
    }
    let rows = match stage.options.soak {
        Some(duration) => soak::play(&mut stage, &scenes, duration),
        None => play_all(&mut stage, &scenes),
    };
    stage.traffic.stop();
    drop(network);

    println!("\n{}", verdict::table(&rows));
    if rows.iter().any(|row| row.outcome == Outcome::Failed) {
        bail!("the rehearsal failed; the log of each machine is {}/MACHINE/stderr.log", directory.display());
    }
    fs::remove_dir_all(&directory).with_context(|| format!("removing {}", directory.display()))
}

fn programs(root: &Path, options: &Options, needs_previous: bool) -> Result<Programs> {
    let existing = |path: &PathBuf| path.canonicalize().with_context(|| format!("there is no program {}", path.display()));
    let previous = match &options.previous {
        _ if !needs_previous => None,
        Some(path) => Some(existing(path)?),
        None => Some(previous::build(root, previous::COMMIT, &process::cache_directory()?)?),
    };
    let current = match &options.binary {
        Some(path) => existing(path)?,
        None => {
            process::run(process::cargo().args(["build", "--release", "--package", "shoal"]).current_dir(root))?;
            process::target_directory(root).join("release/shoal")
        }
    };
    Ok(Programs { first: previous.unwrap_or_else(|| current.clone()), current })
}
