//! A flood of exchanges writes only the accepted logins, shares its requests to the issuer, and locks no operator out.

use std::{
    convert::Infallible,
    sync::{Arc, atomic::Ordering::SeqCst},
};

use bytes::Bytes;
use cluster_tests::{DEADLINE, node::Node, raw};
use futures_util::{StreamExt as _, future::select_all, stream};
use http_body_util::StreamBody;
use hyper::{body::Frame, client::conn::http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;
use transport::{AuthorityPin, Protocol, SystemClock};

use super::{
    exchange::{accepted, exchange, status},
    fixture::{Remote, cluster_manifest, rule},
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

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_holds_only_a_few_logins() {
    let remote = Remote::start("").await;
    let authority = remote.ca_digest.parse().unwrap();
    let pin = AuthorityPin { authority, clock: Arc::new(SystemClock), protocol: Protocol::Http2, connect_max: DEADLINE };
    let dialed = transport::dial_pinned(remote.url.trim_start_matches("https://"), &pin).await.unwrap();
    let (mut sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(dialed.stream)).await.unwrap();
    tokio::spawn(connection);
    let endless = (0..5).map(|_| {
        let request = http::Request::post(format!("{}/v1/login", remote.url)).header("content-type", "application/json");
        Box::pin(sender.send_request(request.body(StreamBody::new(stream::pending::<Result<Frame<Bytes>, Infallible>>())).unwrap()))
    });
    let (first, _, _others) = select_all(endless).await;
    let answer = raw::read(first.unwrap()).await.unwrap();
    assert!(answer.status == 503 && answer.body.contains("too many concurrent requests"), "{answer:?}");
}
