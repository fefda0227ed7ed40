//! More load than the instances of a quiet hour can take.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use harness::load::Clients;
use serde_json::Value;

use crate::rehearse::{
    machine::Machine,
    request::{Failure, Request, SHOP_HOST, Target},
    stage::{COMPONENT, Stage},
    wait::{self, PATIENCE},
};

/// Twice what the instances of [`feeds`] hold at first, and far below what their `maxInFlight` allows.
const STREAMS: usize = 40;

const STREAM_INTERVAL: Duration = Duration::from_millis(200);

const SALE_HOST: &str = "sale.localhost";

pub fn peak(stage: &Stage) -> Result<()> {
    let instances = || stage.instances("shop/api.").map(|nodes| nodes.values().sum::<usize>());
    let quiet = instances()?;
    let gateways: Vec<_> = stage.servers.iter().map(Machine::gateway).collect();
    let mut clients = Clients::new(SHOP_HOST, "/api/search");
    clients.grow(stage.options.size(150, 36), &gateways.iter().map(String::as_str).collect::<Vec<_>>());
    let grown = wait::until(PATIENCE, || {
        ensure!(instances()? > quiet, "the API still has {quiet} instances");
        Ok(())
    });
    std::thread::sleep(Duration::from_secs(stage.options.size(20, 2)));
    let busy = instances();
    clients.stop();

    count_searches(stage, &clients);
    stage.note(format!("the API went from {quiet} to {} instances", busy?));
    grown
}

/// The instances of `sale` are so large that each machine has room for one, and its load asks for more.
pub fn release_at_peak(stage: &mut Stage) -> Result<()> {
    let free = |node: &Value| Some(node["memory"].as_u64()?.saturating_sub(node["memoryBooked"].as_u64()?));
    let free = stage.laptop.list("get nodes")?.iter().filter_map(free).max().context("`get nodes` shows no memory")?;
    let mebibytes = (free * 3 / 5) >> 20;
    stage.laptop.apply(&sale("first", mebibytes))?;
    let gateways: Vec<_> = stage.servers.iter().map(Machine::gateway).collect();
    let mut clients = Clients::new(SALE_HOST, "/api/search");
    clients.grow(24, &gateways.iter().map(String::as_str).collect::<Vec<_>>());
    let released = wait::until(PATIENCE, || {
        ensure!(stage.laptop.run("describe app sale")?.contains("for memory"), "no instance of `sale` waits for memory");
        Ok(())
    })
    .and_then(|()| stage.laptop.apply(&sale("second", mebibytes)))
    .and_then(|()| stage.ask_all_gateways(&Request::get(Target::Api, SALE_HOST, "/api/release", "second")));
    clients.stop();

    count_searches(stage, &clients);
    stage.laptop.run("delete app sale --yes")?;
    released
}

pub fn count_searches(stage: &Stage, clients: &Clients) {
    let (answered, failed) = clients.counts();
    stage.traffic.seen().gets += answered + failed;
    if failed > 0 {
        stage.traffic.seen().failed_gets.insert((Target::Api, Failure::Broken("no result of a search".to_owned())), failed);
    }
}

fn sale(release: &str, mebibytes: u64) -> String {
    format!(
        "apiVersion: shoal.dev/v1
kind: App
metadata: {{name: sale}}
spec:
  components:
    api:
      source: {COMPONENT}
      env: {{RELEASE: {release}}}
      resources: {{instanceMemory: {mebibytes}Mi}}
      scale: {{min: 1, max: 10, target: {{concurrency: 2}}}}
      health: {{http: {{path: /health}}}}
      routes: [{{host: {SALE_HOST}}}]
"
    )
}

/// Not on the shop, whose instances have memory for many more streams.
pub fn many_streams(stage: &Stage) -> Result<()> {
    stage.laptop.apply(&feeds())?;
    let request = Request::get(Target::Feed, "feeds.localhost", "/api/feed", "");
    let subscribe = || stage.traffic.balancer.send(true, |gateway| request.subscribe(gateway)).1;
    let mut streams = Vec::new();
    while streams.len() < STREAMS {
        match subscribe() {
            Ok(stream) => streams.push(stream),
            Err(failure) => {
                stage.check(false, format!("stream {} of {STREAMS} was refused ({failure})", streams.len() + 1));
                stage.check_why(&request, || subscribe().map(|stream| streams.push(stream)).is_err());
                break;
            }
        }
        std::thread::sleep(STREAM_INTERVAL);
    }
    stage.note(format!("{} streams on {} instances", streams.len(), stage.instances("feeds/api.")?.values().sum::<usize>()));
    drop(streams);
    stage.laptop.run("delete app feeds --yes").map(drop)
}

/// A sandbox for each stream, as with WASI 0.2. They follow a bucket that does not change.
fn feeds() -> String {
    format!(
        "apiVersion: shoal.dev/v1
kind: App
metadata: {{name: feeds}}
spec:
  components:
    api:
      source: {COMPONENT}
      env: {{FEED_SECONDS: '120'}}
      reuse: {{mode: fresh}}
      resources: {{memory: 8Mi, instanceMemory: 16Mi}}
      scale: {{min: 2, max: 10}}
      routes: [{{host: feeds.localhost}}]
      links: {{store: {{orders: {{to: shop, bucket: files}}}}}}
"
    )
}
