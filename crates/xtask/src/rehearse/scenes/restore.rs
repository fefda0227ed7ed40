//! The restore drill of docs/operate/backup.md: a copy of the cluster on the same network, while the cluster serves.

use anyhow::{Context, Result, ensure};

use super::{machines::serves_everything, volume};
use crate::rehearse::{
    ledger::{self, Finding},
    request::Request,
    stage::{self, Stage},
    wait::{self, PATIENCE},
};

const DRILL_ORDERS: usize = 10;
const DRILL_PREFIX: &str = "drill-";

pub fn drill(stage: &Stage) -> Result<()> {
    let saved = stage.traffic.acknowledged();
    let server = &stage.servers[0].shell;
    server.run("snapshot save all.backup --with-keys --yes")?;
    server.copy_to("all.backup", &stage.spare.shell)?;
    let before_start = stage::books(&stage.laptop, "shop")?;
    stage.spare.shell.run("snapshot restore all.backup --data-dir data --drill")?;
    stage.spare.enable("server")?;

    // From the first moment: a copy without instances of its own is the one that would forward to the nodes of the snapshot.
    let (mut sent, mut drilled) = (0, Vec::new());
    let ordered = wait::until(PATIENCE * 2, || {
        sent += 1;
        let id = format!("{DRILL_PREFIX}{sent}");
        stage::ask(&stage.spare, &Request::order(&id, &stage.traffic.key()))?;
        drilled.push(id);
        ensure!(drilled.len() >= DRILL_ORDERS, "it took {} orders", drilled.len());
        Ok(())
    });
    let leaked = stage::books(&stage.laptop, "shop")?.ids().into_iter().filter(|id| id.starts_with(DRILL_PREFIX)).count();
    ensure!(leaked == 0, "{leaked} of {sent} orders to the copy are in the live cluster");
    ordered.context("ordering from the copy")?;
    stage.spare.start()?;
    wait::until(PATIENCE, || serves_everything(&stage.spare, stage.options.apps))?;

    let expected = [saved, drilled].concat();
    let copy = wait::until(PATIENCE, || {
        let copy = stage::books(&stage.spare.shell, "shop")?;
        // A message that was under way during the backup comes again.
        let wrong: Vec<_> = ledger::audit(&expected, &copy).into_iter().filter(|(finding, _)| *finding != Finding::Redelivered).collect();
        ensure!(wrong.is_empty(), "{} orders are wrong in the copy, such as {:?}", wrong.len(), wrong[0]);
        Ok(copy)
    })?;
    let later = copy.ids().into_iter().filter(|id| !id.starts_with(DRILL_PREFIX) && !before_start.orders.contains_key(*id)).count();
    stage.check(later == 0, format!("the copy has {later} orders that the live cluster took after the backup"));
    let is_listed = stage.laptop.list("get nodes")?.iter().any(|node| node["name"] == stage.spare.name);
    stage.check(!is_listed, "the live cluster lists the copy as a node");
    volume::check_export(stage, &stage.spare.shell).context("in the copy")?;
    stage.spare.stop()
}
