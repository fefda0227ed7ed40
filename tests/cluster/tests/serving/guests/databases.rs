//! Ordinary client libraries reach real database servers through `tcp` rules. A test is skipped aloud where its server is not installed.

use std::{
    fs,
    process::{Child, Command, Stdio},
};

use cluster_tests::{
    eventually, free_address,
    node::Node,
    postgres::{PASSWORD, Postgres, find_program},
    raw,
    store::app,
};
use rustix::process::{Pid, Signal, kill_process};

use crate::guests::{parity, rust};

pub struct Server(pub Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = kill_process(Pid::from_child(&self.0), Signal::INT);
        let _ = self.0.wait();
    }
}

/// Also returns its address. None where it is not installed.
pub async fn start_redis() -> Option<(Server, String)> {
    let (mut redis, address) = (Command::new(find_program("redis-server", "redis-server")?), free_address());
    redis.args(["--bind", "127.0.0.1", "--port", port(&address), "--save", ""]).stdout(Stdio::null());
    let server = Server(redis.spawn().expect("redis runs"));
    eventually("redis to listen", || async { tokio::net::TcpStream::connect(&address).await.ok() }).await;
    Some((server, address))
}

pub fn port(address: &str) -> &str {
    address.rsplit(':').next().expect("an address has a port")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sample_in_rust_reaches_postgresql_and_redis_only_with_rules() {
    let (Some(postgres), Some((_redis, redis))) = (Postgres::start().await, start_redis().await) else { return };
    let ((project, _turn), node) = (parity::copy_of("sample-apps/databases"), parity::node_with_code("rust").await);
    let manifest = fs::read_to_string(project.join("app.yaml")).unwrap().replace("postgres@", &format!("postgres:{PASSWORD}@"));
    let manifest = manifest.replace(":6379", &format!(":{}", port(&redis))).replace(":5432", &format!(":{}", port(&postgres.address)));
    let apply = |manifest: &str| {
        fs::write(project.join("app.yaml"), manifest).unwrap();
        rust::build(&mut node.command(&["apply", "--build", "--accept-permissions"]), &project).expect(0);
    };
    let get = async |path| raw::get(&node.http, "databases.localhost", path).await.expect("an answer");

    apply(manifest.split("      egress:").next().unwrap());
    parity::keep_code(&node, "rust");
    assert_eq!([get("/postgres").await.status, get("/redis").await.status], [502, 502]);
    node.until_says("logs databases", "egress: {allow: [\"tcp://").await;
    apply(&manifest);
    for path in ["/postgres", "/redis"] {
        assert_eq!([get(path).await.body, get(path).await.body], ["visit 1\n", "visit 2\n"]);
    }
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
