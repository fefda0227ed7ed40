//! One apply moves a host from one app to another without failed requests.

use cluster_tests::{cluster::Cluster, guest, load::Load, node::Node};

/// A manifest of apps, each with its host, in this order.
fn apps(hosts: &[(&str, &str)]) -> String {
    let app = |(name, host): &(&str, &str)| {
        format!(
            "---\napiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {name}}}\nspec:\n  components:\n    web:\n      source: {}\n      \
             routes: [{{host: {host}.localhost}}]\n",
            guest("hello").display()
        )
    };
    hosts.iter().map(app).collect()
}

/// Moves `moved.localhost` between apps through `server` while clients send requests to `gateway`.
async fn move_host_twice(server: &Node, gateway: &Node) {
    server.apply(&apps(&[("front", "moved")])).expect(0);
    let load = Load::start(&gateway.http, "moved.localhost", 4);
    load.answered(100).await;
    for (hosts, owner) in [
        ([("front", "old"), ("frontend", "moved")], "frontend/web"),
        // The app that takes the host comes first.
        ([("front", "moved"), ("frontend", "new")], "front/web"),
    ] {
        server.apply(&apps(&hosts)).expect(0);
        load.answered(100).await;
        let why = server.shoal(&["why", "http://moved.localhost/"]).expect(0).out;
        assert!(why.contains(owner), "{why}");
    }
    let counts = load.finish().await;
    assert_eq!(counts.failed(), 0, "{counts:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn moves_a_host_between_apps_without_failed_requests() {
    let node = Node::start().await;
    move_host_twice(&node, &node).await;
    let refused = node.apply(&apps(&[("third", "moved")])).expect(1);
    assert!(refused.err.contains("E0401") && refused.err.contains("front/web"), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn moves_a_host_on_every_node() {
    let cluster = Cluster::start(3, 0).await;
    move_host_twice(&cluster.nodes[0], &cluster.nodes[2]).await;
}
