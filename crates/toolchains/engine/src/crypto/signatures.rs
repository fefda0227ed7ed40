//! What asymmetric keys do: signatures, RSA-OAEP and key agreement.

use ed25519_dalek::{Signer, Verifier};
use p256::ecdsa::signature::hazmat::{PrehashSigner, PrehashVerifier};
use rsa::{Oaep, Pkcs1v15Sign, Pss};
use sha2::Digest;

use super::{
    hashes::with_hash,
    keys::{Key, random},
};
use crate::binding::{Bytes, Fallible, Handle, Input, Object, export};

const WRONG_KEY: &str = "ERR_CRYPTO_INVALID_KEY_OBJECT_TYPE: the key cannot do this";

struct Scheme {
    hash: String,
    /// With RSA it selects PSS. Negative for any length.
    salt_bytes: Option<i32>,
    /// The encoding of ECDSA: DER, or else the two numbers.
    is_der: bool,
}

macro_rules! ecdsa {
    (sign, $curve:ident, $key:expr, $digest:expr, $is_der:expr) => {{
        let signature: $curve::ecdsa::Signature = $curve::ecdsa::SigningKey::from($key).sign_prehash($digest)?;
        if $is_der { signature.to_der().as_bytes().to_vec() } else { signature.to_vec() }
    }};
    (verify, $curve:ident, $key:expr, $digest:expr, $is_der:expr, $bytes:expr) => {{
        let read = if $is_der { $curve::ecdsa::Signature::from_der } else { $curve::ecdsa::Signature::from_slice };
        read($bytes).and_then(|signature| $curve::ecdsa::VerifyingKey::from($key).verify_prehash($digest, &signature)).is_ok()
    }};
}

pub fn install(host: &Object) {
    export!(host, sign(key: Handle<Key>, hash: String, salt_bytes: Option<i32>, is_der: bool, message: Input) {
        Bytes(Scheme { hash, salt_bytes, is_der }.sign(&key, &message)?)
    });
    export!(host, verify(key: Handle<Key>, hash: String, salt_bytes: Option<i32>, is_der: bool, message: Input, signature: Input) {
        Scheme { hash, salt_bytes, is_der }.verify(&key, &message, &signature)?
    });
    export!(host, oaep(encrypts: bool, key: Handle<Key>, hash: String, bytes: Input) {
        Bytes(with_hash!(hash, H => match (encrypts, &*key) {
            (true, Key::Rsa(key, _)) => key.encrypt(&mut random(), Oaep::<H>::new(), &bytes)?,
            (false, Key::Rsa(_, Some(key))) => key.decrypt_blinded(&mut random(), Oaep::<H>::new(), &bytes)?,
            _ => return Err(WRONG_KEY.into()),
        }))
    });
    export!(host, agree(own: Handle<Key>, other: Handle<Key>) {
        use p256::ecdh::diffie_hellman;
        Bytes(match (&*own, &*other) {
            (Key::P256(_, Some(own)), Key::P256(other, _)) => {
                diffie_hellman(own.to_nonzero_scalar(), other.as_affine()).raw_secret_bytes().to_vec()
            }
            (Key::P384(_, Some(own)), Key::P384(other, _)) => {
                diffie_hellman(own.to_nonzero_scalar(), other.as_affine()).raw_secret_bytes().to_vec()
            }
            _ => return Err(WRONG_KEY.into()),
        })
    });
}

impl Scheme {
    fn sign(&self, key: &Key, message: &[u8]) -> Fallible<Vec<u8>> {
        let digest = &with_hash!(self.hash, H => H::digest(message).to_vec());
        Ok(match key {
            Key::Rsa(_, Some(key)) => with_hash!(self.hash, H => match self.salt_bytes {
                Some(salt) => key.sign_with_rng(&mut random(), Pss::<H>::new_blinded_with_salt(salt.try_into()?), digest)?,
                None => key.sign_with_rng(&mut random(), Pkcs1v15Sign::new::<H>(), digest)?,
            }),
            Key::P256(_, Some(key)) => ecdsa!(sign, p256, key, digest, self.is_der),
            Key::P384(_, Some(key)) => ecdsa!(sign, p384, key, digest, self.is_der),
            Key::Ed25519(_, Some(key)) => key.sign(message).to_vec(),
            _ => return Err(WRONG_KEY.into()),
        })
    }

    fn verify(&self, key: &Key, message: &[u8], signature: &[u8]) -> Fallible<bool> {
        let digest = &with_hash!(self.hash, H => H::digest(message).to_vec());
        Ok(match key {
            Key::Rsa(key, _) => with_hash!(self.hash, H => match self.salt_bytes {
                Some(salt) => key.verify(Pss { salt_len: salt.try_into().ok(), ..Pss::<H>::new() }, digest, signature).is_ok(),
                None => key.verify(Pkcs1v15Sign::new::<H>(), digest, signature).is_ok(),
            }),
            Key::P256(key, _) => ecdsa!(verify, p256, key, digest, self.is_der, signature),
            Key::P384(key, _) => ecdsa!(verify, p384, key, digest, self.is_der, signature),
            Key::Ed25519(key, _) => signature.try_into().and_then(|signature| key.verify(message, &signature)).is_ok(),
        })
    }
}
