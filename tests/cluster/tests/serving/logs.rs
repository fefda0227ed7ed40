//! `shoal logs` of a component, with the real binary.

mod export;

use cluster_tests::{eventually, guest, node::Node, raw};

#[tokio::test(flavor = "multi_thread")]
async fn new_app_does_not_show_logs_of_a_deleted_one() {
    let node = Node::start().await;
    let source = guest("crash").display().to_string();
    let routes = "[{host: crash.localhost}]";
    let app = "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {name: crash}\nspec:\n  components:\n";
    let app = format!("{app}    web: {{source: {source}, routes: {routes}}}\n");
    let crash = async || {
        let answer = raw::get(&node.http, "crash.localhost", "/").await.unwrap();
        assert_eq!(answer.status, 500, "{answer:?}");
        answer.header("x-request-id").to_owned()
    };
    let shown = |id: &str| node.shoal(&["logs", "crash", "--access", "-o", "json"]).out.contains(id);
    node.apply(&app).expect(0);
    let old = crash().await;
    eventually("the line of the request", || std::future::ready(shown(&old).then_some(()))).await;

    node.shoal(&["delete", "app", "crash", "--yes"]).expect(0);
    assert!(shown(&old), "the lines of a deleted app can still be read");
    eventually("a new app of the same name", || std::future::ready((node.apply(&app).code == 0).then_some(()))).await;
    assert!(!shown(&old), "the new app shows logs of the deleted one");
    let new = crash().await;
    eventually("the line of its own request", || std::future::ready(shown(&new).then_some(()))).await;
    assert!(!shown(&old));
}
