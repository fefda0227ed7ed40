//! Stored data outlives killed leaders, power cuts, removed and lost servers, full disks and backups.

use std::{
    collections::BTreeSet,
    process::Command,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use cluster_tests::{
    cluster::Cluster,
    disk::Disk,
    eventually,
    node::{self, CommandOutput, Node},
    on_both_backends,
    postgres::Backend,
    raw,
    session::{Put, Session, WriteResult},
    store::{self, STORE},
};
use rustix::process::{Signal, kill_process};
use tokio::task::JoinSet;

on_both_backends!(every_write_is_applied_once_while_leaders_are_killed);

/// What the clients of a counter saw.
#[derive(Default)]
struct Ledger {
    sums: Mutex<BTreeSet<u64>>,
    /// Writes without a result.
    in_doubt: Mutex<u64>,
    stop: AtomicBool,
}

/// Adds to the counter through one gateway, and reads it through another.
async fn count(ledger: Arc<Ledger>, writing: String, reading: String) {
    while !ledger.stop.load(Relaxed) {
        let added = store::request(&writing, "POST", "/n?add=1", &[], "").await.expect("the worker runs");
        if added.status != 200 {
            assert_eq!(added.status, 503, "{added:?}");
            *ledger.in_doubt.lock().unwrap() += 1;
            continue;
        }
        let sum: u64 = added.body.parse().expect("a number");
        assert!(ledger.sums.lock().unwrap().insert(sum), "two writes returned {sum}: one was lost");
        let read = store::request(&reading, "GET", "/n", &[], "").await.expect("the worker runs");
        assert!(read.status == 503 || read.body.parse::<u64>().is_ok_and(|read| read >= sum), "{sum} was acknowledged before {read:?}");
    }
}

async fn value(node: &Node, key: &str) -> String {
    eventually("a value", || async {
        Some(node.shoal(&["store", "get", "data/notes", key])).filter(|got| got.code == 0).map(|got| got.out)
    })
    .await
}

fn name(node: &Node) -> String {
    node.ready()["node"].as_str().expect("a name").to_owned()
}

fn offline(arguments: &[&str], data: &std::path::Path) -> CommandOutput {
    let mut command = Command::new(cluster_tests::binary());
    command.args(arguments).arg("--data-dir").arg(data).env("SHOAL_CONFIG", "/nonexistent");
    command.output().expect("shoal runs").into()
}

async fn every_write_is_applied_once_while_leaders_are_killed(backend: &mut Backend) {
    let cluster = Cluster::with_fast_elections(3).await;
    backend.serve(&cluster.nodes[0]);
    cluster.nodes[0].apply(&store::notes()).expect(0);
    let ledger = Arc::new(Ledger::default());
    let mut clients = JoinSet::new();
    for number in 0..9 {
        clients.spawn(count(ledger.clone(), cluster.nodes[number % 3].http.clone(), cluster.nodes[(number + 1) % 3].http.clone()));
    }
    let acknowledged = || ledger.sums.lock().unwrap().len() as u64;
    for _ in 0..5 {
        backend.crash().await;
        let leader = &cluster.nodes[store::until_leader(&cluster).await];
        let process = eventually("a control plane", || async { leader.child("control-plane") }).await;
        node::kill(process);
        let goal = acknowledged() + 100;
        eventually("more writes", || async { (acknowledged() >= goal || clients.is_empty()).then_some(()) }).await;
    }
    ledger.stop.store(true, Relaxed);
    clients.join_all().await;
    let total: u64 = value(&cluster.nodes[0], "n").await.parse().expect("a number");
    let in_doubt = *ledger.in_doubt.lock().unwrap();
    assert!((acknowledged()..=acknowledged() + in_doubt).contains(&total), "{total} after {} writes, {in_doubt} in doubt", acknowledged());
}

#[tokio::test(flavor = "multi_thread")]
async fn data_follows_the_servers_as_they_come_and_go() {
    let mut cluster = Cluster::start(1, 0).await;
    cluster.nodes[0].apply(STORE).expect(0);
    cluster.nodes[0].shoal(&["store", "set", "data/notes", "first", "on one server"]).expect(0);
    cluster.join_server("node-b").await;
    cluster.join_server("node-c").await;
    store::until_voters(&cluster, 3).await;

    // The only server that had the first write is lost.
    drop(cluster.nodes.remove(0).cut_power());
    assert_eq!(value(&cluster.nodes[0], "first").await, "on one server");
    cluster.nodes[0].shoal(&["store", "set", "data/notes", "second", "on two"]).expect(0);
    eventually("the lag of the lost server alone", || async {
        let leader = &cluster.nodes[store::until_voters(&cluster, 3).await];
        let page = raw::get(&leader.metrics, "localhost", "/metrics").await.ok()?.body;
        let lags = |name| {
            page.lines()
                .find_map(|line| line.strip_prefix(&format!("shoal_store_members_behind{{member=\"{name}\"}} ")))
                .map(|lag| lag != "0")
        };
        (["node-a", "node-b", "node-c"].map(lags) == [Some(true), Some(false), Some(false)]).then_some(())
    })
    .await;
    eventually("the removal", || async {
        (cluster.nodes[0].shoal(&["member", "remove", "node-a", "--lost", "--yes"]).code == 0).then_some(())
    })
    .await;

    // Two voters tolerate no loss: the vote has to go before the server.
    let leader = cluster.nodes.remove(store::until_voters(&cluster, 2).await);
    cluster.nodes[0].shoal(&["member", "remove", &name(&leader), "--yes"]).expect(0);
    drop(leader);
    store::until_voters(&cluster, 1).await;
    cluster.nodes[0].shoal(&["store", "set", "data/notes", "third", "alone"]).expect(0);
    assert_eq!(value(&cluster.nodes[0], "second").await, "on two");
}

#[tokio::test(flavor = "multi_thread")]
async fn data_survives_a_power_cut_of_all_servers_a_recovery_and_a_restore() {
    let mut cluster = Cluster::with_fast_elections(3).await;
    cluster.nodes[0].apply(STORE).expect(0);
    cluster.nodes[1].shoal(&["store", "set", "data/notes", "a", "before the cut"]).expect(0);
    store::until_voters(&cluster, 3).await;
    let peer = |node: &Node| node.ready()["peer"].as_str().expect("an address").to_owned();
    let stopped: Vec<_> = cluster.nodes.drain(..).map(|node| (name(&node), peer(&node), node.cut_power())).collect();
    let mut starts = JoinSet::new();
    for (name, peer, directory) in stopped {
        starts.spawn(async move { Node::start_in(directory, &["--name", &name, "--peer", &peer]).await });
    }
    let mut nodes = starts.join_all().await;
    for node in &nodes {
        assert_eq!(value(node, "a").await, "before the cut");
    }

    let survivor = nodes.remove(0);
    let name = name(&survivor);
    drop(nodes);
    let directory = survivor.cut_power();
    let recovered = offline(&["recover", "--yes", &name], &directory.path().join("data")).expect(0);
    assert!(recovered.err.contains("has 1 keys and messages"), "{recovered:?}");
    let survivor = Node::start_in(directory, &["--name", &name]).await;
    survivor.shoal(&["store", "set", "data/notes", "b", "after the recovery"]).expect(0);

    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("backup").display().to_string();
    offline(&["snapshot", "save", &file, "--with-keys"], &survivor.data()).expect(0);
    drop(survivor);
    offline(&["snapshot", "restore", &file], &directory.path().join("data")).expect(0);
    let restored = Node::start_in(directory, &["--name", &name]).await;
    assert_eq!([value(&restored, "a").await, value(&restored, "b").await], ["before the cut", "after the recovery"]);
    restored.shoal(&["store", "set", "data/notes", "c", "after the restore"]).expect(0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_fills_stops_writes_of_data_before_the_control_plane() {
    let (disk, directory) = Disk::with_bytes(320 << 20);
    if !disk.is_mounted() {
        return test_support::skip("free space cannot be limited without the permission to mount");
    }
    let node = Node::start_in(directory, &[]).await;
    node.apply(STORE).expect(0);
    node.shoal(&["store", "set", "data/notes", "a", "kept"]).expect(0);
    let refused = || {
        let output = node.shoal(&["store", "set", "data/notes", "b", "refused"]).expect(1);
        assert!(output.err.contains("E0406"), "{output:?}");
    };
    let other_file = node.data().join("other");
    std::fs::write(&other_file, vec![0; 100 << 20]).expect("there is room for it");
    refused();
    node.apply(&STORE.replace("name: data", "name: more")).expect(0);
    disk.fill(node.child("control-plane").expect("a control plane"));
    refused();
    assert_eq!(value(&node, "a").await, "kept");
    disk.empty();
    std::fs::remove_file(other_file).expect("removed");
    node.shoal(&["store", "set", "data/notes", "b", "written"]).expect(0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_of_the_first_release_with_stores_is_restored() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../formats/stores/all.backup");
    offline(&["snapshot", "restore", file, "--credentials", "keep"], &directory.path().join("data")).expect(0);
    let node = Node::start_in(directory, &["--name", "node-a"]).await;
    assert_eq!(node.shoal(&["store", "get", "orders/done", "größe"]).expect(0).out, "value");
    assert!(node.shoal(&["queue", "peek", "orders/dead"]).expect(0).out.contains("status 400: cannot handle bad"));
    node.shoal(&["queue", "retry", "orders/dead"]).expect(0);
    assert_eq!(node.shoal(&["queue", "peek", "orders/placed", "-o", "name"]).expect(0).out.lines().count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_write_is_applied_once_by_a_server_that_has_missed_its_store() {
    let cluster = Cluster::with_fast_elections(3).await;
    let (leader, apis) = (cluster.leader().await, cluster.apis());
    let behind = (leader + 1) % 3;
    let write = async |server: usize| {
        let attempt = || async {
            let put = Put { name: "a", value: 1, bytes: 64, expect: None, key: "same" };
            let result = Session::new(&apis[server]).put_key(put, std::time::Duration::from_secs(30)).await;
            if let WriteResult::Committed(version) = result { Some(version) } else { None }
        };
        eventually("an acknowledged write", attempt).await
    };
    let stopped = cluster.nodes[behind].child("control-plane").expect("a server has a control plane");
    kill_process(stopped, Signal::STOP).unwrap();
    eventually("the Store", || async { (cluster.nodes[leader].apply(STORE).code == 0).then_some(()) }).await;
    // The request waits in the socket of the stopped server, which reads it before it has caught up.
    let resume = async {
        let version = write(leader).await;
        kill_process(stopped, Signal::CONT).unwrap();
        version
    };
    let (repeated, first) = tokio::join!(write(behind), resume);
    assert_eq!(repeated, first);
}
