//! A restored snapshot is a new cluster: it runs beside the saved one, and machines of that one serve it only after they have joined.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

use cluster_tests::{
    cluster::Cluster,
    eventually,
    node::{self, CommandOutput, Node},
    postgres::{Backend, Postgres},
    queue::QUEUE,
    raw, store,
};
use serde_json::Value;
use tempfile::TempDir;

fn text(path: &Path) -> &str {
    path.to_str().expect("a temporary path is text")
}

fn json(node: &Node, args: &[&str]) -> Value {
    serde_json::from_str(&node.shoal(&[args, &["-o", "json"]].concat()).expect(0).out).expect("JSON")
}

fn names(node: &Node, kind: &str) -> Vec<String> {
    let mut names: Vec<String> = node.shoal(&["get", kind, "-o", "name"]).expect(0).out.lines().map(str::to_owned).collect();
    names.sort();
    names
}

/// Saves the cluster of `node` with its key, and restores it into a new directory.
pub fn copy_of(node: &Node, flags: &[&str]) -> (TempDir, CommandOutput) {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("all.backup");
    node.shoal(&["snapshot", "save", text(&file), "--with-keys", "--data-dir", text(&node.data())]).expect(0);
    let data = directory.path().join("data");
    let restored = node.shoal(&[&["snapshot", "restore", text(&file), "--data-dir", text(&data)], flags].concat()).expect(0);
    (directory, restored)
}

/// The error of a node that must refuse to start.
async fn refusal(mut command: Command, flags: &[&str]) -> String {
    command.args(flags).stderr(Stdio::piped());
    let mut child = tokio::process::Command::from(command).kill_on_drop(true).spawn().expect("shoal runs");
    eventually("the exit of the node", || std::future::ready(child.try_wait().expect("a child"))).await;
    CommandOutput::from(child.wait_with_output().await.expect("it has ended")).expect(1).err
}

fn server_in(directory: &TempDir) -> Command {
    node::server_command(&directory.path().join("data"), &directory.path().join("ready.json"))
}

async fn until_written(node: &Node, key: &str) {
    let put = async || store::request(&node.http, "PUT", &format!("/{key}"), &[], "milk").await.ok();
    eventually("a write through the gateway", || async { put().await.filter(|answer| answer.status < 300) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn drill_reaches_neither_the_saved_cluster_nor_its_services() {
    let live = Node::start_in(tempfile::tempdir().expect("a directory"), &["--name", "live"]).await;
    let caller = store::app("caller", &format!("egress: {{allow: [\"http://{}\"]}}, secrets: {{KEY: {{secret: db, key: a}}}}", live.http));
    live.shoal(&["secret", "set", "db", &format!("--from-file=a={}", live.write("value", "one").display())]).expect(0);
    live.apply_with_permissions(&format!("{QUEUE}---\n{}---\n{caller}", store::notes())).expect(0);
    live.shoal(&["queue", "publish", "shop/orders", "an order"]).expect(0);
    live.shoal(&["token", "create", "ci", "--role", "deployer"]).expect(0);
    until_written(&live, "saved").await;
    let call = format!("/?url=http://{}/", live.http);
    let answer = raw::get(&live.http, "caller.localhost", &call).await.expect("an answer");
    assert!(!answer.body.contains("HttpRequestDenied"), "{answer:?}");

    let (directory, restored) = copy_of(&live, &["--drill"]);
    assert!(restored.err.contains("queues hold 1 messages"), "{restored:?}");
    let error = refusal(server_in(&directory), &["--join", live.ready()["peer"].as_str().expect("an address")]).await;
    assert!(error.contains("starts a new cluster"), "{error}");
    let copy = Node::start_in(directory, &["--name", "copy"]).await;
    until_written(&copy, "drill").await;
    assert_eq!(["saved", "drill"].map(|key| copy.shoal(&["store", "get", "data/notes", key]).expect(0).out), ["milk", "milk"]);
    assert!(live.shoal(&["store", "get", "data/notes", "drill"]).err.contains("E0402"));
    assert_eq!([names(&live, "nodes"), names(&copy, "nodes")], [["node/live"], ["node/copy"]]);
    let digest = |node| json(node, &["ca", "show"])["digest"].as_str().expect("a digest").to_owned();
    assert!(digest(&copy) != digest(&live) && restored.err.contains(&digest(&copy)), "{restored:?}");
    assert_eq!(json(&copy, &["token", "list"])["items"], json(&live, &["token", "list"])["items"]);

    // The component starts only once its secret is decrypted.
    let get = async || raw::get(&copy.http, "caller.localhost", &call).await.ok();
    eventually("a denied call", || async { get().await.filter(|answer| answer.body.contains("HttpRequestDenied")) }).await;
    assert!(copy.shoal(&["why", "caller"]).out.contains("restore drill"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_serves_one_cluster_and_never_a_drill() {
    let Some(postgres) = Postgres::start().await else { return };
    let backend = Backend(Some(postgres));
    let live = backend.node().await;
    live.apply(&format!("{QUEUE}---\n{}", store::STORE)).expect(0);
    let set = |node: &Node, value| node.shoal(&["store", "set", "data/notes", "a", value]);
    let get = |node: &Node| node.shoal(&["store", "get", "data/notes", "a"]);
    let publish = |node: &Node| node.shoal(&["queue", "publish", "shop/orders", "an order"]);
    let refused = |node: &Node, text: &str| {
        for output in [set(node, "refused"), get(node), publish(node), node.shoal(&["queue", "peek", "shop/orders"])] {
            assert!(output.code != 0 && output.err.contains(text), "{output:?}");
        }
    };
    set(&live, "saved").expect(0);
    publish(&live).expect(0);
    let [(drill, _), (copy, restored)] = [&["--drill"][..], &[]].map(|flags| copy_of(&live, flags));
    assert!(restored.err.contains("with a provider (2) is not in the file") && restored.err.contains("shoal store adopt"), "{restored:?}");
    set(&live, "after the snapshot").expect(0);

    let drill = Node::start_in(drill, &["--name", "drill"]).await;
    refused(&drill, "a restore drill does not reach the database");
    assert!(drill.shoal(&["store", "adopt", "--yes"]).err.contains("E0441"));
    drill.shoal(&["delete", "queue", "shop", "--with-data", "--yes"]).expect(0);

    let copy = Node::start_in(copy, &["--name", "copy"]).await;
    refused(&copy, "E0442");
    assert!(copy.shoal(&["store", "ls"]).expect(0).out.contains("not adopted"));
    assert!(copy.shoal(&["store", "adopt"]).code != 0, "it asks first");
    assert_eq!(get(&live).expect(0).out, "after the snapshot");
    copy.shoal(&["store", "adopt", "--yes"]).expect(0);
    refused(&live, "E0442");
    assert_eq!(get(&copy).expect(0).out, "after the snapshot");
    publish(&copy).expect(0);
    cluster_tests::queue::until_messages(&copy, "orders", 2).await;
    assert!(live.shoal(&["store", "adopt", "--yes"]).expect(1).err.contains("--from"), "the saved cluster does not take it back unasked");
}

#[tokio::test(flavor = "multi_thread")]
async fn machines_of_the_saved_cluster_join_the_restored_one_only_when_told_to() {
    let mut cluster = Cluster::start(1, 1).await;
    cluster.nodes[0].apply(&store::notes()).expect(0);
    let (directory, _) = copy_of(&cluster.nodes[0], &[]);
    let (old_peer, old_token) = (cluster.peer.clone(), cluster.token("server"));
    let restored = Node::start_in(directory, &["--name", "node-r"]).await;
    let peer = restored.ready()["peer"].as_str().expect("an address").to_owned();
    let token = |role: &str| restored.write(role, json(&restored, &["join-token", "create", role])["token"].as_str().expect("a token"));
    let (server_token, worker_token) = (token("server"), token("worker"));

    // An earlier `--replace` in the unit file does not send the restored server back.
    let directory = restored.cut_power();
    let error = refusal(server_in(&directory), &["--join", &old_peer, "--token-file", text(&old_token), "--replace", "node-r"]).await;
    assert!(error.contains("was not restored from it"), "{error}");
    let restored = Node::start_in(directory, &["--name", "node-r", "--peer", &peer]).await;

    let [server, worker]: [TempDir; 2] = cluster.nodes.drain(..).map(Node::cut_power).collect::<Vec<_>>().try_into().expect("two nodes");
    let join = ["--join", &peer, "--token-file", text(&server_token)];
    let error = refusal(server_in(&server), &join).await;
    assert!(error.contains("--replace node-a"), "{error}");
    assert_eq!(names(&restored, "nodes"), ["node/node-r"]);
    let server = Node::start_in(server, &[join.as_slice(), &["--replace", "node-a"]].concat()).await;
    let worker = Node::start_worker_in(worker, &["--join", &peer, "--token-file", text(&worker_token), "--replace", "node-b"]).await;
    assert_eq!(names(&restored, "nodes"), ["node/node-a", "node/node-b", "node/node-r"]);
    assert!(fs::exists(server.data().join("control/log.before")).expect("readable"));
    for (node, key) in [(&server, "a"), (&worker, "b")] {
        until_written(node, key).await;
        restored.shoal(&["store", "get", "data/notes", key]).expect(0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_return_only_on_request() {
    let node = Node::start().await;
    let token = node.run("token create leaver --role admin").expect(0).out;
    let secret = "{apiVersion: shoal.dev/v1, kind: Secret, metadata: {name: staff}, spec: {type: apiKeys, data: {ann: 0123456789abcdef0123456789abcdef}}}";
    let web = format!(
        "{{source: {}, routes: [{{host: shop.localhost, auth: {{apiKeys: {{secret: staff}}}}}}]}}",
        cluster_tests::guest("hello").display()
    );
    let app = format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: shop}}, spec: {{components: {{web: {web}}}}}}}");
    node.apply(&format!("{secret}\n---\n{app}\n")).expect(0);
    node.run("snapshot save backup --with-keys --data-dir data").expect(0);
    let refused = node.run("snapshot restore backup --data-dir copy").expect(64).err;
    for listed in ["API token `leaver`", "API keys in the Secret `staff`: ann", "--credentials revoke"] {
        assert!(refused.contains(listed), "{refused}");
    }

    let status = async |address: &str, (host, path): (&str, &str), key: &str| {
        let request = http::Request::get(path).header("host", host).header("authorization", format!("Bearer {}", key.trim()));
        let answer = cluster_tests::raw::send(address, request.body(Default::default()).expect("a request")).await;
        answer.ok().map(|answer| answer.status).filter(|status| [200, 401].contains(status))
    };
    for (choice, expected) in [("keep", 200), ("revoke", 401)] {
        let copy = Node::start_in(copy_of(&node, &["--credentials", choice]).0, &[]).await;
        assert_eq!(eventually("the API", || status(&copy.api, ("localhost", "/v1/whoami"), &token)).await, expected);
        let with_key = || status(&copy.http, ("shop.localhost", "/"), "0123456789abcdef0123456789abcdef");
        assert_eq!(eventually("the route", with_key).await, expected);
    }
    assert!(copy_of(&node, &["--drill"]).1.err.contains("they stay valid"));
}
