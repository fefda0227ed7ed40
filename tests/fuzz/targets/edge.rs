//! Arbitrary bytes as a site, a request for it, a token, a key set and broadcasts of another node: nothing panics, and no token passes.
#![no_main]

use http::{HeaderMap, HeaderValue, Method, Uri};
use libfuzzer_sys::fuzz_target;
use site::{Server, Site, SiteRequest};

fuzz_target!(|bytes: &[u8]| {
    gateway::fuzzing::read_untrusted(bytes);
    let _ = std::str::from_utf8(bytes).map(model::policy::Url::parse);
    let given = Site::open([b"\0shoal-site-1\n", bytes].concat().into());
    let own =
        || Site::open(site::pack(&[("a-D8b4DHJx.js".to_owned(), b"0123456789".to_vec())]).expect("a site").into()).expect("its own form");
    let site = given.unwrap_or_else(|_| own());
    let mut lines = bytes.rsplit(|byte| *byte == b'\n');
    let uri = lines.next().and_then(|line| Uri::try_from(line).ok()).unwrap_or(Uri::from_static("/a-D8b4DHJx.js"));
    let names = ["range", "accept-encoding", "if-none-match", "if-match", "accept"].map(http::HeaderName::from_static);
    let headers: HeaderMap =
        names.into_iter().zip(lines).filter_map(|(name, line)| Some((name, HeaderValue::from_bytes(line).ok()?))).collect();
    let server = Server::new(site.clone(), vec![site], None);
    let response = server.answer(SiteRequest { method: &Method::GET, uri: &uri, headers: &headers, unslashed: None });
    assert!(!response.status().is_server_error());
    assert!(response.headers().get("location").is_none_or(|location| location.as_bytes().starts_with(b".")), "{response:?}");
});
