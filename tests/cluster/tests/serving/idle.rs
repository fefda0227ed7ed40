//! Scale to zero: an idle component reserves no memory, and the next request starts it.

use cluster_tests::{cluster::Cluster, eventually, guest, node::Node, raw};

const HOST: &str = "hello.localhost";

fn hello() -> String {
    format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: hello}}\nspec:\n  components:\n    web:\n      source: {}\n      \
         scale: {{min: 0, max: 4, stabilize: {{down: 1s}}}}\n      routes: [{{host: {HOST}}}]\n",
        guest("hello").display()
    )
}

async fn until_idle(node: &Node) {
    eventually("an idle app", || async { node.shoal(&["get", "apps"]).out.contains("idle").then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_component_answers_through_every_gateway() {
    cluster_tests::shared_code::disable();
    let cluster = Cluster::start(2, 0).await;
    cluster.nodes[0].apply(&hello()).expect(0);
    for node in &cluster.nodes {
        until_idle(&cluster.nodes[0]).await;
        let answer = raw::get(&node.http, HOST, "/").await.expect("an answer");
        assert_eq!(answer.status, 200, "{answer:?}");
    }
    // A slow request counts as load for a moment.
    eventually("the explanation", || async { cluster.nodes[0].shoal(&["why", "hello"]).out.contains("idle").then_some(()) }).await;
    let scaled = cluster.nodes[0].shoal(&["scale", "hello/web=0"]).expect(0).err;
    assert!(scaled.contains("is off until you apply a manifest with   scale:"), "{scaled}");
    eventually("a stopped app", || async { cluster.nodes[0].shoal(&["get", "apps"]).out.contains("stopped").then_some(()) }).await;
}
