//! A node under the memory limit of a control group, whose guests ask for three times as much.

use cluster_tests::{
    eventually, guest,
    node::{Node, server_command},
    raw,
};
use test_support::control_group::ControlGroup;
use tokio::{io::AsyncWriteExt as _, net::TcpStream};

const LIMIT_MIB: u64 = 512;
const REQUEST_MIB: u64 = 20;

async fn start_node(group: &ControlGroup) -> Node {
    let directory = tempfile::tempdir().expect("a directory");
    let server = server_command(&directory.path().join("data"), &directory.path().join("ready.json"));
    let mut command = group.command(server.get_program());
    command.args(server.get_args());
    Node::spawn(directory, command).await
}

fn app(name: &str, fields: &str) -> String {
    let web = format!("{{source: {}, routes: [{{host: {name}.localhost, timeout: 10m}}], {fields}}}", guest("slow").display());
    format!("---\n{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: {name}}}, spec: {{components: {{web: {web}}}}}}}\n")
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_apps_that_wake_together_harm_neither_the_node_nor_a_booking() {
    let Some(group) = ControlGroup::with_memory(LIMIT_MIB) else {
        return test_support::skip("needs the right to limit the memory of a control group");
    };
    let node = start_node(&group).await;
    node.apply(&app("paid", "scale: {replicas: 1}, resources: {memory: 256Mi, reserve: 256Mi, cpuTime: 1m}")).expect(0);
    let idle: Vec<String> = (0..8).map(|number| format!("idle-{number}")).collect();
    node.apply(&idle.iter().map(|name| app(name, "resources: {queue: {wait: 1s}}")).collect::<String>()).expect(0);

    let mut held = Vec::new();
    for name in idle.iter().cycle().take((3 * LIMIT_MIB / REQUEST_MIB) as usize) {
        let mut connection = TcpStream::connect(&node.http).await.expect("the gateway listens");
        let request = format!("GET /?ms=600000&mib={REQUEST_MIB} HTTP/1.1\r\nHost: {name}.localhost\r\n\r\n");
        connection.write_all(request.as_bytes()).await.expect("it reads");
        held.push(connection);
    }
    let ask =
        async |name: &str, mib| raw::get(&node.http, &format!("{name}.localhost"), &format!("/?ms=1&mib={mib}")).await.expect("an answer");
    let refused = eventually("a refusal", || async { Some(ask("idle-0", 60).await).filter(|answer| answer.status != 200) }).await;
    assert!(refused.status == 503 && refused.header("proxy-status").contains("E0315"), "{refused:?}");
    for mib in [1, 200] {
        assert_eq!(ask("paid", mib).await.status, 200, "{mib} MiB within its booking");
    }
    node.until_says("why idle-0", "found the memory of the node full").await;

    drop(held);
    eventually("room again", || async { (ask("idle-0", REQUEST_MIB).await.status == 200).then_some(()) }).await;
    assert_eq!(group.kills(), Some(0));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_books_what_it_uses_and_at_least_its_reserve() {
    let node = Node::start().await;
    let mebibytes = |field: &str| node.json("get nodes")["items"][0][field].as_u64().map(|bytes| bytes >> 20);
    node.apply(&[app("plain", "scale: {replicas: 1}"), app("sure", "scale: {replicas: 1}, resources: {reserve: 100Mi}")].concat())
        .expect(0);
    assert_eq!(["memoryBooked", "memoryLimits"].map(mebibytes), [Some(102), Some(512)]);

    let mut held = TcpStream::connect(&node.http).await.expect("the gateway listens");
    held.write_all(b"GET /?ms=600000&mib=49 HTTP/1.1\r\nHost: plain.localhost\r\n\r\n").await.expect("it reads");
    eventually("a larger booking", || async {
        (mebibytes("memoryBooked") > Some(149) && mebibytes("memoryUsed") >= Some(49)).then_some(())
    })
    .await;
    node.until_says("why plain", "Mi and may use 256Mi").await;
    node.until_says("top instances", "100Mi").await;
    // A past peak keeps nothing else from starting.
    drop(held);
    let rest = format!("scale: {{replicas: 1}}, resources: {{instanceMemory: {}Mi}}", mebibytes("memory").expect("an offer") - 110);
    node.apply(&app("rest", &rest));
    node.until_says("why rest", "1 of 1 instances are ready").await;
    let refused = node.apply(&app("sure", "resources: {reserve: 1Gi}")).expect(1);
    assert!(refused.err.contains("an instance may use only 256Mi"), "{refused:?}");
}
