//! The claims that an issuer has made about a caller, in the ID token and at its UserInfo endpoint.

use data_encoding::BASE64URL_NOPAD;
use serde_json::Value;
use sha2::{Digest as _, Sha256, Sha384, Sha512};

/// The claims that name the client to which a token was issued: in OpenID Connect, RFC 9068, Okta and Entra ID.
const CLIENT_CLAIMS: [&str; 4] = ["azp", "client_id", "cid", "appid"];

/// The claims of a caller. UserInfo never overrides the ID token.
#[derive(Debug)]
pub struct Identity {
    pub(super) id_token: Value,
    user_info: Value,
}

impl Identity {
    /// Takes the claims of an ID token whose signature was verified.
    pub fn new(id_token: Value) -> Self {
        Self { id_token, user_info: Value::Null }
    }

    /// UserInfo can differ between clients, so it counts only with an access token that is known to belong to `client`. A user could
    /// otherwise bring the roles of another application.
    ///
    /// # Errors
    /// Neither token shows that `access_token` was issued to `client`.
    pub fn check_access_token(&self, access_token: &str, client: &str) -> Result<(), String> {
        let belongs = if let Some(expected) = self.id_token["at_hash"].as_str() {
            // The hash function depends on the signature algorithm (OpenID Connect Core, section 3.1.3.6).
            let hashes =
                [Sha256::digest(access_token).to_vec(), Sha384::digest(access_token).to_vec(), Sha512::digest(access_token).to_vec()];
            hashes.iter().any(|hash| BASE64URL_NOPAD.encode(&hash[..hash.len() / 2]) == expected.trim_end_matches('='))
        } else {
            // The issuer verifies the access token.
            let claims = payload(access_token).unwrap_or_default();
            let named = issued_to(&claims).ok_or("the ID token has no `at_hash`, and the access token does not name its client")?;
            scalar(named).as_deref() == Some(client)
        };
        if belongs { Ok(()) } else { Err("the access token was not issued with the ID token".to_owned()) }
    }

    /// Adds a response that the server itself has fetched from the issuer.
    ///
    /// # Errors
    /// The response describes another user.
    pub fn add_user_info(&mut self, user_info: Value) -> Result<(), String> {
        if scalar(&user_info["sub"]).is_none_or(|subject| Some(subject) != scalar(&self.id_token["sub"])) {
            return Err("its claim `sub` differs from the ID token".to_owned());
        }
        self.user_info = user_info;
        Ok(())
    }

    /// The claims from which `name` is read. An address and its `email_verified` always have the same source.
    pub(super) fn source_of(&self, name: &str) -> &Value {
        let email = &self.id_token["email"];
        let is_other_address = matches!(name, "email" | "email_verified") && !email.is_null() && *email != self.user_info["email"];
        let is_supplied = find_claim(&self.user_info, name).is_some() && !is_other_address;
        if is_supplied && lacks(&self.id_token, name) { &self.user_info } else { &self.id_token }
    }

    pub(super) fn lacks(&self, name: &str) -> bool {
        lacks(self.source_of(name), name)
    }
}

/// The claims of a signed JWT with any algorithm. The whole text must be that JWT, because an issuer may ignore what surrounds a token.
fn payload(token: &str) -> Option<Value> {
    let parts = token.split('.').map(|part| BASE64URL_NOPAD.decode(part.trim_end_matches('=').as_bytes()).ok());
    let [header, claims, _signature] = <[Vec<u8>; 3]>::try_from(parts.collect::<Option<Vec<_>>>()?).ok()?;
    serde_json::from_slice::<Value>(&header).ok()?.get("alg")?;
    serde_json::from_slice(&claims).ok()
}

fn lacks(claims: &Value, name: &str) -> bool {
    find_claim(claims, name).is_none_or(Value::is_null) || name == "email" && claims["email_verified"].is_null()
}

/// A dot selects a nested claim, as in `realm_access.roles`, or is part of a name, as in `kubernetes.io` and the URLs of Auth0.
pub(super) fn find_claim<'a>(claims: &'a Value, path: &str) -> Option<&'a Value> {
    claims.get(path).or_else(|| path.match_indices('.').find_map(|(dot, _)| find_claim(claims.get(&path[..dot])?, &path[dot + 1..])))
}

/// The client to which a token was issued.
pub(super) fn issued_to(claims: &Value) -> Option<&Value> {
    CLIENT_CLAIMS.iter().map(|name| &claims[name]).find(|value| !value.is_null() && *value != "")
}

/// Issuers differ in whether they quote numbers and booleans.
pub(super) fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use data_encoding::BASE64URL;
    use serde_json::json;

    use super::*;

    #[test]
    fn an_access_token_counts_only_if_it_is_known_to_belong_to_the_client() {
        let identity = Identity::new(json!({"sub": "7"}));
        for encoding in [BASE64URL_NOPAD, BASE64URL] {
            let jwt =
                |claims| [json!({"alg": "HS256"}), claims, json!("signature")].map(|part| encoding.encode(part.to_string().as_bytes()));
            for claim in CLIENT_CLAIMS {
                let token = jwt(json!({claim: "wiki", "name": "???>>>"})).join(".");
                identity.check_access_token(&token, "wiki").expect(&token);
                identity.check_access_token(&token, "shoal").expect_err(&token);
            }
            let [header, claims, signature] = jwt(json!({"azp": "shoal"}));
            for unbound in [
                "opaque".to_owned(),
                jwt(json!({"aud": "shoal"})).join("."),
                format!("abcd.{claims}.{signature}"),
                format!("{header}.{claims}.{signature} opaque"),
                format!("{header}.{claims}.{signature}.abcd.abcd"),
            ] {
                assert!(identity.check_access_token(&unbound, "shoal").expect_err(&unbound).contains("no `at_hash`"));
            }
        }
    }
}
