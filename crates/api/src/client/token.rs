//! API tokens as a request header. Debug output hides them.

use std::{pin::Pin, str::FromStr, sync::Arc};

use http::{HeaderMap, HeaderValue, header};
use model::id::Digest;

use crate::v1::ErrorDetail;

/// An API token. Its debug output is redacted.
#[derive(Clone)]
pub struct Token(Kind);

#[derive(Clone)]
enum Kind {
    Fixed(HeaderValue),
    Renewable(Arc<dyn TokenSource>),
}

/// The result of [`TokenSource::obtain`].
pub type TokenFuture = Pin<Box<dyn Future<Output = Result<Token, ErrorDetail>> + Send>>;

/// Provides short-lived tokens.
pub trait TokenSource: Send + Sync {
    /// The token that was obtained last.
    fn current(&self) -> Option<Token>;

    /// Returns the current token. Obtains a new token if there is none, or if the server has `rejected` the current token.
    fn obtain(self: Arc<Self>, rejected: Option<Token>) -> TokenFuture;
}

/// The text is not a valid token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a token is one line of letters, digits, `_`, `-` and `.`")]
pub struct InvalidToken;

impl Token {
    /// A token that is obtained on first use, and renewed when a server rejects it.
    pub fn renewable(source: Arc<dyn TokenSource>) -> Self {
        Self(Kind::Renewable(source))
    }

    /// Identifies a fixed token without revealing it.
    pub fn digest(&self) -> Option<Digest> {
        match &self.0 {
            Kind::Fixed(value) => Some(Digest::of(value.as_bytes())),
            Kind::Renewable(_) => None,
        }
    }

    pub(super) fn source(&self) -> Option<Arc<dyn TokenSource>> {
        match &self.0 {
            Kind::Fixed(_) => None,
            Kind::Renewable(source) => Some(source.clone()),
        }
    }

    /// Sets the `Authorization` header.
    pub(super) fn sign(&self, headers: &mut HeaderMap) {
        match &self.0 {
            Kind::Fixed(value) => drop(headers.insert(header::AUTHORIZATION, value.clone())),
            Kind::Renewable(source) => source.current().iter().for_each(|token| token.sign(headers)),
        }
    }
}

impl PartialEq for Token {
    fn eq(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (Kind::Fixed(left), Kind::Fixed(right)) => left == right,
            (Kind::Renewable(left), Kind::Renewable(right)) => Arc::ptr_eq(left, right),
            _ => false,
        }
    }
}

impl Eq for Token {}

impl FromStr for Token {
    type Err = InvalidToken;

    fn from_str(text: &str) -> Result<Self, InvalidToken> {
        let text = text.trim();
        let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
        if text.is_empty() || !text.bytes().all(fits) {
            return Err(InvalidToken);
        }
        let mut value = HeaderValue::from_str(&format!("Bearer {text}")).map_err(|_| InvalidToken)?;
        value.set_sensitive(true);
        Ok(Self(Kind::Fixed(value)))
    }
}

impl std::fmt::Debug for Token {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("Token")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sends_token_and_hides_it_in_debug_output() {
        let token: Token = " shoal_abc_def\n".parse().expect("a token");
        let mut headers = HeaderMap::new();
        token.sign(&mut headers);
        assert_eq!(headers[header::AUTHORIZATION], "Bearer shoal_abc_def");
        assert!(!format!("{token:?} {headers:?}").contains("abc"), "{headers:?}");
        for wrong in ["", "  ", "two words", "line\nbreak", "tök"] {
            assert_eq!(wrong.parse::<Token>(), Err(InvalidToken), "{wrong:?}");
        }
    }
}
