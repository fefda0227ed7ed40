//! `auth`: finds the credentials of a request and names its caller. Owns API keys; `jwt.rs` verifies tokens. Must never wait.

use std::{borrow::Cow, collections::HashMap, sync::Arc};

use data_encoding::BASE64URL_NOPAD;
use http::{HeaderMap, HeaderName, HeaderValue, Request, header};
use ring::digest::{SHA256, digest};
use web_token::{Claims, Unverified};

use super::{
    cors::{self, Cors},
    issuer_keys::IssuerKeys,
    jwt::{self, JwtAuth},
};
use crate::{
    refusal::{Refusal, Unauthorized},
    release::cookies::cookie,
};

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
    /// The SHA-256 of its API key, or of the key that has signed its token.
    pub(crate) key: [u8; 32],
}

impl Auth {
    pub(crate) fn new(spec: &model::policy::Auth, credentials: Credentials) -> Self {
        match (&spec.jwt, credentials) {
            (None, Credentials::ApiKeys(keys)) => {
                Self::ApiKeys(keys.into_iter().filter_map(|(digest, name)| Some((digest, name.parse().ok()?))).collect())
            }
            (Some(jwt), Credentials::Issuer(keys)) => Self::Jwt(Box::new(JwtAuth { spec: jwt.clone(), keys })),
            _ => Self::Unavailable,
        }
    }

    /// The caller of `request`. `cors` is that of its route.
    pub(crate) fn check<B>(&self, request: &Request<B>, cors: Option<&Cors>) -> Result<Caller, Refusal> {
        let headers = request.headers();
        match self {
            Self::Unavailable => Err(Refusal::NoKeys),
            Self::ApiKeys(keys) => Ok(owner_of_key(keys, headers)?),
            Self::Jwt(jwt) => {
                let claims = verified_claims(jwt, request, cors)?;
                Ok(Caller {
                    name: claims.subject.clone(),
                    claims: Some(claims.encoded.clone()),
                    expires: Some(jwt::refused_from(&claims)),
                    key: claims.signer,
                })
            }
        }
    }

    /// The name that [`Self::check`] gives if it passes. It checks no signature.
    pub(crate) fn claimed_name(&self, headers: &HeaderMap) -> Option<HeaderValue> {
        match self {
            Self::Unavailable => None,
            Self::ApiKeys(keys) => owner_of_key(keys, headers).ok()?.name,
            Self::Jwt(jwt) => {
                let bearer = bearer(headers);
                let tokens = bearer.as_deref().into_iter().chain(token_of_cookie(jwt, headers));
                let claims = tokens.filter_map(|token| Some(Unverified::parse(token).ok()?.claims));
                claims.min_by_key(|claims| claims.issuer != jwt.spec.issuer)?.subject
            }
        }
    }

    /// Whether its keys are known, and the `key` of a [`Caller`] is none of them.
    pub(crate) fn lacks(&self, key: &[u8; 32]) -> bool {
        match self {
            Self::Unavailable => false,
            Self::ApiKeys(keys) => !keys.contains_key(key),
            Self::Jwt(jwt) => jwt.keys.lacks(key),
        }
    }

    pub(crate) fn jwt(&self) -> Option<&JwtAuth> {
        if let Self::Jwt(jwt) = self { Some(jwt) } else { None }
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

fn owner_of_key(keys: &HashMap<[u8; 32], HeaderValue>, headers: &HeaderMap) -> Result<Caller, Unauthorized> {
    let bearer = bearer(headers);
    let mut given = headers.get(API_KEY).map(HeaderValue::as_bytes).into_iter().chain(bearer.as_deref()).peekable();
    given.peek().ok_or(Unauthorized::NoKey)?;
    let (key, name) = given.find_map(|key| keys.get_key_value(digest(&SHA256, key).as_ref())).ok_or(Unauthorized::UnknownKey)?;
    Ok(Caller { name: Some(name.clone()), key: *key, ..Caller::default() })
}

/// Either the bearer token or the cookie may pass, because the pages of an app may send a bearer token of their own.
fn verified_claims<B>(jwt: &JwtAuth, request: &Request<B>, cors: Option<&Cors>) -> Result<Arc<Claims>, Refusal> {
    let of_bearer = match bearer(request.headers()).map(|token| jwt.verify(&token)) {
        Some(Ok(claims)) => return Ok(claims),
        Some(Err(refusal)) => Some(refusal),
        None => None,
    };
    match token_of_cookie(jwt, request.headers()) {
        Some(token) if cors::may_use_cookies(request, cors) => {
            jwt.verify(token).map_err(|of_cookie| of_bearer.filter(jwt::may_need_new_keys).unwrap_or(of_cookie))
        }
        Some(_) => Err(of_bearer.unwrap_or(Unauthorized::Origin.into())),
        None => Err(of_bearer.unwrap_or(Unauthorized::NoToken.into())),
    }
}

fn token_of_cookie<'a>(jwt: &JwtAuth, headers: &'a HeaderMap) -> Option<&'a [u8]> {
    Some(cookie(headers, jwt.spec.cookie.as_ref()?)?.trim_matches('"').as_bytes())
}

fn bearer(headers: &HeaderMap) -> Option<Cow<'_, [u8]>> {
    bearer_of_authorization(headers).map(Cow::from).or_else(|| bearer_of_protocols(headers).map(Cow::from))
}

pub(crate) fn bearer_of_authorization(headers: &HeaderMap) -> Option<&[u8]> {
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
