//! JSON Web Tokens and the public keys of their issuers. `jsonwebtoken` parses the formats, and ring verifies signatures.
//!
//! Does no I/O and reads no clock: callers fetch the keys, and check issuer, audience and time. Start with [`Unverified`].

use http::HeaderValue;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind, Header, jwk::Jwk};
use ring::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use serde::Deserialize;
use serde_json::Value;

/// The maximum size of a token. Tokens with many groups have several kilobytes.
pub const TOKEN_BYTES_MAX: usize = 16 * 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    #[error("it is not a signed JSON Web Token")]
    Malformed,
    #[error("its algorithm is not RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384 or EdDSA")]
    Algorithm,
    #[error("it lacks one of the claims iss, aud and exp")]
    Claims,
}

/// What a token says, which is true only if its signature is.
#[derive(Debug)]
pub struct Claims {
    pub issuer: String,
    pub audiences: Vec<String>,
    pub subject: Option<HeaderValue>,
    /// In seconds since 1970, as `not_before`.
    pub expires: u64,
    pub not_before: u64,
    /// All claims in base64url, as the token has them.
    pub encoded: HeaderValue,
    /// The digest of the key that has signed it, once that is known.
    pub signer: [u8; 32],
}

/// A token whose signature is not checked yet.
pub struct Unverified<'a> {
    pub claims: Claims,
    header: Header,
    signed: &'a [u8],
    signature: Vec<u8>,
}

#[derive(Debug)]
pub struct Key {
    id: Option<String>,
    /// A key for RSA need not name one. No token can choose an algorithm of another kind of key.
    algorithm: Option<Algorithm>,
    key: DecodingKey,
    /// Of its numbers, so it is the same in every set.
    pub digest: [u8; 32],
}

#[derive(Deserialize)]
struct Registered {
    iss: Option<String>,
    aud: Option<Audience>,
    /// The access tokens of Amazon Cognito have it in place of `aud`.
    client_id: Option<Value>,
    sub: Option<Value>,
    exp: Option<f64>,
    nbf: Option<f64>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Audience {
    One(String),
    Several(Vec<String>),
}

enum Scheme {
    Rsa(&'static RsaParameters),
    Curve(&'static dyn VerificationAlgorithm),
}

fn scheme(algorithm: Algorithm) -> Option<Scheme> {
    Some(match algorithm {
        Algorithm::RS256 => Scheme::Rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
        Algorithm::RS384 => Scheme::Rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
        Algorithm::RS512 => Scheme::Rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
        Algorithm::PS256 => Scheme::Rsa(&signature::RSA_PSS_2048_8192_SHA256),
        Algorithm::PS384 => Scheme::Rsa(&signature::RSA_PSS_2048_8192_SHA384),
        Algorithm::PS512 => Scheme::Rsa(&signature::RSA_PSS_2048_8192_SHA512),
        Algorithm::ES256 => Scheme::Curve(&signature::ECDSA_P256_SHA256_FIXED),
        Algorithm::ES384 => Scheme::Curve(&signature::ECDSA_P384_SHA384_FIXED),
        Algorithm::EdDSA => Scheme::Curve(&signature::ED25519),
        _ => return None,
    })
}

fn is_rsa(algorithm: Algorithm) -> bool {
    matches!(scheme(algorithm), Some(Scheme::Rsa(_)))
}

impl<'a> Unverified<'a> {
    pub fn parse(token: &'a [u8]) -> Result<Self, ParseError> {
        let header = (token.len() <= TOKEN_BYTES_MAX).then(|| jsonwebtoken::decode_header(token).ok()).flatten();
        let header = header.filter(|header| header.crit.is_none()).ok_or(ParseError::Malformed)?;
        scheme(header.alg).ok_or(ParseError::Algorithm)?;
        let [_, claims, signature] = token.split(|byte| *byte == b'.').collect::<Vec<_>>()[..] else { return Err(ParseError::Malformed) };
        Ok(Self {
            claims: Claims::parse(claims)?,
            header,
            signed: &token[..token.len() - signature.len() - 1],
            signature: decode(signature)?,
        })
    }

    /// Identifies the token. Excludes the signature, because anyone can turn a valid ECDSA signature into a second valid signature.
    pub fn digest(&self) -> [u8; 32] {
        model::id::Digest::of(self.signed).0
    }

    /// The header `typ`.
    pub fn media_type(&self) -> Option<&str> {
        self.header.typ.as_deref()
    }

    pub fn names(&self, key: &Key) -> bool {
        let Header { alg, kid, .. } = &self.header;
        key.algorithm.map_or(is_rsa(*alg), |own| own == *alg) && (kid.is_none() || key.id.is_none() || key.id == *kid)
    }

    /// `key` is one that it [names](Self::names).
    pub fn is_signed_by(&self, key: &Key) -> bool {
        match (scheme(self.header.alg), key.key.kind()) {
            (Some(Scheme::Rsa(parameters)), DecodingKeyKind::RsaModulusExponent { n, e }) => {
                // Some issuers write the sign byte of the modulus, which ring refuses.
                let n = n.strip_prefix(&[0]).unwrap_or(n);
                RsaPublicKeyComponents { n, e: e.as_slice() }.verify(parameters, self.signed, &self.signature).is_ok()
            }
            (Some(Scheme::Curve(curve)), DecodingKeyKind::SecretOrDer(key)) => {
                UnparsedPublicKey::new(curve, key).verify(self.signed, &self.signature).is_ok()
            }
            _ => false,
        }
    }
}

impl Claims {
    /// All claims as a JSON object.
    pub fn to_json(&self) -> Value {
        decode(self.encoded.as_bytes()).ok().and_then(|json| serde_json::from_slice(&json).ok()).unwrap_or_default()
    }

    fn parse(encoded: &[u8]) -> Result<Self, ParseError> {
        let value = |text: &[u8]| HeaderValue::from_bytes(text).map_err(|_| ParseError::Malformed);
        let claims: Registered = serde_json::from_slice(&decode(encoded)?).map_err(|_| ParseError::Malformed)?;
        let audiences = match (claims.aud, claims.client_id) {
            (Some(Audience::Several(all)), _) => all,
            (Some(Audience::One(one)), _) | (None, Some(Value::String(one))) => vec![one],
            (None, _) => return Err(ParseError::Claims),
        };
        let subject = match claims.sub {
            None => None,
            Some(Value::String(name)) => Some(value(name.as_bytes())?),
            // A larger number is rounded, and would name another user.
            Some(Value::Number(number)) if !number.is_f64() => Some(value(number.to_string().as_bytes())?),
            Some(_) => return Err(ParseError::Malformed),
        };
        let (issuer, expires) = claims.iss.zip(claims.exp).ok_or(ParseError::Claims)?;
        let not_before = claims.nbf.unwrap_or_default().round() as u64;
        Ok(Self { issuer, audiences, subject, expires: expires.round() as u64, not_before, encoded: value(encoded)?, signer: [0; 32] })
    }
}

fn decode(part: &[u8]) -> Result<Vec<u8>, ParseError> {
    data_encoding::BASE64URL_NOPAD.decode(part).map_err(|_| ParseError::Malformed)
}

impl Key {
    /// `None` for a key for encryption, or for another algorithm.
    pub fn parse(json: &Value) -> Option<Self> {
        let mut json = json.clone();
        for (_, number) in json.as_object_mut()?.iter_mut().filter(|(name, _)| ["n", "e", "x", "y"].contains(&name.as_str())) {
            // Some issuers write plain base64.
            *number = number.as_str().map(|text| text.trim_end_matches('=').replace('+', "-").replace('/', "_")).into();
        }
        let key = DecodingKey::from_jwk(&Jwk::deserialize(&json).ok()?).ok()?;
        let algorithm = match (key.family(), json["crv"].as_str(), json["alg"].as_str()) {
            (AlgorithmFamily::Rsa, _, None) => None,
            (AlgorithmFamily::Rsa, _, Some(name)) => Some(name.parse().ok().filter(|algorithm| is_rsa(*algorithm))?),
            (AlgorithmFamily::Ec, Some("P-256"), None | Some("ES256")) => Some(Algorithm::ES256),
            (AlgorithmFamily::Ec, Some("P-384"), None | Some("ES384")) => Some(Algorithm::ES384),
            (AlgorithmFamily::Ed, Some("Ed25519"), None | Some("EdDSA" | "Ed25519")) => Some(Algorithm::EdDSA),
            _ => return None,
        };
        json["use"].as_str().is_none_or(|purpose| purpose == "sig").then(|| Self {
            id: json["kid"].as_str().map(str::to_owned),
            algorithm,
            key,
            digest: model::id::Digest::of(format!("{}{}", json["n"], json["x"]).as_bytes()).0,
        })
    }
}
