//! A server that lags behind the leader does not refuse a valid token.

use std::time::Duration;

use cluster_tests::{cluster::Cluster, eventually, raw};
use http_body_util::Full;

#[tokio::test(flavor = "multi_thread")]
async fn a_new_token_works_on_every_server_and_a_wrong_token_on_none() {
    let (cluster, network) = Cluster::behind_proxies(3).await;
    let leader = cluster.leader().await;
    // The followers learn of each commit this much later than the client.
    network.delay(Duration::from_millis(40));
    let [kept, revoked] = ["kept", "revoked"].map(|name| format!("token create {name} --role viewer"));
    let revoked = cluster.nodes[leader].json(&revoked);
    cluster.nodes[leader].run(&format!("token revoke {}", revoked["id"].as_str().expect("an id"))).expect(0);
    let kept = cluster.nodes[leader].json(&kept);
    for (created, status) in [(kept, 200), (revoked, 401)] {
        for node in &cluster.nodes {
            let bearer = format!("Bearer {}", created["token"].as_str().expect("a token"));
            // A server that is still joining tells the client to try again.
            let answer = eventually("a final answer", || async {
                let request = http::Request::get("/v1/whoami").header("host", &node.api).header("authorization", &bearer);
                let answer = raw::send(&node.api, request.body(Full::default()).expect("a request")).await.expect("an answer");
                (answer.status != 503).then_some(answer)
            })
            .await;
            assert_eq!(answer.status, status, "{}", answer.body);
        }
    }
}
