//! JSON Web Tokens: the keys of an issuer, and whether a token is one of its own. `jsonwebtoken` reads the formats and checks the
//! claims, ring the signatures. Must never fetch a key: the owner of [`IssuerKeys`] does.

use std::sync::Arc;

use jsonwebtoken::{
    Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind, Validation,
    crypto::{CryptoProvider, JwtVerifier, KeyUtils},
    errors::ErrorKind,
    jwk::Jwk,
    signature,
};
use ring::signature::{ECDSA_P256_SHA256_FIXED, ED25519, RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents, UnparsedPublicKey};
use serde::Deserialize;
use tokio::sync::{Notify, watch};

use crate::{
    limits::{ISSUER_KEYS_MAX, TOKEN_BYTES_MAX, TOKEN_KEYS_TRIED_MAX, TOKEN_SKEW_SECONDS},
    refusal::{Refusal, Unauthorized},
};

const ALGORITHMS: [Algorithm; 3] = [Algorithm::RS256, Algorithm::ES256, Algorithm::EdDSA];

static RING: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::InvalidAlgorithm.into()),
    verifier_factory: |algorithm, key| Ok(Box::new(RingVerifier { algorithm: *algorithm, key: key.kind().clone() })),
    key_utils: KeyUtils::new_unimplemented(),
};

/// The public keys of one issuer, shared by its routes and their tables.
#[derive(Debug, Default)]
pub struct IssuerKeys {
    known: watch::Sender<Known>,
    unknown_key: Notify,
}

#[derive(Debug, Default)]
struct Known {
    /// The last good set; empty before the first.
    keys: Arc<[Key]>,
    /// Why the last fetch has failed.
    error: Option<String>,
}

#[derive(Debug)]
struct Key {
    id: Option<String>,
    algorithm: Algorithm,
    key: DecodingKey,
}

/// `auth.jwt` of one route.
#[derive(Debug)]
pub(crate) struct JwtAuth {
    pub(crate) keys: Arc<IssuerKeys>,
    /// In the order of [`ALGORITHMS`].
    validations: [Validation; 3],
}

/// A valid token.
#[derive(Debug)]
pub(crate) struct Token<'a> {
    pub(crate) subject: Option<String>,
    /// In base64url, as it has them.
    pub(crate) claims: &'a [u8],
    /// The first second since 1970 in which it is refused.
    pub(crate) expires: u64,
}

#[derive(Deserialize)]
struct Claims {
    sub: Option<String>,
    exp: Option<f64>,
}

struct RingVerifier {
    algorithm: Algorithm,
    key: DecodingKeyKind,
}

impl IssuerKeys {
    /// Replaces the keys by those of a JSON Web Key Set. Keys for encryption and other algorithms are skipped.
    ///
    /// # Errors
    /// It has no usable key. The earlier keys stay.
    pub fn set(&self, key_set: &[u8]) -> Result<(), String> {
        let set: serde_json::Value = serde_json::from_slice(key_set).map_err(|_| "its key set is not JSON")?;
        let keys: Arc<[Key]> = set["keys"].as_array().into_iter().flatten().filter_map(Key::parse).take(ISSUER_KEYS_MAX).collect();
        if keys.is_empty() {
            return Err("its key set has no key for RS256, ES256 or EdDSA".to_owned());
        }
        self.known.send_replace(Known { keys, error: None });
        Ok(())
    }

    /// Records why the keys could not be fetched. The earlier ones stay.
    pub fn fail(&self, error: String) {
        self.known.send_modify(|known| known.error = Some(error));
    }

    /// Ready once a token has named a key that is not in the set.
    pub async fn unknown_key_seen(&self) {
        self.unknown_key.notified().await;
    }

    pub(crate) fn is_unfetched(&self) -> bool {
        self.known.borrow().is_unfetched()
    }

    /// Ready when the first fetch has ended.
    pub(crate) async fn fetched(&self) {
        let _ = self.known.subscribe().wait_for(|known| !known.is_unfetched()).await;
    }

    /// The number of keys, and why the last fetch has failed.
    pub(crate) fn status(&self) -> (usize, Option<String>) {
        let known = self.known.borrow();
        (known.keys.len(), known.error.clone())
    }
}

impl Known {
    fn is_unfetched(&self) -> bool {
        self.keys.is_empty() && self.error.is_none()
    }
}

impl Key {
    /// The key determines the algorithm, so that a token cannot choose a weaker one.
    fn parse(json: &serde_json::Value) -> Option<Self> {
        let key = DecodingKey::from_jwk(&Jwk::deserialize(json).ok()?).ok()?;
        let (algorithm, names): (_, &[&str]) = match (key.family(), json["crv"].as_str()) {
            (AlgorithmFamily::Rsa, _) => (Algorithm::RS256, &["RS256"]),
            (AlgorithmFamily::Ec, Some("P-256")) => (Algorithm::ES256, &["ES256"]),
            (AlgorithmFamily::Ed, Some("Ed25519")) => (Algorithm::EdDSA, &["EdDSA", "Ed25519"]),
            _ => return None,
        };
        let fits =
            json["alg"].as_str().is_none_or(|name| names.contains(&name)) && json["use"].as_str().is_none_or(|purpose| purpose == "sig");
        fits.then(|| Self { id: json["kid"].as_str().map(str::to_owned), algorithm, key })
    }
}

impl JwtAuth {
    pub(crate) fn new(spec: &model::policy::Jwt, keys: Arc<IssuerKeys>) -> Self {
        // It fails when it is installed already.
        let _ = RING.install_default();
        let validation = |algorithm| {
            let mut validation = Validation::new(algorithm);
            validation.set_required_spec_claims(&["iss", "aud", "exp"]);
            validation.set_issuer(&[&spec.issuer]);
            validation.set_audience(&[&spec.audience]);
            (validation.validate_nbf, validation.leeway) = (true, TOKEN_SKEW_SECONDS);
            validation
        };
        Self { keys, validations: ALGORITHMS.map(validation) }
    }

    pub(crate) fn verify<'a>(&self, token: &'a [u8]) -> Result<Token<'a>, Refusal> {
        let header = jsonwebtoken::decode_header(token).ok().filter(|header| token.len() <= TOKEN_BYTES_MAX && header.crit.is_none());
        let header = header.ok_or(Unauthorized::Malformed)?;
        let at = ALGORITHMS.iter().position(|known| *known == header.alg).ok_or(Unauthorized::Algorithm)?;
        let keys = self.keys.known.borrow().keys.clone();
        if keys.is_empty() {
            return Err(Refusal::NoKeys);
        }
        let is_named = |key: &&Key| key.algorithm == header.alg && (header.kid.is_none() || key.id.is_none() || key.id == header.kid);
        for key in keys.iter().filter(is_named).take(TOKEN_KEYS_TRIED_MAX) {
            match jsonwebtoken::decode::<Claims>(token, &key.key, &self.validations[at]) {
                Err(error) if *error.kind() == ErrorKind::InvalidSignature => {}
                Err(error) => return Err(reason(error.kind()).into()),
                Ok(decoded) => {
                    let Claims { sub: subject, exp } = decoded.claims;
                    let expires = (exp.unwrap_or_default().round() as u64).saturating_add(TOKEN_SKEW_SECONDS + 1);
                    return Ok(Token { subject, claims: token.split(|byte| *byte == b'.').nth(1).unwrap_or_default(), expires });
                }
            }
        }
        // The issuer may have a new key.
        self.keys.unknown_key.notify_one();
        Err(Unauthorized::Signature.into())
    }
}

fn reason(error: &ErrorKind) -> Unauthorized {
    match error {
        ErrorKind::ExpiredSignature => Unauthorized::Expired,
        ErrorKind::ImmatureSignature => Unauthorized::Early,
        ErrorKind::InvalidIssuer => Unauthorized::Issuer,
        ErrorKind::InvalidAudience => Unauthorized::Audience,
        ErrorKind::MissingRequiredClaim(_) => Unauthorized::Claims,
        _ => Unauthorized::Malformed,
    }
}

impl signature::Verifier<Vec<u8>> for RingVerifier {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), signature::Error> {
        let verified = match (self.algorithm, &self.key) {
            (Algorithm::RS256, DecodingKeyKind::RsaModulusExponent { n, e }) => {
                // Some issuers write the sign byte of the modulus, which ring refuses.
                let n = n.strip_prefix(&[0]).unwrap_or(n);
                RsaPublicKeyComponents { n, e: e.as_slice() }.verify(&RSA_PKCS1_2048_8192_SHA256, message, signature)
            }
            (Algorithm::ES256, DecodingKeyKind::SecretOrDer(key)) => {
                UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, key).verify(message, signature)
            }
            (Algorithm::EdDSA, DecodingKeyKind::SecretOrDer(key)) => UnparsedPublicKey::new(&ED25519, key).verify(message, signature),
            _ => Err(ring::error::Unspecified),
        };
        verified.map_err(|_| signature::Error::new())
    }
}

impl JwtVerifier for RingVerifier {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}
