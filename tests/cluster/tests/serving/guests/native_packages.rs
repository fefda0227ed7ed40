//! Python packages with native code. These tests build missing packages, so only `cargo xtask test --native-packages` runs them.

use std::{fs, future::ready, path::Path, process::Command};

use cluster_tests::{
    eventually,
    node::{CommandOutput, Node},
    postgres::{PASSWORD, Postgres},
    raw,
};
use harness::websocket::Socket;
use serde_json::{Value, json};

use crate::guests::{
    databases::port,
    parity::{self, run, shoal},
    python::{
        PARITY, has_tools,
        listening::{Initialized, check_crowd},
        preloading, the_same_sources_answer_alike,
    },
};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds native packages"]
async fn fastapi_and_cryptography_answer_as_on_cpython() {
    if !has_tools() {
        return;
    }
    let (project, _turn) = parity::copy_of(PARITY);
    let requirements = ["requirements.txt", "native/requirements.txt"].map(|name| fs::read_to_string(project.join(name)).unwrap());
    fs::write(project.join("requirements.txt"), requirements.concat()).unwrap();
    let node = parity::node_with_code("python").await;
    the_same_sources_answer_alike(&node, &project, &["fastapi"]).await;
    preloading::check(&node, &requirements[1]).await;
    parity::keep_code(&node, "python");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds native packages"]
async fn a_component_has_only_the_native_packages_of_its_project_in_the_pinned_versions() {
    if !has_tools() {
        return;
    }
    let (project, _turn) = parity::copy_of(PARITY);
    let node = parity::node_with_code("python").await;
    let versions = fs::read_to_string(project.join("native/versions.txt")).unwrap();
    for (index, pins) in versions.lines().filter(|line| !line.starts_with('#')).enumerate() {
        fs::write(project.join("requirements.txt"), format!("pyjwt\n{}", pins.replace(' ', "\n"))).unwrap();
        shoal(&project, "componentize native/versions.py").expect(0);
        let spec = format!("{{source: {}, suspend: true, retries: 0, resources: {{cpuTime: 2m}}}}", project.join("app.wasm").display());
        node.apply(&format!("{{apiVersion: shoal.dev/v1, kind: Job, metadata: {{name: pins-{index}}}, spec: {spec}}}")).expect(0);
        let ran = node.run(&format!("job run pins-{index} -- {pins}")).expect(0);
        assert!(pins.split(' ').all(|pin| ran.out.contains(&format!("{pin} works"))), "{ran:?}");
        parity::keep_code(&node, "python");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds native packages"]
async fn packages_compiled_from_source_answer_as_on_cpython() {
    if !has_tools() {
        return;
    }
    let Some(postgres) = Postgres::start().await else { return };
    let (project, _turn) = parity::copy_of(PARITY);
    fs::copy(project.join("native/compiled.txt"), project.join("requirements.txt")).unwrap();
    let install = "test -x .venv/bin/pip || python3 -m venv .venv; .venv/bin/pip install --quiet --no-compile -r requirements.txt";
    run(Command::new("sh").args(["-c", install]).current_dir(&project)).expect(0);
    let built = shoal(&project, "componentize native/compiled.py --preload").expect(0);
    assert!(["argon2-cffi-bindings", "psycopg", "psycopg2"].iter().all(|name| built.err.contains(&format!("{name} is substituted"))));

    let node = parity::node_with_code("python").await;
    let program = Compiled { node: &node, postgres: &postgres, project: &project };
    program.answers_alike();
    parity::keep_code(&node, "python");
    program.a_query_ends_with_its_sandbox().await;
    program.deploy("keeps", "yes");
    node.until_says("logs keeps", "the top level keeps a connection to 127.0.0.1").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds native packages"]
async fn fastapi_and_mcp_servers_listen_with_the_manifest_of_init() {
    if !has_tools() {
        return;
    }
    let (clients, _turn) = parity::copy_of("tests/parity/mcp");
    let install = "npm ci --silent && (test -x .venv/bin/pip || python3 -m venv .venv) && .venv/bin/pip install -qr tests/requirements.txt";
    run(Command::new("sh").args(["-c", install]).current_dir(&clients)).expect(0);
    let project = parity::directory_with(&[
        ("requirements.txt", "mcp==2.4.1\nfastapi\nsqlalchemy\nuvicorn[standard]\n"),
        ("mcp_server.py", include_str!("../../../../parity/python/native/mcp_server.py")),
        ("main.py", include_str!("../../../../parity/python/native/concurrent_api.py")),
    ]);
    let node = parity::node_with_code("python").await;
    let server = Initialized::new(&node, project.path(), "mcp_server.py --name counter");
    server.apply(&[("routes: [", "routes: [{host: localhost}, ")]).expect(0);
    parity::keep_code(&node, "python");
    let url = format!("http://localhost:{}/mcp", port(&node.http));
    let report =
        |program: &Path, arguments: &[&str]| run(Command::new(program).args(arguments).arg(&url).current_dir(&clients)).expect(0).out;
    let sessions = "add announce 1 2\nadd announce 10 20\n";
    assert_eq!(report(Path::new("node"), &["tests/client.js"]), sessions);
    let script = include_str!("../../../../parity/python/native/mcp_client.py");
    assert_eq!(report(&clients.join(".venv/bin/python"), &["-c", script]), format!("{sessions}add announce 100 200\n"));
    let below_localhost = raw::get(&node.http, "counter.localhost", "/mcp").await.unwrap();
    assert!(below_localhost.body.contains("jsonrpc"), "the SDK must accept the host: {}", below_localhost.body);

    Initialized::new(&node, project.path(), "--name api --stateless").apply(&[("sandboxes: 2", "sandboxes: 1")]).expect(0);
    check_crowd(&node, "api").await;
    Socket::open(&node.http, "api.localhost", "/process").unwrap().wait_for("preloaded: True").unwrap();
}

/// tests/parity/python/native/compiled.py.
struct Compiled<'a> {
    node: &'a Node,
    postgres: &'a Postgres,
    project: &'a Path,
}

impl Compiled<'_> {
    fn answers_alike(&self) {
        for database in ["native", "sandbox"] {
            self.postgres.sql(&format!("CREATE DATABASE {database} OWNER shoal"));
        }
        let mut spec = self.spec("");
        (spec["suspend"], spec["retries"]) = (json!(true), json!(0));
        self.apply(&json!({"apiVersion": "shoal.dev/v1", "kind": "Job", "metadata": {"name": "probes"}, "spec": spec}));
        assert_eq!(self.in_sandbox(&[]), self.natively(&[]));
        assert_eq!(self.in_sandbox(&["verify", &self.natively(&["hash"])[0]]), ["verified True"]);
        assert_eq!(self.natively(&["verify", &self.in_sandbox(&["hash"])[0]]), ["verified True"]);
        assert_eq!(self.in_sandbox(&["denied"]).len(), 4);
    }

    async fn a_query_ends_with_its_sandbox(&self) {
        self.deploy("slow", "");
        eventually("an answer", || async { raw::get(&self.node.http, "slow.test", "/").await.ok().filter(|answer| answer.body == "done") })
            .await;
        let sleeping = || self.postgres.sql("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'");
        let address = self.node.http.clone();
        let request = tokio::spawn(async move { raw::get(&address, "slow.test", "/?3600").await.unwrap().status });
        eventually("the query to start", || ready((sleeping() == "1").then_some(()))).await;
        self.a_huge_image_ends_at_the_memory_limit().await;
        assert_eq!(request.await.unwrap(), 504, "the other request must run until its own timeout");
        eventually("the server to end the query", || ready((sleeping() == "0").then_some(()))).await;
    }

    async fn a_huge_image_ends_at_the_memory_limit(&self) {
        // Pillow's own limit allows 13000 by 13000 pixels, which take 645 MiB.
        for (side, status) in [(13_000, 500), (100, 200)] {
            assert_eq!(raw::get(&self.node.http, "slow.test", &format!("/image?{side}")).await.unwrap().status, status);
        }
        self.node.until_says("logs slow", "memory limit reached").await;
    }

    fn deploy(&self, name: &str, keeps_connection: &str) {
        let mut web = self.spec(keeps_connection);
        web["resources"]["timeout"] = json!("20s");
        web["resources"]["instanceMemory"] = json!("1Gi");
        web["routes"] = json!([{"host": format!("{name}.test")}]);
        self.apply(&json!({"apiVersion": "shoal.dev/v1", "kind": "App", "metadata": {"name": name}, "spec": {"components": {"web": web}}}));
    }

    fn apply(&self, object: &Value) {
        let manifest = self.project.join("compiled.yaml");
        fs::write(&manifest, object.to_string()).unwrap();
        run(self.node.command(&["apply", "--accept-permissions", "--no-gate", "--timeout=20m", "-f"]).arg(manifest)).expect(0);
    }

    fn spec(&self, keeps_connection: &str) -> Value {
        let port = port(&self.postgres.address);
        let mut spec = json!({
            "source": "./app.wasm",
            "resources": {"memory": "512Mi", "cpuTime": "2m"},
            "env": {"KEEPS_CONNECTION": keeps_connection},
            "egress": {"allow": [format!("tcp://localhost:{port}"), format!("tcp://127.0.0.1:{port}"), "tcp://127.0.0.1:1"]},
        });
        for (name, value) in self.settings("sandbox") {
            spec["env"][name] = json!(value);
        }
        spec
    }

    fn settings<'a>(&'a self, database: &'a str) -> [(&'static str, &'a str); 6] {
        [
            ("PGHOST", "127.0.0.1"),
            ("PGPORT", port(&self.postgres.address)),
            ("PGUSER", "shoal"),
            ("PGPASSWORD", PASSWORD),
            ("PGDATABASE", database),
            ("AUTHORITY", &self.postgres.certificate),
        ]
    }

    fn natively(&self, arguments: &[&str]) -> Vec<String> {
        let mut python = Command::new(self.project.join(".venv/bin/python"));
        results(run(python.args(["-m", "native.compiled"]).args(arguments).envs(self.settings("native")).current_dir(self.project)))
    }

    fn in_sandbox(&self, arguments: &[&str]) -> Vec<String> {
        results(run(self.node.command(&["job", "run", "probes", "--"]).args(arguments)))
    }
}

fn results(output: CommandOutput) -> Vec<String> {
    let found: Vec<String> = output.expect(0).out.lines().filter_map(|line| Some(line.split_once("=> ")?.1.to_owned())).collect();
    assert!(!found.is_empty(), "the program has printed no result");
    found
}
