//! Old data in a cluster of three servers, one of which is never upgraded.

use std::{path::Path, sync::Arc};

use bootstrap::founding::replicated_state::ReplicatedState;
use cluster_tests::node::Node;
use consensus::{Config, Consensus, GroupId, Leadership, MemberIdentity, NoNetwork, Profile};
use model::id::Timestamp;
use serde_json::{Value, json};
use state::{
    Command, Placement,
    command::{
        Change, CommandV1, CreateJoinToken, Join, JoinTokenProof, NodeAddresses, NodeFacts, NodeKeys, NodeRole, OLDEST_PEER_SCHEMA, Plan,
        PlanStep,
    },
};
use tempfile::TempDir;

use super::{check_cluster, check_site_and_api_keys, column, shoal, unpack, until_served, view};

pub(super) async fn check(release: &str) {
    let ([node, _second], schema) = start_without_third_server(unpack(&format!("{release}/data.tar.gz"), "data"), "node-a").await;
    check_site_and_api_keys(&node).await;
    until_served(&node, "settings", &[], "env PASSWORD=hunter2").await;
    assert_eq!(shoal(&node, "store get embedded/notes changed").await, "late");
    check_pause(&node, "scale site/web=2", schema < OLDEST_PEER_SCHEMA).await;
    check_cluster(&node, release).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_oldest_data_directory_is_readable_and_resumes() {
    let ([node, _second], _) = start_without_third_server(unpack("eef0521/data.tar.gz", "d"), "vm").await;
    assert_eq!(column(&view(&node, "rollout history app/hello").await["items"], "number"), json!([2, 1]));
    check_pause(&node, "delete app hello --yes --detach", true).await;
}

/// Checks whether `change` is refused, removes the absent server, and repeats the change.
async fn check_pause(node: &Node, change: &str, is_paused: bool) {
    if is_paused {
        let refused = node.until_says(change, "E0414").await.err;
        assert!(refused.contains("shoal member remove absent --lost"), "{refused}");
        let doctor = node.shoal(&["doctor", "--data-dir", node.data().to_str().expect("a path")]).expect(1).out;
        assert!(doctor.contains("scheduling are paused"), "{doctor}");
    } else {
        shoal(node, change).await;
    }
    node.until_says("member remove absent --lost --yes", "member/absent").await;
    shoal(node, change).await;
}

/// Starts the recorded server, and lets a new server join. Also returns the schema of the recording.
async fn start_without_third_server(directory: TempDir, name: &str) -> ([Node; 2], u32) {
    let schema = record_absent_server(&directory.path().join("data")).await;
    let first = Node::start_in(directory, &["--name", name]).await;
    let token = first.write("token", &shoal(&first, "join-token create server").await);
    let peer = first.ready()["peer"].as_str().expect("a peer address");
    let flags = ["--name", "second", "--join", peer, "--token-file", token.to_str().expect("a path")];
    let second = Node::start_in(tempfile::tempdir().expect("a directory"), &flags).await;
    ([first, second], schema)
}

/// Appends to the log in `data` the join of a server that runs the release of the recording, and returns its schema.
async fn record_absent_server(data: &Path) -> u32 {
    let enrollment: Value = serde_json::from_slice(&std::fs::read(data.join("node.json")).expect("a file")).expect("JSON");
    let group: transport::ClusterId =
        serde_json::from_value(enrollment.get("group").unwrap_or(&enrollment["cluster"]).clone()).expect("an id");
    let identity = MemberIdentity { group: GroupId(group.to_bytes()), node_id: enrollment["node"].as_u64().expect("an id") };
    let config = Config { dir: data.join("control/log"), identity, profile: Profile::Lan };
    let open = || Consensus::open(config, ReplicatedState::default(), Arc::new(NoNetwork));
    let log = tokio::task::spawn_blocking(open).await.expect("no panic").expect("the log opens");
    log.leadership().wait_for(Leadership::is_leading).await.expect("it is the only voter");

    let (at, id, secret_hash) = (Timestamp(1), || "absent".parse().expect("an id"), [1; 32]);
    let token =
        CreateJoinToken { id: id(), secret_hash, role: NodeRole::Server, expires_at: Timestamp(9), uses: None, note: String::new() };
    log.propose(Command::user(at, "ann", Change::CreateJoinToken(token))).await.expect("it leads").1.expect("a token");
    // The oldest directory has no artifacts, and its worker would wait for the absent server to send them.
    if log.state().0.app(&"site".parse().expect("an id")).is_none() {
        let state = log.state().0.clone();
        let stop = |one: &Placement| [PlanStep::Stop { placement: one.id, why: String::new() }, PlanStep::Forget { placement: one.id }];
        let plan = Plan { at, based_on: state.index(), steps: state.placements().flat_map(stop).collect() };
        log.propose(Command::V1(CommandV1::ApplyPlan(plan))).await.expect("it leads").1.expect("a plan");
    }
    let node = NodeFacts {
        name: "absent".to_owned(),
        keys: NodeKeys { server: Some([2; 32]), worker: None },
        addresses: NodeAddresses { peer: "127.0.0.1:1".to_owned(), ..NodeAddresses::default() },
        ..log.state().0.servers().next().expect("the recorded server").facts()
    };
    let (schema, join_token) = (node.schema, Some(JoinTokenProof { token: id(), secret_hash }));
    log.propose(Command::V1(CommandV1::Join(Join { at, join_token, node }))).await.expect("it leads").1.expect("it joins");
    log.shutdown().await;
    schema
}
