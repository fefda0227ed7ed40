//! Every machine is lost with its disk. The cluster is restored from a bucket and the exported key, by docs/operate/backup-s3.md.

use std::time::Instant;

use anyhow::{Result, ensure};
use harness::seaweedfs::{BUCKET, SeaweedFs};

use super::{machines::serves_everything, setup, volume};
use crate::{
    process,
    rehearse::{
        ledger::{self, Finding},
        machine::Machine,
        request::Request,
        shell::{DATA_DIRECTORY, Shell},
        stage::{self, Stage},
        wait::{self, PATIENCE},
    },
};

const KEY_FILE: &str = "cluster.key";

pub fn play(stage: &mut Stage) -> Result<()> {
    let bucket = SeaweedFs::start()?;
    let snapshot = |server: &Machine, command: &str| {
        // The bucket listens on the laptop's loopback interface, so the command runs there, with the server's disk.
        let shell = Shell { namespace: None, ..server.shell.clone() };
        let line = format!("snapshot {command} s3://{BUCKET}/daily.backup --data-dir {DATA_DIRECTORY}");
        process::output(bucket.configure(&mut shell.command(&line)))
    };
    stage.servers[2].shell.run(&format!("snapshot export-key {KEY_FILE}"))?;
    stage.servers[2].shell.copy_to(KEY_FILE, &stage.laptop)?;
    let saved = stage.traffic.acknowledged();
    snapshot(&stage.servers[1], "save")?;

    stage.close_shop();
    stage.traffic.seen().may_interrupt = true;
    stage.servers.iter().try_for_each(Machine::destroy)?;
    let start = Instant::now();
    let first = &stage.servers[0];
    stage.laptop.copy_to(KEY_FILE, &first.shell)?;
    snapshot(first, &format!("restore --key-file {KEY_FILE} --credentials keep"))?;
    start_cluster(stage)?;
    for server in &stage.servers {
        wait::until(PATIENCE * 2, || serves_everything(server, stage.options.apps))?;
    }
    stage.note(format!(
        "every gateway served every app {} s after the loss; the backup has {} orders",
        start.elapsed().as_secs(),
        saved.len()
    ));

    // The token of the laptop is still valid, but the CA is new.
    std::fs::remove_dir_all(stage.laptop.directory.join("config"))?;
    setup::log_in(stage)?;
    stage.wait_until_healthy()?;
    volume::check_restored(stage)?;
    // An order requires the API key, which is a Secret.
    let order = stage.unique("restored");
    stage::ask(first, &Request::order(&order, &stage.traffic.key()))?;
    let expected = [saved, vec![order]].concat();
    wait::until(PATIENCE, || {
        let findings = ledger::audit(&expected, &stage::books(&stage.laptop, "shop")?);
        // A message that was in flight during the backup is delivered again.
        let wrong: Vec<_> = findings.into_iter().filter(|(finding, _)| *finding != Finding::Redelivered).collect();
        ensure!(wrong.is_empty(), "{} orders are wrong after the restore, such as {:?}", wrong.len(), wrong[0]);
        Ok(())
    })
}

fn start_cluster(stage: &Stage) -> Result<()> {
    let first = &stage.servers[0];
    first.enable("server --api 0.0.0.0:7070")?;
    first.start()?;
    for server in &stage.servers[1..] {
        server.shell.write("join.token", first.shell.run("join-token create server")?)?;
        server.enable(&format!("server --join {} --token-file join.token --api 0.0.0.0:7070", first.address))?;
        server.start()?;
    }
    Ok(())
}
