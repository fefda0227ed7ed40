//! Entry points for the fuzz targets of parsers that read untrusted bytes. Exists only under `--cfg fuzzing`, which
//! cargo-fuzz sets.

use http::request::Parts;

use crate::connection::head_scan::{HeadFacts, ScanStep, Scanner};

/// What the scanner recognized in a range of bytes. Adjacent bytes of one body are one piece.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Piece {
    /// One accepted head of this many bytes.
    Head(usize),
    /// This many bytes of a body, framing included.
    Body(usize),
    /// The bytes ended inside a head.
    Unfinished,
    /// All remaining bytes were refused.
    Refused,
}

/// Scans `stream`, which arrives `size` bytes at a time.
pub fn scan(stream: &[u8], size: usize) -> Vec<Piece> {
    let mut scanner = Scanner::default();
    let mut pieces = Vec::new();
    let mut at = 0;
    let mut arrived = size.min(stream.len());
    while at < stream.len() {
        match scanner.step(&stream[at..arrived]) {
            ScanStep::Head(length) => {
                pieces.push(Piece::Head(length));
                at += length;
            }
            ScanStep::Body(length) => {
                match pieces.last_mut() {
                    Some(Piece::Body(before)) => *before += length,
                    _ => pieces.push(Piece::Body(length)),
                }
                at += length;
            }
            ScanStep::Incomplete if arrived == stream.len() => {
                pieces.push(Piece::Unfinished);
                break;
            }
            ScanStep::Incomplete => arrived = (arrived + size).min(stream.len()),
            ScanStep::Refuse(_) | ScanStep::Broken => {
                pieces.push(Piece::Refused);
                break;
            }
        }
        if at == arrived {
            arrived = (arrived + size).min(stream.len());
        }
    }
    pieces
}

/// Host and path for routing, or the reason of the refusal as text.
pub fn normalize(parts: &mut Parts) -> Result<(String, String), String> {
    let address = crate::normalize::normalize(parts, HeadFacts::default()).map_err(|refusal| format!("{refusal:?}"))?;
    Ok((address.host, address.path.unwrap_or_else(|| parts.uri.path().to_owned())))
}

/// Reads `bytes` as everything that policies and WebSockets get from outside. No credentials may pass.
pub fn read_untrusted(bytes: &[u8]) {
    use crate::policy::{
        auth::{Auth, Credentials},
        compress,
        issuer_keys::IssuerKeys,
    };
    let _ = crate::websocket::channels::decode_broadcasts(bytes);
    let _ = IssuerKeys::default().set(bytes);
    let Ok(value) = http::HeaderValue::from_bytes(bytes) else { return };
    let keys = std::sync::Arc::<IssuerKeys>::default();
    keys.set(br#"{"keys":[{"kty":"OKP","crv":"Ed25519","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}"#)
        .expect("the key of RFC 8037");
    let jwt = Some(model::policy::Jwt {
        issuer: "https://id.example".to_owned(),
        audience: "shop".to_owned(),
        cookie: Some("a".to_owned()),
        ..Default::default()
    });
    let auth = Auth::new(&model::policy::Auth { api_keys: None, jwt }, Credentials::Issuer(keys));
    for name in ["authorization", "cookie", "sec-websocket-protocol", "accept-encoding", "content-type"] {
        let headers = http::HeaderMap::from_iter([(http::HeaderName::from_static(name), value.clone())]);
        assert!(auth.check(&http::Request::get("/").header(name, &value).body(()).expect("a request"), None).is_err());
        let _ = (compress::accepts_gzip(&headers), compress::is_compressible(http::StatusCode::OK, &headers, None));
    }
}
