//! Machines that are emptied, join, and are lost, by docs/operate/cluster.md.

use std::time::Instant;

use anyhow::{Context, Result, ensure};

use crate::rehearse::{
    balancer::Service,
    machine::Machine,
    request::{self, Request},
    stage::{self, Stage},
    wait::{self, PATIENCE},
};

pub fn drain(stage: &Stage) -> Result<()> {
    let (busiest, instances) = stage.instances("")?.into_iter().max_by_key(|(_, count)| *count).context("no instance is ready")?;
    let server = &stage.servers[0].shell;
    let start = Instant::now();
    let drained = server.run(&format!("node drain {busiest}")).and_then(|_| stage.instances(""));
    let seconds = start.elapsed().as_secs();
    server.run(&format!("node uncordon {busiest}"))?;
    ensure!(!drained?.contains_key(&busiest), "{busiest} has instances after `node drain` has returned");
    stage.note(format!("{instances} instances left {busiest} in {seconds} s"));
    Ok(())
}

/// The spare machine joins as a worker.
pub fn add_spare(stage: &Stage) -> Result<()> {
    stage.spare.shell.write("join.token", stage.servers[0].shell.run("join-token create worker")?)?;
    stage.spare.enable(&format!("worker --join {} --token-file join.token", stage.servers[0].address))?;
    stage.spare.start()
}

pub fn join(stage: &Stage) -> Result<()> {
    add_spare(stage)?;
    for request in [Request::page(), Request::api("/api/release", ""), Request::small_app(0)] {
        stage::ask(&stage.spare, &request)?;
    }

    let start = Instant::now();
    let evened_out = wait::until(PATIENCE, || {
        let nodes = stage.instances("")?;
        let (own, all) = (nodes.get(stage.spare.name).copied().unwrap_or(0), nodes.values().sum::<usize>());
        // Three quarters of an equal share, rounded down.
        ensure!(own >= all * 3 / 4 / (stage.servers.len() + 1), "the new machine has {own} of {all} instances");
        Ok((own, all))
    });
    match evened_out {
        Ok((own, all)) => stage.note(format!("the new machine had {own} of {all} instances after {} s", start.elapsed().as_secs())),
        Err(error) => stage.check(false, format!("{error:#}")),
    }

    let server = &stage.servers[0].shell;
    server.run(&format!("node drain {}", stage.spare.name))?;
    server.run(&format!("node remove {} --yes", stage.spare.name)).map(drop)
}

pub fn lose(stage: &Stage) -> Result<()> {
    stage.traffic.seen().may_interrupt = true;
    // The worst machine to lose leads both groups.
    let lost = stage.storage_leader()?.max(1);
    stage.hand_leadership_to(lost)?;
    lose_and_replace(stage, lost)
}

/// The server at the position `lost` is lost with its disk, and a new machine takes its place.
pub fn lose_and_replace(stage: &Stage, lost: usize) -> Result<()> {
    let name = stage.servers[lost].name;
    let instances = stage.instances("")?.get(name).copied().unwrap_or(0);
    stage.traffic.balancer.set(lost, Service::Out);
    stage.servers[lost].destroy()?;

    let start = Instant::now();
    let survivor = (lost + 1) % stage.servers.len();
    wait::until(PATIENCE, || serves_everything(&stage.servers[survivor], stage.options.apps))?;
    stage.note(format!("{name} had {instances} instances; every app had answered {} s after its loss", start.elapsed().as_secs()));
    wait::until(PATIENCE, || {
        let nodes = stage.laptop.list("get nodes")?;
        ensure!(nodes.iter().any(|node| node["name"] == name && node["state"] == "silent"), "`get nodes` does not show {name} as silent");
        Ok(())
    })?;

    // Requests that were under way on the lost machine end by their timeout, and belong to this scene.
    std::thread::sleep(request::TIMEOUT.saturating_sub(start.elapsed()));

    let token = stage.servers[survivor].shell.run("join-token create server")?;
    let service = format!("server --join {} --token-file join.token --replace {name} --api 0.0.0.0:7070", stage.servers[survivor].address);
    let replacement = &stage.servers[lost];
    replacement.shell.write("join.token", token)?;
    replacement.enable(&service)?;
    replacement.start()?;
    serves_everything(replacement, stage.options.apps)
}

/// The leader of both groups loses its power, and returns with its disk.
pub fn cut_power(stage: &Stage) -> Result<()> {
    stage.traffic.seen().may_interrupt = true;
    let crashed = if stage.storage_leader()? == 1 { 1 } else { 2 };
    stage.hand_leadership_to(crashed)?;
    stage.traffic.balancer.set(crashed, Service::Out);
    stage.servers[crashed].crash()?;
    // Requests that were under way there end by their timeout, and belong to this scene.
    std::thread::sleep(request::TIMEOUT);
    wait::until(PATIENCE, || serves_everything(&stage.servers[0], stage.options.apps))?;
    stage.servers[crashed].start()?;
    serves_everything(&stage.servers[crashed], stage.options.apps)
}

/// Fails unless the gateway of `machine` answers for the site, the API and every small app.
pub fn serves_everything(machine: &Machine, small_apps: usize) -> Result<()> {
    let mut requests = (0..small_apps).map(Request::small_app).chain([Request::page(), Request::api("/api/release", "")]);
    requests.try_for_each(|request| stage::ask(machine, &request))
}
