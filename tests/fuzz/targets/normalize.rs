//! Arbitrary bytes as a client's requests: the scanner frames them the same whole and in pieces, and every head as hyper's parser does; requests that
//! pass `normalize` are in normal form and pass again unchanged. Must never open a connection.
#![no_main]

use gateway::fuzzing::{self, Piece};
use http::{Request, request::Parts};
use libfuzzer_sys::fuzz_target;

/// Above the gateway's limit of header fields.
const FIELDS: usize = 256;

fuzz_target!(|bytes: &[u8]| {
    let Some((&size, stream)) = bytes.split_first() else { return };
    let pieces = scan(stream, stream.len());
    assert_eq!(pieces, scan(stream, usize::from(size).max(1)), "the scanner depends on the chunk size");
    let mut at = 0;
    for piece in pieces {
        match piece {
            Piece::Head(length) => {
                check_head(&stream[at..at + length]);
                at += length;
            }
            Piece::Body(length) => at += length,
            Piece::Unfinished | Piece::Refused => break,
        }
    }
});

/// How many bytes of a malformed body are passed on before the error depends on the chunk size; the bytes after it do not.
fn scan(stream: &[u8], size: usize) -> Vec<Piece> {
    let mut pieces = fuzzing::scan(stream, size);
    if pieces.last() == Some(&Piece::Refused) && matches!(pieces.iter().rev().nth(1), Some(Piece::Body(_))) {
        pieces.remove(pieces.len() - 2);
    }
    pieces
}

fn check_head(bytes: &[u8]) {
    let mut fields = [httparse::EMPTY_HEADER; FIELDS];
    let mut parsed = httparse::Request::new(&mut fields);
    match parsed.parse(bytes) {
        Ok(httparse::Status::Complete(length)) => assert_eq!(length, bytes.len(), "the parser finds another end of the head"),
        Ok(httparse::Status::Partial) => panic!("the parser takes a complete head for a partial one"),
        // Hyper itself answers these with 400.
        Err(_) => return,
    }
    let version = if parsed.version == Some(0) { http::Version::HTTP_10 } else { http::Version::HTTP_11 };
    let mut request = Request::builder().version(version).method(parsed.method.unwrap_or_default()).uri(parsed.path.unwrap_or_default());
    for field in parsed.headers.iter() {
        request = request.header(field.name, field.value);
    }
    let Ok(request) = request.body(()) else { return };
    let mut parts = request.into_parts().0;
    let Ok((host, path)) = fuzzing::normalize(&mut parts) else { return };
    check_normal_form(&parts, &host, &path);
    let before = format!("{parts:?}");
    assert_eq!(fuzzing::normalize(&mut parts), Ok((host, path)), "{before}");
    assert_eq!(format!("{parts:?}"), before, "normalizing twice changes the request");
}

fn check_normal_form(parts: &Parts, host: &str, path: &str) {
    assert!(parts.uri.path().starts_with('/') && parts.uri.authority().is_none() && parts.uri.scheme().is_none(), "{parts:?}");
    assert!(path.starts_with('/') && !path.contains("//") && !path.split('/').any(|element| matches!(element, "." | "..")), "{parts:?}");
    assert!(!host.bytes().any(|byte| byte.is_ascii_uppercase() || byte.is_ascii_whitespace()), "{host:?}");
    assert!(["host", "cookie"].iter().all(|name| parts.headers.get_all(*name).iter().count() <= 1), "{parts:?}");
    assert!(!parts.headers.keys().any(|name| name.as_str().contains('_') || name.as_str().starts_with("x-shoal-")), "{parts:?}");
    assert!(!(parts.headers.contains_key("content-length") && parts.headers.contains_key("transfer-encoding")), "{parts:?}");
}
