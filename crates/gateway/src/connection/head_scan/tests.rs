//! Accepted and refused heads, and streams of requests split at every byte.

use proptest::prelude::*;

use super::*;

/// Scans `stream`, `piece` bytes at a time, as `connection/guarded_io.rs` does.
fn steps(stream: &[u8], piece: usize) -> Vec<ScanStep> {
    let mut scanner = Scanner::default();
    let mut kept = Vec::new();
    let mut steps = Vec::new();
    for new in stream.chunks(piece) {
        kept.extend_from_slice(new);
        while !kept.is_empty() {
            let step = scanner.step(&kept);
            match (step, steps.last_mut()) {
                (ScanStep::Incomplete, _) => break,
                (ScanStep::Refuse(_) | ScanStep::Broken, _) => {
                    steps.push(step);
                    return steps;
                }
                (ScanStep::Body(length), Some(ScanStep::Body(before))) => {
                    *before += length;
                    kept.drain(..length);
                }
                (ScanStep::Head(length) | ScanStep::Body(length), _) => {
                    steps.push(step);
                    kept.drain(..length);
                }
            }
        }
    }
    steps
}

fn check(stream: &str, expected: &[ScanStep]) {
    for piece in [usize::MAX, 1, 2, 7] {
        assert_eq!(steps(stream.as_bytes(), piece.min(stream.len())), expected, "{stream:?} in pieces of {piece}");
    }
}

fn refused(stream: &str, bad: BadRequest) {
    check(stream, &[ScanStep::Refuse(HeadFault::Bad(bad))]);
}

#[test]
fn separates_heads_and_bodies() {
    check("GET / HTTP/1.1\r\nHost: a\r\n\r\n", &[ScanStep::Head(27)]);
    check("\r\nGET / HTTP/1.1\r\nHost: a\r\n\r\n", &[ScanStep::Head(29)]);
    check("GET / HTTP/1.0\r\n\r\nGET / HTTP/1.0\r\n\r\n", &[ScanStep::Head(18), ScanStep::Head(18)]);
    check(
        "POST / HTTP/1.1\r\nContent-Length: 5\r\n\r\nhelloGET / HTTP/1.1\r\n\r\n",
        &[ScanStep::Head(38), ScanStep::Body(5), ScanStep::Head(18)],
    );
    check("POST / HTTP/1.1\r\ncontent-length: 0\r\n\r\nGET / HTTP/1.1\r\n\r\n", &[ScanStep::Head(38), ScanStep::Head(18)]);
    check(
        "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n0\r\n\r\nGET / HTTP/1.1\r\n\r\n",
        &[ScanStep::Head(47), ScanStep::Body(11), ScanStep::Head(18)],
    );
    check("POST / HTTP/1.1\r\nTransfer-Encoding: Chunked \r\n\r\n0\r\n\r\n", &[ScanStep::Head(48), ScanStep::Body(5)]);
    check("POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\nzz", &[ScanStep::Head(47), ScanStep::Broken]);
    check("GET / HTTP/1.1\r\nX: tab\tand \u{f6}\r\n\r\n", &[ScanStep::Head(33)]);
    check("GET", &[]);
}

#[test]
fn rejects_ambiguous_heads() {
    refused("GET / HTTP/1.1\nHost: a\n\n", BadRequest::BareLineFeed);
    refused("GET / HTTP/1.1\r\nHost: a\n\r\n", BadRequest::BareLineFeed);
    refused("GET / HTTP/1.1\r\nHost: a\r\n\n", BadRequest::BareLineFeed);
    refused("\nGET / HTTP/1.1\r\n\r\n", BadRequest::BareLineFeed);
    refused("\r\n\r\nGET / HTTP/1.1\r\n\r\n", BadRequest::RequestLine);
    refused("GET / HTTP/1.1\r\nA: b\r\n folded\r\n\r\n", BadRequest::FoldedHeader);
    refused("GET / HTTP/1.1\r\n A: b\r\n\r\n", BadRequest::FoldedHeader);
    refused("GET / HTTP/1.1\r\nA: b\0c\r\n\r\n", BadRequest::ControlCharacter);
    refused("GET / HTTP/1.1\r\nA: b\rc\r\n\r\n", BadRequest::ControlCharacter);
    refused("GET / HTTP/1.1\r\nA: b\x7f\r\n\r\n", BadRequest::ControlCharacter);
    refused("GET / HTTP/1.1\r\nA : b\r\n\r\n", BadRequest::HeaderName);
    refused("GET / HTTP/1.1\r\nA\r\n\r\n", BadRequest::HeaderName);
    refused("GET / HTTP/1.1\r\n: b\r\n\r\n", BadRequest::HeaderName);
    refused("GET / HTTP/1.1\r\nA(b): c\r\n\r\n", BadRequest::HeaderName);
    refused("GET  / HTTP/1.1\r\n\r\n", BadRequest::RequestLine);
    refused("GET /  HTTP/1.1\r\n\r\n", BadRequest::RequestLine);
    refused("GET /\r\n\r\n", BadRequest::RequestLine);
    refused("GET / HTTP/1.2\r\n\r\n", BadRequest::RequestLine);
    refused("GET / http/1.1\r\n\r\n", BadRequest::RequestLine);
    refused("G@T / HTTP/1.1\r\n\r\n", BadRequest::RequestLine);
    refused("GET /a\"b HTTP/1.1\r\n\r\n".replace('"', "\x01").as_str(), BadRequest::Target);
    refused("GET http:// HTTP/1.1\r\n\r\n", BadRequest::Target);
    refused("GET /a?b=\"c\" HTTP/1.1\r\n\r\n", BadRequest::Unescaped('"'));
    refused("GET /a?b<c HTTP/1.1\r\n\r\n", BadRequest::Unescaped('<'));
    refused("GET /\"a\">b?\" HTTP/1.1\r\n\r\n", BadRequest::Unescaped('>'));
    check("GET /a\"{b}?`{c}|[d]\\^\u{e9} HTTP/1.1\r\n\r\n", &[ScanStep::Head(36)]);
    check("CONNECT a:443 HTTP/1.1\r\nHost: a:443\r\n\r\n", &[ScanStep::Refuse(HeadFault::Connect)]);
}

#[test]
fn rejects_conflicting_content_length_and_transfer_encoding() {
    let refused = |fields: &str, bad| refused(&format!("POST / HTTP/1.1\r\nHost: a\r\n{fields}\r\n\r\n"), bad);
    refused("Content-Length: 5\r\nTransfer-Encoding: chunked", BadRequest::TwoLengths);
    refused("Transfer-Encoding: chunked\r\nContent-Length: 5", BadRequest::TwoLengths);
    refused("Content-Length: 5\r\nContent-Length: 6", BadRequest::ContentLength);
    refused("Content-Length: 5\r\nContent-Length: 5", BadRequest::ContentLength);
    refused("Content-Length: 5, 5", BadRequest::ContentLength);
    refused("Content-Length: +3", BadRequest::ContentLength);
    refused("Content-Length: -3", BadRequest::ContentLength);
    refused("Content-Length: 0x3", BadRequest::ContentLength);
    refused("Content-Length: 3 3", BadRequest::ContentLength);
    refused("Content-Length:", BadRequest::ContentLength);
    refused("Content-Length: 18446744073709551615", BadRequest::ContentLength);
    refused("Content-Length: 18446744073709551616", BadRequest::ContentLength);
    refused("Transfer-Encoding: xchunked", BadRequest::TransferEncoding);
    refused("Transfer-Encoding: chunked, identity", BadRequest::TransferEncoding);
    refused("Transfer-Encoding: identity", BadRequest::TransferEncoding);
    refused("Transfer-Encoding: gzip, chunked", BadRequest::TransferEncoding);
    refused("Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked", BadRequest::TransferEncoding);
    refused("Transfer-Encoding : chunked", BadRequest::HeaderName);
    refused("Transfer-Encoding:\x0bchunked", BadRequest::ControlCharacter);
    super::tests::refused("POST / HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n", BadRequest::TransferEncodingOn10);
}

#[test]
fn limits_head_size_and_header_count() {
    let check = |stream: &str, fault| assert_eq!(steps(stream.as_bytes(), 4096).last(), Some(&ScanStep::Refuse(fault)), "{:.60}", stream);
    check(&format!("GET / HTTP/1.1\r\n{}\r\n", "a: b\r\n".repeat(HEADERS_MAX + 1)), HeadFault::TooManyHeaders);
    check(&format!("GET / HTTP/1.1\r\na: {}\r\n\r\n", "b".repeat(HEAD_BYTES_MAX)), HeadFault::TooLarge);
    check(&format!("GET / HTTP/1.1\r\na: {}", "b".repeat(HEAD_BYTES_MAX)), HeadFault::TooLarge);
    check(&format!("GET /{} HTTP/1.1\r\n\r\n", "b".repeat(URI_BYTES_MAX)), HeadFault::UriTooLong);
    check(&format!("GET /{}", "b".repeat(2 * URI_BYTES_MAX)), HeadFault::UriTooLong);
    let longest = format!("GET /{} HTTP/1.1\r\n{}\r\n", "b".repeat(URI_BYTES_MAX - 1), "a: b\r\n".repeat(HEADERS_MAX));
    assert_eq!(steps(longest.as_bytes(), 4096), [ScanStep::Head(longest.len())]);
}

/// The steps without the length of a malformed body, which may depend on the pieces.
fn framing(stream: &[u8], piece: usize) -> Vec<ScanStep> {
    let mut steps = steps(stream, piece);
    if let [.., ScanStep::Body(_), ScanStep::Broken] = steps[..] {
        steps.remove(steps.len() - 2);
    }
    steps
}

#[test]
fn rejects_a_malformed_body_at_any_split() {
    let stream = b"GET / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\nabcGET / HTTP/1.1\r\n";
    for piece in 1..=stream.len() {
        assert_eq!(framing(stream, piece), [ScanStep::Head(46), ScanStep::Broken], "in pieces of {piece}");
    }
}

proptest! {
    #[test]
    fn pieces_do_not_matter(
        stream in prop::collection::vec(prop::sample::select(vec![
            "GET / HTTP/1.1\r\n", "POST /x HTTP/1.1\r\n", "Host: a\r\n", "Content-Length: 3\r\n", "Transfer-Encoding: chunked\r\n", "\r\n",
            "\n", "abc", "3\r\nabc\r\n", "0\r\n", "x: y\r\n", " ",
        ]), 0..14),
        piece in 1_usize..9,
    ) {
        let stream = stream.concat();
        prop_assert_eq!(framing(stream.as_bytes(), piece), framing(stream.as_bytes(), stream.len().max(1)));
    }
}
