//! Conversations with a bucket over HTTP.

use std::{
    fmt::Write as _,
    pin::pin,
    sync::Mutex,
    task::{Context, Poll, Waker},
};

use expect_test::{Expect, expect};
use http::{HeaderMap, HeaderName};
use storage::http::{DataRequest, bucket::serve};

use crate::support::{BUCKET, Fixture, SharedFixture};

/// Each request is `METHOD /TARGET`, then optionally `NAME:VALUE` and `=BODY`.
fn check(requests: &[&str], expected: Expect) {
    let bucket = SharedFixture(Mutex::new(Fixture::new(BUCKET)));
    let mut text = String::new();
    for line in requests {
        let words: Vec<&str> = line.split(' ').collect();
        let (key, query) = words[1][1..].split_once('?').unwrap_or((&words[1][1..], ""));
        let named = words[2..].iter().filter_map(|word| word.split_once(':'));
        let headers: HeaderMap = named.map(|(name, value)| (name.parse::<HeaderName>().unwrap(), value.parse().unwrap())).collect();
        let body = words[2..].iter().find_map(|word| word.strip_prefix('=')).unwrap_or_default();
        let body = if body == "BINARY" { vec![0xff, 0].into() } else { body.to_owned().into() };
        let method = words[0].parse().unwrap();
        let request = DataRequest { method: &method, path: key, query, headers: &headers, body };
        let Poll::Ready(response) = pin!(serve(&bucket, request)).poll(&mut Context::from_waker(Waker::noop())) else { panic!("{line}") };
        let etag = response.headers().get("etag").map_or("-", |tag| tag.to_str().unwrap());
        let error = serde_json::from_slice::<serde_json::Value>(response.body()).ok().and_then(|body| body.get("error").cloned());
        let body = error.map_or_else(
            || String::from_utf8_lossy(response.body()).into_owned(),
            |error| format!("{} {}", error["code"], error["message"]),
        );
        writeln!(text, "{}", format!("{line}\n  {} {etag} {body}", response.status().as_u16()).trim_end()).unwrap();
    }
    expected.assert_eq(&text);
}

#[test]
fn sets_reads_and_deletes_with_conditions() {
    let requests = [
        "GET /user/1",
        "PUT /user/1 if-none-match:* =ann",
        "PUT /user%2F1 if-none-match:* =bob",
        "GET /user/1",
        "HEAD /user/1",
        "GET /user/1 if-none-match:\"1\"",
        "PUT /user/1 if-match:\"1\" =bob",
        "PUT /user/1 if-match:\"1\" =eve",
        "DELETE /user/1 if-match:2",
        "DELETE /user/1",
        "PUT /user/1 if-match:* =ann",
        "POST /n?add=5",
        "POST /n?add=-7",
    ];
    check(&requests, expect![[r#""#]]);
}

#[test]
fn lists_keys_and_changes() {
    let requests = [
        "PUT /a%20b?ttl=1m =1",
        "PUT /a+%C3%BC =BINARY",
        "PUT /b =3",
        "GET /?limit=2",
        "GET /?cursor=a%2B%C3%BC",
        "GET /?prefix=a&values=true",
        "DELETE /b",
        "GET /?since=2&wait=1s",
        "DELETE /?all=true",
        "GET /?since=4",
    ];
    check(&requests, expect![[r#""#]]);
}

#[test]
fn refuses_what_it_would_have_to_ignore() {
    let requests = [
        "PUT /a?tll=1m =1",
        "PUT /a?ttl=60 =1",
        "PUT /a?ttl=0s =1",
        "PUT /a if-match:abc =1",
        "PUT /a if-none-match:\"1\" =1",
        "PUT /100% =1",
        "PUT / =1",
        "POST /a =1",
        "PATCH /a",
        "DELETE /",
        "GET /?wait=1s",
        "GET /?limit=0",
        "GET /",
    ];
    check(&requests, expect![[r#""#]]);
}
