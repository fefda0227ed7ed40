//! Asymmetric keys and their formats.

use ed25519_dalek::{SigningKey, VerifyingKey};
use getrandom::{SysRng, rand_core::UnwrapErr};
use p256::elliptic_curve::Generate;
use rquickjs::convert::List;
use rsa::{
    BoxedUint, PrivateKey as RsaPrivateKey, PublicKey as RsaPublicKey,
    pkcs1::{DecodeRsaPrivateKey, DecodeRsaPublicKey, EncodeRsaPrivateKey, EncodeRsaPublicKey},
    pkcs8::{DecodePrivateKey, DecodePublicKey, EncodePrivateKey, EncodePublicKey},
    traits::{PrivateKeyParts, PublicKeyParts},
};
use rustls::{pki_types::CertificateDer, server::ParsedCertificate};

use crate::binding::{Bytes, Fallible, Handle, Input, Object, export};

const UNSUPPORTED: &str = "ERR_OSSL_UNSUPPORTED: Shoal reads unencrypted keys of RSA, P-256, P-384 and Ed25519, and this is none";

/// The public key, and the private one if it is known.
#[allow(clippy::large_enum_variant, reason = "a program has few keys")]
pub enum Key {
    Rsa(RsaPublicKey, Option<RsaPrivateKey>),
    P256(p256::PublicKey, Option<p256::SecretKey>),
    P384(p384::PublicKey, Option<p384::SecretKey>),
    Ed25519(VerifyingKey, Option<SigningKey>),
}

pub fn install(host: &Object) {
    export!(host, generateKey(kind: String, bits: usize) { Handle::new(Key::generate(&kind, bits)?) });
    export!(host, readKey(der: Input) { Handle::new(Key::read_private(&der).or_else(|| Key::read_public(&der)).ok_or(UNSUPPORTED)?) });
    export!(host, writeKey(key: Handle<Key>, format: String) { Bytes(key.write(&format)?) });
    export!(host, joinKey(kind: String, parts: Vec<Input>) { Handle::new(Key::join(&kind, &parts)?) });
    export!(host, keyKind(key: Handle<Key>) { List(key.kind()) });
    export!(host, splitKey(key: Handle<Key>) { key.split().into_iter().map(Bytes).collect::<Vec<_>>() });
}

pub fn random() -> UnwrapErr<SysRng> {
    UnwrapErr(SysRng)
}

impl Key {
    fn rsa(private: RsaPrivateKey) -> Self {
        Self::Rsa(private.to_public_key(), Some(private))
    }

    fn p256(private: p256::SecretKey) -> Self {
        Self::P256(private.public_key(), Some(private))
    }

    fn p384(private: p384::SecretKey) -> Self {
        Self::P384(private.public_key(), Some(private))
    }

    fn ed25519(private: SigningKey) -> Self {
        Self::Ed25519(private.verifying_key(), Some(private))
    }

    fn generate(kind: &str, bits: usize) -> Fallible<Self> {
        Ok(match kind {
            "RSA" => Self::rsa(RsaPrivateKey::new(&mut random(), bits)?),
            "P-256" => Self::p256(Generate::generate_from_rng(&mut random())),
            "P-384" => Self::p384(Generate::generate_from_rng(&mut random())),
            "Ed25519" => Self::ed25519(SigningKey::from_bytes(&Generate::generate_from_rng(&mut random()))),
            _ => return Err(UNSUPPORTED.into()),
        })
    }

    /// The name, the size in bits, and whether the private key is known.
    fn kind(&self) -> (&'static str, u32, bool) {
        match self {
            Self::Rsa(public, private) => ("RSA", public.n().bit_width(), private.is_some()),
            Self::P256(_, private) => ("P-256", 256, private.is_some()),
            Self::P384(_, private) => ("P-384", 384, private.is_some()),
            Self::Ed25519(_, private) => ("Ed25519", 256, private.is_some()),
        }
    }

    fn read_private(der: &[u8]) -> Option<Self> {
        (RsaPrivateKey::from_pkcs8_der(der).or_else(|_| RsaPrivateKey::from_pkcs1_der(der)).map(Self::rsa).ok())
            .or_else(|| p256::SecretKey::from_pkcs8_der(der).or_else(|_| p256::SecretKey::from_sec1_der(der)).map(Self::p256).ok())
            .or_else(|| p384::SecretKey::from_pkcs8_der(der).or_else(|_| p384::SecretKey::from_sec1_der(der)).map(Self::p384).ok())
            .or_else(|| SigningKey::from_pkcs8_der(der).map(Self::ed25519).ok())
    }

    fn read_public(der: &[u8]) -> Option<Self> {
        (RsaPublicKey::from_public_key_der(der).or_else(|_| RsaPublicKey::from_pkcs1_der(der)).map(|key| Self::Rsa(key, None)).ok())
            .or_else(|| Some(Self::P256(DecodePublicKey::from_public_key_der(der).ok()?, None)))
            .or_else(|| Some(Self::P384(DecodePublicKey::from_public_key_der(der).ok()?, None)))
            .or_else(|| Some(Self::Ed25519(DecodePublicKey::from_public_key_der(der).ok()?, None)))
            .or_else(|| Self::read_public(&ParsedCertificate::try_from(&CertificateDer::from(der)).ok()?.subject_public_key_info()))
    }

    fn write(&self, format: &str) -> Fallible<Vec<u8>> {
        match (format, self) {
            ("spki", Self::Rsa(key, _)) => public(key),
            ("spki", Self::P256(key, _)) => public(key),
            ("spki", Self::P384(key, _)) => public(key),
            ("spki", Self::Ed25519(key, _)) => public(key),
            ("pkcs8", Self::Rsa(_, Some(key))) => private(key),
            ("pkcs8", Self::P256(_, Some(key))) => private(key),
            ("pkcs8", Self::P384(_, Some(key))) => private(key),
            // OpenSSL reads only the form without the public key.
            ("pkcs8", Self::Ed25519(_, Some(key))) => {
                private(&ed25519_dalek::pkcs8::KeypairBytes { secret_key: key.to_bytes(), public_key: None })
            }
            ("pkcs1", Self::Rsa(_, Some(key))) => Ok(key.to_pkcs1_der()?.as_bytes().to_vec()),
            ("pkcs1", Self::Rsa(key, None)) => Ok(key.to_pkcs1_der()?.into_vec()),
            ("sec1", Self::P256(_, Some(key))) => Ok(key.to_sec1_der()?.to_vec()),
            ("sec1", Self::P384(_, Some(key))) => Ok(key.to_sec1_der()?.to_vec()),
            _ => Err(format!("ERR_CRYPTO_INCOMPATIBLE_KEY_OPTIONS: this key has no form `{format}`").into()),
        }
    }

    /// From the members of a JSON Web Key, in the order of RFC 7518.
    fn join(kind: &str, parts: &[Input]) -> Fallible<Self> {
        let number = |bytes: &Input| BoxedUint::from_be_slice_vartime(bytes);
        let point = |x: &Input, y: &Input| [&[4], &x[..], &y[..]].concat();
        Ok(match (kind, parts) {
            ("RSA", [n, e]) => Self::Rsa(RsaPublicKey::new(number(n), number(e))?, None),
            ("RSA", [n, e, d, p, q, ..]) => {
                Self::rsa(RsaPrivateKey::from_components(number(n), number(e), number(d), vec![number(p), number(q)])?)
            }
            ("P-256", [x, y]) => Self::P256(p256::PublicKey::from_sec1_bytes(&point(x, y))?, None),
            ("P-256", [_, _, d]) => Self::p256(p256::SecretKey::from_slice(d)?),
            ("P-384", [x, y]) => Self::P384(p384::PublicKey::from_sec1_bytes(&point(x, y))?, None),
            ("P-384", [_, _, d]) => Self::p384(p384::SecretKey::from_slice(d)?),
            ("Ed25519", [x]) => Self::Ed25519(x[..].try_into()?, None),
            ("Ed25519", [_, d]) => Self::ed25519(d[..].try_into()?),
            _ => return Err(UNSUPPORTED.into()),
        })
    }

    /// The reverse of [`Self::join`].
    fn split(&self) -> Vec<Vec<u8>> {
        let curve =
            |point: &[u8], private: Option<Vec<u8>>| point[1..].chunks(point.len() / 2).map(<[u8]>::to_vec).chain(private).collect();
        match self {
            Self::Rsa(public, private) => {
                let mut numbers = vec![public.n().as_ref().clone(), public.e().clone()];
                if let Some(key) = private {
                    numbers.extend(
                        [key.d()]
                            .into_iter()
                            .chain(key.primes().iter().map(|prime| prime.as_ref()))
                            .chain(key.dp())
                            .chain(key.dq())
                            .cloned(),
                    );
                    numbers.extend(key.crt_coefficient());
                }
                numbers.iter().map(|number| number.to_be_bytes_trimmed_vartime().into()).collect()
            }
            Self::P256(public, private) => curve(&public.to_sec1_bytes(), private.as_ref().map(|key| key.to_bytes().to_vec())),
            Self::P384(public, private) => curve(&public.to_sec1_bytes(), private.as_ref().map(|key| key.to_bytes().to_vec())),
            Self::Ed25519(public, private) => {
                [public.to_bytes()].into_iter().chain(private.as_ref().map(SigningKey::to_bytes)).map(Vec::from).collect()
            }
        }
    }
}

fn public(key: &impl EncodePublicKey) -> Fallible<Vec<u8>> {
    Ok(key.to_public_key_der()?.into_vec())
}

fn private(key: &impl EncodePrivateKey) -> Fallible<Vec<u8>> {
    Ok(key.to_pkcs8_der()?.as_bytes().to_vec())
}
