//! A server of the Model Context Protocol in TypeScript serves both official clients. The programs are in tests/parity/mcp.

use std::{path::Path, process::Command};

use cluster_tests::engines;

use crate::guests::{
    databases::port,
    parity::{self, run, shoal},
};

/// Each session has its own total, which arrives first as a notification and then, doubled, as a result.
const REPORT: &str = "add announce 1 2\nadd announce 10 20\n";

#[tokio::test(flavor = "multi_thread")]
async fn sessions_and_notifications_work_with_the_manifest_of_init() {
    if !engines::available(&["javascript"]) {
        return;
    }
    let (project, _turn) = parity::copy_of("tests/parity/mcp");
    shoal(&project, "init --name counter").expect(0);
    let node = parity::node_with_code("realtime").await;
    let applied = run(node.command(&["apply", "--build"]).current_dir(&project));
    if applied.err.contains(" is needed: ") {
        return test_support::skip("needs Node.js 26 and the registry of npm");
    }
    applied.expect(0);
    parity::keep_code(&node, "realtime");

    let call = |program: &Path, words: &str| run(Command::new(program).args(words.split(' ')).current_dir(&project)).expect(0).out;
    let (python, url) = (project.join(".venv/bin/python"), format!("http://localhost:{}/mcp", port(&node.http)));
    assert_eq!(call(Path::new("node"), &format!("tests/client.js {url}")), REPORT);
    if !project.join(".venv/bin/pip").exists() {
        call(Path::new("python3"), "-m venv --clear .venv");
    }
    call(&python, "-m pip install --quiet --disable-pip-version-check --requirement tests/requirements.txt");
    assert_eq!(call(&python, &format!("tests/client.py {url}")), REPORT);
    node.until_says("logs counter", "a session has ended: true").await;
}
