//! Machines that come and go with the load, by docs/operate/machines.md. They are local workers on the spare machine.

use std::{fs, os::unix::fs::PermissionsExt, time::Instant};

use anyhow::{Context, Result, ensure};
use harness::load::Clients;

use super::load::count_searches;
use crate::rehearse::{
    local_workers::{LocalWorkers, script},
    machine::Machine,
    stage::{COMPONENT, Stage},
    wait::{self, PATIENCE},
};

const HOST: &str = "rush.localhost";

const ADDED: usize = 2;

/// The provider refuses the first order.
const ADD: &str = "#!/bin/sh\nif mkdir refused 2> /dev/null; then echo 'out of machines in this zone'; exit 1; fi\nexec \"$ADD\" \"$1\"\n";

pub fn play(stage: &mut Stage) -> Result<()> {
    let workers = start_loop(stage)?;
    let nodes = stage.laptop.list("get nodes")?;
    let memory = nodes.iter().filter_map(|node| node["memory"].as_u64()).max().context("`get nodes` shows no memory")?;
    stage.laptop.apply(&rush((memory * 11 / 20) >> 20))?;
    let mut clients = Clients::new(HOST, "/api/search");
    let gateways: Vec<_> = stage.servers.iter().map(Machine::gateway).collect();
    clients.grow(24, &gateways.iter().map(String::as_str).collect::<Vec<_>>());

    let start = Instant::now();
    // New machines compile the component first.
    let grown = wait::until(PATIENCE * 4, || {
        stage.check(workers.names().len() <= ADDED, "there are more machines than --max");
        let serving = stage.instances("rush/")?.into_keys().filter(|node| node.starts_with("auto-")).count();
        ensure!(serving == ADDED, "{serving} new machines serve the sale: {}", workers.log());
        Ok(start.elapsed().as_secs())
    });
    clients.stop();
    count_searches(stage, &clients);

    let start = Instant::now();
    let shrunk = wait::until(PATIENCE * 2, || {
        let is_empty = workers.names().is_empty() && stage.laptop.list("get nodes")?.len() == stage.servers.len();
        ensure!(is_empty, "added machines are left: {}", workers.log());
        Ok(start.elapsed().as_secs())
    });
    stage.laptop.run("delete app rush --yes")?;
    stage.check(workers.log().contains("| out of machines in this zone"), "the output of the failed --add is not shown");
    stage.note(format!("{ADDED} machines served {} s after the load began, and were gone {} s after its end", grown?, shrunk?));
    Ok(())
}

fn start_loop(stage: &Stage) -> Result<LocalWorkers> {
    let (server, spare) = (&stage.servers[0], &stage.spare);
    let token = server.shell.run("token create autoscaler --role admin")?;
    let authority = server.shell.json("member list")?["authority"].take();
    spare.link.set_plugged(true)?;
    spare.shell.write("create-vm", ADD)?;
    fs::set_permissions(spare.shell.directory.join("create-vm"), fs::Permissions::from_mode(0o755))?;
    let (min, max) = (stage.servers.len(), stage.servers.len() + ADDED);
    let authority = authority.as_str().context("`member list` shows no authority")?;
    let as_admin = |line: &str| {
        let mut command = spare.shell.command(line);
        command.env_remove("SHOAL_DATA_DIR").env("SHOAL_SERVER", format!("https://{}:7070", server.address));
        command.env("SHOAL_TOKEN", token.trim()).env("SHOAL_CA_DIGEST", authority);
        command
    };
    // A link that was just plugged in has no route for a moment.
    wait::until(PATIENCE, || crate::process::output(&mut as_admin("get nodes")))?;
    let mut command = as_admin(&format!("node autoscale --min {min} --max {max} --add ./create-vm --remove-after 10s"));
    command.env("ADD", script("add-local-worker")).env("SHOAL_LOCAL_HOST", spare.address);
    LocalWorkers::start(&mut command, &spare.shell.directory)
}

/// Each machine has room for one instance.
fn rush(mebibytes: u64) -> String {
    format!(
        "apiVersion: shoal.dev/v1
kind: App
metadata: {{name: rush}}
spec:
  components:
    api:
      source: {COMPONENT}
      resources: {{instanceMemory: {mebibytes}Mi}}
      scale: {{min: 1, max: 10, target: {{concurrency: 2}}, stabilize: {{down: 5s}}}}
      routes: [{{host: {HOST}}}]
"
    )
}
