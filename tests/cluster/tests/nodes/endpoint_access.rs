//! Calls every endpoint of the OpenAPI document with every role, with a revoked token, and at a server without a majority.
//! `endpoint_access.txt` has the expected answers, so a new endpoint fails this test until its access is written down.

use std::collections::BTreeMap;

use cluster_tests::{cluster::Cluster, eventually, node::Node, proxy::Network, raw};
use futures_util::future::join_all;
use http_body_util::Full;
use hyper_util::rt::TokioIo;
use serde_json::Value;

/// With an admin's token, this request needs no input to succeed.
const ROTATION: &str = "POST /v1/authority/rotate";

const PASSES: &str = "-";

/// The expected answers by `METHOD PATH`.
fn table() -> BTreeMap<&'static str, Vec<&'static str>> {
    let lines = include_str!("endpoint_access.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines
        .map(|line| line.split_at(line.find(char::is_uppercase).unwrap()))
        .map(|(cells, name)| (name, cells.split_whitespace().collect()))
        .collect()
}

/// Names objects that do not exist and sends no body, so that nothing changes. Does not wait for the end of a stream.
async fn ask(server: &Node, endpoint: &str, token: &str, query: &str) -> &'static str {
    let (method, pattern) = endpoint.split_once(' ').unwrap();
    let path: Vec<_> = pattern.split('/').map(|part| if part.starts_with('{') { "absent" } else { part }).collect();
    let request = http::Request::builder().method(method).uri(path.join("/") + query).header("host", "localhost");
    // Without this header, a local request needs no token.
    let request = request.header("x-forwarded-for", "192.0.2.1");
    let request = if token.is_empty() { request } else { request.header("authorization", format!("Bearer {}", token.trim())) };
    let stream = tokio::net::TcpStream::connect(&server.api).await.unwrap();
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let response = sender.send_request(request.body(Full::<bytes::Bytes>::default()).unwrap()).await.unwrap();
    match response.status().as_u16() {
        401 => "401",
        403 => "403",
        503 if method == "HEAD" => "503",
        503 => {
            let body = raw::read(response).await.unwrap().body;
            if body.contains("E0422") || body.contains("E0431") { "503" } else { PASSES }
        }
        _ => PASSES,
    }
}

/// A busy machine can cause an election, or hide a worker from the server. A walk is therefore repeated, but a wrong policy never passes.
async fn check_column(server: &Node, column: usize, token: &str, query: &str) {
    let table = table();
    let mut wrong: Vec<_> = table.iter().map(|(endpoint, cells)| (*endpoint, cells[column], "")).collect();
    wrong.retain(|(endpoint, expected, _)| *endpoint != ROTATION || *expected != PASSES);
    for _ in 0..4 {
        let answers = wrong.iter().map(async |(endpoint, expected, _)| (*endpoint, *expected, ask(server, endpoint, token, query).await));
        wrong = join_all(answers).await.into_iter().filter(|(_, expected, found)| expected != found).collect();
    }
    assert_eq!(wrong, [], "column {column}: the endpoint, the expected answer and the actual answer");
}

fn create_token(server: &Node, role: &str) -> String {
    server.run(&format!("token create {role} --role {role}")).expect(0).out
}

#[tokio::test(flavor = "multi_thread")]
async fn every_endpoint_admits_only_its_roles() {
    let cluster = Cluster::start(1, 0).await;
    let server = &cluster.nodes[0];
    let document: Value = serde_json::from_str(&raw::get(&server.api, "localhost", "/openapi.json").await.unwrap().body).unwrap();
    let paths = document["paths"].as_object().unwrap().iter();
    let mut endpoints: Vec<_> = paths
        .flat_map(|(path, methods)| methods.as_object().unwrap().keys().map(move |method| format!("{} {path}", method.to_uppercase())))
        .collect();
    endpoints.sort();
    assert_eq!(endpoints, table().into_keys().collect::<Vec<_>>());

    let revoked = create_token(server, "admin");
    let listed = server.run("token list -o name").expect(0).out;
    server.run(&format!("token revoke {}", listed.trim().trim_start_matches("token/"))).expect(0);
    let tokens = [String::new(), revoked].into_iter().chain(["viewer", "deployer", "admin"].map(|role| create_token(server, role)));
    for (column, token) in tokens.enumerate() {
        for query in ["", "?consistency=known", "?consistency=stale"] {
            check_column(server, column, &token, query).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_is_cut_off_serves_only_its_old_state() {
    if !Network::can_partition() {
        return;
    }
    let (cluster, network) = Cluster::behind_proxies(3).await;
    let follower = (cluster.leader().await + 1) % 3;
    let server = &cluster.nodes[follower];
    let token = create_token(server, "admin");
    eventually("the token", || async { (ask(server, "GET /v1/apps", &token, "").await == PASSES).then_some(()) }).await;
    network.isolate(follower);
    let is_behind = || async { (ask(server, "GET /v1/top", &token, "?consistency=stale").await == "503").then_some(()) };
    eventually("evidence of a majority", is_behind).await;
    tokio::join!(check_column(server, 5, &token, ""), check_column(server, 6, &token, "?consistency=stale"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_without_a_majority_serves_no_stored_data() {
    let mut cluster = Cluster::start(3, 0).await;
    // A former leader would reject the missing bodies before it notices that it cannot write.
    let follower = (cluster.leader().await + 1) % 3;
    cluster.nodes.swap(0, follower);
    let token = create_token(&cluster.nodes[0], "admin");
    eventually("the token", || async { (ask(&cluster.nodes[0], "GET /v1/apps", &token, "").await == PASSES).then_some(()) }).await;
    cluster.nodes.drain(1..).for_each(|other| drop(other.cut_power()));
    let server = &cluster.nodes[0];
    let keys = "GET /v1/namespaces/{namespace}/stores/{name}/buckets/{bucket}/keys";
    eventually("the loss of contact", || async { (ask(server, keys, &token, "").await == "503").then_some(()) }).await;
    check_column(server, 7, &token, "?consistency=stale").await;
}
