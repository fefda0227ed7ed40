//! The machines of the benchmark with their apps, and what the API shows of them. Must never count an instance of a killed node.

use std::{
    collections::BTreeMap,
    fs,
    process::{Command, Stdio},
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use harness::{
    cluster::SERVERS,
    http::{self, Connection},
    node::Node,
};
use serde_json::Value;

use crate::{bench::server::Bench, process};

/// Apps per file: a manifest has at most one mebibyte.
const FILE_APPS: usize = 1_000;

/// Timeout of a step that is not measured.
pub const SETUP_TIMEOUT: Duration = Duration::from_secs(300);

/// How long an instance is waited for, once the cluster is set up.
pub const RECOVERY_MAX: Duration = Duration::from_secs(30);

/// Shortest pause between two looks at the cluster.
const POLL_PAUSE: Duration = Duration::from_millis(50);

pub struct Cluster<'a> {
    bench: &'a Bench,
    /// The servers first.
    pub machines: Vec<Node>,
    /// The replicas of each app.
    pub apps: BTreeMap<String, usize>,
    /// Last, so that it is removed after the machines have ended.
    directory: tempfile::TempDir,
}

impl<'a> Cluster<'a> {
    pub fn start(bench: &'a Bench, workers: usize) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let mut cluster = harness::cluster::Cluster::start(&bench.shoal, directory.path(), true)?;
        (1..=workers).try_for_each(|number| cluster.join_worker(&directory.path().join(format!("worker-{number}"))))?;
        Ok(Self { bench, machines: cluster.nodes, apps: BTreeMap::new(), directory })
    }

    pub fn living(&self) -> impl Iterator<Item = &Node> {
        self.machines.iter().filter(|machine| machine.is_running())
    }

    /// The position of the leader in `machines`.
    pub fn leader(&self) -> Result<usize> {
        let find = |view: Value| self.machines.iter().position(|machine| machine.is_running() && view["leader"] == machine.name.as_str());
        poll(SETUP_TIMEOUT, || find(self.get("/v1/cluster")?)).context("no server leads")
    }

    /// Applies apps with their replicas, without waiting for them. Apps with the same `artifact` share their code.
    pub fn apply(&mut self, apps: &[(String, usize)], artifact: usize) -> Result<()> {
        let lean = fs::read(self.bench.guests.join("lean.wasm")).context("reading the guest `lean`; `cargo xtask guests` builds it")?;
        fs::write(self.directory.path().join("lean.wasm"), with_salt(&lean, artifact))?;
        let path = self.directory.path().join("apps.yaml");
        for apps in apps.chunks(FILE_APPS) {
            fs::write(&path, apps.iter().map(|(name, replicas)| manifest(name, *replicas)).collect::<String>())?;
            let mut apply = self.command();
            apply.args(["apply", "--detach", "-f"]).arg(&path);
            // An overloaded cluster may lose its leader meanwhile.
            process::output(&mut apply).or_else(|_| process::output(&mut apply)).or_else(|_| process::output(&mut apply))?;
        }
        self.apps.extend(apps.iter().cloned());
        Ok(())
    }

    /// Applies one more app with the code of the last ones, and waits until it is ready.
    pub fn apply_and_wait(&mut self, name: &str) -> Result<()> {
        let path = self.directory.path().join("apps.yaml");
        fs::write(&path, manifest(name, 1))?;
        process::output(self.command().args(["apply", "-f"]).arg(&path))?;
        self.apps.insert(name.to_owned(), 1);
        Ok(())
    }

    /// The command line, for this cluster.
    pub fn command(&self) -> Command {
        let mut command = Command::new(&self.bench.shoal);
        command.env("SHOAL_SERVER", format!("http://{}", self.api())).stdin(Stdio::null());
        command
    }

    /// The status of an app.
    pub fn status(&self, app: &str) -> Option<Value> {
        Some(self.get(&format!("/v1/namespaces/default/apps/{app}?consistency=stale"))?["status"].take())
    }

    /// The placements so far, without those of this function. Ids are consecutive, but the newest placement may be gone already, so this
    /// places one more app and reads its id.
    pub fn placements(&mut self) -> Option<u64> {
        let markers = self.apps.keys().filter(|name| name.starts_with("marker-")).count() as u64;
        let name = format!("marker-{markers}");
        self.apply(&[(name.clone(), 1)], 0).ok()?;
        let id = poll(RECOVERY_MAX, || self.status(&name)?["instances"][0]["placement"].as_u64())?;
        id.checked_sub(markers)
    }

    /// The number of instances on each living node.
    pub fn instances(&self) -> Option<BTreeMap<String, usize>> {
        let nodes = self.get("/v1/nodes?consistency=stale")?;
        let count = |name: &str| nodes["items"].as_array()?.iter().find(|node| node["name"] == name)?["instances"].as_u64();
        self.living().map(|machine| Some((machine.name.clone(), count(&machine.name)? as usize))).collect()
    }

    /// Whether every app has its replicas ready on living nodes. Lists the instances, which is expensive, only once enough are placed.
    pub fn is_complete(&self) -> bool {
        let Some(living) = self.instances() else { return false };
        living.values().sum::<usize>() >= self.apps.values().sum()
            && self.get("/v1/instances?consistency=stale").is_some_and(|list| has_replicas(&list, &self.apps, &living))
    }

    /// Whether each of `nodes` has `share` ready instances. Unlike [`Self::instances`] it leaves out those that are to stop.
    pub fn runs_at_least(&self, nodes: &[String], share: f64) -> bool {
        let Some(list) = self.get("/v1/instances?consistency=stale") else { return false };
        nodes.iter().all(|node| ready_instances(&list).filter(|instance| instance["node"] == node.as_str()).count() as f64 >= share)
    }

    /// The workers that follow each server, without its own, such as `13, 14, 13`.
    pub fn workers_per_server(&self) -> Result<String> {
        let servers = self.machines[..SERVERS].iter().filter(|server| server.is_running());
        Ok(servers
            .map(|server| Ok(http::metric(server.address("metrics"), "shoal_remote_workers")?.to_string()))
            .collect::<Result<Vec<_>>>()?
            .join(", "))
    }

    fn api(&self) -> &str {
        self.machines[..SERVERS].iter().rfind(|server| server.is_running()).map_or("", |server| server.address("api"))
    }

    pub fn get(&self, path: &str) -> Option<Value> {
        let answer = Connection::open_with_timeout(self.api(), Duration::from_secs(10)).ok()?.get("localhost", path).ok()?;
        serde_json::from_str(&answer.body).ok().filter(|_| answer.status == 200)
    }
}

/// Calls `probe` until it returns a value, for `limit` at most. Pauses for twice the time of a call, so that it loads a server little.
pub fn poll<T>(limit: Duration, mut probe: impl FnMut() -> Option<T>) -> Option<T> {
    let end = Instant::now() + limit;
    while Instant::now() < end {
        let begin = Instant::now();
        if let Some(value) = probe() {
            return Some(value);
        }
        sleep((begin.elapsed() * 2).clamp(POLL_PAUSE, POLL_PAUSE * 10));
    }
    None
}

fn has_replicas(list: &Value, apps: &BTreeMap<String, usize>, living: &BTreeMap<String, usize>) -> bool {
    let mut ready: BTreeMap<&str, usize> = BTreeMap::new();
    for instance in ready_instances(list) {
        if instance["node"].as_str().is_some_and(|node| living.contains_key(node)) {
            *ready.entry(instance["instance"].as_str().and_then(|id| id.rsplit('/').nth(1)).unwrap_or_default()).or_default() += 1;
        }
    }
    apps.iter().all(|(app, replicas)| ready.get(app.as_str()).is_some_and(|ready| ready >= replicas))
}

fn ready_instances(list: &Value) -> impl Iterator<Item = &Value> {
    list["items"].as_array().into_iter().flatten().filter(|instance| instance["phase"] == "ready" && instance["wanted"] == "run")
}

/// The component with an additional custom section, which makes it another artifact.
fn with_salt(wasm: &[u8], number: usize) -> Vec<u8> {
    let (name, salt) = (b"salt", number.to_le_bytes());
    // Section id, size of the rest, size of the name, name, content. All sizes are below 128 and thus one byte.
    let size = u8::try_from(1 + name.len() + salt.len()).expect("a dozen bytes");
    let head = [0, size, u8::try_from(name.len()).expect("four bytes")];
    [wasm, &head, name, &salt].concat()
}

fn manifest(name: &str, replicas: usize) -> String {
    format!(
        "---\napiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {name}}}\nspec:\n  components:\n    web:\n      source: ./lean.wasm\n      \
         scale: {{replicas: {replicas}}}\n      resources: {{memory: 2Mi, instanceMemory: 16Mi}}\n      routes: [{{host: {name}.localhost}}]\n"
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn counts_only_ready_replicas_on_living_nodes() {
        let check = |second: (&str, &str, &str), expected: bool| {
            let instance = |(app, node, phase)| json!({"instance": format!("{app}/web.1"), "node": node, "phase": phase, "wanted": "run"});
            let list = json!({"items": [instance(("a", "living", "ready")), instance(second)]});
            let apps = [("a".to_owned(), 1), ("b".to_owned(), 1)].into();
            assert_eq!(has_replicas(&list, &apps, &[("living".to_owned(), 2)].into()), expected, "{second:?}");
        };
        check(("b", "living", "ready"), true);
        check(("b", "killed", "ready"), false);
        check(("b", "living", "starting"), false);
        check(("a", "living", "ready"), false);
    }
}
