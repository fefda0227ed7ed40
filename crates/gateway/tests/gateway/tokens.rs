//! `auth.jwt`: forms of tokens, cookies, and keys that come and go.

use std::sync::Arc;

use gateway::{Credentials, IssuerKeys, Policy, limits::ISSUER_FAILURES_OF_A_RELEASE};
use http::Method;
use model::rollout::Split;
use serde_json::{Value, json};

use crate::{
    memory::{MemoryBench, patient},
    policies::{caller, policy, release, request, send, start},
    support::with_deadline,
};

/// Keys whose every fetch finds the set of the vectors.
pub fn fetched_keys() -> Arc<IssuerKeys> {
    let (keys, set) = (Arc::<IssuerKeys>::default(), vectors()["keySet"].to_string());
    keys.set(set.as_bytes()).expect("a key set");
    let followed = keys.clone();
    tokio::spawn(async move {
        loop {
            followed.fetch_wanted().await;
            followed.begin_fetch();
            followed.set(set.as_bytes()).expect("a key set");
        }
    });
    keys
}

pub fn with_issuer(keys: &Arc<IssuerKeys>) -> Option<Arc<Policy>> {
    policy(json!({"auth": {"jwt": {"issuer": "https://id.example", "audience": "shop"}}}), Credentials::Issuer(keys.clone()))
}

pub fn vectors() -> Value {
    serde_json::from_str(include_str!("tokens.json")).expect("JSON")
}

pub fn bearer(name: &str) -> String {
    format!("Authorization: Bearer {}", vectors()["tokens"][name].as_str().expect("a token"))
}

#[tokio::test]
async fn only_valid_tokens_of_the_issuer_pass() {
    let bench = start(with_issuer(&fetched_keys()));
    assert_eq!(caller(&bench, &bearer("numeric-sub")).await, "42");
    for name in ["rs256", "es256", "eddsa", "no-kid", "audiences", "rs512", "ps256-padded-key", "es384", "client-id"] {
        assert_eq!(caller(&bench, &bearer(name)).await, "ada", "{name}");
    }
    let claims = bearer("es256").split('.').nth(1).expect("claims").to_owned();
    assert!(send(&bench, &format!("GET /see\n{}", bearer("es256"))).await.body.contains(&format!("x-shoal-claims: {claims}\n")));
    let refusals: [(&str, &[&str]); 8] = [
        ("has expired", &["expired"]),
        ("is not valid yet", &["early"]),
        ("is from another issuer", &["other-issuer"]),
        ("is for another audience", &["other-audience", "client-id-beside-aud"]),
        ("lacks one of", &["no-exp", "no-aud", "no-iss"]),
        ("is not signed with RS256", &["hs256", "hs256-with-public-key"]),
        ("is not signed with a key", &["other-key", "unknown-kid", "key-of-other-algorithm", "changed"]),
        ("is not a signed JSON", &["unsigned", "nbf-text", "line-break", "critical"]),
    ];
    for (reason, name) in refusals.into_iter().flat_map(|(reason, names)| names.iter().map(move |name| (reason, name))) {
        let reply = send(&bench, &format!("GET /\n{}", bearer(name))).await;
        assert!(reply.status == 401 && reply.body.contains(&format!("the token {reason}")), "{name}: {reply:?}");
    }
    let whole = bearer("es256");
    for end in (whole.len() - 250..whole.len()).step_by(7).filter(|end| *end > "Authorization:".len()) {
        assert_eq!(caller(&bench, &whole[..end]).await, "401 E0517", "{}", &whole[..end]);
    }
    assert_eq!(bench.calls(), 11);
}

#[tokio::test]
async fn without_keys_nobody_passes_and_the_last_good_ones_stay() {
    let keys = Arc::<IssuerKeys>::default();
    let bench = start(with_issuer(&keys));
    keys.fail("connection refused".to_owned());
    assert_eq!(caller(&bench, &bearer("es256")).await, "503 E0519");
    let why = bench.handle.why(&Method::GET, "hello.localhost");
    assert!(!why.ok && why.steps.last().is_some_and(|step| step.message.ends_with("connection refused")), "{why:?}");
    keys.set(vectors()["keySet"].to_string().as_bytes()).expect("three usable keys");
    assert!([&b"<html>"[..], b"{}"].iter().all(|broken| keys.set(broken).is_err()));
    assert_eq!(caller(&bench, &bearer("es256")).await, "ada");
}

#[tokio::test]
async fn a_new_key_is_waited_for_and_a_withdrawn_one_admits_no_remembered_token() {
    let keys = Arc::<IssuerKeys>::default();
    let publish = |index: usize| keys.set(json!({"keys": [vectors()["keySet"]["keys"][index]]}).to_string().as_bytes()).expect("a key set");
    let (bench, old, new) = (start(with_issuer(&keys)), bearer("rs256"), bearer("es256"));
    publish(0);
    // This fetch is too early for the new key.
    keys.begin_fetch();
    let rotate = async {
        with_deadline("the wish for keys", keys.fetch_wanted()).await;
        publish(0);
        assert_eq!(caller(&bench, &old).await, "ada", "a known token does not wait");
        keys.begin_fetch();
        publish(1);
    };
    assert_eq!(tokio::join!(caller(&bench, &new), rotate).0, "ada");
    // No key of this set is usable.
    publish(3);
    let confirm = async {
        with_deadline("the wish for keys", keys.fetch_wanted()).await;
        keys.begin_fetch();
        publish(0);
    };
    assert_eq!(tokio::join!(caller(&bench, &new), confirm).0, "401 E0517");
}

#[tokio::test]
async fn a_remembered_token_is_held_against_each_route() {
    let keys = fetched_keys();
    for (jwt, expected) in [
        (json!({"issuer": "https://id.example", "audience": "other", "otherAudiences": ["shop"]}), "ada"),
        (json!({"issuer": "https://id.example", "audience": "other"}), "401 E0517"),
        (json!({"issuer": "https://other.example", "audience": "shop"}), "401 E0517"),
    ] {
        let bench = start(policy(json!({"auth": {"jwt": jwt}}), Credentials::Issuer(keys.clone())));
        assert_eq!(caller(&bench, &bearer("es256")).await, expected, "{jwt}");
    }
}

#[tokio::test]
async fn no_foreign_page_writes_with_the_token_in_a_cookie() {
    let auth = json!({"jwt": {"issuer": "https://id.example", "audience": "shop", "cookie": "session"}});
    let cors = json!({"origins": ["https://app.example"], "credentials": true, "maxAge": 0});
    let bench = start(policy(json!({"auth": auth, "cors": cors}), Credentials::Issuer(fetched_keys())));
    let cookie = bearer("es256").replace("Authorization: Bearer ", "Cookie: a=b; session=");
    for (head, status) in [
        ("GET /\nOrigin: https://other.example", 200),
        ("POST /", 200),
        ("POST /\nOrigin: http://hello.localhost", 200),
        ("POST /\nOrigin: https://app.example\nSec-Fetch-Site: cross-site", 200),
        ("POST /\nOrigin: null\nSec-Fetch-Site: same-origin", 200),
        ("POST /\nOrigin: null", 403),
        ("DELETE /\nOrigin: http://hello.localhost:81", 403),
        ("POST /\nSec-Fetch-Site: same-site", 403),
        ("GET /\nOrigin: https://other.example\nSec-WebSocket-Version: 13", 403),
    ] {
        assert_eq!(send(&bench, &format!("{head}\n{cookie}")).await.status, status, "{head}");
    }
    let proxied = request(&format!("POST /\nOrigin: https://hello.localhost\n{cookie}")).replacen("localhost", "localhost:443", 1);
    assert_eq!(bench.ask(&proxied).await.status, 200);
}

#[tokio::test]
async fn either_a_valid_bearer_token_or_a_valid_cookie_passes() {
    let auth = json!({"jwt": {"issuer": "https://id.example", "audience": "shop", "cookie": "session"}});
    let bench = start(policy(json!({"auth": auth}), Credentials::Issuer(fetched_keys())));
    let (own, cookie) = ("Authorization: Bearer own", |name| bearer(name).replace("Authorization: Bearer ", "Cookie: session="));
    for (header, in_cookie, expected) in [
        (own, "es256", "ada"),
        (&bearer("hs256"), "numeric-sub", "42"),
        (&bearer("changed"), "numeric-sub", "42"),
        (&bearer("es256"), "numeric-sub", "ada"),
        (&bearer("es256"), "expired", "ada"),
        (own, "changed", "401 E0517"),
    ] {
        assert_eq!(caller(&bench, &format!("{header}\n{}", cookie(in_cookie))).await, expected, "{header} {in_cookie}");
    }
    assert_eq!(send(&bench, &format!("POST /\nOrigin: https://other.example\n{own}\n{}", cookie("es256"))).await.status, 401);
}

#[tokio::test]
async fn only_a_new_issuer_without_keys_fails_a_release() {
    let broken = Arc::<IssuerKeys>::default();
    let benches = [fetched_keys(), broken.clone()]
        .map(|old| release(Split::Weight(100), [(with_issuer(&old), "/who"), (with_issuer(&broken), "/who")]));
    let has_fault = |index: usize| {
        benches[index].handle.release_reports(|_, _| 0).iter().flat_map(|report| report.components.values()).any(|one| one.fault.is_some())
    };
    for _ in 0..ISSUER_FAILURES_OF_A_RELEASE {
        assert!(!has_fault(0));
        broken.fail("connection refused".to_owned());
    }
    assert_eq!([has_fault(0), has_fault(1)], [true, false]);
    assert_eq!(send(&benches[0], &format!("GET /\n{}", bearer("es256"))).await.body, "hello/web.1 r1");
}

#[tokio::test(start_paused = true)]
async fn a_token_is_not_called_invalid_while_its_issuer_is_silent() {
    let keys = Arc::<IssuerKeys>::default();
    keys.set(vectors()["keySet"].to_string().as_bytes()).expect("a key set");
    let edge = MemoryBench::with(patient(|rule| rule.policy = with_issuer(&keys)));
    let mut client = edge.connect();
    client.send(request(&format!("GET /\n{}", bearer("unknown-kid")))).await;
    assert_eq!(client.reply().await.status_and_code(), "503 E0519");
}
