//! A second company takes the drone tracker around the world, by docs/operate/regions.md. Its cluster is not that of the shop.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use harness::http::{Answer, Connection};

use crate::rehearse::{
    machine::Machine,
    regions::{Regions, SHORTEST_ROUND_TRIP},
    request::TIMEOUT,
    stage::{Stage, without_builds},
    wait::{self, PATIENCE},
};

pub const GUESTS: [&str; 4] = ["drones-web", "drones-cache", "drones-api", "drones-processor"];

const HOST: &str = "drones.localhost";
const PAGE: &str = "/";
const DRONES: &str = "/v1/drones";

const EU: usize = 0;
const US: usize = 1;
const AP: usize = 2;

/// An app that stays in its first region.
const BILLING: &str = "apiVersion: shoal.dev/v1
kind: App
metadata: {name: billing}
spec: {components: {web: {source: ./billing, scale: {replicas: 1}, routes: [{host: billing.localhost}]}}}
";

/// The default of `queue.wait`, and a second.
const REFUSAL_MAX: Duration = Duration::from_secs(6);

/// Between two requests of one user.
const PAUSE: Duration = Duration::from_millis(20);

/// Puts the sample on the first machine.
pub fn copy_drones(stage: &Stage, sample: &Path, components: &[PathBuf]) -> Result<()> {
    let shell = &stage.regions.as_ref().context("there are no regions")?.machines[EU].shell;
    for name in ["app.yaml", "regions.yaml", "drone-key.txt"] {
        shell.write(&format!("drones/{name}"), without_builds(&sample.join(name))?)?;
    }
    for component in components {
        let name = component.file_name().context("a component is a file")?.to_string_lossy();
        shell.write(&format!("target/wasm32-wasip2/release/{name}"), fs::read(component)?)?;
    }
    shell.write("billing/index.html", "<h1>Invoices</h1>")
}

pub fn play(stage: &mut Stage) -> Result<()> {
    let mut regions = stage.regions.take().context("there are no regions")?;
    let played =
        expand(stage, &mut regions).and_then(|()| cut_off(stage, &regions)).and_then(|()| lose_first_region(stage, &mut regions.machines));
    stage.regions = Some(regions);
    played
}

fn expand(stage: &Stage, regions: &mut Regions) -> Result<()> {
    let [eu, us, ap] = &mut regions.machines;
    eu.enable("server --region eu --profile wan")?;
    eu.start()?;
    eu.shell.run("apply -f drones/app.yaml --overlay drones/regions.yaml --accept-permissions")?;
    eu.shell.apply(BILLING)?;
    report(eu, "first")?;
    let (page_before, read_before) = (median(eu, PAGE)?, median(eu, DRONES)?);
    for new in [&mut *us, &mut *ap] {
        new.shell.write("join.token", eu.shell.run("join-token create server")?)?;
        new.enable(&format!("server --join {} --token-file join.token --region {} --profile wan", eu.address, new.name))?;
        new.start()?;
    }
    wait_until_spread(eu)?;
    wait::until(PATIENCE, || ensure_local(ap, DRONES))?;

    let start = Instant::now();
    let mut at_home = Vec::new();
    wait::until(PATIENCE, || {
        at_home.push(median(eu, PAGE)?);
        ensure_local(ap, PAGE)
    })?;
    let (seconds, page) = (start.elapsed().as_secs(), at_home.into_iter().max().unwrap_or_default());
    stage.check(page < SHORTEST_ROUND_TRIP, format!("the page took {page:.0?} in eu while ap got its load"));
    stage.note(format!("ap served the page {seconds} s after its first request; in eu it took {page:.1?}, and {page_before:.1?} before"));
    stage.note(format!("a local read takes {:.1?} in ap, and took {read_before:.1?} with one region", median(ap, DRONES)?));
    let why = eu.shell.run("why drones/web")?;
    stage.check(why.contains("in ap ") && why.contains("/s enter"), format!("`why` does not show the regions: {why}"));
    Ok(())
}

fn cut_off(stage: &Stage, regions: &Regions) -> Result<()> {
    let (eu, ap) = (&regions.machines[EU], &regions.machines[AP]);
    let health = |asked: &str| get(ap, ap.address, &format!("/.shoal/ready/{asked}")).map(|answer| answer.status);
    let keep_reading = |seconds: u64| {
        let start = Instant::now();
        while start.elapsed() < Duration::from_secs(seconds) {
            [PAGE, DRONES].into_iter().try_for_each(|path| median(ap, path).map(drop))?;
        }
        anyhow::Ok(())
    };
    regions.while_cut_off(AP, || {
        keep_reading(stage.options.size(60, 20))?;
        let start = Instant::now();
        let lacking = get(ap, "billing.localhost", "/")?;
        let is_clear = lacking.status == 502 && lacking.body.contains("cannot reach: eu") && start.elapsed() < REFUSAL_MAX;
        stage.check(is_clear, format!("an app of eu answered {} after {:.1?}: {}", lacking.status, start.elapsed(), lacking.body));
        let found = (health(HOST)?, health("billing.localhost")?);
        stage.check(found == (200, 503), format!("the health path of ap answers {found:?} for the tracker and for an app of eu"));
        report(eu, "during-the-cut")
    })?;
    keep_reading(stage.options.size(20, 10))?;
    wait_until_spread(eu)?;
    wait::until(PATIENCE, || {
        ensure!(health("billing.localhost")? == 200, "ap does not reach eu again");
        ensure_listed(ap, "during-the-cut")
    })?;
    wait::until(PATIENCE, || ensure_local(ap, PAGE))
}

fn lose_first_region(stage: &Stage, machines: &mut [Machine; 3]) -> Result<()> {
    machines[EU].shell.run("member transfer eu")?;
    let start = Instant::now();
    let acknowledged: Vec<String> = (0..10).map(|number| format!("last-{number}")).collect();
    acknowledged.iter().try_for_each(|id| report(&machines[AP], id))?;
    stage.note(format!("a report takes {:.0?} in ap", start.elapsed() / 10));
    machines[EU].crash()?;
    let start = Instant::now();
    wait::until(PATIENCE, || report(&machines[US], "without-eu"))?;
    stage.note(format!("reports were accepted again {} s after the loss of eu", start.elapsed().as_secs()));
    wait::until(PATIENCE, || acknowledged.iter().try_for_each(|id| ensure_listed(&machines[AP], id)))
}

fn wait_until_spread(server: &Machine) -> Result<()> {
    wait::until(PATIENCE, || {
        let survival = server.shell.json("member list")?["survival"].take();
        ensure!(survival["fatalRegions"].as_array().is_some_and(Vec::is_empty), "the loss of a region is not survived: {survival}");
        let voters = server.shell.json("get store fleet")?["status"]["storage"]["voters"].take();
        ensure!(voters.as_array().is_some_and(|voters| voters.len() == 3), "only {voters} hold the Stores");
        Ok(())
    })
}

fn get(machine: &Machine, host: &str, path: &str) -> Result<Answer> {
    Connection::open_with_timeout(&machine.gateway(), TIMEOUT)?.get(host, path)
}

/// Of a few requests, all of which must succeed.
fn median(machine: &Machine, path: &str) -> Result<Duration> {
    let mut times = Vec::new();
    for _ in 0..9 {
        std::thread::sleep(PAUSE);
        let start = Instant::now();
        let answer = get(machine, HOST, path)?;
        ensure!(answer.status == 200, "{path} in {} answered {}: {}", machine.name, answer.status, answer.body);
        times.push(start.elapsed());
    }
    times.sort();
    Ok(times[times.len() / 2])
}

fn ensure_local(machine: &Machine, path: &str) -> Result<()> {
    let time = median(machine, path)?;
    ensure!(time < SHORTEST_ROUND_TRIP, "{path} takes {time:.0?} in {}", machine.name);
    Ok(())
}

fn ensure_listed(machine: &Machine, id: &str) -> Result<()> {
    let listed = get(machine, HOST, &format!("{DRONES}?prefix={id}"))?;
    ensure!(listed.status == 200 && listed.body.contains(id), "{} does not list the drone {id}: {}", machine.name, listed.body);
    Ok(())
}

/// Sends the first report of the drone `id`.
fn report(machine: &Machine, id: &str) -> Result<()> {
    let key = fs::read_to_string(machine.shell.directory.with_file_name("eu").join("drones/drone-key.txt"))?;
    let body = format!(r#"{{"id": "{id}", "name": "{id}", "seq": 1, "time": 1, "uptime": 0, "lat": 48.1, "lon": 11.6, "battery": 90}}"#);
    let headers = [("Authorization", &*format!("Bearer {}", key.trim()))];
    let answer = Connection::open_with_timeout(&machine.gateway(), TIMEOUT)?.post(HOST, "/v1/positions", &headers, &body)?;
    ensure!(answer.status == 202, "a report in {} got {}: {}", machine.name, answer.status, answer.body);
    Ok(())
}
