//! Stores as components and the command line use them.

use cluster_tests::{
    cluster::Cluster,
    eventually,
    node::Node,
    on_both_backends,
    postgres::Backend,
    raw,
    store::{self, STORE, app, notes},
};

on_both_backends!(
    a_write_through_one_node_is_read_and_watched_through_another,
    components_of_wasi_and_spin_share_a_bucket,
    data_is_deleted_only_on_request
);

async fn a_write_through_one_node_is_read_and_watched_through_another(backend: &mut Backend) {
    let cluster = Cluster::start(1, 1).await;
    backend.serve(&cluster.nodes[0]);
    let [server, worker] = &cluster.nodes[..] else { panic!("two nodes") };
    let applied = server.apply(&notes()).expect(0);
    assert!(applied.err.contains("store/data created") && applied.err.contains("write the bucket data/notes"), "{applied:?}");
    let call = async |node: &Node, method, target: &str, headers: &[(&str, &str)], body: &str| {
        store::request(&node.http, method, target, headers, body).await.expect("an answer")
    };
    let created = call(worker, "PUT", "/a/b%20c", &[("if-none-match", "*")], "one").await;
    assert_eq!(created.status, 201, "{created:?}");
    let read = call(server, "GET", "/a/b%20c", &[], "").await;
    assert_eq!((read.body.as_str(), read.header("etag")), ("one", created.header("etag")));
    assert_eq!(call(server, "PUT", "/a/b%20c", &[("if-match", created.header("etag"))], "two").await.status, 204);
    assert_eq!(call(worker, "PUT", "/a/b%20c", &[("if-match", created.header("etag"))], "late").await.status, 412);
    assert_eq!(server.shoal(&["store", "get", "data/notes", "a/b c"]).expect(0).out, "two");

    let json = |answer: raw::Answer| serde_json::from_str::<serde_json::Value>(&answer.body).expect("a list");
    let revision = json(call(worker, "GET", "/", &[], "").await)["revision"].take();
    assert_eq!(call(server, "PUT", "/short?ttl=300ms", &[], "gone soon").await.status, 201);
    let mut since = revision;
    eventually("the watch to see the key expire", || {
        let target = format!("/?since={since}&wait=10s");
        let page = tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(call(worker, "GET", &target, &[], "")));
        let page = json(page);
        since = page["revision"].clone();
        std::future::ready(
            page["items"].as_array().expect("items").iter().any(|item| item["key"] == "short" && item["deleted"] == true).then_some(()),
        )
    })
    .await;

    let large = call(worker, "PUT", "/large", &[], &"x".repeat((1 << 20) + 1)).await;
    assert!(large.status == 413 && large.body.contains("at most 1048576 bytes"), "{large:?}");
    assert_eq!(call(worker, "PUT", "/large", &[], &"x".repeat(1 << 20)).await.status, 201);
    assert_eq!(call(server, "GET", "/large", &[], "").await.body.len(), 1 << 20);
    store::until_metric(server, "shoal_store_keys{namespace=\"default\",store=\"data\",bucket=\"notes\"} 2").await;

    server.apply(&notes().replace("access: write", "access: read")).expect(0);
    let denied = call(server, "DELETE", "/large", &[], "").await;
    assert!(denied.status == 403 && denied.body.contains("access: write"), "{denied:?}");
    assert!(server.apply(&notes()).expect(7).err.contains("E0211"));
}

async fn components_of_wasi_and_spin_share_a_bucket(backend: &mut Backend) {
    let node = backend.node().await;
    let fields = "config: {greeting: hi}, links: {store: {default: {to: data, bucket: notes, access: write}}}";
    node.apply(&[STORE, &app("keyvalue", fields), &app("keyvalue-p3", fields)].join("---\n")).expect(0);
    let get = async |name: &str, path| raw::get(&node.http, &format!("{name}.localhost"), path).await.expect("an answer").body;
    assert_eq!(get("keyvalue", "/draft").await, "listed 1500, found [true, false], visits 1");
    assert_eq!(get("keyvalue", "/draft2").await, r#"second, swapped true, third, visits 2, keys ["user:ü", "visits"]"#);
    assert_eq!(get("keyvalue", "/spin").await, r#"hi, in config true, undefined true, exists false, keys ["user:ü", "visits"]"#);
    assert_eq!(get("keyvalue-p3", "/").await, r#"hi, keys ["greeting", "user:ü", "visits"], found [true, false], exists false"#);
    assert_eq!(node.shoal(&["store", "get", "data/notes", "visits"]).expect(0).out, "2");

    assert_eq!(get("keyvalue", "/large").await, "1048576 bytes, one more is refused: true");
    assert!(get("keyvalue", "/spin?my_cache").await.contains("NoSuchStore"));
    let line = "links: {store: {my-cache: {to: STORE, bucket: BUCKET, access: write}}}";
    eventually("the line that links it", || async { node.shoal(&["logs", "keyvalue"]).out.contains(line).then_some(()) }).await;
    let unlinked = node.apply(&app("keyvalue", "")).expect(0);
    assert!(unlinked.err.contains("E0204") && unlinked.err.contains("has no link to a bucket"), "{unlinked:?}");
}

async fn data_is_deleted_only_on_request(backend: &mut Backend) {
    let node = backend.node().await;
    let refused = |output: cluster_tests::node::CommandOutput, code, text: &str| {
        let output = output.expect(code);
        assert!(output.err.contains(text), "{output:?}");
    };
    refused(node.apply(notes().strip_prefix(STORE).expect("the Store is first")), 6, "kind: Store");
    let two_buckets = STORE.replace("notes: {}", "notes: {}, small: {maxBytes: 4Ki}");
    node.apply(&notes().replace(STORE, &two_buckets)).expect(0);
    node.shoal(&["store", "set", "data/small", "a", "-1"]).expect(0);
    refused(node.shoal(&["store", "set", "data/small", "b", &"x".repeat(4_000)]), 1, "E0432");
    refused(node.shoal(&["store", "get", "data/small", "b"]), 6, "the key `b` does not exist");
    refused(node.shoal(&["store", "get", "data/other", "a"]), 6, "the bucket `data/other` does not exist");
    let large = node.apply(&STORE.replace("name: data", "name: more").replace("{}", "{maxBytes: 1Gi}"));
    // Only the memory of the servers is booked.
    if backend.0.is_some() {
        drop(large.expect(0))
    } else {
        refused(large, 1, "E0405")
    }
    assert_eq!(node.shoal(&["store", "ls", "data/small", "-o", "name"]).expect(0).out, "a\n");

    refused(node.apply(STORE), 7, "shoal store rm data/small --all");
    refused(node.apply(&two_buckets.replace("notes: {}, ", "")), 7, "in use by component `notes/web`");
    refused(node.shoal(&["delete", "store", "data", "--with-data", "--yes"]), 7, "in use by component `notes/web`");
    node.shoal(&["store", "set", "data/notes", "a", &"x".repeat(5_000)]).expect(0);
    refused(node.apply(&two_buckets.replace("notes: {}", "notes: {maxBytes: 4Ki}")), 7, "more than its new `maxBytes`");
    node.shoal(&["store", "rm", "data/small", "--all", "--yes"]).expect(0);
    node.apply(STORE).expect(0);

    node.shoal(&["store", "set", "data/notes", "a", "kept"]).expect(0);
    node.apply(&node.shoal(&["get", "store", "data", "-o", "yaml"]).expect(0).out).expect(0);
    node.shoal(&["delete", "app", "notes", "--yes"]).expect(0);
    refused(node.shoal(&["delete", "store", "data", "--yes"]), 7, "--with-data");
    assert_eq!(node.shoal(&["store", "get", "data/notes", "a"]).expect(0).out, "kept");
    node.shoal(&["delete", "store", "data", "--with-data", "--yes"]).expect(0);
    node.apply(STORE).expect(0);
    node.shoal(&["store", "get", "data/notes", "a"]).expect(6);
}
