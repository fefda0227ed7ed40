//! An existing service moves behind the cluster and then partly to Wasm, by docs/operate/existing-services.md.

use std::{
    collections::BTreeSet,
    fs,
    net::TcpStream,
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use harness::daemon::Daemon;

use super::edge::watch;
use crate::rehearse::{
    network::LAPTOP_ADDRESS,
    request::{Request, Target},
    stage::{COMPONENT, Stage},
    wait::{PATIENCE, until},
};

pub const NEEDS: &str = "needs gunicorn: apt-get install gunicorn";

const HOST: &str = "legacy.localhost";
const ACCESS_LOG: &str = "gunicorn.log";

/// Parts of the responses of gunicorn and of the component.
const OLD: &str = "Hello world!";
const NEW: &str = "moved-to-wasm";

/// Python's demo application on the laptop. Stops gracefully when dropped.
struct Gunicorn {
    url: String,
    _process: Daemon,
}

pub fn is_installed() -> bool {
    Command::new("gunicorn").arg("--version").output().is_ok()
}

pub fn play(stage: &mut Stage) -> Result<()> {
    let (stage, laptop) = (&*stage, &stage.laptop);
    let (first, second) = (Gunicorn::start(&laptop.directory, 8001)?, Gunicorn::start(&laptop.directory, 8002)?);
    let manifest = format!(
        "apiVersion: shoal.dev/v1
kind: App
metadata: {{name: legacy}}
spec:
  rollout: {{steps: [{{weight: 0}}, {{weight: 50}}]}}
  components:
    web: {{upstream: {{targets: ['{}', '{}']}}, routes: [{{host: {HOST}}}]}}
",
        first.url, second.url
    );
    laptop.apply(&manifest)?;
    until(PATIENCE, || stage.ask_all_gateways(&get("/", OLD)))?;

    let read =
        |gateway: &str| [get("/", OLD), get("/api/release", "")].iter().try_for_each(|request| request.send(gateway)).context("a GET");
    let read_and_write = |gateway: &str| {
        read(gateway)?;
        Request::post(Target::Api, HOST, &stage.unique("/order"), OLD).send(gateway).context("a POST")
    };
    watch(stage, read_and_write, || move_api_and_undo(stage, &manifest))?;
    watch(stage, read, || lose_target(stage, second))?;

    drop(first);
    let log = fs::read_to_string(laptop.directory.join(ACCESS_LOG))?;
    let orders: Vec<&str> = log.split_whitespace().filter(|word| word.starts_with("/order")).collect();
    ensure!(!orders.is_empty(), "gunicorn has logged no POST");
    stage.check(BTreeSet::from_iter(&orders).len() == orders.len(), "a POST was sent twice");
    stage.note(format!("gunicorn received {} POSTs during the release", orders.len()));
    laptop.run("delete app legacy --yes").map(drop)
}

fn move_api_and_undo(stage: &Stage, manifest: &str) -> Result<()> {
    let laptop = &stage.laptop;
    let api_answers = |query: &str, body| until(PATIENCE, || stage.ask_all_gateways(&get(&format!("/api/release{query}"), body)));
    let release = || laptop.json("get app legacy").map(|mut app| app["status"]["release"].take());
    laptop
        .apply(&format!("{manifest}    api: {{source: {COMPONENT}, env: {{RELEASE: {NEW}}}, routes: [{{host: {HOST}, path: /api}}]}}\n"))?;
    api_answers(&format!("?shoal-preview={}", release()?["previewToken"].as_str().context("the release has no preview token")?), NEW)?;
    api_answers("", OLD)?;
    laptop.run("rollout promote app/legacy")?;
    until(PATIENCE, || {
        let release = release()?;
        ensure!(release["weight"] == 50 && release["proven"] == true, "the release is {release}");
        Ok(())
    })?;
    laptop.run("rollout promote app/legacy")?;
    api_answers("", NEW)?;
    laptop.run("rollout undo app/legacy")?;
    api_answers("", OLD)
}

fn lose_target(stage: &Stage, server: Gunicorn) -> Result<()> {
    let failure = format!("{} fails", server.url);
    drop(server);
    until(PATIENCE, || {
        let said = stage.laptop.run("why legacy")?;
        ensure!(said.contains(&failure), "`shoal why` does not name the stopped target: {said}");
        Ok(())
    })?;
    stage.check(stage.laptop.list("get nodes")?.iter().all(|node| node["fault"].is_null()), "a stopped target has made a node faulty");
    Ok(())
}

fn get(path: &str, expected: &str) -> Request {
    Request::get(Target::Api, HOST, path, expected)
}

impl Gunicorn {
    fn start(directory: &Path, port: u16) -> Result<Self> {
        let address = format!("{LAPTOP_ADDRESS}:{port}");
        let mut command = Command::new("gunicorn");
        command.args(["--bind", &address, "--threads", "8", "--access-logfile", ACCESS_LOG, "wsgiref.simple_server:demo_app"]);
        let process = Daemon::with_stop_signal(command.current_dir(directory).stderr(Stdio::null()), libc::SIGTERM).context(NEEDS)?;
        let server = Self { url: format!("http://{address}"), _process: process };
        until(PATIENCE, || TcpStream::connect(&address).context("gunicorn does not listen"))?;
        Ok(server)
    }
}
