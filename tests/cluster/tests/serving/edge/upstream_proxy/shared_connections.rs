//! Requests that follow each other on an HTTP/2 connection, and requests that the target turns away or keeps waiting.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn uploads_survive_other_clients_and_only_unprocessed_writes_are_sent_again() {
    let target = Target::start(Kind::Http2).await;
    let cluster = Cluster::start(1, 1).await;
    let mut web = on_first_node(upstream("web", &[&target.address]));
    web.1["upstream"]["protocol"] = json!("http2");
    web.1["scale"] = json!({"replicas": 1});
    cluster.nodes[0].apply(&app(&[web])).expect(0);
    for (number, node) in cluster.nodes.iter().enumerate() {
        until_served(node, "web").await;
        let line = format!("POST /early?{number}");
        let mut early = start_exchange(node, "web", Version::HTTP_11, &line, ANY).await;
        run(&mut early, &[Write(5), Head, ReadAll]).await;
        let mut leaving = start_exchange(node, "web", Version::HTTP_11, "POST /echo", ANY).await;
        run(&mut leaving, &[Write(1), Head, Read(1), Step::Disconnect]).await;

        for (path, bytes, expected, sends) in [
            ("/refuse-once", 0, "200 0", 2),
            ("/refuse-once", 100_000, "200 100000", 2),
            ("/refuse-once", 900_000, "502 E0523", 1),
            ("/refuse", 5, "502 E0523", 3),
            ("/reset", 5, "502 E0523", 1),
            ("/reset", 0, "502 E0523", 1),
        ] {
            let path = format!("{path}?{number}-{bytes}");
            let request = Request::post(&path).header("host", "web.localhost").body("x".repeat(bytes).into()).unwrap();
            assert_eq!(summary(&raw::send(&node.http, request).await.unwrap()), expected, "{path}");
            assert_eq!(target.count(&format!("POST {path}")), sends, "{path}");
        }

        run(&mut early, &[Write(500_000), Finish]).await;
        eventually("the whole upload", || async { (target.count(&format!("{line} read 500005")) == 1).then_some(()) }).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_waits_for_the_tls_handshake_of_its_only_target() {
    let (tls, ca) = targets::tls("127.0.0.1");
    let target = Target::start(tls).await;
    let node = Node::start().await;
    let web = json!({
        "upstream": {"targets": [format!("https://{}", target.address)], "tls": {"ca": ca}},
        "health": {"http": {"path": "/", "timeout": "30s", "unhealthyAfter": 1}},
        "routes": [{"host": "web.localhost", "timeout": "5m"}],
    });
    node.apply(&app(&[("web", web)])).expect(0);
    let process = target.state.process.lock().await;
    let mut early = start_exchange(&node, "web", Version::HTTP_11, "POST /count", ("content-length", "1")).await;
    run(&mut early, &[Write(1)]).await;
    node.until_says("why shop", "the TLS handshake timed out").await;
    drop(process);
    assert_eq!(send(&node, "web", "POST /").await.status, 200);
    run(&mut early, &[Head, ReadAll]).await;
    assert_eq!(early.transcript(), "200 length=1 1");
}
