//! Placement by rules, memory, processor time and priority, and apps without `scale` in their manifest.

use cluster_tests::{cluster::Cluster, eventually, guest, load::Load, node::Node, raw};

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

fn app(name: &str, fields: &str) -> String {
    format!(
        "{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: {name}}}, spec: {{components: {{web: {{source: \"{}\", \
         routes: [{{host: {name}.localhost}}], {fields}}}}}}}}}",
        guest("hello").display()
    )
}

fn items(node: &Node, kind: &str) -> Vec<serde_json::Value> {
    let list: serde_json::Value = serde_json::from_str(&node.shoal(&["get", kind, "-o", "json"]).expect(0).out).expect("JSON");
    list["items"].as_array().cloned().expect("a list")
}

/// The nodes with a ready instance of `app`, sorted.
fn nodes_of(node: &Node, app: &str) -> Vec<String> {
    let is_of_it = |one: &serde_json::Value| one["phase"] == "ready" && one["instance"].as_str().is_some_and(|id| id.starts_with(app));
    let mut nodes: Vec<_> =
        items(node, "instances").into_iter().filter(is_of_it).filter_map(|one| one["node"].as_str().map(str::to_owned)).collect();
    nodes.sort();
    nodes
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_exclude_nodes_and_a_higher_priority_gets_room() {
    let cluster = Cluster::start(1, 0).await;
    let (node, token) = (&cluster.nodes[0], cluster.token("worker"));
    let flags = ["--name", "node-b", "--join", &cluster.peer, "--token-file", token.to_str().expect("UTF-8"), "--taint", "team=db"];
    let _tainted = Node::start_worker_in(tempfile::tempdir().expect("a temporary directory"), &flags).await;
    assert!(node.shoal(&["describe", "node", "node-b"]).expect(0).out.contains("Taints:      team=db"));
    let refusal = |name: &str, fields: &str| {
        let said = node.apply(&app(name, fields)).expect(5).err;
        node.shoal(&["delete", "app", name, "--yes"]).expect(0);
        said
    };

    node.apply(&app("agent", "scale: {perNode: true}")).expect(0);
    assert_eq!(nodes_of(node, "agent"), ["node-a"]);
    node.apply(&app("db", "scale: {replicas: 2}, placement: {tolerations: [{key: team}], antiAffinity: [agent/web]}")).expect(0);
    assert_eq!(nodes_of(node, "db"), ["node-b", "node-b"]);
    let said = refusal("apart", "scale: {replicas: 2}, placement: {antiAffinity: [web]}");
    assert!(said.contains("`placement.antiAffinity` allows one of its instances per node"), "{said}");
    let said = refusal("huge", "scale: {replicas: 1}, resources: {cpu: 1000}");
    assert!(said.contains("no node has the 1000000m of `resources.cpu`") && said.contains("the taint team=db"), "{said}");

    // Two instances of `batch` book all processors of node-a, and the second is above its new `min`.
    let half = items(node, "nodes")[0]["cpu"].as_u64().expect("millicores") / 2;
    let batch = |min: u32| app("batch", &format!("scale: {{min: {min}, max: 2, stabilize: {{down: 1h}}}}, resources: {{cpu: {half}m}}"));
    node.apply(&batch(2)).expect(0);
    node.apply(&batch(1)).expect(0);
    assert_eq!(items(node, "nodes")[0]["cpuBooked"], 2 * half);
    node.apply(&app("shop", &format!("scale: {{replicas: 1}}, resources: {{cpu: {half}m}}, placement: {{priority: 100}}"))).expect(0);
    for host in ["shop.localhost", "batch.localhost"] {
        assert_eq!(raw::get(&node.http, host, "/").await.expect("an answer").status, 200);
    }
    let events = node.shoal(&["events"]).expect(0).out;
    assert_eq!(events.matches("preempted by shop/web, which has priority 100").count(), 1, "{events}");
    eventually("`why` names what `batch` waits for", || async {
        node.shoal(&["why", "batch"]).out.contains("waits for processor time").then_some(())
    })
    .await;
}
