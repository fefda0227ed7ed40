//! The alerts of docs/operate/observability.md: none for a planned change, and one for each outage.

use std::{
    fs,
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use harness::{postgres::Postgres, signals};

use super::{job::job, machines};
use crate::{
    process,
    rehearse::{
        network::LAPTOP_ADDRESS,
        prometheus::Prometheus,
        request::{Request, Target},
        shell::DATA_DIRECTORY,
        stage::{COMPONENT, Stage},
        wait::{self, PATIENCE},
    },
};

const NODE_DOWN: &str = "ShoalNodeDown";
const MESH_PORT: u16 = 7072;
const NEW_ADDRESS: &str = "10.0.0.44";

/// Until an alert that a change has begun would fire.
const AFTERMATH: Duration = Duration::from_secs(15);

pub fn play(stage: &mut Stage) -> Result<()> {
    let back_up = |stage: &Stage| stage.servers[0].shell.run("snapshot save daily.backup --with-keys --yes");
    back_up(stage)?;
    let targets: Vec<_> = stage.servers.iter().map(|server| format!("{}:9090", server.address)).collect();
    let prometheus = Prometheus::start(&stage.laptop.directory, &targets)?;
    stage.laptop.run("apply -f shop/app.yaml --var release=watched")?;
    back_up(stage)?;
    machines::drain(stage)?;
    std::thread::sleep(AFTERMATH);
    let fired = prometheus.labels(r#"max_over_time(ALERTS{alertstate="firing"}[1h])"#, "alertname")?;
    stage.check(fired.is_empty(), format!("a deploy and a drain have fired {fired:?}"));

    fail_apps(stage, &prometheus)?;
    // What is under way on a machine that fails is lost with it.
    stage.traffic.seen().may_interrupt = true;
    let data = stage.spare.shell.directory.join(DATA_DIRECTORY);
    fs::create_dir_all(&data)?;
    process::run(Command::new("mount").args(["-t", "tmpfs", "-o", "size=1500m,mode=0711", "shoal-rehearsal"]).arg(&data))?;
    fail_machine(stage, &prometheus).and(process::run(Command::new("umount").arg("--lazy").arg(&data)))?;
    prometheus.until_firing("ShoalBackupOld", true)?;
    back_up(stage)?;
    prometheus.until_firing("ShoalBackupOld", false)
}

fn app(name: &str, fields: &str) -> String {
    let web = format!("{{source: {COMPONENT}, routes: [{{host: {name}.localhost}}], env: {{RELEASE: {name}}}, {fields}}}");
    format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: {name}}}, spec: {{components: {{web: {web}}}}}}}")
}

fn request(app: &str) -> Request {
    Request::get(Target::Api, &format!("{app}.localhost"), "/api/release", app)
}

fn fail_apps(stage: &Stage, prometheus: &Prometheus) -> Result<()> {
    let mut postgres = Postgres::create(LAPTOP_ADDRESS)?;
    postgres.start()?;
    let store = format!(
        "apiVersion: shoal.dev/v1\nkind: Store\nmetadata: {{name: away}}\nspec: {{{}, buckets: {{all: {{}}}}}}",
        postgres.provider()
    );
    stage.servers[0].shell.apply(&format!("{}---\n{store}", postgres.secret()))?;
    postgres.crash();
    ensure!(stage.laptop.apply(&job("report", "args: [exit, 3], retries: 0")).is_err(), "a Job that exits with 3 has succeeded");
    stage.laptop.apply(&app("broken", ""))?;
    wait::until(PATIENCE, || {
        ensure!(stage.ask_all_gateways(&request("broken")).is_err(), "a broken app answers");
        let failing = prometheus.labels(r#"ALERTS{alertstate="firing",alertname="ShoalRequestsFail"}"#, "app")?;
        ensure!(failing.contains("broken"), "no alert names the app that fails every request");
        Ok(())
    })?;
    ["ShoalRunFailed", "ShoalDatabaseDown"].iter().try_for_each(|alert| prometheus.until_firing(alert, true))?;
    postgres.start()?;
    prometheus.until_firing("ShoalDatabaseDown", false)?;
    let objects = ["app broken", "job report", "store away --with-data", "secret db"];
    objects.iter().try_for_each(|object| stage.laptop.run(&format!("delete {object} --yes")).map(drop))
}

fn fail_machine(stage: &mut Stage, prometheus: &Prometheus) -> Result<()> {
    machines::add_spare(stage)?;
    let (name, address) = (stage.spare.name, stage.spare.address);
    stage.laptop.apply(&app("bound", &format!("placement: {{nodeSelector: {{node: {name}}}}}")))?;
    let until_alerted = |state: &str| {
        wait::until(PATIENCE, || {
            let states = prometheus.labels(&format!(r#"shoal_node_state{{node="{name}"}}"#), "state")?;
            ensure!(states.contains(state), "{name} is {states:?}, and not {state}");
            Ok(())
        })?;
        prometheus.until_firing(NODE_DOWN, state != "ready")
    };
    wait::until(PATIENCE, || {
        stage.instances("")?.get(name).copied().filter(|instances| *instances > 1).context("nothing has moved to the new machine")
    })?;
    stage.spare.link.with_closed_port(MESH_PORT, || {
        let start = Instant::now();
        stage.servers.iter().try_for_each(|server| machines::serves_everything(server, stage.options.apps))?;
        stage.note(format!(
            "all gateways had answered for every app {:.1} s after {name} became unreachable",
            start.elapsed().as_secs_f64()
        ));
        until_alerted("unreachable")?;
        prometheus.until_firing("ShoalComponentDown", true)
    })?;
    until_alerted("ready")?;

    for (old, new) in [(address, NEW_ADDRESS), (NEW_ADDRESS, address)] {
        stage.spare.link.change_address(old, new)?;
        let start = Instant::now();
        wait::until(PATIENCE, || stage.ask_all_gateways(&request("bound")))?;
        stage.note(format!("{name} served at {new} after {} s", start.elapsed().as_secs()));
    }

    let filler = stage.spare.shell.directory.join(DATA_DIRECTORY).join("filler");
    ensure!(std::io::copy(&mut std::io::repeat(0), &mut fs::File::create(&filler)?).is_err(), "the disk has no end");
    until_alerted("disk-full")?;
    prometheus.until_firing("ShoalDiskLow", true)?;
    fs::remove_file(filler)?;
    until_alerted("ready")?;

    let mut killed = 0;
    for _ in 0..3 {
        killed =
            wait::until(PATIENCE, || Some(stage.spare.worker()?).filter(|worker| *worker != killed).context("there is no new worker"))?;
        signals::kill(killed);
    }
    until_alerted("crashing")?;
    stage.laptop.run("delete app bound --yes")?;
    stage.spare.crash()?;
    until_alerted("silent")?;
    stage.servers[0].shell.run(&format!("node remove {name} --lost --yes"))?;
    prometheus.until_firing(NODE_DOWN, false)
}
