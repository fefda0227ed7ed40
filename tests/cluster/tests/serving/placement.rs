//! Placement by node labels and by memory, and apps without `scale` in their manifest.

use cluster_tests::{cluster::Cluster, guest, load::Load, raw};

fn hello(labels: &str) -> String {
    format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: hello}}\nspec:\n  components:\n    web:\n      source: {}\n      \
         routes: [{{host: hello.localhost}}]\n      placement: {{nodeSelector: {labels}}}\n",
        guest("hello").display()
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn node_selector_places_the_instance_and_every_gateway_answers() {
    let cluster = Cluster::start(2, 0).await;
    let node = &cluster.nodes[0];
    node.apply(&hello("{node: node-b}")).expect(0);
    for node in &cluster.nodes {
        assert_eq!(raw::get(&node.http, "hello.localhost", "/").await.expect("an answer").status, 200);
    }
    let instances = node.shoal(&["get", "instances"]).expect(0).out;
    let placed: Vec<&str> = instances.lines().filter(|line| line.contains("hello/web.")).collect();
    assert!(matches!(placed[..], [one] if one.contains("node-b")), "{instances}");
    let manifest = node.shoal(&["get", "app", "hello", "-o", "yaml"]).expect(0).out;
    assert!(manifest.contains("max: 100") && manifest.contains("node: node-b"), "{manifest}");
    assert!(node.apply(&manifest).expect(0).err.contains("unchanged"));

    let path = node.write("elsewhere.yaml", &hello("{disk: ssd}"));
    let planned = node.shoal(&["plan", "-f", path.to_str().expect("UTF-8")]).expect(2).out;
    assert!(planned.contains("waits for a node with the labels disk=ssd"), "{planned}");
}

#[tokio::test(flavor = "multi_thread")]
async fn component_on_every_selected_node_is_ready_with_those() {
    let cluster = Cluster::start(1, 1).await;
    let node = &cluster.nodes[0];
    node.apply(&format!("{}      scale: {{perNode: true}}\n", hello("{node: node-a}"))).expect(0);
    let apps = node.shoal(&["get", "apps"]).expect(0).out;
    assert!(apps.contains("1/1") && !apps.contains("degraded"), "{apps}");
}

#[tokio::test(flavor = "multi_thread")]
async fn rollout_needs_no_spare_memory() {
    let cluster = Cluster::start(1, 0).await;
    let node = &cluster.nodes[0];
    let booking = || {
        let nodes: serde_json::Value = serde_json::from_str(&node.shoal(&["get", "nodes", "-o", "json"]).expect(0).out).expect("JSON");
        ["memory", "memoryBooked"].map(|field| nodes["items"][0][field].as_u64().expect("bytes") >> 20)
    };
    let each = booking()[0] / 3;
    let manifest = |release: u32| {
        let resources = format!("resources: {{instanceMemory: {each}Mi}}\n      health: {{http: {{path: /}}}}");
        format!("{}      scale: {{replicas: 3}}\n      {resources}\n      env: {{RELEASE: '{release}'}}\n", hello("{}"))
    };
    node.apply(&manifest(1)).expect(0);
    let load = Load::start(&node.http, "hello.localhost", 2);
    for release in 2..=4 {
        load.answered(20).await;
        node.apply(&manifest(release)).expect(0);
        assert_eq!(booking()[1], 3 * each);
    }
    let counts = load.finish().await;
    assert_eq!(counts.failed(), 0, "{counts:?}");
}
