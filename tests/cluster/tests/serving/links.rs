//! Links: components call each other by name on any node.

use cluster_tests::{cluster::Cluster, eventually, guest, raw};

const HOST: &str = "shop.localhost";

/// `web` fetches the URL in its query; `api` has no route.
fn shop() -> String {
    format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: shop}}\nspec:\n  components:\n    web:\n      source: {}\n      \
         scale: {{replicas: 1}}\n      resources: {{memory: 16Mi}}\n      routes: [{{host: {HOST}}}]\n      \
         links: {{http: {{api: {{to: api}}, web: {{to: web}}}}}}\n    api: {{source: {}, scale: {{replicas: 1}}}}\n",
        guest("caller").display(),
        guest("hello").display()
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn component_calls_another_by_name_through_every_gateway() {
    let cluster = Cluster::start(3, 0).await;
    let first = &cluster.nodes[0];
    first.apply(&shop()).expect(0);
    for node in &cluster.nodes {
        let answer = eventually("an answer of the linked component", || async {
            raw::get(&node.http, HOST, "/?url=http://api.internal/stock").await.ok().filter(|answer| answer.status == 200)
        });
        assert_eq!(answer.await.body, "Hello from Shoal! You asked for /stock\n");
    }

    // Eight nested calls exceed the limit for components.
    let nested = |calls: usize| (0..calls).fold("http://api.internal/deep".to_owned(), |url, _| format!("http://web.internal/?url={url}"));
    // A component may respond before its caller has finished the request.
    for node in cluster.nodes.iter().cycle().take(15) {
        let deep = raw::get(&node.http, HOST, &format!("/?url={}", nested(7))).await.expect("an answer");
        assert_eq!((deep.status, deep.body.as_str()), (200, "Hello from Shoal! You asked for /deep\n"));
    }
    let deeper = raw::get(&first.http, HOST, &format!("/?url={}", nested(8))).await.expect("an answer");
    assert!(deeper.status == 502 && deeper.body.contains("LoopDetected"), "{deeper:?}");

    let denied = raw::get(&first.http, HOST, "/?url=http://users.internal/").await.expect("an answer");
    assert!(denied.status == 502 && denied.body.contains("HttpRequestDenied"), "{denied:?}");
    let line = "links: {http: {api: {to: api}, web: {to: web}, users: {to: COMPONENT}}}";
    eventually("the line that allows it", || async { first.shoal(&["logs", "shop"]).out.contains(line).then_some(()) }).await;
    let outside = raw::get(&first.http, "api.internal", "/").await.expect("an answer");
    assert_eq!(outside.status, 404, "clients have no links");
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_links_to_missing_components() {
    let cluster = Cluster::start(1, 0).await;
    let node = &cluster.nodes[0];
    let output = node.apply(&shop().replace("to: api", "to: apo")).expect(1);
    assert!(output.err.contains("E0106") && output.err.contains("did you mean `api`?"), "{output:?}");
    let output = node.apply(&shop().replace("to: api", "to: users/api")).expect(6);
    assert!(output.err.contains("E0402") && output.err.contains("`users/api`, which does not exist"), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn why_names_a_link_whose_target_was_deleted() {
    let node = cluster_tests::node::Node::start().await;
    let users = shop().replace("{name: shop}", "{name: users}").replace(HOST, "users.localhost");
    node.apply(&users).expect(0);
    node.apply(&shop().replace("to: api", "to: users/api")).expect(0);
    assert!(!node.run("why shop").expect(0).out.contains("does not exist"));
    node.run("delete app users --yes").expect(0);
    node.until_says("why shop", "the link `api` of shop/web leads to users/api, which does not exist").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_health_check_calls_the_components_of_its_own_revision() {
    let node = cluster_tests::node::Node::start().await;
    let versioned = guest("versioned");
    let app = |web: &str, api: &str| {
        let components = format!("web: {{source: {0}, routes: [{{host: {HOST}}}], {web}}}, {api}: {{source: {0}}}", versioned.display());
        format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: shop}}, spec: {{components: {{{components}}}}}}}")
    };
    let checked = |api: &str| app(&format!("health: {{http: {{path: /call}}}}, links: {{http: {{next: {{to: {api}}}}}}}"), api);
    node.apply(&app("", "first")).expect(0);
    node.apply_with_permissions(&checked("second")).expect(0);
    node.write("next.yaml", &checked("third"));
    node.run("apply -f next.yaml --no-gate --accept-permissions").expect(0);
}
