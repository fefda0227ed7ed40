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
    check(
        &requests,
        expect![[r#"
        GET /user/1
          404 - "E0402" "the key `user/1` does not exist"
        PUT /user/1 if-none-match:* =ann
          201 "1"
        PUT /user%2F1 if-none-match:* =bob
          412 "1" "E0403" "the condition does not hold: the key has version 1"
        GET /user/1
          200 "1" ann
        HEAD /user/1
          200 "1"
        GET /user/1 if-none-match:"1"
          304 "1"
        PUT /user/1 if-match:"1" =bob
          204 "2"
        PUT /user/1 if-match:"1" =eve
          412 "2" "E0403" "the condition does not hold: the key has version 2"
        DELETE /user/1 if-match:2
          204 -
        DELETE /user/1
          404 - "E0402" "the key `user/1` does not exist"
        PUT /user/1 if-match:* =ann
          412 - "E0403" "the condition does not hold: the key does not exist"
        POST /n?add=5
          200 "4" 5
        POST /n?add=-7
          200 "5" -2
    "#]],
    );
}

#[test]
fn no_request_ignores_a_condition_or_a_range() {
    let requests = [
        "PUT /a =whole",
        "PUT /a content-range:bytes =piece",
        "PUT /a if-match:W/\"1\" =weak",
        "DELETE /a if-match:W/\"1\"",
        "GET /a if-match:\"2\"",
        "GET /a if-match:W/\"1\"",
        "GET /a if-match:\"2\",\"1\"",
        "GET /a if-match:* if-none-match:W/\"1\"",
        "GET /b if-match:\"1\"",
        "GET / if-match:\"1\"",
        "GET / if-none-match:*",
        "DELETE /?all=true if-match:\"1\"",
        "DELETE /?all=true if-none-match:*",
        "DELETE /?all=true if-match:*",
    ];
    check(
        &requests,
        expect![[r#"
        PUT /a =whole
          201 "1"
        PUT /a content-range:bytes =piece
          400 - "E0408" "partial writes are not supported: send the value without `Content-Range`"
        PUT /a if-match:W/"1" =weak
          412 - "E0403" "the condition does not hold: a weak ETag never matches in `If-Match`"
        DELETE /a if-match:W/"1"
          412 - "E0403" "the condition does not hold: a weak ETag never matches in `If-Match`"
        GET /a if-match:"2"
          412 "1" "E0403" "the condition does not hold: the key has version 1"
        GET /a if-match:W/"1"
          412 "1" "E0403" "the condition does not hold: the key has version 1"
        GET /a if-match:"2","1"
          200 "1" whole
        GET /a if-match:* if-none-match:W/"1"
          304 "1"
        GET /b if-match:"1"
          404 - "E0402" "the key `b` does not exist"
        GET / if-match:"1"
          412 - "E0403" "the condition does not hold: the bucket exists and has no ETag"
        GET / if-none-match:*
          304 -
        DELETE /?all=true if-match:"1"
          412 - "E0403" "the condition does not hold: the bucket exists and has no ETag"
        DELETE /?all=true if-none-match:*
          412 - "E0403" "the condition does not hold: the bucket exists and has no ETag"
        DELETE /?all=true if-match:*
          200 - {"deleted":1}
    "#]],
    );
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
    check(
        &requests,
        expect![[r#"
        PUT /a%20b?ttl=1m =1
          201 "1"
        PUT /a+%C3%BC =BINARY
          201 "2"
        PUT /b =3
          201 "3"
        GET /?limit=2
          200 - {"revision":3,"items":[{"key":"a b","version":1,"size":1,"expiresAtMs":61000},{"key":"a+ü","version":2,"size":2}],"cursor":"a+ü"}
        GET /?cursor=a%2B%C3%BC
          200 - {"revision":3,"items":[{"key":"b","version":3,"size":1}]}
        GET /?prefix=a&values=true
          200 - {"revision":3,"items":[{"key":"a b","version":1,"size":1,"expiresAtMs":61000,"value":"1"},{"key":"a+ü","version":2,"size":2,"valueBase64":"/wA="}]}
        DELETE /b
          204 -
        GET /?since=2&wait=1s
          200 - {"revision":4,"items":[{"key":"b","version":4,"deleted":true}]}
        DELETE /?all=true
          200 - {"deleted":2}
        GET /?since=4
          410 - "E0428" "the changes since revision 4 are no longer kept"
    "#]],
    );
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
    check(
        &requests,
        expect![[r#"
        PUT /a?tll=1m =1
          400 - "E0408" "unknown parameter `tll`: this request takes ttl; a `?` in the path is written %3F"
        PUT /a?ttl=60 =1
          400 - "E0408" "`ttl` is `60`, and must be a duration like 60s"
        PUT /a?ttl=0s =1
          400 - "E0408" "`ttl` must be longer than 0; leave it out to keep the value"
        PUT /a if-match:abc =1
          400 - "E0408" "`If-Match` takes one ETag of this store, or *"
        PUT /a if-none-match:"1" =1
          400 - "E0408" "a write takes one of `If-Match: ETAG`, `If-Match: *` and `If-None-Match: *`"
        PUT /100% =1
          400 - "E0408" "`100%` is not percent-encoded UTF-8; a `%` is written %25"
        PUT / =1
          400 - "E0408" "name a key in the path"
        POST /a =1
          400 - "E0408" "POST adds to a number and needs ?add=1; PUT sets a value"
        PATCH /a
          405 - "E0408" "a bucket does not support PATCH"
        DELETE /
          400 - "E0408" "name a key in the path, or delete all keys with ?all=true"
        GET /?wait=1s
          400 - "E0408" "`wait` needs `since`: the `revision` of a list"
        GET /?limit=0
          400 - "E0408" "`limit` is `0`, and must be a whole number above 0"
        GET /
          200 - {"revision":0,"items":[]}
    "#]],
    );
}
