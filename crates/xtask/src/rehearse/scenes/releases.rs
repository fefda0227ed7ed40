//! New revisions: a good one of the shop, and a bad one of an app beside it.

use anyhow::Result;

use crate::rehearse::{
    request::{Request, SHOP_HOST, Target},
    stage::{COMPONENT, Stage},
};

/// Enough for any gate to judge a revision.
const TRIAL_REQUESTS: usize = 60;

pub fn good(stage: &mut Stage) -> Result<()> {
    stage.laptop.write("shop/site/news.html", "<h1>News</h1>")?;
    stage.laptop.run("apply -f shop/app.yaml --var release=second")?;
    stage.ask_all_gateways(&Request::api("/api/release", "second"))?;
    stage.ask_all_gateways(&Request::get(Target::Site, SHOP_HOST, "/news", "News"))
}

/// Not on the shop, whose users would lose requests as long as a bad release stays.
pub fn bad(stage: &mut Stage) -> Result<()> {
    let request = Request::get(Target::Api, "outlet.localhost", "/api/release", "good");
    stage.laptop.apply(&outlet("good"))?;
    stage.ask_all_gateways(&request)?;
    stage.laptop.apply(&outlet("broken"))?;

    let fails = || stage.traffic.balancer.send(true, |gateway| request.send(gateway)).1.is_err();
    let failed = (0..TRIAL_REQUESTS).filter(|_| fails()).count();
    if failed > 0 {
        stage.check_why(&request, fails);
        stage.lacks(&format!("{failed} of {TRIAL_REQUESTS} GETs failed until `rollout undo`"), "a bad release that rolls back by itself");
        stage.laptop.run("rollout undo app/outlet")?;
    }
    stage.ask_all_gateways(&request)?;
    stage.laptop.run("delete app outlet --yes").map(drop)
}

fn outlet(release: &str) -> String {
    format!(
        "apiVersion: shoal.dev/v1
kind: App
metadata: {{name: outlet}}
spec:
  components:
    api:
      source: {COMPONENT}
      env: {{RELEASE: {release}}}
      scale: {{replicas: 2}}
      health: {{http: {{path: /health}}}}
      routes: [{{host: outlet.localhost}}]
"
    )
}
