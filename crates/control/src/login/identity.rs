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

    /// UserInfo can differ between clients, so a user must not substitute the access token of another application.
    ///
    /// # Errors
    /// One of the tokens shows that `access_token` was not issued to `client` together with the ID token.
    pub fn check_access_token(&self, access_token: &str, client: &str) -> Result<(), String> {
        let belongs = if let Some(expected) = self.id_token["at_hash"].as_str() {
            // The hash function depends on the signature algorithm (OpenID Connect Core, section 3.1.3.6).
            let hashes =
                [Sha256::digest(access_token).to_vec(), Sha384::digest(access_token).to_vec(), Sha512::digest(access_token).to_vec()];
            hashes.iter().any(|hash| BASE64URL_NOPAD.encode(&hash[..hash.len() / 2]) == expected.trim_end_matches('='))
        } else {
            // The issuer verifies the access token.
            issued_to(&payload(access_token).unwrap_or_default()).is_none_or(|named| scalar(named).as_deref() == Some(client))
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

/// The claims of a JWT with any algorithm and any claims. The issuer may accept other spellings of Base64, so they must not hide the client.
fn payload(token: &str) -> Option<Value> {
    let mut base64 = BASE64URL_NOPAD.specification();
    base64.check_trailing_bits = false;
    let mut text = token.split('.').nth(1)?.replace('+', "-").replace('/', "_");
    text.retain(|symbol| base64.symbols.contains(symbol));
    let bytes = base64.encoding().expect("the alphabet is unchanged").decode(text.as_bytes()).ok()?;
    serde_json::from_str(&String::from_utf8_lossy(&bytes)).ok()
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
    use data_encoding::{BASE64, BASE64URL};
    use serde_json::json;

    use super::*;

    #[test]
    fn the_client_of_any_jwt_access_token_is_checked() {
        let identity = Identity::new(json!({"sub": "7"}));
        for encoding in [BASE64URL_NOPAD, BASE64URL, BASE64] {
            for claim in CLIENT_CLAIMS {
                let parts = [json!({"alg": "HS256"}), json!({claim: "wiki", "name": "???>>>"}), json!("signature")];
                let token = parts.map(|part| encoding.encode(part.to_string().as_bytes())).join(".");
                identity.check_access_token(&token, "wiki").expect(&token);
                identity.check_access_token(&token, "shoal").expect_err(&token);
            }
        }
        for opaque in ["opaque", "ya29.opaque", "a..b.c.d"] {
            identity.check_access_token(opaque, "shoal").expect(opaque);
        }
    }
}
