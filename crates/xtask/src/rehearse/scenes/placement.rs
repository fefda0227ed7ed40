//! Placement rules, booked processor time and priorities, by docs/operate/placement.md.

use std::time::Instant;

use anyhow::{Context, Result, ensure};

use crate::rehearse::{
    request::{Request, Target},
    stage::{COMPONENT, Stage},
    wait::{self, PATIENCE},
};

pub fn play(stage: &mut Stage) -> Result<()> {
    let played = follow_rules(stage).and_then(|()| make_room(stage));
    let apps = stage.laptop.list("get apps")?;
    for name in ["ledger", "audit", "crunch", "checkout"] {
        if apps.iter().any(|app| app["metadata"]["name"] == name) {
            stage.laptop.run(&format!("delete app {name} --yes"))?;
        }
    }
    played
}

fn follow_rules(stage: &Stage) -> Result<()> {
    stage.laptop.apply(&app("ledger", "scale: {replicas: 2}, placement: {antiAffinity: [api]}"))?;
    stage.laptop.apply(&app("audit", "scale: {replicas: 2}, placement: {antiAffinity: [ledger/api]}"))?;
    let (ledger, audit) = (stage.instances("ledger/api.")?, stage.instances("audit/api.")?);
    stage.check(ledger.len() == 2, format!("`ledger` avoids itself, and runs on {ledger:?}"));
    stage.check(audit.keys().all(|node| !ledger.contains_key(node)), format!("`audit` runs on {audit:?}, and `ledger` on {ledger:?}"));

    // Both machines of `ledger` and the one of `audit` are taken.
    let refused = stage.laptop.apply(&app("ledger", "scale: {replicas: 3}, placement: {antiAffinity: [api]}"));
    stage.check(refused.is_err(), "a third instance of `ledger` has found a machine");
    wait_for_reason(stage, "ledger", "`placement.antiAffinity`")
}

/// `crunch` books all processors, and would be content with one instance.
fn make_room(stage: &Stage) -> Result<()> {
    let nodes = stage.laptop.list("get nodes")?;
    let half = nodes.iter().filter_map(|node| node["cpu"].as_u64()).min().context("`get nodes` shows no processors")? / 2;
    let size = 2 * nodes.len();
    for min in [size, 1] {
        stage
            .laptop
            .apply(&app("crunch", &format!("scale: {{min: {min}, max: {size}, stabilize: {{down: 1h}}}}, resources: {{cpu: {half}m}}")))?;
    }
    let start = Instant::now();
    stage.laptop.apply(&app("checkout", &format!("scale: {{replicas: 2}}, resources: {{cpu: {half}m}}, placement: {{priority: 100}}")))?;
    stage.note(format!("a higher priority had room on full machines after {} s", start.elapsed().as_secs()));
    for host in ["checkout.localhost", "crunch.localhost"] {
        stage.ask_all_gateways(&Request::get(Target::Api, host, "/api/release", ""))?;
    }
    let left: usize = stage.instances("crunch/api.")?.values().sum();
    stage.check(left == size - 2, format!("`crunch` has {left} of {size} instances, after two have made room"));
    wait_for_reason(stage, "crunch", "for processor time")
}

fn wait_for_reason(stage: &Stage, app: &str, reason: &str) -> Result<()> {
    wait::until(PATIENCE, || {
        let described = stage.laptop.run(&format!("describe app {app}"))?;
        ensure!(described.contains(reason), "`describe app {app}` does not say {reason}: {described}");
        Ok(())
    })
}

fn app(name: &str, fields: &str) -> String {
    format!(
        "apiVersion: shoal.dev/v1
kind: App
metadata: {{name: {name}}}
spec:
  components:
    api: {{source: {COMPONENT}, routes: [{{host: {name}.localhost}}], {fields}}}
"
    )
}
