//! Rotation of the cluster CA: no request fails, returning nodes get new certificates, a stolen old key is rejected, and clients with a pinned old CA
//! switch to the new one.

use std::{
    path::Path,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use cluster_tests::{
    cluster::{Cluster, hello},
    eventually, guest,
    load::Load,
    node::{self, CommandOutput, Node},
};
use model::id::{NodeId, Timestamp};
use serde_json::Value;
use transport::{
    Authority, AuthorityDigest, Channel, ChannelConfig, ClusterKey, Credentials, Dialer, ExpectedPeer, HANDSHAKE_TIMEOUT, IssueParams,
    KeyPair, LiveCredentials, MemberList, NODE_LIFETIME, NodeIdentity, Role, Sealed, SharedMemberList, SystemClock, empty_body,
};

/// Timeout of one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Peer API path of the cluster key, for servers only.
const KEY_PATH: &str = "/peer/v1/cluster-key";

fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970");
    Timestamp(u64::try_from(since.as_millis()).expect("before the year 500,000,000"))
}

/// Recovers the CA like a thief of a server's disk: its certificate is in the log, followed by the sealed key.
fn steal_ca(data: &Path) -> Authority {
    let own = Credentials::read(&data.join("control/identity")).expect("a server has credentials");
    let key = ClusterKey::read(&data.join("control/cluster.key")).expect("a server has the key of the cluster");
    let certificate = own.authority().der().to_vec();
    let files = std::fs::read_dir(data.join("control/log")).expect("a server has a log");
    let sealed = files.filter_map(|file| std::fs::read(file.ok()?.path()).ok()).find_map(|bytes| {
        let at = bytes.windows(certificate.len()).position(|window| window == certificate)? + certificate.len();
        // bincode writes a length above 250 as the byte 251 and two more bytes.
        let (start, length) = match *bytes.get(at)? {
            251 => (at + 3, usize::from(u16::from_le_bytes([*bytes.get(at + 1)?, *bytes.get(at + 2)?]))),
            short => (at + 1, usize::from(short)),
        };
        Sealed::from_bytes(bytes.get(start..start + length)?).ok()
    });
    Authority::open(&certificate, &sealed.expect("the log has the first entry of the cluster"), &key).expect("the key opens it")
}

/// Credentials of an invented server, signed by `authority`.
fn invent_server(authority: &Authority) -> Credentials {
    let identity = NodeIdentity { cluster: authority.cluster(), node: NodeId(1_000_000), role: Role::Server };
    let key = KeyPair::generate();
    let issue = IssueParams { identity, key: &key.public(), names: &[], now: now(), lifetime: NODE_LIFETIME };
    let certificate = authority.issue(&issue).expect("the authority signs");
    Credentials::new(key, &certificate, authority.certificate().clone()).expect("the certificate matches the key")
}

/// Whether the server at `address` returns the cluster key to a client with `credentials`.
async fn returns_cluster_key(address: &str, credentials: Credentials) -> bool {
    let (identity, known) = (LiveCredentials::new(credentials), SharedMemberList::new(MemberList::default()));
    let dialer = Dialer { credentials: identity, members: known, clock: Arc::new(SystemClock), connect_max: HANDSHAKE_TIMEOUT };
    let channel = Channel::new(ChannelConfig::new(dialer, address, ExpectedPeer::AnyServer));
    let request = http::Request::get(KEY_PATH).body(empty_body()).expect("a constant path is one");
    channel.request(request, REQUEST_TIMEOUT).await.is_ok_and(|answer| answer.status().is_success())
}

/// The output of `shoal ca show` on `node`, if it succeeds.
fn authority(node: &Node) -> Option<Value> {
    let output = node.shoal(&["ca", "show", "-o", "json"]);
    if output.code == 0 { serde_json::from_str(&output.out).ok() } else { None }
}

/// Waits until the rotation is complete and returns the state of the CA.
async fn until_rotated(node: &Node, before: &str) -> Value {
    eventually("the end of the rotation", || {
        let view = authority(node);
        async move { view.filter(|view| view["rotation"].is_null() && view["digest"] != before) }
    })
    .await
}

fn digest(view: &Value) -> String {
    view["digest"].as_str().expect("a digest").to_owned()
}

/// Digests of the CAs that issued the certificates below `data`.
fn issuers(data: &Path) -> Vec<AuthorityDigest> {
    let roles = ["control/identity", "worker/identity"];
    let present = roles.into_iter().filter(|role| data.join(role).join("chain.pem").exists());
    present.map(|role| Credentials::read(&data.join(role)).expect("readable credentials").authority().digest()).collect()
}

/// Waits until all certificates of `node` are issued by `authority`.
async fn until_issued_by(node: &Node, authority: &str) {
    let data = node.data();
    eventually("certificates of the new authority", || {
        let all = issuers(&data);
        async move { (!all.is_empty() && all.iter().all(|one| one.to_string() == authority)).then_some(()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rotates_the_cluster_ca_under_traffic() {
    // Each new leader waits again for the server that is down.
    let mut cluster = Cluster::start(3, 0).await;
    cluster.join_worker("node-d").await;
    cluster.nodes[0].apply(&hello(&guest("hello"), "")).expect(0);
    let before = authority(&cluster.nodes[0]).expect("a cluster has an authority");
    assert!(before["rotation"].is_null() && before["notAfter"].as_str().is_some_and(|end| end > "2030"), "{before}");
    let old = digest(&before);
    let refused = cluster.nodes[0].shoal(&["ca", "rotate"]).expect(64);
    assert!(refused.err.contains("--yes"), "{refused:?}");

    // The third server is down during the whole rotation.
    let stopped = cluster.nodes.remove(2);
    let flags = stopped.flags().to_vec();
    let directory = stopped.cut_power();
    let thief = invent_server(&steal_ca(&cluster.nodes[0].data()));
    let peer = cluster.nodes[0].ready()["peer"].as_str().expect("a server has a peer address").to_owned();
    assert!(returns_cluster_key(&peer, thief.clone()).await, "the old CA is not trusted before the rotation");
    let loads = [Load::start(&cluster.nodes[1].http, "hello.localhost", 2), Load::start(&cluster.nodes[2].http, "hello.localhost", 2)];

    let output = cluster.nodes[1].shoal(&["ca", "rotate", "--yes"]).expect(0);
    assert!(output.out.contains("started"), "{output:?}");
    let refused = cluster.nodes[0].shoal(&["ca", "rotate", "--yes"]).expect(9);
    assert!(refused.err.contains("E0430") && refused.err.contains("shoal ca show"), "{refused:?}");
    let after = until_rotated(&cluster.nodes[0], &old).await;
    let new = digest(&after);
    let behind = after["behind"].as_array().expect("the missing node").clone();
    assert!(!behind.is_empty() && behind.iter().all(|holder| holder["node"] == "node-c"), "{after}");
    assert_eq!(after["retired"][0]["digest"], old, "{after}");
    for node in &cluster.nodes {
        until_issued_by(node, &new).await;
    }
    // Servers apply the end of the rotation a moment after it is in the log.
    eventually("the end of trust in the old CA", || {
        let is_accepted = returns_cluster_key(&peer, thief.clone());
        async move { (!is_accepted.await).then_some(()) }
    })
    .await;
    let shown = cluster.nodes[0].shoal(&["ca", "show"]).expect(0).out;
    assert!(shown.contains("behind    node-c (server, worker)"), "{shown}");
    let events = cluster.nodes[0].shoal(&["events"]).expect(0).out;
    for kind in ["AuthorityRotating", "AuthoritySigning", "AuthorityRotated"] {
        assert!(events.contains(kind), "{kind} is missing: {events}");
    }

    // The returning server trusts only the old CA and has certificates of it.
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let returned = Node::start_in(directory, &flags).await;
    until_issued_by(&returned, &new).await;
    cluster.nodes.push(returned);
    cluster.until_members(3, 3).await;
    eventually("no node behind", || {
        let view = authority(&cluster.nodes[0]);
        async move { view.filter(|view| view["behind"].is_null()) }
    })
    .await;

    // A token from before the rotation has the digest of the old CA, which signed the new one.
    cluster.join_worker("node-e").await;
    until_issued_by(cluster.nodes.last().expect("a new worker"), &new).await;
    cluster.nodes[0].apply(&hello(&guest("hello"), "      env: {TURN: \"2\"}\n")).expect(0);
    for load in loads {
        load.answered(20).await;
        let counts = load.finish().await;
        assert_eq!(counts.failed(), 0, "{counts:?}");
    }
    assert!(!returns_cluster_key(&peer, thief).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn new_leader_completes_a_ca_rotation() {
    let cluster = Cluster::start(3, 0).await;
    let mut old = digest(&authority(&cluster.nodes[0]).expect("a cluster has an authority"));
    for _ in 0..2 {
        let leader = cluster.leader().await;
        eventually("a rotation", || {
            let output = cluster.nodes[(leader + 1) % 3].shoal(&["ca", "rotate", "--yes"]);
            // The rotation may have started although the response was lost.
            async move { (output.code == 0 || output.err.contains("E0430")).then_some(()) }
        })
        .await;
        node::kill(cluster.nodes[leader].child("control-plane").expect("the control plane runs"));
        let new = digest(&until_rotated(&cluster.nodes[(leader + 1) % 3], &old).await);
        for node in &cluster.nodes {
            until_issued_by(node, &new).await;
        }
        cluster.until_members(3, 3).await;
        old = new;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_with_a_pinned_ca_switch_to_the_new_one() {
    let node = Node::start_in(tempfile::tempdir().expect("a temporary directory"), &["--api", "0.0.0.0:0"]).await;
    let url = node.ready()["api"].as_str().expect("a server has an API").replace("0.0.0.0", "127.0.0.1");
    let data = node.data();
    let run = |args: &[&str], change: &dyn Fn(&mut std::process::Command)| -> CommandOutput {
        let mut command = node.command(args);
        command.env_remove("SHOAL_SERVER");
        change(&mut command);
        command.output().expect("shoal runs").into()
    };
    let run_locally = |args: &[&str]| run(&[args, &["--data-dir", data.to_str().expect("a temporary path is text")]].concat(), &|_| {});
    let view = |output: CommandOutput| serde_json::from_str::<Value>(&output.expect(0).out).expect("JSON");
    let old = digest(&view(run_locally(&["ca", "show", "-o", "json"])));
    let made = view(run_locally(&["token", "create", "ana", "--role", "admin", "--ttl", "1h", "-o", "json"]));
    let token = made["token"].as_str().expect("a token").to_owned();
    let file = node.write("token", &token);
    let login = |name: &str| {
        let file = file.to_str().expect("a temporary path is text").to_owned();
        run(&["login", &url, "--ca-digest", &old, "--token-file", &file, "--name", name], &|_| {})
    };
    login("lab").expect(0);
    run(&["ca", "rotate", "--yes"], &|_| {}).expect(0);
    let new = eventually("the end of the rotation", || {
        let view = view(run_locally(&["ca", "show", "-o", "json"]));
        let over = (view["rotation"].is_null() && digest(&view) != old).then(|| digest(&view));
        async move { over }
    })
    .await;
    until_issued_by(&node, &new).await;

    let pinned_digest = || {
        std::fs::read_to_string(data.parent().expect("the data directory has a parent").join("shoal/config.toml")).expect("the contexts")
    };
    assert!(pinned_digest().contains(&old), "the pin changed without a request");
    let output = run(&["get", "nodes"], &|_| {}).expect(0);
    assert!(output.err.contains("context lab now pins the new CA"), "{output:?}");
    assert!(pinned_digest().contains(&new) && !pinned_digest().contains(&old), "{}", pinned_digest());
    let output = run(&["get", "nodes"], &|_| {}).expect(0);
    assert!(!output.err.contains("rotated"), "the change was reported twice: {output:?}");
    // The same with environment variables, and with a login that uses the old digest.
    let by_variables = |digest: &str| {
        run(&["whoami"], &|command| {
            command.env("SHOAL_SERVER", &url).env("SHOAL_TOKEN", &token).env("SHOAL_CA_DIGEST", digest);
        })
    };
    let output = by_variables(&old).expect(0);
    assert!(output.err.contains(&format!("SHOAL_CA_DIGEST={new}")), "{output:?}");
    by_variables(&new).expect(0);
    login("other").expect(0);
    let foreign = Node::start().await;
    let theirs = digest(&authority(&foreign).expect("a cluster has an authority"));
    let refused = by_variables(&theirs);
    assert!(refused.code != 0 && refused.err.contains("E0610"), "{refused:?}");
}
