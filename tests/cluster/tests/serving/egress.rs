//! Egress rules and read-only files of components, with real processes: calls are denied by default, and the log has the rule that allows them.

use cluster_tests::{eventually, guest, node::Node, raw};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

fn app(name: &str, extra: &str) -> String {
    format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {name}}}\nspec:\n  components:\n    web:\n      source: {}\n      \
         routes: [{{host: {name}.localhost}}]\n{extra}",
        guest(name).display()
    )
}

/// Starts a server that sends "outside" to every client.
async fn server() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let _ = stream.read(&mut [0; 4096]).await;
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 7\r\nconnection: close\r\n\r\noutside").await;
        }
    });
    port
}

/// Waits for this response, because the gateway gets a new revision a moment after the rollout.
async fn until_answered(node: &Node, path: &str, status: u16, text: &str) {
    eventually(&format!("{status} with `{text}` for {path}"), || async {
        let answer = raw::get(&node.http, "caller.localhost", path).await.ok()?;
        (answer.status == status && answer.body.contains(text)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn denied_egress_logs_the_rule_that_allows_it() {
    let port = server().await;
    let node = Node::start().await;
    let path = format!("/?url=http://127.0.0.1:{port}/");
    node.apply(&app("caller", "")).expect(0);
    let answer = raw::get(&node.http, "caller.localhost", &path).await.unwrap();
    assert!(answer.status == 502 && answer.body.contains("HttpRequestDenied"), "{answer:?}");
    let line = eventually("the denial in the log", || {
        let log = node.shoal(&["logs", "caller"]).out;
        let line = log.lines().find_map(|line| Some(line[line.find("egress: {allow:")?..].to_owned()));
        async move { line }
    })
    .await;

    let granted = app("caller", &format!("      {line}\n"));
    node.apply(&granted).expect(7);
    node.apply_with_permissions(&granted).expect(0);
    until_answered(&node, &path, 200, "outside").await;

    // A rule for a name allows neither loopback addresses nor the cluster's own sockets.
    // Without its rule the component fails, and the gate would bring back the revision that has it.
    let narrow = node.write("narrow.yaml", &app("caller", &format!("      egress: {{allow: [\"http://localhost:{port}\"]}}\n")));
    let named = node.shoal(&["apply", "--accept-permissions", "--no-gate", "-f", narrow.to_str().expect("a path")]).expect(0);
    assert!(named.err.contains(&format!("such as http://127.0.0.1:{port}")), "{}", named.err);
    until_answered(&node, &format!("/?url=http://localhost:{port}/"), 502, "HttpRequestDenied").await;
    let answer = raw::get(&node.http, "caller.localhost", &format!("/?url=http://{}/v1/apps", node.api)).await.unwrap();
    assert!(answer.status == 502 && answer.body.contains("HttpRequestDenied"), "{answer:?}");

    // No rule opens the cluster's own sockets: a client of the API on loopback has the owner's rights.
    let (api, http) = (node.api.clone(), node.http.clone());
    let closed = node.apply_with_permissions(&app(
        "caller",
        &format!("      egress: {{allow: [\"http://{api}\", \"http://{http}\", \"http://0.0.0.0:{}\"]}}\n", port_of(&api)),
    ));
    let closed = closed.expect(0).err;
    assert_eq!(closed.matches("the cluster itself uses that address").count(), 2, "{closed}");
    until_answered(&node, &format!("/?url=http://{http}/"), 404, "").await;
    for host in ["127.0.0.1", "0.0.0.0"] {
        until_answered(&node, &format!("/?url=http://{host}:{}/v1/apps", port_of(&api)), 502, "HttpRequestDenied").await;
    }
    eventually("the reason in the log", || {
        let log = node.shoal(&["logs", "caller"]).out;
        async move { log.contains("no rule can allow it").then_some(()) }
    })
    .await;
}

fn port_of(address: &str) -> &str {
    address.rsplit_once(':').expect("an address has a port").1
}

#[tokio::test(flavor = "multi_thread")]
async fn mounts_manifest_files_read_only_and_removes_them() {
    let node = Node::start().await;
    node.write("color.txt", "blue");
    node.apply(&app("reader", "      files: [{from: ./color.txt, to: /etc/color.txt}]\n")).expect(0);
    let read = async || raw::get(&node.http, "reader.localhost", "/?read=/etc/color.txt").await.unwrap();
    assert_eq!(read().await.body, "blue");
    let answer = raw::get(&node.http, "reader.localhost", "/?write=/etc/color.txt").await.unwrap();
    assert_eq!(answer.status, 404, "{answer:?}");
    node.write("color.txt", "green");
    node.apply(&app("reader", "      files: [{from: ./color.txt, to: /etc/color.txt}]\n")).expect(0);
    eventually("the new file", || async { (read().await.body == "green").then_some(()) }).await;
    node.shoal(&["delete", "app", "reader", "--yes"]).expect(0);
    let files = node.data().join("worker/files");
    eventually("the removal of the files", || {
        let left = std::fs::read_dir(&files).map_or(0, Iterator::count);
        async move { (left == 0).then_some(()) }
    })
    .await;
}
