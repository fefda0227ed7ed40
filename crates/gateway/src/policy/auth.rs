//! `auth`: finds the credentials of a request and names its caller. Owns API keys; `jwt.rs` verifies tokens. Must never wait.

use std::{collections::HashMap, sync::Arc};

use data_encoding::BASE64URL_NOPAD;
use http::{HeaderMap, HeaderName, HeaderValue, header};
use ring::digest::{SHA256, digest};

use super::jwt::{IssuerKeys, JwtAuth};
use crate::refusal::{Refusal, Unauthorized};

/// The name of the API key, or `sub` of the token.
pub(crate) const CALLER: HeaderName = HeaderName::from_static("x-shoal-caller");

/// The claims of the token, as JSON in base64url.
const CLAIMS: HeaderName = HeaderName::from_static("x-shoal-claims");

const API_KEY: HeaderName = HeaderName::from_static("x-api-key");

/// Browsers cannot set headers on a WebSocket. They offer this subprotocol, followed by the key or token in base64url.
pub(crate) const BEARER_PROTOCOL: &str = "bearer.";

/// What a route needs to check its callers.
#[derive(Debug, Clone, Default)]
pub enum Credentials {
    /// It has no `auth`, or its Secret has not arrived.
    #[default]
    Missing,
    /// The names of its API keys, by the SHA-256 of the key.
    ApiKeys(Vec<([u8; 32], String)>),
    /// The keys of its issuer.
    Issuer(Arc<IssuerKeys>),
}

#[derive(Debug)]
pub(crate) enum Auth {
    /// By digest, so that the time of a lookup says nothing about a key.
    ApiKeys(HashMap<[u8; 32], HeaderValue>),
    Jwt(Box<JwtAuth>),
    Unavailable,
}

/// A client that may call a route.
#[derive(Debug, Clone, Default)]
pub(crate) struct Caller {
    name: Option<HeaderValue>,
    claims: Option<HeaderValue>,
    /// When its token is no longer accepted, in seconds since 1970.
    pub(crate) expires: Option<u64>,
}

impl Auth {
    pub(crate) fn new(spec: &model::policy::Auth, credentials: Credentials) -> Self {
        match (&spec.jwt, credentials) {
            (None, Credentials::ApiKeys(keys)) => {
                Self::ApiKeys(keys.into_iter().filter_map(|(digest, name)| Some((digest, name.parse().ok()?))).collect())
            }
            (Some(jwt), Credentials::Issuer(keys)) => Self::Jwt(Box::new(JwtAuth::new(jwt, keys))),
            _ => Self::Unavailable,
        }
    }

    /// The caller of a request with `headers`.
    pub(crate) fn check(&self, headers: &HeaderMap) -> Result<Caller, Refusal> {
        let offered = bearer_of_protocols(headers);
        let bearer = bearer(headers).or(offered.as_deref());
        match self {
            Self::Unavailable => Err(Refusal::NoKeys),
            Self::ApiKeys(keys) => {
                let mut given = headers.get(API_KEY).map(HeaderValue::as_bytes).into_iter().chain(bearer).peekable();
                given.peek().ok_or(Unauthorized::NoKey)?;
                let name = given.find_map(|key| keys.get(digest(&SHA256, key).as_ref())).ok_or(Unauthorized::UnknownKey)?;
                Ok(Caller { name: Some(name.clone()), ..Caller::default() })
            }
            Self::Jwt(jwt) => {
                let token = jwt.verify(bearer.ok_or(Unauthorized::NoToken)?)?;
                let name = token.subject.map(|subject| HeaderValue::from_str(&subject).map_err(|_| Unauthorized::Malformed)).transpose()?;
                Ok(Caller { name, claims: HeaderValue::from_bytes(token.claims).ok(), expires: Some(token.expires) })
            }
        }
    }

    /// The keys of its issuer, while nobody has tried to fetch them.
    pub(crate) fn unfetched_keys(&self) -> Option<&Arc<IssuerKeys>> {
        if let Self::Jwt(jwt) = self { Some(&jwt.keys).filter(|keys| keys.is_unfetched()) } else { None }
    }
}

impl Caller {
    /// Replaces the caller that an earlier check has set.
    pub(crate) fn set_headers(self, headers: &mut HeaderMap) {
        for (name, value) in [(CALLER, self.name), (CLAIMS, self.claims)] {
            match value {
                Some(value) => headers.insert(name, value),
                None => headers.remove(name),
            };
        }
    }
}

fn bearer(headers: &HeaderMap) -> Option<&[u8]> {
    let (scheme, token) = headers.get(header::AUTHORIZATION)?.as_bytes().split_at_checked("bearer ".len())?;
    scheme.eq_ignore_ascii_case(b"bearer ").then(|| token.trim_ascii())
}

fn bearer_of_protocols(headers: &HeaderMap) -> Option<Vec<u8>> {
    let encoded = offered_protocols(headers).find_map(|protocol| protocol.strip_prefix(BEARER_PROTOCOL))?;
    // A token consists of characters that a subprotocol may have, and has dots, which base64url lacks.
    if encoded.contains('.') { Some(encoded.as_bytes().to_vec()) } else { BASE64URL_NOPAD.decode(encoded.as_bytes()).ok() }
}

/// The subprotocols of a WebSocket handshake.
pub(crate) fn offered_protocols(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let values = headers.get_all(header::SEC_WEBSOCKET_PROTOCOL).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim)
}
