//! `auth.jwt`: whether a token is for this route, and valid now. Only its signature is remembered between requests.

use std::{sync::Arc, time::SystemTime};

use model::policy::Jwt;
use web_token::{Claims, ParseError, Unverified};

use super::issuer_keys::IssuerKeys;
use crate::{
    limits::TOKEN_SKEW_SECONDS,
    refusal::{Refusal, Unauthorized},
};

/// `auth.jwt` of one route.
#[derive(Debug)]
pub(crate) struct JwtAuth {
    pub(crate) spec: Jwt,
    pub(crate) keys: Arc<IssuerKeys>,
}

impl JwtAuth {
    /// The claims come before the signature, so that only a token that could pass asks for new keys.
    pub(super) fn verify(&self, token: &[u8]) -> Result<Arc<Claims>, Refusal> {
        let keys = self.keys.current();
        if let Some(claims) = keys.as_ref().and_then(|keys| keys.recall(token)) {
            return Ok(self.check(&claims).map(|()| claims)?);
        }
        let (parsed, keys) = (Unverified::parse(token).map_err(unauthorized)?, keys.ok_or(Refusal::NoKeys)?);
        self.check(&parsed.claims)?;
        Ok(keys.verify(token, parsed).ok_or(Unauthorized::Signature)?)
    }

    fn check(&self, claims: &Claims) -> Result<(), Unauthorized> {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let is_own = |audience: &String| *audience == self.spec.audience || self.spec.other_audiences.contains(audience);
        match () {
            () if now >= refused_from(claims) => Err(Unauthorized::Expired),
            () if claims.not_before > now + TOKEN_SKEW_SECONDS => Err(Unauthorized::Early),
            () if claims.issuer != self.spec.issuer => Err(Unauthorized::Issuer),
            () if !claims.audiences.iter().any(is_own) => Err(Unauthorized::Audience),
            () => Ok(()),
        }
    }
}

/// Whether the token may pass once the keys of the issuer have been fetched again.
pub(super) fn may_need_new_keys(refusal: &Refusal) -> bool {
    matches!(refusal, Refusal::NoKeys | Refusal::Unauthorized(Unauthorized::Signature))
}

fn unauthorized(error: ParseError) -> Unauthorized {
    match error {
        ParseError::Malformed => Unauthorized::Malformed,
        ParseError::Algorithm => Unauthorized::Algorithm,
        ParseError::Claims => Unauthorized::Claims,
    }
}

/// In seconds since 1970.
pub(super) fn refused_from(claims: &Claims) -> u64 {
    claims.expires.saturating_add(TOKEN_SKEW_SECONDS + 1)
}
