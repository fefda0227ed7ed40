//! New revisions of the shop: a good one, a bad one, and a canary.

use anyhow::{Context, Result};
use serde_json::Value;

use crate::rehearse::{
    request::{Request, SHOP_HOST, Target},
    stage::Stage,
    wait::{PATIENCE, until},
};

/// The exit code of `apply` after a rollback.
const ROLLED_BACK: i32 = 3;

/// At each gateway, by docs/operate/releases.md. Beside another scene no GET may reach the trial in time, and then it tries writes.
const WRITES_AT_RISK: u64 = 3;

pub fn good(stage: &Stage) -> Result<()> {
    let release = stage.unique("release");
    stage.laptop.write("shop/site/news.html", format!("<h1>News of {release}</h1>"))?;
    stage.laptop.run(&format!("apply -f shop/app.yaml --var release={release}"))?;
    stage.ask_all_gateways(&Request::api("/api/release", &release))?;
    stage.ask_all_gateways(&Request::get(Target::Site, SHOP_HOST, "/news", &release))
}

/// The users of the shop go on, and none of their GETs may fail.
pub fn bad(stage: &Stage) -> Result<()> {
    if stage.options.soak.is_some() {
        stage.traffic.seen().writes_at_risk = WRITES_AT_RISK * stage.servers.len() as u64;
    }
    let before = serving_release(stage)?;
    let output = stage.laptop.command("apply -f shop/app.yaml --var release=broken").output()?;
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    stage.check(output.status.code() == Some(ROLLED_BACK), format!("`apply` of a bad release ended with {}: {said}", output.status));
    stage.note(status(stage)?["rollout"]["message"].as_str().unwrap_or_default());
    stage.ask_all_gateways(&Request::api("/api/release", &before))?;
    // An app that was rolled back is scaled like any other.
    stage.laptop.run("scale shop/api=4")?;
    stage.laptop.run(&format!("apply -f shop/app.yaml --var release={before}")).map(drop)
}

/// One canary is aborted at half of the traffic, and the next one is promoted to the end.
pub fn canary(stage: &Stage) -> Result<()> {
    let before = serving_release(stage)?;
    let manifest = std::fs::read_to_string(stage.laptop.directory.join("shop/app.yaml"))?;
    stage.laptop.write("shop/canary.yaml", manifest.replacen("spec:\n", "spec:\n  rollout: {steps: [{weight: 0}, {weight: 50}]}\n", 1))?;
    for last in ["abort", "promote"] {
        let release = &stage.unique(last);
        stage.laptop.run(&format!("apply -f shop/canary.yaml --var release={release}"))?;
        let token = status(stage)?["release"]["previewToken"].as_str().context("the release has no preview token")?.to_owned();
        until(PATIENCE, || stage.ask_all_gateways(&Request::api(&format!("/api/release?shoal-preview={token}"), release)))?;
        stage.ask_all_gateways(&Request::api("/api/release", &before))?;
        stage.laptop.run("rollout promote app/shop")?;
        until(PATIENCE, || {
            let release = status(stage)?["release"].take();
            (release["weight"] == 50 && release["proven"] == true).then_some(()).with_context(|| format!("the release is {release}"))
        })?;
        stage.laptop.run(&format!("rollout {last} app/shop"))?;
        stage.ask_all_gateways(&Request::api("/api/release", if last == "abort" { &before } else { release }))?;
    }
    Ok(())
}

fn status(stage: &Stage) -> Result<Value> {
    Ok(stage.laptop.json("get app shop")?["status"].take())
}

/// What `/api/release` answers now.
fn serving_release(stage: &Stage) -> Result<String> {
    let app = stage.laptop.json("get app shop")?;
    Ok(app["spec"]["components"]["api"]["env"]["RELEASE"].as_str().context("the API has no RELEASE")?.to_owned())
}
