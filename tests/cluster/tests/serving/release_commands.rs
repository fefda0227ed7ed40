//! The commands that wait for a release and steer it: their exit codes, their output, and who answers afterwards.

use std::{fs, process::Stdio, time::Duration};

use cluster_tests::{
    binary, eventually, guest,
    load::Load,
    node::{CommandOutput, Node},
    raw,
};
use serde_json::Value;

const HOST: &str = "shop.localhost";

/// `color` makes a new revision of the same guest.
fn shop(source: &str, color: &str, rollout: &str) -> String {
    let web = format!("{{source: \"{}\", env: {{COLOR: {color}}}, routes: [{{host: {HOST}}}]}}", guest(source).display());
    format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: shop}}\nspec:\n  rollout: {{{rollout}}}\n  components:\n    web: {web}\n"
    )
}

async fn node_with_shop() -> Node {
    let node = Node::start().await;
    node.apply(&shop("hello", "blue", "")).expect(0);
    node
}

fn run(node: &Node, words: &str) -> CommandOutput {
    node.shoal(&words.split(' ').collect::<Vec<_>>())
}

/// Checks the exit code, the start of the last line of stdout, and texts in stderr.
#[track_caller]
fn check(output: CommandOutput, code: i32, last_line: &str, hints: &[&str]) -> CommandOutput {
    let output = output.expect(code);
    assert!(output.out.lines().last().unwrap_or_default().starts_with(last_line), "no `{last_line}`: {output:#?}");
    hints.iter().for_each(|hint| assert!(output.err.contains(hint), "no `{hint}`: {output:#?}"));
    output
}

#[track_caller]
fn check_shown(node: &Node, words: &str, expected: &str) {
    let shown = run(node, words).out;
    assert!(shown.split_whitespace().collect::<Vec<_>>().join(" ").contains(expected), "no `{expected}`:\n{shown}");
}

fn status(node: &Node) -> Value {
    serde_json::from_str::<Value>(&run(node, "get app shop -o json").out).unwrap_or_default()["status"].clone()
}

async fn answer(node: &Node, path: &str) -> u16 {
    raw::get(&node.http, HOST, path).await.expect("the gateway answers").status
}

#[tokio::test(flavor = "multi_thread")]
async fn broken_release_ends_with_3_and_its_log_and_no_gate_lets_it_through() {
    let node = node_with_shop().await;
    let load = Load::paced(&node.http, HOST, 2, Duration::from_millis(5));
    load.answered(200).await;
    let hints =
        ["shop r2 is being tested on single requests", "shop r2: web failed GET /", "asked to crash", "next: shoal logs shop --request "];
    let applied = check(node.apply(&shop("crash", "blue", "")), 3, "shop r2 was rolled back: web failed ", &hints);
    assert!(applied.out.ends_with("; r1 serves\n") && !applied.err.contains("no line of that request"), "{applied:#?}");
    assert_eq!(load.finish().await.failed(), 0);
    for words in ["rollout status app/shop", "wait app/shop", "wait app/shop --for stable"] {
        check(run(&node, words), 3, "shop r2 was rolled back", &["asked to crash"]);
    }
    check_shown(&node, "rollout history app/shop", "r2 rolled back");
    check_shown(&node, "describe app shop", "Failure: web failed GET /");

    let forced = check(run(&node, "apply -f app.yaml --no-gate"), 0, "shop r2 is done", &["next: shoal logs -f shop"]);
    assert!(!forced.err.contains("watched"), "{forced:#?}");
    assert!(answer(&node, "/").await >= 500);
}

#[tokio::test(flavor = "multi_thread")]
async fn blue_green_is_previewed_paused_and_aborted() {
    let node = node_with_shop().await;
    node.write("app.yaml", &shop("crash", "green", "strategy: blueGreen"));
    check_shown(&node, "plan -f app.yaml", "release: preview until promoted, trial, switch, watch for 1m");
    let waiting = check(run(&node, "apply -f app.yaml"), 0, "shop r2 waits at 0%: http://", &["next: shoal rollout promote app/shop"]);
    let query = waiting.out.trim_end().rsplit_once('?').expect("a preview address").1;
    assert!(answer(&node, &format!("/?{query}")).await >= 500);
    assert_eq!(answer(&node, "/").await, 200);
    check_shown(&node, "get apps", "shop preview 1/1 r2 (r1 serves)");
    check_shown(&node, "describe app shop", query);
    check(run(&node, "wait app/shop --for stable --timeout 300ms"), 4, "shop r2 is not done", &["next: shoal rollout promote"]);

    check(run(&node, "rollout resume app/shop"), 0, "shop r2 is not paused", &[]);
    check(run(&node, "rollout pause app/shop"), 0, "shop r2 is paused", &["next: shoal rollout resume app/shop"]);
    check(run(&node, "rollout pause app/shop"), 0, "shop r2 is paused already", &[]);
    check(run(&node, "rollout status app/shop"), 0, "shop r2 is paused at 0%: http://", &[]);
    check(run(&node, "rollout resume app/shop"), 0, "shop r2 is resumed", &["next: shoal rollout promote app/shop"]);

    let aborted = check(run(&node, "rollout abort app/shop"), 0, "shop r2 was rolled back: ", &[]);
    assert!(aborted.out.ends_with("aborted the release; r1 serves\n"), "{aborted:#?}");
    assert_eq!(answer(&node, &format!("/?{query}")).await, 200);
    check(run(&node, "rollout abort app/shop"), 0, "shop r2 was rolled back", &["rolled back already"]);
    check(run(&node, "rollout status app/shop"), 3, "shop r2 was rolled back", &[]);
    check(run(&node, "rollout promote app/shop --full"), 0, "shop r2 is done", &[]);
    assert!(answer(&node, "/").await >= 500);
}

#[tokio::test(flavor = "multi_thread")]
async fn promote_takes_a_canary_from_stage_to_stage() {
    let node = node_with_shop().await;
    let canary = shop("hello", "green", "watch: 1h, steps: [{weight: 5, hold: 200ms}, {weight: 10}, {weight: 50, hold: 1h}]");
    check(node.apply(&canary), 0, "shop r2 waits at 10%", &["shop r2 gets 5% of the requests for 200ms", "step 2 of 3"]);
    check_shown(&node, "get apps", "shop canary");
    check(run(&node, "rollout promote app/shop"), 0, "shop r2 is at 50% for 1h", &["next: shoal rollout status app/shop"]);
    check(run(&node, "scale shop/web=2"), 0, "shop/web has instances ready: 2/2 of r2", &[]);
    check(run(&node, "rollout promote app/shop"), 0, "shop r2 is done", &["shop r2 is watched for 1h"]);
    check(run(&node, "rollout promote app/shop"), 0, "shop r2 is stable: unproven (0 requests)", &[]);
}

#[tokio::test(flavor = "multi_thread")]
async fn steering_without_a_release_changes_nothing() {
    let node = node_with_shop().await;
    for verb in ["promote", "pause", "resume", "abort"] {
        check(run(&node, &format!("rollout {verb} app/shop")), 1, "", &["E0437", "no release under way, and r1 serves"]);
        check(run(&node, &format!("rollout {verb} app/none")), 6, "", &["E0402"]);
    }
    check(run(&node, "rollout promote app/shop --full"), 0, "shop r1 is done", &["has no stage to skip"]);
    check(run(&node, "wait app/shop --for stable"), 0, "shop r1 is done", &[]);
    assert_eq!(answer(&node, "/").await, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_ends_by_a_deploy_by_time_or_by_a_rollback() {
    let node = node_with_shop().await;
    let hints = ["shop r2 is watched for 1m, with r1 as the standby: unproven (0 requests)", "next: shoal wait app/shop --for stable"];
    let watched = check(node.apply(&shop("hello", "green", "")), 0, "shop r2 is done: 1 instance ready", &hints);
    assert!(!watched.err.contains("r1 stopped"), "{watched:#?}");
    check_shown(&node, "get apps", "shop ready 1/1 r2 http://");
    check_shown(&node, "rollout history app/shop", "r1 standby");

    node.write("app.yaml", &shop("hello", "red", "watch: 1s"));
    check(run(&node, "plan -f app.yaml"), 2, "0 to create, 1 to change", &["shop r2 is still watched"]);
    check(run(&node, "apply -f app.yaml"), 0, "shop r3 is done", &["shop r2 is no longer watched, because r3 was deployed"]);
    check(run(&node, "wait app/shop --for stable"), 0, "shop r3 is stable: unproven (0 requests)", &[]);

    check(node.apply(&shop("crash", "red", "")), 0, "shop r4 is done", &["unproven"]);
    let load = Load::paced(&node.http, HOST, 1, Duration::from_millis(5));
    check(run(&node, "wait app/shop --for stable"), 3, "shop r4 was rolled back", &["asked to crash"]);
    assert_eq!(load.finish().await.failed(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_shows_errors_at_once_and_keeps_no_standby() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("app.yaml"), shop("hello", "blue", "")).unwrap();
    let mut dev = std::process::Command::new(binary());
    dev.args(["dev", "--api", "127.0.0.1:0", "--http", "127.0.0.1:0", "--data-dir"]).arg(directory.path().join("data"));
    dev.arg("--ready-file").arg(directory.path().join("ready.json")).current_dir(directory.path()).stdin(Stdio::null());
    let node = Node::spawn(directory, dev).await;
    let until_applied =
        async |times| eventually("dev has applied", || async { (node.log().matches("applied in").count() >= times).then_some(()) }).await;
    until_applied(1).await;
    assert_eq!(answer(&node, "/").await, 200);

    node.write("app.yaml", &shop("crash", "blue", "steps: [{weight: 10}]"));
    until_applied(2).await;
    for _ in 0..5 {
        assert!(answer(&node, "/").await >= 500);
    }
    let status = status(&node);
    assert_eq!((&status["serving"], &status["release"]), (&Value::from(2), &Value::Null), "{status}");
    assert_eq!(node.stop().await, 0);
}
