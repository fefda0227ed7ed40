//! `logins` of the Cluster: which ID tokens get which role. Declares the rules; the control plane evaluates them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    id::{Digest, Name},
    kinds::shape::{Shape, record, record_of},
    policy::KeySource,
    quantity::Millis,
};

record! {
    /// Grants a role to the holders of matching ID tokens. Removing a rule, or changing its conditions or its grant, revokes its API tokens.
    pub LOGIN_RULE "LoginRule" as LoginRule {
        /// Identifies the rule in the audit log and in `shoal login --rule`.
        "name": Shape::Name; required() => name: Name,
        /// The URL of the issuer, exactly as in the claim `iss`.
        "issuer": Shape::Text; required() => issuer: String,
        /// The required value of the claim `aud`. With `deviceFlow`, this is the client ID.
        "audience": Shape::Raw; required() => audience: String,
        /// The URL of the issuer's key set. By default it is discovered.
        "jwksUri": Shape::Text => optional jwks_uri: Option<String>,
        /// Required claims. Each claim must equal the value, or be a list that contains it. A trailing `*` matches any suffix.
        "claims": Shape::Map(&Shape::Raw) => optional claims: BTreeMap<String, String>,
        /// The entry of `claims` that identifies the caller, if Shoal does not know that claim. Users must not be able to set it.
        "identityClaim": Shape::Raw => optional identity_claim: Option<String>,
        /// The role of the API token.
        "role": Shape::Word(&["viewer", "deployer", "admin"]); default("viewer") printed() => role: LoginRole,
        /// Restricts the API token to this namespace.
        "namespace": Shape::Name => optional namespace: Option<Name>,
        /// The lifetime of the API token, at most 24h.
        "ttl": Shape::Duration; default("1h") => ttl: Millis,
        /// Lets people log in with `shoal login`. Write `{}` for the defaults.
        "deviceFlow": record_of!(DEVICE_FLOW); printed() => optional device_flow: Option<DeviceFlow>,
    }
}

record! {
    /// Settings of the OAuth device flow. Anyone who can reach the API can read them.
    #[derive(Default)]
    pub DEVICE_FLOW "DeviceFlow" as DeviceFlow {
        /// Scopes to request in addition to `openid`. By default `profile`, `email`, `groups` and `offline_access`, where supported.
        "scopes": Shape::List(&Shape::Text) => optional scopes: Vec<String>,
        /// The client secret, for providers such as Google that issue a non-confidential secret to public clients.
        "publicClientSecret": Shape::Text => optional public_client_secret: Option<String>,
    }
}

/// The role that a rule grants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum LoginRole {
    /// Reads.
    Viewer,
    /// Reads and deploys.
    Deployer,
    /// Has full access.
    Admin,
}

impl LoginRule {
    /// Covers whom the rule admits and what it grants, but not `ttl` and the settings of the device flow.
    pub fn digest(&self) -> [u8; 32] {
        let access = Self { ttl: Millis(0), device_flow: self.device_flow.as_ref().map(|_| DeviceFlow::default()), ..self.clone() };
        Digest::of(&serde_json::to_vec(&access).expect("a rule has string keys only")).0
    }

    /// Where the keys of the issuer are published.
    pub fn key_source(&self) -> KeySource {
        KeySource { issuer: self.issuer.clone(), jwks_uri: self.jwks_uri.clone() }
    }
}
