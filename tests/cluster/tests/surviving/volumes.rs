//! The files of a Volume outlive their cluster in a snapshot.

use cluster_tests::{
    node::Node,
    volume::{app, read, request, volume},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_restores_the_files_of_a_cluster_without_stores() {
    let node = Node::start().await;
    node.apply(&format!("{}---\n{}", volume(""), app(""))).expect(0);
    let large = "0123456789".repeat(250_000);
    for (path, contents) in [("/media/large", large.as_str()), ("/log", "saved\n")] {
        assert_eq!(request(&node.http, "PUT", path, contents).await.unwrap().status, 200);
    }
    let saved = node.run("snapshot save backup --with-artifacts --with-keys --data-dir data").expect(0);
    assert!(!saved.err.contains("warning"), "{saved:?}");
    assert_eq!(request(&node.http, "POST", "/log", "too late\n").await.unwrap().status, 200);

    let machine = tempfile::tempdir().unwrap();
    node.shoal(&["snapshot", "restore", "backup", "--data-dir", machine.path().join("data").to_str().unwrap()]).expect(0);
    drop(node);
    let restored = Node::start_in(machine, &[]).await;
    assert!(read(&restored.http, "/media/large").await == large);
    assert_eq!(request(&restored.http, "POST", "/log", "restored\n").await.unwrap().status, 200);
    let restarted = Node::start_in(restored.cut_power(), &[]).await;
    assert_eq!(read(&restarted.http, "/log").await, "saved\nrestored\n");
}
