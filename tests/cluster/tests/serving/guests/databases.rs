//! Ordinary client libraries reach real database servers through `tcp` rules. A test is skipped aloud where its server is not installed.

use std::process::{Child, Command, Stdio};

use cluster_tests::{
    eventually, free_address,
    node::Node,
    postgres::{PASSWORD, Postgres, find_program},
    raw,
    store::app,
};
use rustix::process::{Pid, Signal, kill_process};

pub struct Server(pub Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = kill_process(Pid::from_child(&self.0), Signal::INT);
        let _ = self.0.wait();
    }
}

/// Without a rule the guest is denied and the log has the line; with it, the database counts two visits.
async fn check_visits(path: &str, variable: &str, url: &str, address: &str) {
    let node = Node::start().await;
    let fields = format!("reuse: {{mode: serial}}, env: {{{variable}: \"{url}\"}}");
    let get = async || raw::get(&node.http, "databases.localhost", path).await.expect("an answer");
    node.apply(&app("databases", &fields)).expect(0);
    assert_eq!(get().await.status, 502);
    eventually("the line that allows it", || async {
        node.shoal(&["logs", "databases"]).out.contains("egress: {allow: [\"tcp://").then_some(())
    })
    .await;
    node.apply_with_permissions(&app("databases", &format!("{fields}, egress: {{allow: [\"tcp://{address}\"]}}"))).expect(0);
    let first = eventually("the database to answer", || async { Some(get().await).filter(|answer| answer.status == 200) }).await;
    assert_eq!([first.body, get().await.body], ["visit 1\n", "visit 2\n"]);
}

pub fn port(address: &str) -> &str {
    address.rsplit(':').next().expect("an address has a port")
}

#[tokio::test(flavor = "multi_thread")]
async fn sqlx_reaches_postgresql() {
    let Some(postgres) = Postgres::start().await else { return };
    let address = &postgres.address;
    check_visits("/postgres", "DATABASE_URL", &format!("postgres://postgres:{PASSWORD}@{address}/postgres?sslmode=disable"), address).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn redis_rs_reaches_redis() {
    let Some(program) = find_program("redis-server", "redis-server") else { return };
    let address = free_address();
    let mut redis = Command::new(program);
    let _server = Server(
        redis.args(["--bind", "127.0.0.1", "--port", port(&address), "--save", ""]).stdout(Stdio::null()).spawn().expect("redis runs"),
    );
    check_visits("/redis", "REDIS_URL", &format!("redis://{address}"), &address).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_tcp_rule_reaches_the_control_plane() {
    let node = Node::start().await;
    let api = node.api.trim_start_matches("http://");
    node.apply(&app("sockets", &format!("egress: {{allow: [\"tcp://{api}\"]}}"))).expect(0);
    for version in ["/", "/p3-"] {
        let outcome = raw::get(&node.http, "sockets.localhost", &format!("{version}ping/{api}")).await.expect("an answer").body;
        assert!(outcome.starts_with("error") && outcome.contains("Denied"), "{outcome}");
    }
}
