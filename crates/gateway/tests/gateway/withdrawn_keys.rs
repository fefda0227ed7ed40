//! A withdrawn key ends the requests that it has admitted, and no others. In virtual time.

use std::sync::Arc;

use gateway::{Credentials, Policy, RouteRule, TableBuilder};
use model::id::Digest;
use serde_json::json;

use crate::{
    memory::{MemoryBench, patient},
    policies::{policy, request, with_keys},
    support::{one_endpoint, rule, table, wait_until},
    tokens::{bearer, fetched_keys, vectors, with_issuer},
};

fn partners(names: &[&str]) -> Option<Arc<Policy>> {
    let keys = names.iter().map(|name| (Digest::of(format!("{name}-key").as_bytes()).0, (*name).to_owned()));
    policy(json!({"auth": {"apiKeys": {"secret": "partners"}}}), Credentials::ApiKeys(keys.collect()))
}

/// A long poll, an upload and a stream are under way when `change` happens.
async fn check(guard: Option<Arc<Policy>>, credentials: &str, change: impl FnOnce(&MemoryBench), goes_on: bool) {
    let edge = MemoryBench::with(patient(|rule| rule.policy = guard));
    let [mut poll, mut upload, mut stream] = [(); 3].map(|()| edge.connect());
    poll.send(request(&format!("GET /wait\n{credentials}"))).await;
    upload.send(request(&format!("POST /read\nContent-Length: 1\n{credentials}"))).await;
    stream.send(request(&format!("GET /script\nStream-Ms: 5000\nTrailer-Status: 0\nConnection: close\n{credentials}"))).await;
    stream.read_to(b"first").await;
    wait_until("three calls", || edge.calls() == 3).await;
    tokio::time::advance(gateway::limits::SOCKET_RECHECK_AFTER).await;
    change(&edge);
    edge.open_gate(1);
    upload.send("a").await;
    assert_eq!([poll.reply().await.status, upload.reply().await.status], [if goes_on { 200 } else { 401 }; 2]);
    assert_eq!(stream.read_end().await.ends_with(b"0\r\n\r\n"), goes_on);
}

#[tokio::test(start_paused = true)]
async fn requests_end_with_their_api_key() {
    let other_secret = |name| with_keys(json!({}), &[name]);
    for (after, goes_on) in
        [(partners(&["ada"]), true), (partners(&["bob"]), false), (other_secret("ada"), true), (other_secret("bob"), false), (None, true)]
    {
        let change = |edge: &MemoryBench| {
            edge.handle.publish(table(&one_endpoint(100), |rule| rule.policy = after));
        };
        check(partners(&["ada", "bob"]), "X-Api-Key: ada-key", change, goes_on).await;
    }
}

#[tokio::test(start_paused = true)]
async fn requests_end_with_the_key_that_has_signed_their_token() {
    for (kept, goes_on) in [(0, true), (1, false)] {
        let (keys, set) = (fetched_keys(), json!({"keys": [vectors()["keySet"]["keys"][kept]]}).to_string());
        check(with_issuer(&keys), &bearer("rs256"), |_| keys.set(set.as_bytes()).expect("a key set"), goes_on).await;
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_route_of_a_request_keeps_it_going() {
    let ada = || partners(&["ada"]);
    let route = |path: &str, policy| RouteRule { path: path.to_owned(), policy, ..rule("hello/web", 1) };
    for (before, own, goes_on) in [
        (ada(), Some(with_keys(json!({}), &["bob"])), false),
        (ada(), None, false),
        (None, Some(ada()), false),
        (None, None, true),
        (with_keys(json!({}), &["ada"]), Some(None), true),
    ] {
        let mut builder = TableBuilder::new();
        for rule in own.map(|policy| route("/", policy)).into_iter().chain([route("/other", ada())]) {
            builder.route(rule).expect("a route");
        }
        let change = |edge: &MemoryBench| {
            edge.handle.publish(builder.build());
        };
        check(before, "X-Api-Key: ada-key", change, goes_on).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_guard_of_another_spelling_keeps_or_ends_a_request() {
    for (caller, goes_on) in [("ada", true), ("bob", false)] {
        let mut builder = TableBuilder::new();
        builder.route(rule("hello/web", 1)).expect("a route");
        for path in ["/WAIT", "/READ", "/SCRIPT"] {
            builder.route(RouteRule { path: path.to_owned(), policy: partners(&[caller]), ..rule("hello/web", 1) }).expect("a route");
        }
        check(partners(&["ada"]), "X-Api-Key: ada-key", |edge| edge.handle.publish(builder.build()), goes_on).await;
    }
}
