//! Changes of the rules, and restores.

use std::process::Command;

use cluster_tests::{binary, node::Node};
use serde_json::{Value, json};

use super::{
    exchange::{accepted, check_refused, status},
    fixture::{check, cluster_manifest, rule},
    issuer::{Issuer, now},
};

/// A node with the rule `ci`, and an API token of that rule.
async fn node_with_login(issuer: &Issuer) -> (Node, String) {
    let node = Node::start().await;
    node.apply(&cluster_manifest(&rule("ci", &issuer.url, "claims: {repository_id: 74}"))).expect(0);
    let token = accepted(&node, &json!({"idToken": issuer.token(&json!({}))})).await;
    (node, token)
}

#[tokio::test(flavor = "multi_thread")]
async fn no_client_revokes_logins_unannounced() {
    let issuer = Issuer::start().await;
    let (node, token) = node_with_login(&issuer).await;
    for (fields, revokes) in [("claims: {repository_id: 74}, ttl: 2h", false), ("claims: {repository_id: 75}", true)] {
        let file = node.write("cluster.yaml", &cluster_manifest(&rule("ci", &issuer.url, fields)));
        for command in ["plan", "apply"] {
            let output = node.shoal(&[command, "-f", file.to_str().unwrap()]);
            let said = format!("{}{}", output.out, output.err);
            assert_eq!(said.contains("the login rule `ci` revokes its 1 unexpired token"), revokes, "{command}: {said}");
        }
        assert_eq!(status(&node, &token, "/v1/whoami").await, if revokes { 401 } else { 200 });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_ends_logins_and_refuses_earlier_id_tokens() {
    let issuer = Issuer::start().await;
    let (node, token) = node_with_login(&issuer).await;
    let machine = tempfile::tempdir().unwrap();
    let backup = machine.path().join("backup");
    check(node.command(&["snapshot", "save", "--with-keys", "--data-dir", "data"]).arg(&backup), 0, "saved");
    let exchanged = [json!(now() - 5), Value::Null].map(|issued_at| issuer.token(&json!({"iat": issued_at})));
    for id_token in &exchanged {
        accepted(&node, &json!({"idToken": id_token})).await;
    }

    let mut restore = Command::new(binary());
    restore.args(["snapshot", "restore", "backup", "--data-dir", "data"]).current_dir(&machine).env("XDG_CONFIG_HOME", machine.path());
    check(&mut restore, 64, "login rule for");
    check(restore.args(["--credentials", "keep"]), 0, "restored");
    let restored = Node::start_in(machine, &[]).await;
    restored.until_says("audit", "restore").await;
    assert_eq!(status(&restored, &token, "/v1/whoami").await, 401);
    for id_token in &exchanged {
        check_refused(&restored, id_token, "before the cluster was restored").await;
    }
    accepted(&restored, &json!({"idToken": issuer.token(&json!({}))})).await;
}
