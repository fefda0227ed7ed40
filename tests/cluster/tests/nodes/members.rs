//! Several nodes in one cluster: writes through any server, loss, transfer and removal of leaders, removal of nodes, stale reads. No acknowledged
//! write is lost.

use cluster_tests::{
    cluster::{Cluster, hello, until_in_flight},
    eventually, guest,
    load::Load,
    node::{self, Node},
    raw,
};
use std::{
    path::Path,
    process::Stdio,
    sync::atomic::Ordering::Relaxed,
    time::{Duration, Instant},
};

#[tokio::test(flavor = "multi_thread")]
async fn apply_through_any_server_is_served_by_every_node() {
    cluster_tests::shared_code::disable();
    let mut cluster = Cluster::start(3, 1).await;
    for (turn, server) in cluster.nodes.iter().take(3).enumerate() {
        let output = server.apply(&hello(&guest("hello"), &format!("      env: {{TURN: \"{turn}\"}}\n"))).expect(0);
        assert!(output.out.contains("hello"), "{output:?}");
        // When `apply` ends, every gateway serves the revision.
        for node in &cluster.nodes {
            let answer = raw::get(&node.http, "hello.localhost", "/").await.expect("a gateway answers");
            assert_eq!(answer.status, 200, "{answer:?}");
        }
    }
    for server in &cluster.nodes[..3] {
        let instances = server.shoal(&["get", "instances"]).expect(0).out;
        assert_eq!(instances.lines().filter(|line| line.contains("hello/web.") && line.contains("r3")).count(), 4, "{instances}");
        let apps = server.shoal(&["get", "apps"]).expect(0).out;
        assert!(apps.contains("hello") && apps.contains("4/4"), "{apps}");
    }
    let log = eventually("the access lines of all four nodes", || {
        let log = cluster.nodes[1].shoal(&["logs", "hello", "--access", "-o", "json"]).out;
        let nodes = ["node-a", "node-b", "node-c", "node-d"].iter().filter(|name| log.contains(&format!("\"{name}\""))).count();
        async move { (nodes == 4).then_some(log) }
    })
    .await;
    assert!(!log.is_empty());
    // A new node serves the running apps as soon as it is ready.
    cluster.join_worker("node-e").await;
    let answer = raw::get(&cluster.nodes[4].http, "hello.localhost", "/").await.expect("a gateway answers");
    assert_eq!(answer.status, 200, "{answer:?}");
    for server in &cluster.nodes[..3] {
        eventually("the result of the startup probe", || async {
            let log = server.log();
            ["disk and network fit the profile", "may lose its leader"].iter().any(|result| log.contains(result)).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deploys_only_after_artifacts_are_on_a_majority() {
    cluster_tests::shared_code::disable();
    let cluster = Cluster::start(3, 0).await;
    let leader = cluster.leader().await;
    let artifacts = |offset: usize| cluster.nodes[(leader + offset) % 3].data().join("control/artifacts");
    for offset in [1, 2] {
        std::fs::rename(artifacts(offset), artifacts(offset).with_extension("away")).expect("moved away");
        std::fs::write(artifacts(offset), "not a directory").expect("something in its place");
    }
    let manifest = hello(&guest("hello"), "");
    let path = cluster.nodes[leader].write("app.yaml", &manifest);
    let path = path.to_str().expect("a temporary path is text");
    let refused = cluster.nodes[leader].shoal(&["apply", "-f", path, "--detach"]);
    assert!(refused.code == 10 && refused.err.contains("E0407") && refused.err.contains("nothing was changed"), "{refused:?}");
    let apps = cluster.nodes[leader].shoal(&["get", "apps", "-o", "name"]).expect(0).out;
    assert!(apps.trim().is_empty(), "{apps}");

    std::fs::remove_file(artifacts(1)).expect("removed");
    std::fs::rename(artifacts(1).with_extension("away"), artifacts(1)).expect("brought back");
    cluster.nodes[leader].shoal(&["apply", "-f", path, "--detach"]).expect(0);
    let held = |offset: usize| std::fs::read_dir(artifacts(offset)).map_or(0, |entries| entries.count());
    assert!(held(0) > 0 && held(1) > 0, "an accepted artifact is on two servers");
}

#[tokio::test(flavor = "multi_thread")]
async fn artifact_is_unknown_only_if_every_server_lacks_it() {
    let mut cluster = Cluster::start(3, 0).await;
    let leader = cluster.leader().await;
    let manifest = hello(Path::new(&format!("sha256:{}", "7".repeat(64))), "");
    let refused = cluster.nodes[leader].apply(&manifest);
    assert!(refused.err.contains("E0206") && refused.err.contains("never uploaded"), "{refused:?}");

    let silent = (leader + 1) % 3;
    cluster.nodes.remove(silent).stop().await;
    let refused = cluster.nodes[0].apply(&manifest).expect(10);
    let name = ["node-a", "node-b", "node-c"][silent];
    assert!(["E0407", "is on none of the servers that answer", name].iter().all(|text| refused.err.contains(text)), "{refused:?}");
    cluster.nodes[0].apply(&hello(&guest("hello"), "")).expect(0);
}

#[tokio::test(flavor = "multi_thread")]
async fn loses_no_acknowledged_token_when_the_leader_is_killed() {
    let cluster = Cluster::start(3, 0).await;
    cluster.nodes[0].apply(&hello(&guest("hello"), "")).expect(0);
    let load = Load::start(&cluster.nodes[1].http, "hello.localhost", 4);
    load.answered(50).await;
    let mut acknowledged = Vec::new();
    for round in 0..5 {
        let leader = cluster.leader().await;
        node::kill(cluster.nodes[leader].child("control-plane").expect("the control plane runs"));
        let survivor = &cluster.nodes[(leader + 1) % 3];
        let note = format!("round-{round}");
        let token = eventually("a write after the leader's death", || {
            let output = survivor.shoal(&["join-token", "create", "worker", "--note", &note, "-o", "json"]);
            async move { (output.code == 0).then(|| output.out.clone()) }
        })
        .await;
        assert!(token.contains("SHOAL1-w-"), "{token}");
        acknowledged.push(note);
        cluster.until_members(3, 3).await;
    }
    for server in &cluster.nodes {
        let listed = eventually("a list", || {
            let output = server.shoal(&["join-token", "list", "-o", "json"]);
            async move { (output.code == 0).then(|| output.out.clone()) }
        })
        .await;
        for note in &acknowledged {
            assert!(listed.contains(note), "{note} was acknowledged and is missing in {listed}");
        }
    }
    let counts = load.finish().await;
    assert_eq!((counts.bad_status.load(Relaxed), counts.refused.load(Relaxed), counts.broken.load(Relaxed)), (0, 0, 0), "{counts:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_leader_transfers_leadership_and_can_be_removed() {
    let mut cluster = Cluster::start(3, 0).await;
    let leader = cluster.leader().await;
    let mut stopped = cluster.nodes.remove(leader);
    let name = stopped.ready()["node"].as_str().expect("a name").to_owned();
    stopped.terminate();
    assert_eq!(stopped.wait_for_exit().await, 0);
    let log = stopped.log();
    assert!(log.contains("leadership transferred") && !log.contains("cannot transfer leadership"), "{log}");
    let another = cluster.leader().await;
    eventually("a silent node", || async { cluster.nodes[another].shoal(&["get", "nodes"]).out.contains("silent").then_some(()) }).await;
    let refused = cluster.nodes[another].shoal(&["member", "remove", &name, "--yes"]).expect(7);
    assert!(refused.err.contains("E0404") && refused.err.contains("--lost"), "a silent node may still serve: {refused:?}");
    cluster.until_members(3, 3).await;
    let output = cluster.nodes[another].shoal(&["member", "remove", &name, "--lost", "--yes"]).expect(0);
    assert!(output.out.contains(&name) || output.err.contains(&name), "{output:?}");
    cluster.until_members(2, 2).await;
    let nodes = cluster.nodes[another].shoal(&["get", "nodes"]).expect(0).out;
    assert!(!nodes.contains(&name), "{nodes}");
    let audit = cluster.nodes[another].shoal(&["audit", "-o", "json"]).expect(0).out;
    assert!(audit.contains(&format!("node/{name}")) && audit.contains("begun"), "{audit}");
    let object = format!("node/{name}");
    let journal = eventually("the entry in the leader's log", || {
        let log = cluster.nodes[another].log();
        let is_there = log.contains(&object);
        async move { is_there.then_some(log) }
    });
    assert!(journal.await.contains(&format!("{object} is about to be removed by ")));
    let last = cluster.nodes[another].shoal(&["member", "remove", "node-z", "--yes"]);
    assert_eq!(last.code, 6, "{last:?}");
}

/// Writes must not wait until the old leader's worker has drained its requests.
#[tokio::test(flavor = "multi_thread")]
async fn stopping_leader_transfers_leadership_before_its_worker_drains() {
    let mut cluster = Cluster::start(3, 0).await;
    let leader = cluster.leader().await;
    let mut stopped = cluster.nodes.remove(leader);
    stopped.apply(&hello(&guest("slow"), "")).expect(0);
    let address = stopped.http.clone();
    let request = tokio::spawn(async move { raw::get(&address, "hello.localhost", "/?ms=20000").await });
    until_in_flight(&stopped).await;
    stopped.terminate();
    let name = stopped.ready()["node"].clone();
    eventually("another leader", || {
        let leader = cluster.nodes.iter().find_map(Cluster::view).map(|view| view["leader"].clone());
        let is_another = leader.is_some_and(|leader| leader.is_string() && leader != name);
        async move { is_another.then_some(()) }
    })
    .await;
    assert!(!request.is_finished(), "the worker drained before the transfer");
    assert_eq!(request.await.unwrap().expect("the request is answered").status, 200);
    assert_eq!(stopped.wait_for_exit().await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn removes_the_leader_through_any_server() {
    let mut cluster = Cluster::start(4, 0).await;
    cluster.nodes[0].apply(&hello(&guest("hello"), "")).expect(0);
    for (asked, left) in [("the leader", 3), ("a follower", 2)] {
        let leader = cluster.leader().await;
        let mut leader = cluster.nodes.remove(leader);
        let name = leader.ready()["node"].as_str().expect("a name").to_owned();
        let asked = if asked == "the leader" { &leader } else { &cluster.nodes[0] };
        let output = asked.shoal(&["member", "remove", &name, "--yes"]).expect(0);
        assert!(output.err.contains("it stops") || output.out.contains("it stops"), "{output:?}");
        cluster.until_members(left, if left == 3 { 3 } else { 2 }).await;
        for turn in 0..3 {
            cluster.nodes[0].apply(&hello(&guest("hello"), &format!("      env: {{TURN: \"{left}-{turn}\"}}\n"))).expect(0);
        }
        let nodes = cluster.nodes[1].shoal(&["get", "nodes"]).expect(0).out;
        assert!(!nodes.contains(&name), "{nodes}");
        assert_eq!(leader.wait_for_exit().await, 1);
        assert!(leader.log().contains("E0611") && leader.log().contains("was removed from the cluster"), "{}", leader.log());
        assert!(raw::get(&leader.http, "hello.localhost", "/").await.is_err(), "a removed server still serves");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_worker_stops_and_rejoins_only_with_a_token() {
    let mut cluster = Cluster::start(1, 1).await;
    cluster.nodes[0].apply(&hello(&guest("hello"), "")).expect(0);
    let mut worker = cluster.nodes.pop().expect("two nodes");
    assert_eq!(raw::get(&worker.http, "hello.localhost", "/").await.expect("an answer").status, 200);
    let name = worker.ready()["node"].as_str().expect("a name").to_owned();
    cluster.nodes[0].shoal(&["node", "remove", &name, "--yes"]).expect(0);
    assert_eq!(worker.wait_for_exit().await, 1);
    assert!(worker.log().contains("E0611"), "{}", worker.log());
    let flags = ["--name", &name, "--join", &cluster.peer];
    let mut restarted = Node::start_worker_in(worker.cut_power(), &flags).await;
    assert_eq!(restarted.wait_for_exit().await, 1, "a removed worker restarted without a token");
    // With the flags that its last error names.
    let token = cluster.token("worker");
    let flags = [flags.as_slice(), &["--token-file", token.to_str().expect("text"), "--replace", &name]].concat();
    let restarted = Node::start_worker_in(restarted.cut_power(), &flags).await;
    assert_eq!(raw::get(&restarted.http, "hello.localhost", "/").await.expect("an answer").status, 200);
    let nodes = cluster.nodes[0].shoal(&["get", "nodes"]).expect(0).out;
    assert!(nodes.contains(&name), "{nodes}");
}

#[tokio::test(flavor = "multi_thread")]
async fn server_without_a_worker_is_not_silent() {
    let cluster = Cluster::start(1, 0).await;
    let token = cluster.token("server");
    let flags = ["--name", "node-b", "--join", &cluster.peer, "--token-file", token.to_str().expect("text"), "--no-worker"];
    let mut server = Node::start_in(tempfile::tempdir().expect("a temporary directory"), &flags).await;
    let nodes = cluster.nodes[0].shoal(&["get", "nodes"]).expect(0).out;
    assert!(nodes.contains("no worker"), "{nodes}");
    cluster.nodes[0].shoal(&["node", "remove", "node-b", "--yes"]).expect(0);
    // The server still exits; files that it writes meanwhile may remain.
    let _ = std::fs::remove_dir_all(server.data());
    assert_eq!(server.wait_for_exit().await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_finds_the_servers_that_replaced_its_first_one() {
    cluster_tests::shared_code::disable();
    let mut cluster = Cluster::start(1, 1).await;
    let worker = cluster.nodes.pop().expect("two nodes");
    let name = worker.ready()["node"].as_str().expect("a name").to_owned();
    for server in ["node-x", "node-y", "node-z"] {
        cluster.join_server(server).await;
    }
    cluster.until_members(4, 3).await;
    eventually("all servers in the worker's list", || {
        let servers = std::fs::read_to_string(worker.data().join("worker/identity/servers.json")).unwrap_or_default();
        async move { (servers.matches("\"node\"").count() == 4).then_some(()) }
    })
    .await;
    let directory = worker.cut_power();
    let first = cluster.nodes.remove(0);
    let lost = first.ready()["node"].as_str().expect("a name").to_owned();
    // A voter that is slow for a moment delays it.
    eventually("the removal", || async {
        (!cluster.nodes[0].shoal(&["member", "remove", &lost, "--yes"]).err.contains("E0407")).then_some(())
    })
    .await;
    drop(first);
    cluster.until_members(3, 3).await;
    cluster.nodes[0].apply(&hello(&guest("hello"), ""));
    let restarted = Node::start_worker_in(directory, &["--name", &name, "--join", &cluster.peer]).await;
    eventually("the app on the worker", || async {
        let answer = raw::get(&restarted.http, "hello.localhost", "/").await.ok()?;
        (answer.status == 200).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn refuses_a_transfer_to_a_server_that_just_stopped() {
    let mut cluster = Cluster::start(3, 0).await;
    let leader = cluster.leader().await;
    let stopped = cluster.nodes.remove((leader + 1) % 3);
    let name = stopped.ready()["node"].as_str().expect("a name").to_owned();
    let leader = cluster.leader().await;
    let _disk = stopped.cut_power();
    let refused = cluster.nodes[leader].shoal(&["member", "transfer", &name]);
    assert!(refused.code != 0 && refused.err.contains(&format!("{name} does not respond")), "{refused:?}");
    assert_eq!(cluster.leader().await, leader);
}

#[tokio::test(flavor = "multi_thread")]
async fn transfers_leadership_through_any_server() {
    let cluster = Cluster::start(3, 0).await;
    for turn in 0..6 {
        let leader = cluster.leader().await;
        // Requests go to the leader, to a follower, and to the next leader in turn.
        let asked = &cluster.nodes[turn % 3];
        let next = &cluster.nodes[(leader + 1) % 3];
        let name = next.ready()["node"].as_str().expect("a name").to_owned();
        let output = asked.shoal(&["member", "transfer", &name]).expect(0);
        assert!(output.err.contains(&name) || output.out.contains(&name), "{output:?}");
        eventually("the new leader", || async { (cluster.leader().await == (leader + 1) % 3).then_some(()) }).await;
    }
    let leader = cluster.leader().await;
    let name = cluster.nodes[leader].ready()["node"].as_str().expect("a name").to_owned();
    let output = cluster.nodes[(leader + 1) % 3].shoal(&["member", "transfer", &name]).expect(0);
    assert!(output.out.contains("leads already"), "{output:?}");
    // Leader changes must not duplicate events.
    let events = cluster.nodes[0].shoal(&["events"]).expect(0).out;
    assert_eq!(events.lines().filter(|line| line.contains("WorkerStarted")).count(), 3, "{events}");
    check_only_the_owner_exports_the_cluster_key(&cluster);
}

/// Leaders and followers alike; the key never leaves the node, and the audit log names who got it.
fn check_only_the_owner_exports_the_cluster_key(cluster: &Cluster) {
    for server in &cluster.nodes {
        let (file, data) = (server.data().with_file_name("all"), server.data());
        let (file, data) = (file.to_str().expect("text"), data.to_str().expect("text"));
        let refused = server.shoal(&["snapshot", "save", file, "--with-keys"]).expect(7);
        assert!(refused.err.contains("E0421") && !refused.err.contains("went away"), "{refused:?}");
        let output = server.shoal(&["snapshot", "save", file, "--with-keys", "--data-dir", data]).expect(0);
        assert!(output.err.contains("contains the key"), "{output:?}");
        let audit = server.shoal(&["audit"]).expect(0).out;
        let name = server.ready()["node"].as_str().expect("a name");
        assert!(audit.lines().any(|line| line.contains("cluster/key") && line.contains(&format!("owner of {name}"))), "{audit}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_without_quorum_are_marked_stale() {
    let mut cluster = Cluster::start(3, 0).await;
    cluster.nodes[0].apply(&hello(&guest("hello"), "")).expect(0);
    let left = cluster.nodes.remove(0);
    let lost: Vec<_> = cluster.nodes.drain(..).map(Node::cut_power).collect();
    for (args, known) in [
        (["get", "apps", "-o", "json"].as_slice(), "\"hello\""),
        (&["get", "instances"], "hello/web.1"),
        (&["describe", "app/hello"], "hello.localhost"),
        (&["member", "list"], "node-b"),
    ] {
        // Reads are stale as soon as the lost leader does not respond.
        let output = eventually("a stale answer", || {
            let output = left.shoal(args);
            async move { output.err.contains("the following is stale: it comes from node-a").then_some(output) }
        });
        let output = output.await.expect(10);
        assert!(output.out.contains(known), "{output:?}");
    }
    drop(lost);
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_wait_for_a_new_leader() {
    let mut cluster = Cluster::start(3, 0).await;
    let leader = cluster.leader().await;
    let lost = cluster.nodes.remove(leader).cut_power();
    for server in &cluster.nodes {
        let asked = Instant::now();
        let output = server.shoal(&["member", "list"]);
        assert!(output.code == 0 || asked.elapsed() >= Duration::from_secs(2), "{output:?}");
    }
    drop(lost);
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_removal_of_the_last_server() {
    let node = Node::start().await;
    let name = node.ready()["node"].as_str().expect("a name").to_owned();
    let output = node.shoal(&["member", "remove", &name, "--yes"]);
    assert!(output.code != 0 && output.err.contains("E0413"), "{output:?}");
    assert_eq!(node.shoal(&["get", "apps"]).code, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn join_token_admits_only_its_role_and_cluster() {
    let cluster = Cluster::start(1, 0).await;
    let refused = async |kind: &str, token: &str| {
        let directory = tempfile::tempdir().expect("a temporary directory");
        std::fs::write(directory.path().join("token"), token).expect("a token is written");
        let mut command = node::node_command(kind, &directory.path().join("data"), &directory.path().join("ready.json"));
        command.args(["--mesh", "127.0.0.1:0", "--join", &cluster.peer, "--token-file"]).arg(directory.path().join("token"));
        if kind == "server" {
            command.args(["--peer", "127.0.0.1:0", "--api", "127.0.0.1:0"]);
        }
        let ended = tokio::task::spawn_blocking(move || command.stdout(Stdio::null()).stderr(Stdio::piped()).output().expect("shoal runs"));
        let ended = ended.await.expect("the task does not panic");
        assert!(!ended.status.success());
        String::from_utf8_lossy(&ended.stderr).into_owned()
    };
    let read = |role: &str| std::fs::read_to_string(cluster.token(role)).expect("a token");
    let worker = read("worker");
    let output = refused("server", &worker).await;
    assert!(output.contains("E0609") && output.contains("workers only"), "{output}");
    assert!(output.contains("help: create a token on a server with   shoal join-token create server"), "{output}");

    let other_letter = if worker[20..].starts_with('x') { 'y' } else { 'x' };
    let mistyped = format!("{}{other_letter}{}", &worker[..20], &worker[21..]);
    let output = refused("worker", &mistyped).await;
    assert!(output.contains("E0609"), "{output}");

    let other = Node::start().await;
    let foreign = other.ready()["join"]["worker"].as_str().expect("a token").to_owned();
    let output = refused("worker", &foreign).await;
    assert!(output.contains("E0609") && output.contains("help: name a server of the cluster that the token is from"), "{output}");

    let list = cluster.nodes[0].shoal(&["join-token", "list", "-o", "json"]).expect(0).out;
    let list: serde_json::Value = serde_json::from_str(&list).expect("JSON");
    let tokens = list["items"].as_array().or(list.as_array()).expect("a list").clone();
    let id = tokens.iter().find(|token| token["role"] == "worker").expect("a token for workers")["id"].as_str().expect("an id").to_owned();
    cluster.nodes[0].shoal(&["join-token", "revoke", &id]).expect(0);
    let output = refused("worker", &worker).await;
    assert!(output.contains("E0609") && output.contains("not one of this cluster"), "{output}");
    // Rejected joins leave no entry in the audit log.
    let audit = cluster.nodes[0].shoal(&["audit", "-o", "json"]).expect(0).out;
    assert!(audit.contains("revoke") && !audit.contains("not one of this cluster"), "{audit}");
}
