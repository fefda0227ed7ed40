//! The guides to PgBouncer and to S3 uploads, with the programs in tests/parity/services, and the connection limits that `plan` shows.

use std::{
    fs,
    process::{Command, Stdio},
};

use cluster_tests::{
    engines, eventually, free_address, guest,
    node::Node,
    postgres::{PASSWORD, Postgres, find_program},
    raw, s3,
};
use futures_util::future::join_all;
use http_body_util::Full;
use serde_json::Value;

use crate::guests::{
    databases::{Server, port},
    parity::{self, run, shoal},
    python,
};

const POOLING_GUIDE: &str = include_str!("../../../../../docs/operate/connection-pooling.md");
const UPLOAD_GUIDE: &str = include_str!("../../../../../docs/operate/uploads.md");

/// Above the default limit for a request body.
const UPLOAD_BYTES: usize = 12 << 20;

#[tokio::test(flavor = "multi_thread")]
async fn plan_shows_the_connection_limit() {
    let node = Node::start().await;
    let plan = |kind: &str, spec: String| {
        let manifest = format!("{{apiVersion: shoal.dev/v1, kind: {kind}, metadata: {{name: shop}}, spec: {spec}}}");
        run(node.command(&["plan", "-f"]).arg(node.write("plan.yaml", &manifest)))
    };
    let plan_app = |fields: &str| plan("App", format!("{{components: {{web: {{source: {}, {fields}}}}}}}", guest("hello").display()));
    let egress = "egress: {allow: ['tcp://db.example:5432']}";
    for (fields, expected) in [
        ("scale: {max: 4}, reuse: {mode: serial, sandboxes: 2}", code_block(POOLING_GUIDE, "text").trim()),
        ("reuse: {mode: serial, sandboxes: 2}", " 6400 TCP connections, or 200 × "),
        ("scale: {replicas: 3}, reuse: {mode: serial, sandboxes: 20}", " 768 TCP connections, or 60 × "),
        ("scale: {replicas: 3}", " 768 TCP connections; "),
        ("scale: {replicas: 3}, reuse: {mode: serial}", " 768 TCP connections; "),
        ("scale: {perNode: true}, reuse: {mode: serial, sandboxes: 1}", " 32 TCP connections per node, or 1 × "),
    ] {
        let output = plan_app(&format!("{egress}, {fields}"));
        assert!(output.out.contains(expected), "{fields}: {output:?}");
    }
    let job = plan("Job", format!("{{source: {}, {egress}, completions: 9, parallelism: 3}}", guest("task").display()));
    assert!(job.out.contains(" 96 TCP connections per run, or 3 × its pool size\n"), "{job:?}");
    let http_only = plan_app("egress: {allow: ['https://api.example']}");
    assert!(http_only.out.contains("would be created") && !http_only.out.contains("TCP connections"), "{http_only:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn javascript_uses_pgbouncer_and_s3() {
    if engines::available(&["javascript"]) && find_program("npm", "npm").is_some() {
        check_guides("javascript", "ts", "componentize server.ts --run check --preload").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn python_uses_pgbouncer_and_s3() {
    if python::has_tools() {
        check_guides("python", "py", "componentize server:app --preload").await;
    }
}

async fn check_guides(language: &str, extension: &str, build: &str) {
    let Some(postgres) = Postgres::start().await else { return };
    let Some((_pgbouncer, pooler)) = start_pgbouncer(&postgres).await else { return };
    let Some(bucket) = s3::start().await else { return };
    let (project, _turn) = parity::copy_of(&format!("tests/parity/services/{language}"));
    for (guide, module) in [(POOLING_GUIDE, "database"), (UPLOAD_GUIDE, "uploads")] {
        assert_eq!(code_block(guide, extension), fs::read_to_string(project.join(format!("{module}.{extension}"))).unwrap());
    }
    shoal(&project, build).expect(0);
    let node = parity::node_with_code(language).await;
    let endpoint = bucket.endpoint();
    let variables =
        [("pooler", pooler.as_str()), ("endpoint", &endpoint), ("bucket", s3::BUCKET), ("key", s3::ACCESS_KEY), ("secret", s3::SECRET_KEY)];
    let variables = variables.map(|(name, value)| format!("--var={name}={value}"));
    run(node.command(&["apply", "-f"]).arg(project.join("app.yaml")).args(variables)).expect(0);
    parity::keep_code(&node, language);
    check_upload(&node, &bucket).await;
    check_transactions(&node, &postgres).await;
}

/// Uses the configuration of the guide with one server connection, which all sandboxes must share.
async fn start_pgbouncer(postgres: &Postgres) -> Option<(Server, String)> {
    let mut command = Command::new(find_program("pgbouncer", "pgbouncer")?);
    let address = free_address();
    let config = code_block(POOLING_GUIDE, "ini")
        .replace("10.0.4.7", "127.0.0.1")
        .replace("port = 6432", &format!("port = {}", port(&address)))
        .replace("port=5432 dbname=shop", &format!("port={} dbname=postgres", port(&postgres.address)))
        .replace("default_pool_size = 20", "default_pool_size = 1")
        .replace("/etc/pgbouncer/", "");
    fs::write(postgres.directory().join("pgbouncer.ini"), config + "unix_socket_dir =\n").unwrap();
    fs::write(postgres.directory().join("userlist.txt"), format!("\"shoal\" \"{PASSWORD}\"\n")).unwrap();
    command.args(rustix::process::geteuid().is_root().then_some("--user=nobody")).arg("pgbouncer.ini");
    let server = Server(command.current_dir(postgres.directory()).stderr(Stdio::null()).spawn().unwrap());
    eventually("PgBouncer to listen", || async { tokio::net::TcpStream::connect(&address).await.ok() }).await;
    Some((server, address))
}

async fn check_transactions(node: &Node, postgres: &Postgres) {
    postgres.sql("CREATE TABLE orders (item text, backend int DEFAULT pg_backend_pid()); CREATE TABLE stock (item text, count int CHECK (count >= 0))");
    postgres.sql("INSERT INTO stock VALUES ('tea', 30); GRANT ALL ON orders, stock TO shoal");
    let responses = join_all((0..40).map(|_| get(node, "/order?tea"))).await;
    let count = |text: &str| responses.iter().filter(|response| response.contains(text)).count();
    assert_eq!([count("ordered"), count("stock_count_check")], [30, 10], "{responses:?}");
    assert_eq!(postgres.sql("SELECT count(*), count(DISTINCT backend) FROM orders"), "30|1");
    assert_eq!(get(node, "/stock?tea").await, "0");
}

async fn check_upload(node: &Node, bucket: &s3::SeaweedFs) {
    let upload: Value = serde_json::from_str(&get(node, &format!("/upload?{UPLOAD_BYTES}")).await).unwrap();
    let key = upload["key"].as_str().unwrap();
    let target = upload["url"].as_str().unwrap().strip_prefix(&bucket.endpoint()).unwrap();
    for (bytes, status) in [(1, 403), (UPLOAD_BYTES, 200)] {
        let request = http::Request::put(target).header("host", &bucket.address).body(Full::from(vec![b'x'; bytes])).unwrap();
        let response = raw::send(&bucket.address, request).await.unwrap();
        assert_eq!(response.status, status, "{response:?}");
    }
    assert_eq!(get(node, &format!("/size?{key}")).await, UPLOAD_BYTES.to_string());
    let url = get(node, &format!("/download?{key}")).await;
    let download = raw::get(&bucket.address, &bucket.address, url.strip_prefix(&bucket.endpoint()).unwrap()).await.unwrap();
    assert!(download.body == "x".repeat(UPLOAD_BYTES), "status {}", download.status);
}

async fn get(node: &Node, path: &str) -> String {
    let response = raw::get(&node.http, "localhost", path).await.unwrap();
    assert_eq!(response.status, 200, "{response:?}\n{}", node.run("logs services").out);
    response.body
}

fn code_block<'a>(page: &'a str, language: &str) -> &'a str {
    page.split("```").find_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).expect("the page has such a block")
}
