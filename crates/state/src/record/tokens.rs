//! Records of tokens. They contain no secrets, and `Debug` omits their hashes.

use std::fmt;

use model::id::{Index, Name, Timestamp, TokenId};
use serde::{Deserialize, Serialize};

use crate::{
    command::{ApiRole, NodeRole},
    table::Row,
    watch_cache::ObjectKey,
};

/// A token with which nodes can join.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinTokenRecord {
    pub id: TokenId,
    /// The sha256 of the secret.
    pub secret_hash: [u8; 32],
    /// The role of the joining nodes.
    pub role: NodeRole,
    pub expires_at: Timestamp,
    /// `None` means unlimited.
    pub uses_left: Option<u32>,
    /// The number of joins.
    pub used: u32,
    pub created_at: Timestamp,
    pub created_by: String,
    pub note: String,
    /// Index of the last change of any field.
    pub version: Index,
}

/// A token for the API.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiTokenRecord {
    pub id: TokenId,
    /// The sha256 of the secret.
    pub secret_hash: [u8; 32],
    /// The name in the audit log.
    pub name: String,
    pub role: ApiRole,
    /// `None` allows all namespaces.
    pub namespace: Option<Name>,
    /// `None` means that the token never expires.
    pub expires_at: Option<Timestamp>,
    pub created_at: Timestamp,
    pub created_by: String,
    /// Index of the last change of any field.
    pub version: Index,
}

/// An exchanged ID token. The record outlives a revoked API token, so that the ID token cannot be exchanged again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginRecord {
    pub token: TokenId,
    /// The digest of the rule that issued the API token.
    pub rule: [u8; 32],
    /// The digest of issuer and subject.
    pub subject: [u8; 32],
    pub keep_until: Timestamp,
}

impl ApiTokenRecord {
    pub fn is_expired(&self, now: Timestamp) -> bool {
        self.expires_at.is_some_and(|end| end <= now)
    }
}

impl JoinTokenRecord {
    pub fn is_expired(&self, now: Timestamp) -> bool {
        self.expires_at <= now
    }
}

impl fmt::Debug for JoinTokenRecord {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = out.debug_struct("JoinTokenRecord");
        shown.field("id", &self.id).field("role", &self.role).field("expires_at", &self.expires_at);
        shown.field("uses_left", &self.uses_left).field("used", &self.used).finish_non_exhaustive()
    }
}

impl fmt::Debug for ApiTokenRecord {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = out.debug_struct("ApiTokenRecord");
        shown.field("id", &self.id).field("name", &self.name).field("role", &self.role).field("namespace", &self.namespace);
        shown.field("expires_at", &self.expires_at).finish_non_exhaustive()
    }
}

impl Row for JoinTokenRecord {
    type Key = TokenId;

    fn key(&self) -> TokenId {
        self.id.clone()
    }

    fn object_key(&self) -> ObjectKey {
        ObjectKey::JoinToken(self.id.clone())
    }
}

impl Row for ApiTokenRecord {
    type Key = TokenId;

    fn key(&self) -> TokenId {
        self.id.clone()
    }

    fn object_key(&self) -> ObjectKey {
        ObjectKey::ApiToken(self.id.clone())
    }
}
