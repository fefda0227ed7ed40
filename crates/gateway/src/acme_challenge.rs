//! Answers to the HTTP-01 challenges of an issuer (RFC 8555, section 8.3). An answer is the token and the thumbprint of the account,
//! so every node can give it without knowing of the order. Pure.

use http::{HeaderMap, HeaderValue, StatusCode, header};

use crate::refusal::Refusal;

const PATH: &str = "/.well-known/acme-challenge/";

/// A token has at least 128 bits.
const TOKEN_CHARACTERS: std::ops::RangeInclusive<usize> = 22..=256;

/// The token of a challenge for `path`. It is sent back, so it may have only the characters of base64url.
pub(crate) fn token(path: &str) -> Option<&str> {
    let is_token = |token: &&str| {
        TOKEN_CHARACTERS.contains(&token.len()) && token.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
    };
    path.strip_prefix(PATH).filter(is_token)
}

pub(crate) fn answer(token: &str, thumbprint: &str) -> Refusal {
    let headers = [(header::CONTENT_TYPE, "text/plain"), (header::CACHE_CONTROL, "no-store"), (header::X_CONTENT_TYPE_OPTIONS, "nosniff")];
    let headers: HeaderMap = headers.into_iter().map(|(name, value)| (name, HeaderValue::from_static(value))).collect();
    Refusal::answer(StatusCode::OK, headers, format!("{token}.{thumbprint}"))
}
