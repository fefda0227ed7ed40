//! `POST /v1/login` in a cluster of three servers.

use std::sync::atomic::Ordering::SeqCst;

use cluster_tests::{
    cluster::Cluster,
    eventually,
    node::Node,
    raw::{self, Answer},
};
use futures_util::future::join_all;
use http::Request;
use http_body_util::Full;
use serde_json::{Value, json};

use super::{
    fixture::{cluster_manifest, rule},
    issuer::{Issuer, encode, now},
};

pub async fn exchange(node: &Node, body: &Value) -> Answer {
    let request = Request::post("/v1/login").header("host", "localhost").header("content-type", "application/json");
    raw::send(&node.api, request.body(Full::from(body.to_string())).unwrap()).await.unwrap()
}

pub async fn accepted(node: &Node, body: &Value) -> String {
    let answer = exchange(node, body).await;
    assert_eq!(answer.status, 200, "{answer:?}");
    serde_json::from_str::<Value>(&answer.body).unwrap()["token"].as_str().unwrap().to_owned()
}

pub async fn check_refused(node: &Node, id_token: &str, reason: &str) {
    let answer = exchange(node, &json!({"idToken": id_token})).await;
    assert!(answer.status == 401 && answer.body.contains(reason), "{reason}: {answer:?}");
}

pub async fn status(node: &Node, token: &str, path: &str) -> u16 {
    let request = Request::get(path).header("host", "localhost").header("authorization", format!("Bearer {token}"));
    raw::send(&node.api, request.body(Full::default()).unwrap()).await.unwrap().status
}

async fn check_bad_tokens(node: &Node, issuer: &Issuer) {
    for (changes, reason) in [
        (json!({"aud": "other"}), "its audience `other`"),
        (json!({"iss": format!("{}/other", issuer.url)}), "its issuer"),
        (json!({"exp": now() - 120}), "has expired"),
        (json!({"exp": null}), "lacks one of"),
        (json!({"exp": 1e30}), "more than 7 days"),
        (json!({"nbf": now() + 3_000}), "not valid yet"),
        (json!({"iat": now() + 3_000}), "not valid yet"),
        (json!({"sub": null}), "no claim `sub`"),
        (json!({"repository_id": "75"}), "does not accept repository_id"),
    ] {
        check_refused(node, &issuer.token(&changes), reason).await;
    }
    let valid = issuer.token(&json!({}));
    let with_algorithm = |name: &str| format!("{}.{}", encode(&json!({"alg": name})), valid.split_once('.').unwrap().1);
    for (algorithm, reason) in [("HS256", "its algorithm"), ("none", "not a signed"), ("ES256", "its signature")] {
        check_refused(node, &with_algorithm(algorithm), reason).await;
    }
    assert_eq!(exchange(node, &json!({"idToken": valid, "retrySecret": "1"})).await.status, 400);
    assert_eq!(exchange(node, &json!({"idToken": valid, "rule": "other"})).await.status, 401);
    assert_eq!(node.run("token list -o name").expect(0).out.trim(), "");
    let metrics = raw::get(&node.metrics, "localhost", "/metrics").await.unwrap().body;
    assert!(metrics.contains("shoal_logins_refused_total 14\n"), "{metrics}");
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_of_other_applications_do_not_log_in() {
    let (issuer, node) = (Issuer::start().await, Node::start().await);
    let rules = [rule("ops", &issuer.url, "claims: {groups: ops}, deviceFlow: {}"), rule("ci", &issuer.url, "claims: {sub: robot}")];
    node.apply(&cluster_manifest(&rules.join(", "))).expect(0);
    let token = |mut claims: Value| {
        claims["repository"] = Value::Null;
        claims["groups"] = json!(["ops"]);
        issuer.token(&claims)
    };
    for (claims, reason) in [
        (json!({"aud": ["shoal", "account"], "azp": "wiki", "typ": "Bearer"}), "`typ` is `Bearer`"),
        (json!({"aud": ["shoal", "wiki"], "azp": "wiki", "typ": "ID"}), "issued to the client"),
        (json!({"aud": null, "client_id": "shoal"}), "no claim `aud`"),
        (json!({"sub": "robot", "events": {}}), "the claim `events`"),
    ] {
        check_refused(&node, &token(claims), reason).await;
    }
    let person = token(json!({"azp": "shoal", "typ": "ID"}));
    let access_token = format!("{}.{}", encode(&json!({"alg": "ES256", "typ": "at+jwt"})), person.split('.').nth(1).unwrap());
    check_refused(&node, &issuer.sign(&access_token), "`at+jwt`").await;
    accepted(&node, &json!({"idToken": person, "rule": "ops"})).await;
    // Service accounts of Google and of Kubernetes.
    for claims in [json!({"sub": "robot", "azp": "robot"}), json!({"sub": "robot", "aud": ["shoal", "api"]})] {
        accepted(&node, &json!({"idToken": token(claims)})).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_id_token_is_exchanged_once_in_the_whole_cluster() {
    let issuer = Issuer::start().await;
    let mut cluster = Cluster::start(3, 0).await;
    let leader = cluster.leader().await;
    let follower = &cluster.nodes[(leader + 1) % 3];
    let open = follower.apply(&cluster_manifest(&rule("ci", &issuer.url, "claims: {ref: refs/heads/main}")));
    assert!(open.code != 0 && open.err.contains("could admit any user"), "{open:?}");
    follower.apply(&cluster_manifest(&rule("ci", &issuer.url, "claims: {repository_id: 74}"))).expect(0);
    cluster.until_all_answer().await;
    check_bad_tokens(follower, &issuer).await;

    let contested = json!({"idToken": issuer.token(&json!({}))});
    let answers = join_all(cluster.nodes.iter().cycle().take(30).map(|node| exchange(node, &contested))).await;
    let count = |status: u16| answers.iter().filter(|answer| answer.status == status).count();
    assert_eq!((count(200), count(401)), (1, 29), "{answers:?}");

    issuer.rotate_key();
    let id_token = issuer.token(&json!({"aud": ["other", "shoal"]}));
    let request = json!({"idToken": id_token, "retrySecret": "a".repeat(32)});
    let token = accepted(follower, &request).await;
    for (path, expected) in [("/v1/apps?namespace=team", 200), ("/v1/apps?namespace=default", 403), ("/v1/tokens", 403)] {
        assert_eq!(status(&cluster.nodes[(leader + 2) % 3], &token, path).await, expected, "{path}");
    }
    assert_eq!(exchange(follower, &json!({"idToken": id_token, "retrySecret": "b".repeat(32)})).await.status, 401);

    cluster.nodes.remove(leader).stop().await;
    cluster.until_all_answer().await;
    for node in &cluster.nodes {
        check_refused(node, &issuer.sign(id_token.rsplit_once('.').unwrap().0), "already exchanged").await;
        assert_eq!(accepted(node, &request).await, token, "a retry recovers a lost response");
    }

    let node = &cluster.nodes[0];
    issuer.is_down.store(true, SeqCst);
    assert_eq!(status(node, &token, "/v1/whoami").await, 200);
    node.apply(&cluster_manifest(&rule("brief", &issuer.url, "claims: {repository_id: 74}, ttl: 1s"))).expect(0);
    assert_eq!(status(node, &token, "/v1/whoami").await, 401, "the rule was removed");
    let brief = &accepted(node, &json!({"idToken": issuer.token(&json!({}))})).await;
    eventually("the token expires", || async move { (status(node, brief, "/v1/whoami").await == 401).then_some(()) }).await;
    issuer.rotate_key();
    let answer = exchange(node, &json!({"idToken": issuer.token(&json!({}))})).await;
    assert!(answer.status == 503 && answer.body.contains("cannot fetch the keys"), "{answer:?}");

    cluster.nodes.remove(1).cut_power();
    assert_eq!(status(&cluster.nodes[0], &token, "/v1/whoami").await, 503, "without a leader, an unknown token may be a new token");
    let (alone, body) = (&cluster.nodes[0], &json!({"idToken": issuer.token(&json!({"aud": "new"}))}));
    eventually("a login to retry", || async move { exchange(alone, body).await.body.contains("E0422").then_some(()) }).await;
}
