//! A server without a majority gives live data to a token only if no majority can have revoked that token.

use cluster_tests::{cluster::Cluster, eventually, node::Node, proxy::Network, raw};

use crate::history::deploy;

const LIVE_DATA: [&str; 4] = ["/v1/logs?app=shop&", "/v1/why?app=shop&", "/v1/top?kind=nodes&", "/v1/traffic?"];

async fn read(server: &Node, token: &str, target: &str) -> raw::Answer {
    let request = http::Request::get(format!("{target}consistency=stale")).header("host", "localhost");
    let request = request.header("authorization", format!("Bearer {}", token.trim()));
    raw::send(&server.api, request.body(Default::default()).expect("a request")).await.expect("an answer")
}

/// Deploys an app, and returns a token that `server` accepts for all live data.
async fn token_at(server: &Node) -> String {
    deploy(server, "shop", "");
    let token = server.run("token create leaver --role admin").expect(0).out;
    for target in LIVE_DATA {
        eventually(target, || async { (read(server, &token, target).await.status == 200).then_some(()) }).await;
    }
    token
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_is_cut_off_gives_no_live_data_to_a_revoked_token() {
    if !Network::can_partition() {
        return;
    }
    let (cluster, network) = Cluster::behind_proxies(3).await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let server = &cluster.nodes[follower];
    let token = token_at(server).await;
    let listed = server.run("token list -o name").expect(0).out;
    network.isolate(follower);
    cluster.nodes[leader].run(&format!("token revoke {}", listed.trim().trim_start_matches("token/"))).expect(0);

    let token = &token;
    let refused =
        |target| eventually(target, move || async move { read(server, token, target).await.body.contains("E0422").then_some(()) });
    futures_util::future::join_all(LIVE_DATA.map(refused)).await;
    let as_owner = raw::get(&server.api, "localhost", "/v1/logs?app=shop&consistency=stale").await.expect("an answer");
    assert_eq!(as_owner.status, 200);
    network.heal();
    eventually("the revocation", || async { (read(server, token, LIVE_DATA[0]).await.status == 401).then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_reads_live_data_while_no_majority_exists() {
    let mut cluster = Cluster::start(3, 1).await;
    let token = token_at(&cluster.nodes[0]).await;
    cluster.nodes.drain(1..3).for_each(|other| drop(other.cut_power()));
    let server = &cluster.nodes[0];
    eventually("a long outage", || async {
        let answer = read(server, &token, LIVE_DATA[0]).await;
        assert_eq!(answer.status, 200, "{answer:?}");
        (answer.header(api::v1::SILENCE_HEADER).parse::<u64>().expect("milliseconds") > 10_000).then_some(())
    })
    .await;
    for target in LIVE_DATA {
        assert_eq!(read(server, &token, target).await.status, 200, "{target}");
    }
}
