//! Join and API tokens: format, checksum against typing errors, and hashes for storage.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use crate::{
    digest::AuthorityDigest,
    identity::Role,
    text::{self, InvalidText},
};

/// Includes the format version.
const PREFIX: &str = "SHOAL1-";

/// Formation tokens look like join tokens with a role of their own.
pub(crate) const FORMATION_PREFIX: &str = "SHOAL1-f-";

/// A fixed prefix, so that secret scanners find leaked tokens.
const API_PREFIX: &str = "shoal_";

/// Misses one of 32^4 typing errors.
const CHECKSUM_CHARACTERS: usize = 4;

/// Never contains parts of the token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("this is not a join token; a join token begins with SHOAL1-s- or SHOAL1-w- and is printed by `shoal join-token create`")]
    NotJoinToken,
    #[error("this is not an API token; an API token begins with shoal_ and is printed by `shoal token create`")]
    NotApiToken,
    #[error("this is not a formation token; a formation token begins with SHOAL1-f- and is printed by `shoal formation-token create`")]
    NotFormationToken,
    /// A formation token in place of a join token.
    #[error("this is a formation token: it is used with --expect and --peers, and cannot be used to join an existing cluster")]
    IsFormationToken,
    /// A later version made the token.
    #[error("this join token was created by a newer version of shoal; this version reads SHOAL1 tokens")]
    NewerVersion,
    #[error("the token is incomplete: it has {found} characters instead of {expected}; copy it again")]
    Length { found: usize, expected: usize },
    #[error("the token has a typo: the checksum in its last four characters does not match; copy it again")]
    Checksum,
    #[error("the token cannot be read: {0}")]
    InvalidPart(#[from] InvalidText),
}

/// Not secret.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TokenId([u8; 5]);

impl TokenId {
    /// 40 random bits.
    pub fn random() -> Self {
        Self(text::random())
    }

    /// From its stored form.
    pub const fn from_bytes(bytes: [u8; 5]) -> Self {
        Self(bytes)
    }

    /// For storage.
    pub const fn to_bytes(self) -> [u8; 5] {
        self.0
    }
}

impl fmt::Display for TokenId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.pad(&text::encode(&self.0))
    }
}

impl fmt::Debug for TokenId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "TokenId({self})")
    }
}

impl FromStr for TokenId {
    type Err = InvalidText;

    fn from_str(text: &str) -> Result<Self, InvalidText> {
        text::decode("a token's id", text).map(Self)
    }
}

impl Serialize for TokenId {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for TokenId {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        String::deserialize(from)?.parse().map_err(D::Error::custom)
    }
}

/// The stored form of a token. Plain SHA-256 is enough: 128 random bits cannot be guessed, unlike passwords, which need
/// a slow hash.
#[derive(Clone, Copy, Eq)]
pub struct TokenHash([u8; 32]);

impl TokenHash {
    /// From its stored form.
    pub const fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// For storage.
    pub const fn to_bytes(self) -> [u8; 32] {
        self.0
    }
}

/// In constant time.
impl PartialEq for TokenHash {
    fn eq(&self, other: &Self) -> bool {
        self.0.ct_eq(&other.0).into()
    }
}

impl fmt::Debug for TokenHash {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("TokenHash(…)")
    }
}

/// 128 random bits. Zeroed on drop, and printed only inside its token.
#[derive(Clone)]
pub(crate) struct Secret(Zeroizing<[u8; 16]>);

impl Secret {
    pub(crate) fn random() -> Self {
        Self::from_bytes(text::random())
    }

    pub(crate) fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(Zeroizing::new(bytes))
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        self.0.as_slice()
    }

    pub(crate) fn parse(text: &str) -> Result<Self, InvalidText> {
        text::decode("a token's secret", text).map(|bytes| Self(Zeroizing::new(bytes)))
    }

    /// `purpose` separates the hashes of different kinds of tokens.
    fn hash(&self, purpose: &str) -> TokenHash {
        TokenHash(Sha256::new().chain_update(purpose).chain_update([0]).chain_update(self.0.as_slice()).finalize().into())
    }
}

/// In constant time.
impl PartialEq for Secret {
    fn eq(&self, other: &Self) -> bool {
        self.0.ct_eq(other.0.as_slice()).into()
    }
}

impl Eq for Secret {}

impl fmt::Debug for Secret {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("…")
    }
}

/// Identifies the cluster and allows a machine to join it. `SHOAL1-s-AUTHORITY-ID.SECRET-CHECKSUM`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinToken {
    pub role: Role,
    /// Verified before the secret is sent.
    pub authority: AuthorityDigest,
    pub id: TokenId,
    secret: Secret,
}

impl JoinToken {
    pub fn create(role: Role, authority: AuthorityDigest) -> Self {
        Self { role, authority, id: TokenId::random(), secret: Secret::random() }
    }

    pub(crate) fn from_parts(role: Role, authority: AuthorityDigest, id: TokenId, secret: Secret) -> Self {
        Self { role, authority, id, secret }
    }

    /// For storage and comparison.
    pub fn hash(&self) -> TokenHash {
        self.secret.hash("shoal join token")
    }

    fn body(&self) -> Zeroizing<String> {
        let role = if self.role == Role::Server { "s" } else { "w" };
        let secret = Zeroizing::new(text::encode(self.secret.0.as_slice()));
        Zeroizing::new(format!("{PREFIX}{role}-{}-{}.{}", self.authority, self.id, *secret))
    }
}

/// Contains the secret.
impl fmt::Display for JoinToken {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let body = self.body();
        write!(out, "{}-{}", *body, checksum(&body))
    }
}

impl FromStr for JoinToken {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        let text = text.trim();
        let Some(rest) = text.strip_prefix(PREFIX) else {
            let is_newer = text.strip_prefix("SHOAL").and_then(|rest| rest.split_once('-')).is_some_and(|(number, _)| is_number(number));
            return Err(if is_newer { TokenError::NewerVersion } else { TokenError::NotJoinToken });
        };
        if text.starts_with(FORMATION_PREFIX) {
            return Err(TokenError::IsFormationToken);
        }
        let expected = PREFIX.len() + "s-".len() + 52 + "-".len() + 8 + ".".len() + 26 + "-".len() + CHECKSUM_CHARACTERS;
        let found = text.chars().count();
        if found != expected {
            return Err(TokenError::Length { found, expected });
        }
        let (body, check) = text.rsplit_once('-').ok_or(TokenError::Checksum)?;
        if checksum(body) != check {
            return Err(TokenError::Checksum);
        }
        let (role, rest) = rest.split_once('-').ok_or(TokenError::NotJoinToken)?;
        let role = match role {
            "s" => Role::Server,
            "w" => Role::Worker,
            _ => return Err(TokenError::NotJoinToken),
        };
        let (authority, rest) = rest.split_once('-').ok_or(TokenError::Checksum)?;
        let (rest, _) = rest.split_once('-').ok_or(TokenError::Checksum)?;
        let (id, secret) = rest.split_once('.').ok_or(TokenError::Checksum)?;
        Ok(Self { role, authority: authority.parse()?, id: id.parse()?, secret: Secret::parse(secret)? })
    }
}

/// Allows a user or a program to use the API. `shoal_ID_SECRET`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiToken {
    pub id: TokenId,
    secret: Secret,
}

impl ApiToken {
    pub fn create() -> Self {
        Self { id: TokenId::random(), secret: Secret::random() }
    }

    /// The same token for the same `seed`, which must be unpredictable.
    pub fn from_seed(seed: [u8; 32]) -> Self {
        Self {
            id: TokenId(std::array::from_fn(|index| seed[16 + index])),
            secret: Secret::from_bytes(std::array::from_fn(|index| seed[index])),
        }
    }

    /// For storage and comparison.
    pub fn hash(&self) -> TokenHash {
        self.secret.hash("shoal api token")
    }
}

/// Contains the secret.
impl fmt::Display for ApiToken {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let secret = Zeroizing::new(text::encode(self.secret.0.as_slice()));
        write!(out, "{API_PREFIX}{}_{}", self.id, *secret)
    }
}

impl FromStr for ApiToken {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        let text = text.trim();
        let rest = text.strip_prefix(API_PREFIX).ok_or(TokenError::NotApiToken)?;
        let expected = API_PREFIX.len() + 8 + "_".len() + 26;
        let found = text.chars().count();
        if found != expected {
            return Err(TokenError::Length { found, expected });
        }
        let (id, secret) = rest.split_once('_').ok_or(TokenError::NotApiToken)?;
        Ok(Self { id: id.parse()?, secret: Secret::parse(secret)? })
    }
}

/// The first characters of a SHA-256. Detects typing errors only.
pub(crate) fn checksum(body: &str) -> String {
    let digest = Sha256::new().chain_update("shoal token checksum\0").chain_update(body).finalize();
    let mut text = text::encode(&digest);
    text.truncate(CHECKSUM_CHARACTERS);
    text
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests;
