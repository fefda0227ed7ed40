//! An app whose routes the previous release leaves open. They keep answering through the upgrade, and close with the next `apply`.

use anyhow::{Result, ensure};

use crate::rehearse::{
    request::{Request, Target},
    stage::{self, COMPONENT, Stage},
    wait::{self, PATIENCE},
};

const RELEASE: &str = "exposed";
const PATH: &str = "/api/release";

/// The host of each route, with the words of `shoal doctor` about it.
const ROUTES: [(&str, &str); 3] = [
    ("secured.test", "secured.test/ serves plain HTTP"),
    ("triggered.test", "POST triggered.test/api/search"),
    ("exposed.localhost", "exposed.localhost/ answers other machines"),
];

/// The server at `position` runs the previous release, with its default listeners.
pub fn deploy(stage: &Stage, position: usize) -> Result<()> {
    let routes = ROUTES.map(|(host, _)| format!("{{host: {host}, https: {}}}", if host == ROUTES[0].0 { "redirect" } else { "both" }));
    let fields = format!("env: {{RELEASE: {RELEASE}}}, triggers: {{cron: {{schedule: '@yearly', path: /api/search}}}}");
    let web = format!("{{source: {COMPONENT}, {fields}, routes: [{}]}}", routes.join(", "));
    let manifest = format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: exposed}}, spec: {{components: {{web: {web}}}}}}}");
    stage.laptop.write("exposed.yaml", manifest)?;
    stage.laptop.run("apply -f exposed.yaml --accept-permissions")?;
    ensure_open(stage, position)
}

pub fn ensure_open(stage: &Stage, position: usize) -> Result<()> {
    requests().iter().try_for_each(|request| stage::ask(&stage.servers[position], request))
}

/// Applies the manifest with the current release, without the route that needs HTTPS, and then deletes the app.
pub fn close(stage: &Stage, position: usize) -> Result<()> {
    let server = &stage.servers[position];
    let doctor = || server.shell.command("doctor").output();
    let before = doctor()?;
    let report = String::from_utf8(before.stdout)?.split_whitespace().collect::<Vec<_>>().join(" ");
    let is_reported = !before.status.success() && ROUTES.iter().all(|(_, words)| report.contains(words));
    stage.check(is_reported, format!("`shoal doctor` does not fail for every exposed route: {report}"));

    stage.check(stage.laptop.run("apply -f exposed.yaml --yes").is_err(), "a route was accepted that a node answers with 403");
    let manifest = std::fs::read_to_string(stage.laptop.directory.join("exposed.yaml"))?;
    stage.laptop.write("exposed.yaml", manifest.replace("{host: secured.test, https: redirect}, ", ""))?;
    stage.check(stage.laptop.run("apply -f exposed.yaml").is_err(), "the path of a trigger was closed without --yes");
    stage.laptop.run("apply -f exposed.yaml --yes")?;
    for request in requests() {
        wait::until(PATIENCE, || {
            ensure!(stage::ask(server, &request).is_err(), "{}{} still answers", request.host, request.path);
            Ok(())
        })?;
    }
    stage::ask(server, &Request::get(Target::Api, ROUTES[1].0, PATH, RELEASE))?;
    stage.check(!String::from_utf8(doctor()?.stdout)?.contains("default/exposed"), "`shoal doctor` still reports the app");
    stage.laptop.run("delete app exposed --yes").map(drop)
}

fn requests() -> [Request; 3] {
    let [secured, triggered, local] = ROUTES.map(|(host, _)| host);
    let get = |host| Request::get(Target::Api, host, PATH, RELEASE);
    [get(secured), Request::get(Target::Api, triggered, "/api/search", ""), get(local)]
}
