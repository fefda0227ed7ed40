//! grpc-go and tonic call each other across nodes, and grpcurl calls grpc-go. The programs are tests/parity/go/cmd/rpc and tests/rust-service.

use std::{fs, process::Command};

use cluster_tests::{binary, cluster::Cluster, node::Node, raw};

use crate::guests::{
    go,
    parity::{self, run},
    rust,
};

/// A unary call with metadata, a refusal with a trailer, the three kinds of stream, and a deadline.
const REPORT: &str = "\
300000 deadline=true [ada]
InvalidArgument 100% übel [00ff]
a b c OutOfRange 100% übel [00ff]
900000
ping pong end
expired
";

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_call_works_between_go_tonic_and_grpcurl() {
    if !go::has_packages(&["google.golang.org/grpc"]) {
        return;
    }
    let (project, _turn) = parity::copy_of("tests/parity/go");
    go::build(&project, &binary(), "componentize ./cmd/rpc --to rpc.wasm");
    let (service, _service_turn) = parity::copy_of("tests/rust-service");
    rust::build(Command::new(binary()).args(["componentize", "."]), &service).expect(0);
    fs::copy(service.join("app.wasm"), project.join("tonic.wasm")).unwrap();

    let mut cluster = Cluster::bootstrap().await;
    cluster.join_worker("node-b").await;
    let (node, languages) = (&cluster.nodes[0], ["go-listen", "rust"]);
    cluster.nodes.iter().zip(languages).for_each(|(node, language)| parity::supply_code(node, language));
    let gateway = format!("--var=gateway={}", cluster.nodes[1].http);
    run(node.command(&["apply", "--accept-permissions", &gateway, "-f"]).arg(project.join("grpc.yaml"))).expect(0);
    cluster.nodes.iter().zip(languages).for_each(|(node, language)| parity::keep_code(node, language));

    for (client, path) in [
        ("go-client", "/?address=go.internal:80"),
        ("go-client", "/?address=tonic.internal:80"),
        ("go-client", &format!("/?address={}&authority=go.localhost", cluster.nodes[1].http)),
        ("tonic-client", "/grpc/report?http://go.internal"),
    ] {
        let answer = raw::get(&node.http, &format!("{client}.localhost"), path).await.unwrap();
        assert_eq!(answer.body, REPORT, "{client} {path}: {}", node.run("logs rpc").out);
    }
    assert_eq!(raw::get(&node.http, "go-client.localhost", "/plain").await.unwrap().body, "HTTP/2.0 0 1\n".repeat(2));
    node.until_says("logs rpc/go", "a call was abandoned").await;
    check_grpcurl(&cluster.nodes[1]);
    check_crowd(node, &cluster.nodes[1].http).await;
}

/// The calls of one client share a connection, streams leave room for a unary call, and a crash is logged once.
async fn check_crowd(node: &Node, gateway: &str) {
    let answer = raw::get(&node.http, "go-client.localhost", &format!("/crowd?address={gateway}")).await.unwrap();
    let expected = format!("9 streams on a connection from 127.0.0.1\na call from 0.0.0.0\n{}", "Unavailable ".repeat(9));
    assert_eq!(answer.body, expected, "{}", node.run("logs rpc").out);
    node.until_says("logs rpc/go", "code 3").await;
    let logs = node.run("logs rpc").out;
    assert!(!logs.contains("response is not valid") && !logs.contains("udp"), "{logs}");
}

/// It learns the service through reflection, which is itself a stream in both directions.
fn check_grpcurl(node: &Node) {
    let Some(grpcurl) = harness::command::find("grpcurl") else { return test_support::skip("there is no grpcurl") };
    let (one, two) = (r#"{"payload": {"body": "YWI="}}"#, r#"{"payload": {"body": "YWI="}} {"payload": {"body": "Yw=="}}"#);
    for (method, messages, said) in [
        ("UnaryCall", one, &["seen_user: ada", "deadline=true", "trailers received:\ncost: 1"][..]),
        ("StreamingOutputCall", one, &["YQ==", "Yg==", "Code: OutOfRange", "reason-bin: AP8="]),
        ("StreamingInputCall", two, &["Size\": 3"]),
        ("FullDuplexCall", two, &["YWI=", "Yw==", "received 2 responses"]),
    ] {
        let mut command = Command::new(&grpcurl);
        command.args(["-v", "-plaintext", "-max-time=60", "-authority=go.localhost", "-H", "user_id: ada", "-d", messages]);
        let called = run(command.arg(&node.http).arg(format!("grpc.testing.TestService/{method}")));
        assert!(said.iter().all(|text| called.out.contains(text) || called.err.contains(text)), "{method}: {called:?}");
    }
}
