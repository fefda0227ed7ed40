//! Servers of the previous and the current release in one cluster. Must use only what the previous release offers, and never have all servers on the
//! current one: that would raise the schema.
//!
//! In each round one server, the *minority*, has another version than the other two. So whoever sends it a snapshot, votes for it or follows it has
//! the other version.

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};

use super::{data, machines, upgrade};
use crate::rehearse::{
    balancer::Service,
    ledger::{self, Finding},
    machine::Machine,
    raft_group::{GROUPS, Group, configs, write_until_deleted},
    request::{Request, Target},
    shell::Shell,
    stage::{self, COMPONENT, Stage},
    wait::{self, PATIENCE},
};

/// The scene writes 512 MiB.
const FAST_MBIT: u32 = 1_000;

/// Entries of the control plane between two comparisons of the state hashes.
const CHECKPOINT_ENTRIES: u64 = 1_000;

/// Configs of a manifest that only advances the log.
const SMALL_CONFIGS: usize = 100;

/// On a busy machine leadership may move by itself, before or after the staged election.
const ELECTION_ATTEMPTS: usize = 3;

/// Only openraft logs that it has installed a snapshot.
const INSTALLED_FILTER: &str = "openraft::core::sm::worker=info";
const INSTALLED_LINE: &str = "Done install complete snapshot";

pub fn play(stage: &mut Stage) -> Result<()> {
    stage.traffic.seen().may_interrupt = true;
    stage.servers.iter().try_for_each(|server| server.link.set_rate(FAST_MBIT))?;
    let played = both_rounds(stage);
    // Also after an error, which a halted server would explain.
    for server in &stage.servers {
        if let Some(line) = server.log()?.lines().find(|line| line.contains("E0618")) {
            stage.check(false, format!("{} logged: {line}", server.name));
        }
    }
    played
}

fn both_rounds(stage: &mut Stage) -> Result<()> {
    let (old, new) = (stage.programs.first.clone(), stage.programs.current.clone());
    round(stage, 0, &new).context("with one new server")?;
    check_new_fields(stage, 0)?;
    upgrade::install(stage, 1, &new)?;
    round(stage, 2, &old).context("with one old server")?;
    (0..2).try_for_each(|position| upgrade::install(stage, position, &old)).context("downgrading")?;
    stage.laptop.write("filler.yaml", configs(SMALL_CONFIGS, 0))?;
    stage.laptop.run("delete -f filler.yaml --yes")?;
    stage.laptop.run("store rm shop/files filler").map(drop)
}

fn round(stage: &mut Stage, minority: usize, program: &Path) -> Result<()> {
    catch_up_by_snapshots(stage, minority, program)?;
    elect(stage, minority)?;

    let release = format!("led-by-{}", stage.servers[minority].name);
    transfer(stage, minority)?;
    stage.laptop.run(&format!("apply -f shop/app.yaml --var release={release}"))?;
    stage.ask_all_gateways(&Request::api("/api/release", &release))?;
    transfer(stage, minority)?;
    machines::drain(stage)?;
    compare_states(stage)
}

/// The server at the position `new` accepts `auth: none`, which every node serves. It refuses a feature of 0.6.
fn check_new_fields(stage: &Stage, new: usize) -> Result<()> {
    transfer(stage, new)?;
    let shell = &stage.servers[new].shell;
    shell.write("mixed/index.html", "<h1>Open</h1>")?;
    shell.write("mixed.wasm", std::fs::read(stage.laptop.directory.join(COMPONENT))?)?;
    let app =
        |web: &str| format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: mixed}}, spec: {{components: {{web: {{{web}}}}}}}}}");
    shell.apply(&app("source: ./mixed, routes: [{host: mixed.test, auth: none}]"))?;
    stage.ask_all_gateways(&Request::get(Target::Site, "mixed.test", "/", "Open"))?;
    shell.run("delete app mixed --yes")?;

    shell.write("mixed.yaml", app("source: mixed.wasm, triggers: {messages: {from: shop, topic: placed, deadLetter: none}}"))?;
    let said = String::from_utf8(shell.command("apply -f mixed.yaml").output()?.stderr)?;
    let is_clear = ["E0414", "needs shoal 0.6", "upgrade the servers"].iter().all(|part| said.contains(part));
    stage.check(is_clear, format!("`deadLetter: none` is not refused because of the older nodes: {said}"));
    Ok(())
}

/// Stops `minority` until the others have purged what it lacks from both logs, and starts it with `program`.
fn catch_up_by_snapshots(stage: &mut Stage, minority: usize, program: &Path) -> Result<()> {
    stage.traffic.balancer.set(minority, Service::Restarting);
    stage.servers[minority].stop()?;
    GROUPS.into_iter().try_for_each(|group| fill_log(stage, group, minority))?;

    let server = &mut stage.servers[minority];
    let filter = std::env::var("SHOAL_LOG").unwrap_or_else(|_| "info,openraft=error,raft_log=warn,chunked_wal=error".to_owned());
    server.set_log_filter(format!("{filter},{INSTALLED_FILTER}"));
    program.clone_into(&mut server.shell.program);
    // Reads of a Store fail through a server that lags.
    stage.traffic.balancer.set(minority, Service::Out);
    server.start()?;

    let server = &stage.servers[minority];
    for group in GROUPS {
        // The line does not name its group; the directory of the file does.
        let index = wait::until(PATIENCE, || {
            let files = group.snapshots(server)?;
            let installed = server.log()?.lines().filter_map(installed_index).find(|index| files.contains(index));
            installed.with_context(|| format!("{} has installed no snapshot of {}", server.name, group.name()))
        })?;
        let (follower, leader) = (describe(server)?, describe(&stage.servers[group.leader(stage)?])?);
        stage.note(format!("{follower} installed the snapshot of {} at entry {index}; {leader} leads", group.name()));
    }
    stage.traffic.balancer.set(minority, Service::In);
    stage.wait_until_healthy()
}

/// Writes until every server but `absent` has deleted the log files that it has now.
fn fill_log(stage: &Stage, group: Group, absent: usize) -> Result<()> {
    let others = [1, 2].map(|offset| &stage.servers[(absent + offset) % stage.servers.len()]);
    let files = [group.log_files(others[0])?, group.log_files(others[1])?].concat();
    let shell = &stage.servers[group.leader(stage)?].shell;
    let value = data::large_value(absent);
    write_until_deleted(files, || group.write_large(shell, &value))
}

/// Crashes the leader of both groups. The third server has missed its last entries, so only `minority` can win, and only with that server's vote.
fn elect(stage: &mut Stage, minority: usize) -> Result<()> {
    for _ in 0..ELECTION_ATTEMPTS {
        // No command moves the leader of the Stores, but a restart does.
        let lost = Group::Storage.leader(stage)?;
        if lost == minority {
            upgrade::install(stage, minority, &stage.servers[minority].shell.program.clone())?;
            continue;
        }
        transfer(stage, lost)?;
        let voter = (0..stage.servers.len()).find(|position| ![lost, minority].contains(position)).context("there is no third server")?;
        stage.traffic.balancer.set(lost, Service::Out);
        stage.servers[lost].link.clone().without_route_to(stage.servers[voter].address, || {
            write_to_both_groups(&stage.servers[lost].shell)?;
            stage.servers[lost].crash()
        })?;
        wait::until(PATIENCE, || write_to_both_groups(&stage.servers[voter].shell)).context("writing without the lost leader")?;
        let winners = [Group::Control.leader(stage)?, Group::Storage.leader(stage)?];

        stage.servers[lost].start()?;
        stage.traffic.balancer.set(lost, Service::In);
        stage.wait_until_healthy()?;
        if winners == [minority; 2] {
            let (winner, voter) = (describe(&stage.servers[minority])?, describe(&stage.servers[voter])?);
            stage.note(format!("{winner} won both groups with the vote of {voter}, after {} crashed", stage.servers[lost].name));
            return Ok(());
        }
    }
    bail!("{} did not win both groups in {ELECTION_ATTEMPTS} attempts", stage.servers[minority].name)
}

/// Advances the control plane past a checkpoint, where a diverged server logs E0618. Stores have no such comparison, so each copy is read.
fn compare_states(stage: &Stage) -> Result<()> {
    let advance = || {
        stage.laptop.apply(&configs(SMALL_CONFIGS, 0))?;
        stage.laptop.json("get config filler-0")?["metadata"]["resourceVersion"].as_u64().context("a Config has no log index")
    };
    let checkpoint = advance()?.next_multiple_of(CHECKPOINT_ENTRIES);
    wait::until(PATIENCE, || {
        ensure!(advance()? > checkpoint, "the log has not passed entry {checkpoint}");
        Ok(())
    })?;
    let acknowledged = stage.traffic.acknowledged();
    for server in &stage.servers {
        let findings = ledger::audit(&acknowledged, &stage::books(&server.shell, "shop")?);
        let wrong = findings.iter().filter(|(finding, _)| matches!(finding, Finding::LostWrite | Finding::DoubledWrite)).count();
        stage.check(wrong == 0, format!("{wrong} orders are missing or doubled on {}", server.name));
    }
    stage.wait_until_healthy()
}

/// Makes the server at `position` lead the control plane.
fn transfer(stage: &Stage, position: usize) -> Result<()> {
    let server = &stage.servers[position];
    if Group::Control.leader(stage)? != position {
        server.shell.run(&format!("member transfer {}", server.name))?;
    }
    Ok(())
}

fn write_to_both_groups(shell: &Shell) -> Result<()> {
    shell.apply(&configs(1, 0))?;
    shell.pipe("small", "store set shop/files filler").map(drop)
}

/// The name and the running version: `a (0.2.0)`.
fn describe(server: &Machine) -> Result<String> {
    let versions = server.shell.json("version")?;
    Ok(format!("{} ({})", server.name, versions["server"]["version"].as_str().context("`shoal version` shows no server")?))
}

/// The last entry of the snapshot in a line like `… meta: {last_log:2.640, …`.
fn installed_index(line: &str) -> Option<u64> {
    let (_, rest) = line.split_once(INSTALLED_LINE)?.1.split_once("last_log")?;
    rest.split(',').next()?.rsplit('.').next()?.parse().ok()
}
