//! A flood of exchanges writes only the accepted logins, shares its requests to the issuer, and locks no operator out.

use std::sync::atomic::Ordering::SeqCst;

use cluster_tests::node::Node;
use futures_util::{StreamExt as _, stream};
use serde_json::json;

use super::{
    exchange::{accepted, exchange, status},
    fixture::{cluster_manifest, rule},
    issuer::Issuer,
};

const LOGINS_PER_SUBJECT: usize = 500;

/// Sends `tokens` over 50 connections at a time, and returns the number of accepted tokens.
async fn flood(node: &Node, tokens: Vec<String>) -> usize {
    let answers = stream::iter(tokens).map(|token| async move { exchange(node, &json!({"idToken": token})).await });
    let answers: Vec<_> = answers.buffer_unordered(50).collect().await;
    for answer in &answers {
        assert!(matches!(answer.status, 200 | 401) || answer.body.contains("unexpired logins of one subject"), "{answer:?}");
    }
    answers.iter().filter(|answer| answer.status == 200).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flood_is_bounded_and_locks_no_operator_out() {
    let (issuer, stranger, node) = (Issuer::start().await, Issuer::start().await, Node::start().await);
    let admins = rule("ops", &issuer.url, "claims: {sub: ana}").replace("deployer, namespace: team", "admin");
    node.apply(&cluster_manifest(&format!("{admins}, {}", rule("ci", &issuer.url, "claims: {repository_id: 74}")))).expect(0);
    let log_in = async || accepted(&node, &json!({"idToken": issuer.token(&json!({"sub": "ana"}))})).await;
    let earlier = log_in().await;

    let operate = async {
        assert_eq!(status(&node, &earlier, "/v1/whoami").await, 200);
        assert_eq!(status(&node, &log_in().await, "/v1/tokens").await, 200);
    };
    let (garbage, forged, valid, ()) = tokio::join!(
        flood(&node, (0..200).map(|length| "x.".repeat(length)).collect()),
        flood(&node, (0..100).map(|_| stranger.token(&json!({"iss": issuer.url}))).collect()),
        flood(&node, (0..LOGINS_PER_SUBJECT + 100).map(|_| issuer.token(&json!({}))).collect()),
        operate,
    );
    assert_eq!((garbage, forged, valid), (0, 0, LOGINS_PER_SUBJECT));
    assert!(issuer.key_fetches.load(SeqCst) <= 20, "{:?}", issuer.key_fetches);
    log_in().await;
    // Every write has an audit entry.
    let audit = node.run("audit").expect(0).out;
    assert_eq!(audit.lines().filter(|line| line.contains(" token/")).count(), LOGINS_PER_SUBJECT + 3, "{audit}");
}
