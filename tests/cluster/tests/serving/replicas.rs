//! Components with fewer instances than nodes: every gateway answers for them, and a worker failure costs no retryable request.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
};

use bytes::Bytes;
use cluster_tests::{
    call_recorder::{CALL, CallRecorder},
    cluster::Cluster,
    eventually, guest,
    load::Load,
    node::{Node, kill},
    raw,
    tls::{Authority, connect, send_h1, send_h2},
};
use http::Request;
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;
use tokio::{net::TcpStream, task::JoinSet};

const HOST: &str = "keeper.localhost";

/// The App `keeper` with this number of instances.
fn keeper(replicas: usize, route: &str, extra: &str) -> String {
    format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: keeper}}\nspec:\n  components:\n    web:\n      source: {}\n      \
         scale: {{replicas: {replicas}}}\n      routes: [{{host: {HOST}, {route}}}]\n{extra}",
        guest("keeper").display()
    )
}

/// Names of the nodes that run the `count` instances. There is one more while a stalled node is being replaced.
async fn placed(node: &Node, count: usize) -> Vec<String> {
    eventually("the instances", || async {
        let output = node.shoal(&["get", "instances", "-o", "json"]).expect(0).out;
        let instances: serde_json::Value = serde_json::from_str(&output).expect("JSON");
        let instances = instances["items"].as_array().or(instances.as_array()).expect("a list");
        let nodes = instances.iter().map(|instance| instance["node"].as_str().expect("an instance has a node").to_owned());
        (instances.len() == count).then(|| nodes.collect())
    })
    .await
}

async fn until_answered(node: &Node) {
    eventually("an answer of this gateway", || async {
        raw::get(&node.http, HOST, "/").await.is_ok_and(|answer| answer.status == 200).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_instance_answers_through_every_gateway() {
    let authority = Authority::new();
    let cluster = Cluster::start_with(3, &["--https", "127.0.0.1:0"]).await;
    let (chain, key) = authority.issue(&[HOST], 2100);
    let data = serde_json::json!({"tls.crt": chain, "tls.key": key});
    let secret = format!("---\napiVersion: shoal.dev/v1\nkind: Secret\nmetadata: {{name: web}}\nspec: {{type: tls, data: {data}}}\n");
    let route = "maxBody: 64Mi, tls: {secret: web}, https: both";
    cluster.nodes[0].apply(&format!("{}{secret}", keeper(1, route, ""))).expect(0);
    placed(&cluster.nodes[0], 1).await;

    for node in &cluster.nodes {
        until_answered(node).await;
        let get = || Request::get(format!("https://{HOST}/")).header("host", HOST).body(Full::default()).unwrap();
        let stream = connect(&node.https, HOST, &authority.client(&["http/1.1"])).await.expect("every gateway has the certificate");
        assert_eq!(send_h1(stream, get()).await.unwrap().status, 200);
        let stream = connect(&node.https, HOST, &authority.client(&["h2"])).await.unwrap();
        assert_eq!(send_h2(stream, get()).await.unwrap().status, 200);
        read_events(node).await;
        echo_64_mib(node).await;
    }
}

/// Reads 20 lines of an endless response.
async fn read_events(node: &Node) {
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(TcpStream::connect(&node.http).await.unwrap())).await.unwrap();
    let driver = tokio::spawn(connection);
    let request = Request::get("/drip?ms=5").header("host", HOST).body(Full::<Bytes>::default()).unwrap();
    let mut body = sender.send_request(request).await.unwrap().into_body();
    let mut lines = 0;
    while lines < 20 {
        let frame = tokio::time::timeout(cluster_tests::DEADLINE, body.frame()).await.expect("a line in time");
        let data = frame.expect("the response is endless").unwrap().into_data().unwrap();
        lines += data.iter().filter(|byte| **byte == b'\n').count();
    }
    driver.abort();
}

async fn echo_64_mib(node: &Node) {
    let sent: Bytes = (0..64_u32 << 18).flat_map(u32::to_le_bytes).collect::<Vec<_>>().into();
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(TcpStream::connect(&node.http).await.unwrap())).await.unwrap();
    let driver = tokio::spawn(connection);
    let request = Request::post("/echo").header("host", HOST).body(Full::new(sent.clone())).unwrap();
    let response = sender.send_request(request).await.unwrap();
    assert_eq!(response.status(), 200);
    let received = response.into_body().collect().await.expect("the whole body").to_bytes();
    assert!(received == sent, "the echo differs: {} bytes", received.len());
    driver.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_failure_fails_no_get_and_repeats_no_post() {
    const CLIENTS: usize = 4;
    const KILLS: u64 = 3;
    let recorder = CallRecorder::start().await;
    let cluster = Cluster::start(3, 0).await;
    cluster.nodes[0].apply_with_permissions(&keeper(2, "path: /", &recorder.egress())).expect(0);
    let running = placed(&cluster.nodes[0], 2).await;
    let name = |node: &Node| node.ready()["node"].as_str().expect("a node has a name").to_owned();
    let victim = cluster.nodes.iter().find(|node| name(node) == running[0]).expect("the node is in the cluster");
    let gateways: Vec<&Node> = cluster.nodes.iter().filter(|node| name(node) != running[0]).collect();
    for gateway in &gateways {
        until_answered(gateway).await;
    }

    let loads: Vec<Load> = gateways.iter().map(|node| Load::start(&node.http, HOST, CLIENTS)).collect();
    let stop = Arc::new(AtomicBool::new(false));
    let next = Arc::new(AtomicU64::new(0));
    let mut posts = JoinSet::new();
    for gateway in &gateways {
        let address = gateway.http.clone();
        let stop = stop.clone();
        let next = next.clone();
        let path = recorder.path();
        posts.spawn(async move {
            let mut answered = Vec::new();
            while !stop.load(Relaxed) {
                let call = next.fetch_add(1, Relaxed).to_string();
                let request = Request::post(&path).header("host", HOST).header(CALL, &call).body(Full::default()).unwrap();
                if raw::send(&address, request).await.is_ok_and(|answer| answer.status == 200) {
                    answered.push(call);
                }
            }
            answered
        });
    }
    for _ in 0..KILLS {
        for load in &loads {
            load.answered(100).await;
        }
        kill(eventually("a worker", || async { victim.child("worker") }).await);
    }
    for load in loads {
        load.answered(200).await;
        let counts = load.finish().await;
        assert_eq!((counts.bad_status.load(Relaxed), counts.refused.load(Relaxed)), (0, 0), "{counts:?}");
        // A response whose head was sent already breaks off with the worker.
        assert!(counts.broken.load(Relaxed) <= KILLS * CLIENTS as u64, "{counts:?}");
    }
    stop.store(true, Relaxed);
    let answered = posts.join_all().await.concat();
    let calls = recorder.calls();
    let doubled: Vec<_> = calls.iter().filter(|(_, count)| **count > 1).collect();
    assert!(doubled.is_empty(), "{doubled:?}");
    assert!(!answered.is_empty() && answered.iter().all(|call| calls.contains_key(call)));
}
