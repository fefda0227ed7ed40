//! Crash recovery: a server that is killed at random moments keeps every acknowledged write; a server with a damaged log loses nothing or exits with
//! the name of the damaged file.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::{Child, Stdio},
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use cluster_tests::{
    eventually,
    node::{self, Node, server_command},
    raw,
};
use http_body_util::Full;
use hyper::Request;
use serde_json::Value;
use tokio::{sync::watch, task::JoinSet};

/// Number of kills: every third one kills the whole node, the others the control plane.
const KILLS: u64 = 21;

/// Number of concurrent writers.
const WRITERS: u64 = 4;

/// Maximum of acknowledged writes before a kill.
const WRITES_PER_KILL_MAX: u64 = 60;

/// Number of damaged copies of a log.
const DAMAGED: u64 = 6;

/// Acknowledged versions by name of the Config.
type Acknowledged = Arc<Mutex<BTreeMap<String, u64>>>;

/// SplitMix64 over `seed`: the same kill points in every run, apart from timing.
fn random(seed: u64) -> u64 {
    let mut mixed = seed.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed ^ (mixed >> 31)
}

/// Writes one Config and returns its version when it is acknowledged.
async fn put(api: &str, name: &str) -> Option<u64> {
    let body = serde_json::json!({"data": {"value": name}}).to_string();
    let request = Request::put(format!("/v1/namespaces/default/configs/{name}"))
        .header("host", api)
        .header("content-type", "application/json")
        .body(Full::new(Bytes::from(body)))
        .expect("a request");
    let answer = raw::send(api, request).await.ok().filter(|answer| answer.status == 200)?;
    serde_json::from_str::<Value>(&answer.body).ok()?["version"].as_u64()
}

/// Writes new Configs one after another until a write fails.
async fn write(api: String, prefix: String, acknowledged: Acknowledged, count: Arc<watch::Sender<u64>>) {
    for number in 0.. {
        let name = format!("{prefix}-{number}");
        let Some(version) = put(&api, &name).await else { return };
        acknowledged.lock().expect("the lock is not poisoned").insert(name, version);
        count.send_modify(|count| *count += 1);
    }
}

/// All Configs that the server lists.
async fn configs(node: &Node) -> BTreeMap<String, Value> {
    let list = eventually("the configs", || async {
        let answer = raw::get(&node.api, &node.api, "/v1/configs").await.ok().filter(|answer| answer.status == 200)?;
        serde_json::from_str::<Value>(&answer.body).ok()
    })
    .await;
    let items = list["items"].as_array().expect("a list has items").clone();
    items.into_iter().map(|item| (item["name"].as_str().expect("a Config has a name").to_owned(), item)).collect()
}

/// Checks that every acknowledged Config exists with its version and value.
fn check_acknowledged(acknowledged: &Acknowledged, found_configs: &BTreeMap<String, Value>, when: &str) {
    for (name, version) in acknowledged.lock().expect("the lock is not poisoned").iter() {
        let found = found_configs.get(name).unwrap_or_else(|| panic!("{when}: `{name}` was acknowledged and is lost"));
        assert_eq!((found["version"].as_u64(), found["data"]["value"].as_str()), (Some(*version), Some(name.as_str())), "{when}: {found}");
    }
}

/// Kills a server during writes at the random moment `round` and waits for its restart.
async fn kill_and_restart(node: Node, round: u64, acknowledged: &Acknowledged) -> Node {
    let (count, mut counted) = watch::channel(0);
    let (count, mut writers) = (Arc::new(count), JoinSet::new());
    for writer in 0..WRITERS {
        writers.spawn(write(node.api.clone(), format!("round-{round}-{writer}"), acknowledged.clone(), count.clone()));
    }
    let writes_before_kill = 1 + random(round) % WRITES_PER_KILL_MAX;
    eventually("writes", || {
        let reached = *counted.borrow_and_update() >= writes_before_kill;
        async move { reached.then_some(()) }
    })
    .await;
    let node = if round.is_multiple_of(3) {
        Node::start_in(node.cut_power(), &[]).await
    } else {
        let before = node.child("control-plane").expect("a control plane runs");
        node::kill(before);
        eventually("another control plane", || async { node.child("control-plane").filter(|pid| *pid != before) }).await;
        node
    };
    // A writer whose connection waits for the next control plane would never end.
    writers.shutdown().await;
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_server_keeps_every_acknowledged_write() {
    let (mut node, acknowledged) = (Node::start().await, Acknowledged::default());
    for round in 0..KILLS {
        node = kill_and_restart(node, round, &acknowledged).await;
        check_acknowledged(&acknowledged, &configs(&node).await, &format!("after kill {round}"));
    }
    let acknowledged_count = acknowledged.lock().expect("the lock is not poisoned").len() as u64;
    assert!(acknowledged_count >= KILLS, "{acknowledged_count} writes were acknowledged");
    // One more crash changes nothing, and no deleted data reappears.
    let before = configs(&node).await;
    assert!(
        before.len() as u64 <= acknowledged_count + KILLS * WRITERS,
        "{} Configs exist, {acknowledged_count} were acknowledged",
        before.len()
    );
    let node = Node::start_in(node.cut_power(), &[]).await;
    assert_eq!(configs(&node).await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupt_log_loses_nothing_or_names_the_file() {
    let (node, acknowledged) = (Node::start().await, Acknowledged::default());
    for number in 0..20 {
        let version = put(&node.api, &format!("config-{number}")).await.expect("acknowledged");
        acknowledged.lock().expect("the lock is not poisoned").insert(format!("config-{number}"), version);
    }
    let directory = node.cut_power();
    let copies: Vec<DamagedServer> = (0..DAMAGED).map(|number| DamagedServer::damaged(directory.path(), number)).collect();
    let mut refused = 0;
    for mut copy in copies {
        let ready = eventually("a server that is ready or ends", || {
            let (ended, ready) = (copy.server.try_wait().expect("a child can be waited for"), copy.ready().exists());
            async move { ended.map(|status| (false, status.code())).or(ready.then_some((true, None))) }
        })
        .await;
        match ready {
            (true, _) => {
                let ready = fs::read_to_string(copy.ready()).expect("the ready file");
                let ready: Value = serde_json::from_str(&ready).expect("the ready file is written atomically");
                let Some(api) = ready["api"].as_str().map(|api| api.trim_start_matches("http://").to_owned()) else {
                    // The gateway serves while the control plane fails to start and logs why.
                    assert!(ready["http"].is_string(), "{ready}");
                    eventually("the line after the ready file", || std::future::ready(copy.log().contains("E0617").then_some(()))).await;
                    copy.check_names_file("E0617");
                    refused += 1;
                    continue;
                };
                let answer = raw::get(&api, &api, "/v1/configs").await.expect("a response");
                let list: Value = serde_json::from_str(&answer.body).expect("a list");
                let items = list["items"].as_array().expect("a list has items");
                let found_configs = items.iter().map(|item| (item["name"].as_str().unwrap_or_default().to_owned(), item.clone())).collect();
                check_acknowledged(&acknowledged, &found_configs, &copy.damage);
            }
            (false, code) => {
                assert_ne!(code, Some(0), "{}", copy.log());
                copy.check_names_file("");
                refused += 1;
            }
        }
    }
    assert!(refused > 0, "the checksums found none of the damaged bytes");
}

/// A server on a copy of a data directory with one damaged byte in its log.
struct DamagedServer {
    directory: tempfile::TempDir,
    server: Child,
    /// Name of the damaged file.
    file: String,
    /// Description of the damage.
    damage: String,
}

impl DamagedServer {
    fn damaged(original: &Path, number: u64) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        copy_all(&original.join("data"), &directory.path().join("data"));
        let path = newest_log_file(&directory.path().join("data/control/log"));
        let mut bytes = fs::read(&path).expect("the log is read");
        let (at, bit) = (random(number) as usize % bytes.len(), random(!number) % 8);
        bytes[at] ^= 1 << bit;
        fs::write(&path, bytes).expect("the log is written");
        let log = fs::File::create(directory.path().join("stderr.log")).expect("a log file");
        let mut command = server_command(&directory.path().join("data"), &directory.path().join("ready.json"));
        let server = command.stdout(Stdio::null()).stderr(log).spawn().expect("the server starts");
        let file = path.file_name().expect("a log file has a name").to_string_lossy().into_owned();
        Self { directory, server, damage: format!("bit {bit} of byte {at} of {file} is flipped"), file }
    }

    fn ready(&self) -> PathBuf {
        self.directory.path().join("ready.json")
    }

    fn log(&self) -> String {
        fs::read_to_string(self.directory.path().join("stderr.log")).expect("a log")
    }

    /// Checks that its log names the damaged file and contains `code`.
    #[track_caller]
    fn check_names_file(&self, code: &str) {
        let log = self.log();
        let error = log.lines().find(|line| line.starts_with("error: ") && line.contains(&self.file));
        assert!(error.is_some() && log.contains(code), "{}: nothing names {} and {code}:\n{log}", self.damage, self.file);
    }
}

impl Drop for DamagedServer {
    fn drop(&mut self) {
        // The children exit when their supervisor is gone.
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}

/// Copies files and directories; a server creates its sockets again.
pub fn copy_all(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a directory is made");
    fs::set_permissions(to, fs::metadata(from).expect("a directory").permissions()).expect("permissions are set");
    for entry in fs::read_dir(from).expect("a readable directory") {
        let entry = entry.expect("a readable entry");
        let kind = entry.file_type().expect("a file type");
        let target = to.join(entry.file_name());
        if kind.is_dir() {
            copy_all(&entry.path(), &target);
        } else if kind.is_file() {
            fs::copy(entry.path(), target).expect("copied");
        }
    }
}

fn newest_log_file(directory: &Path) -> PathBuf {
    let entries = fs::read_dir(directory).expect("the log's directory").map(|entry| entry.expect("a readable entry").path());
    entries.filter(|path| path.extension().is_some_and(|extension| extension == "wal")).max().expect("the log has a file")
}
