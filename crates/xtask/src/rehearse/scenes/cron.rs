//! Work at scheduled times.

use anyhow::{Result, ensure};

use crate::rehearse::{
    stage::{COMPONENT, Stage},
    wait::{self, PATIENCE},
};

pub fn play(stage: &Stage) -> Result<()> {
    let laptop = &stage.laptop;
    laptop.apply(&format!(
        "apiVersion: shoal.dev/v1
kind: App
metadata: {{name: index}}
spec:
  components:
    builder:
      source: {COMPONENT}
      scale: {{min: 0, max: 1}}
      triggers: {{cron: {{schedule: \"* * * * *\", timeZone: Europe/Berlin, path: /api/search}}}}
"
    ))?;
    wait::until(PATIENCE, || {
        let why = laptop.run("why index")?.split_whitespace().collect::<Vec<_>>().join(" ");
        ensure!(why.contains(":00.000Z succeeded"), "no scheduled run has succeeded: {why}");
        Ok(())
    })?;
    laptop.run("trigger index")?;
    laptop.run("delete app index --yes").map(drop)
}
