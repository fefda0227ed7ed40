//! The sandboxes of a preloaded Python program share one run of the top level, and no random numbers.

use std::{
    collections::BTreeSet,
    io::{BufRead as _, BufReader, Write as _},
    net::TcpListener,
    process::Command,
    thread,
};

use cluster_tests::{eventually, node::Node, raw};
use serde_json::{Value, json};

use crate::guests::parity::{self, run, shoal};

const TOKENS: [&str; 2] = ["first-token-5e1f09", "second-token-b7c2d4"];

struct Project<'a> {
    node: &'a Node,
    directory: tempfile::TempDir,
    peer_port: u16,
}

pub async fn check(node: &Node, requirements: &str) {
    let program = include_str!("../../../../../parity/python/preloaded.py");
    let directory =
        parity::directory_with(&[("app.py", program), ("requirements.txt", requirements), ("data/note", "note"), ("data/empty", "")]);
    shoal(directory.path(), "componentize app.py --preload").expect(0);
    let project = Project { node, directory, peer_port: start_peer() };
    project.set_token(TOKENS[0]);
    project.deploy("nothing");
    the_top_level_runs_once_for_each_value_of_a_secret(&project).await;
    no_secret_is_in_the_artifact_or_the_code_store(&project);
    a_program_that_cannot_be_copied_starts_without_an_image(&project).await;
}

async fn the_top_level_runs_once_for_each_value_of_a_secret(project: &Project<'_>) {
    let state = json!({
        "events": ["before", "child", "lifespan"], "forked": true, "clock": true, "seeded": true, "files": ["note", "note"], "peer": "ok",
    });
    for (index, token) in TOKENS.into_iter().enumerate() {
        project.set_token(token);
        eventually("the current token", || async { (project.report("nothing").await["token"] == token).then_some(()) }).await;
        let reports = project.reports("nothing").await;
        for report in &reports {
            assert_eq!((&report["state"], &report["topLevel"]), (&state, &reports[0]["topLevel"]));
        }
        let log = eventually("the output of all requests", || async {
            Some(project.node.run("logs keeps-nothing").out).filter(|log| log.matches("a request prints").count() >= 4 * (index + 1))
        })
        .await;
        assert_eq!(["the top level prints", "in the buffer"].map(|text| log.matches(text).count()), [index + 1; 2], "{log}");
    }
}

fn no_secret_is_in_the_artifact_or_the_code_store(project: &Project<'_>) {
    let places = [project.directory.path().join("app.wasm"), project.node.data().join("code")];
    for place in places {
        // The first search shows that strings in Python's memory can be found there.
        run(Command::new("grep").args(["-rqF", "close it, or connect on first use"]).arg(&place)).expect(0);
        run(Command::new("grep").args(["-rlF", "-e", TOKENS[0], "-e", TOKENS[1]]).arg(&place)).expect(1);
    }
}

async fn a_program_that_cannot_be_copied_starts_without_an_image(project: &Project<'_>) {
    let peer = format!("127.0.0.1:{}", project.peer_port);
    for (kept, reason, fix) in [
        ("socket", format!("a connection to {peer}"), "close it, or connect on first use"),
        ("response", format!("a response of http://{peer} open"), "read it to the end"),
        ("sqlite", "a SQLite file open".to_owned(), "close the connection"),
        ("pool", "a pool of secure random bytes".to_owned(), "generate them on first use"),
        ("nonces", "a pool of secure random bytes".to_owned(), "generate them on first use"),
    ] {
        project.deploy(kept);
        let reports = project.reports(kept).await;
        assert_ne!(reports[1]["topLevel"], reports[2]["topLevel"]);
        assert!(reports.iter().all(|report| report["state"]["forked"] == false), "{reports:?}");
        for command in ["logs", "why"] {
            let shown = project.node.until_says(&format!("{command} keeps-{kept}"), &format!("the top level keeps {reason}")).await;
            assert!(shown.out.contains(fix), "{shown:?}");
        }
        project.node.run(&format!("delete app keeps-{kept} --yes")).expect(0);
    }
}

impl Project<'_> {
    fn set_token(&self, token: &str) {
        let secret =
            json!({"apiVersion": "shoal.dev/v1", "kind": "Secret", "metadata": {"name": "api"}, "spec": {"data": {"token": token}}});
        self.node.apply(&secret.to_string()).expect(0);
    }

    /// Each request gets a new sandbox. The top level leaves the resource `kept` open.
    fn deploy(&self, kept: &str) {
        let port = self.peer_port;
        let web = json!({
            "source": "./app.wasm",
            "reuse": {"mode": "serial", "maxRequests": 1},
            "scale": {"replicas": 1},
            "resources": {"memory": "128Mi", "cpuTime": "1m", "timeout": "3m", "queue": {"wait": "3m"}},
            "files": [{"from": "./data", "to": "/data"}],
            "env": {"KEEP": kept, "PORT": port.to_string()},
            "secrets": {"TOKEN": {"secret": "api", "key": "token"}},
            "egress": {"allow": [format!("http://127.0.0.1:{port}"), format!("tcp://127.0.0.1:{port}")]},
            "routes": [{"host": format!("{kept}.test")}],
        });
        let name = format!("keeps-{kept}");
        let app = json!({"apiVersion": "shoal.dev/v1", "kind": "App", "metadata": {"name": name}, "spec": {"components": {"web": web}}});
        let manifest = self.directory.path().join("app.yaml");
        std::fs::write(&manifest, app.to_string()).unwrap();
        run(self.node.command(&["apply", "--accept-permissions", "--no-gate", "-f"]).arg(manifest)).expect(0);
    }

    async fn report(&self, kept: &str) -> Value {
        let answer = raw::get(&self.node.http, &format!("{kept}.test"), "/").await.unwrap();
        serde_json::from_str(&answer.body).unwrap_or_else(|_| panic!("{} {:?}", answer.body, self.node.run(&format!("logs keeps-{kept}"))))
    }

    /// The reports of three sandboxes. Checks that no generator repeats a value.
    async fn reports(&self, kept: &str) -> [Value; 3] {
        let reports = [self.report(kept).await, self.report(kept).await, self.report(kept).await];
        for generator in reports[0]["drawn"].as_object().unwrap().keys() {
            let values: BTreeSet<String> = reports.iter().map(|report| report["drawn"][generator].to_string()).collect();
            assert_eq!(values.len(), reports.len(), "{generator} repeats: {values:?}");
        }
        reports
    }
}

/// Returns the port of an HTTP server whose response to `/unfinished` never ends.
fn start_peer() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            thread::spawn(move || {
                for line in BufReader::new(&stream).lines().map_while(Result::ok).filter(|line| line.starts_with("GET ")) {
                    let length = if line.contains("/unfinished") { 3 } else { 2 };
                    let _ = write!(&stream, "HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\nok");
                }
            });
        }
    });
    port
}
