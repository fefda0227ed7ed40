//! More load than the instances of a quiet hour can take.

use std::time::Duration;

use anyhow::{Result, ensure};

use crate::{
    clients::Clients,
    rehearse::{
        machine::Machine,
        request::{Failure, Request, SHOP_HOST, Target},
        stage::{COMPONENT, Stage},
        wait::{self, PATIENCE},
    },
};

/// Twice what the instances of [`feeds`] hold at first, and far below what their `maxInFlight` allows.
const STREAMS: usize = 40;

const STREAM_INTERVAL: Duration = Duration::from_millis(200);

pub fn peak(stage: &mut Stage) -> Result<()> {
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

    let (answered, failed) = clients.counts();
    stage.traffic.seen().gets += answered + failed;
    if failed > 0 {
        stage.traffic.seen().failed_gets.insert((Target::Api, Failure::Broken("no result of a search".to_owned())), failed);
    }
    stage.note(format!("the API went from {quiet} to {} instances", busy?));
    grown
}

/// Not on the shop, whose users would be refused too.
pub fn many_streams(stage: &mut Stage) -> Result<()> {
    stage.laptop.apply(&feeds())?;
    let request = Request::get(Target::Feed, "feeds.localhost", "/api/feed", "");
    let subscribe = || stage.traffic.balancer.send(true, |gateway| request.subscribe(gateway)).1;
    let mut streams = Vec::new();
    while streams.len() < STREAMS {
        match subscribe() {
            Ok(stream) => streams.push(stream),
            Err(failure) => {
                let happened = format!("stream {} of {STREAMS} was refused ({failure})", streams.len() + 1);
                stage.lacks(&happened, "autoscaling on requests that wait for instance memory");
                stage.check_why(&request, || subscribe().map(|stream| streams.push(stream)).is_err());
                break;
            }
        }
        std::thread::sleep(STREAM_INTERVAL);
    }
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
