//! The exchange of an OpenID Connect ID token for an API token. Types that contain a token do not implement `Debug`.

use model::id::Name;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::member::Principal;
use crate::time::Time;

/// Requires no API token.
pub const LOGIN_PATH: &str = "/v1/login";

/// `GET /v1/login`: an identity provider at which people can log in with the device flow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct LoginProvider {
    /// The name of the login rule.
    #[schema(value_type = String)]
    pub rule: Name,
    /// The URL of the issuer.
    pub issuer: String,
    /// The OAuth client ID.
    pub client_id: String,
    /// The non-confidential secret of a public client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_secret: Option<String>,
    /// The scopes to request. If empty, the client chooses them.
    #[serde(default)]
    pub scopes: Vec<String>,
}

/// `POST /v1/login`.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LoginRequest {
    /// The ID token. It can be exchanged only once.
    pub id_token: String,
    /// The access token that was issued with the ID token. If a rule with `deviceFlow` requires a claim that the ID token lacks, the
    /// server sends the access token to the issuer's UserInfo endpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access_token: Option<String>,
    /// Evaluates only the rule with this name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub rule: Option<Name>,
    /// At least 32 random characters. A retry with the same value returns the same API token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_secret: Option<String>,
}

/// The result of a login.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct LoginAnswer {
    /// The API token.
    pub token: String,
    /// When the API token expires.
    #[schema(value_type = String, format = DateTime)]
    pub expires_at: Time,
    /// The name, role and namespace of the API token.
    pub principal: Principal,
}
