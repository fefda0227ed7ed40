//! The upgrade from the previous release under traffic, by docs/operate/upgrading.md.

use std::path::Path;

use anyhow::{Result, ensure};

use super::exposed;
use crate::rehearse::{
    balancer::Service,
    stage::Stage,
    wait::{self, PATIENCE},
};

/// The server that gets the requests for the exposed app.
const EXPOSED_AT: usize = 0;

pub fn play(stage: &mut Stage) -> Result<()> {
    set_default_listeners(stage, true)?;
    exposed::deploy(stage, EXPOSED_AT)?;
    stage.servers[0].shell.run("snapshot save before.backup --with-artifacts --with-keys")?;
    let before = stage.laptop.json("version")?["client"]["version"].take();
    let last_event = stage.laptop.list("events")?.iter().filter_map(|event| event["sequence"].as_u64()).max();
    stage.laptop.program.clone_from(&stage.programs.current);

    let leader = stage.leader()?;
    for position in (0..stage.servers.len()).filter(|position| *position != leader).chain([leader]) {
        install(stage, position, &stage.programs.current.clone())?;
        exposed::ensure_open(stage, EXPOSED_AT)?;
    }

    let after = stage.laptop.json("version")?["client"]["version"].take();
    stage.check(before != after, format!("`shoal version` shows {after} for both releases"));
    wait::until(PATIENCE, || {
        for node in stage.laptop.list("get nodes")? {
            ensure!(node["version"] == after, "{} has the version {}", node["name"], node["version"]);
        }
        let events = stage.laptop.list("events")?;
        let is_upgraded = events.iter().any(|event| event["kind"] == "ClusterUpgraded" && event["sequence"].as_u64() > last_event);
        ensure!(is_upgraded || before == after, "there is no event ClusterUpgraded");
        Ok(())
    })?;
    exposed::ensure_open(stage, EXPOSED_AT)?;
    exposed::close(stage, EXPOSED_AT)?;
    set_default_listeners(stage, false)
}

fn set_default_listeners(stage: &mut Stage, has_default_listeners: bool) -> Result<()> {
    stage.servers[EXPOSED_AT].has_default_listeners = has_default_listeners;
    install(stage, EXPOSED_AT, &stage.servers[EXPOSED_AT].shell.program.clone())
}

/// Restarts the server at `position` with `program`, and waits until the next one may go.
pub fn install(stage: &mut Stage, position: usize, program: &Path) -> Result<()> {
    stage.traffic.balancer.set(position, Service::Restarting);
    let server = &mut stage.servers[position];
    program.clone_into(&mut server.shell.program);
    server.stop()?;
    server.start()?;
    let versions = server.shell.json("version")?;
    ensure!(versions["server"]["version"] == versions["client"]["version"], "`shoal version` on {} shows {versions}", server.name);
    stage.traffic.balancer.set(position, Service::In);
    stage.wait_until_healthy()
}
