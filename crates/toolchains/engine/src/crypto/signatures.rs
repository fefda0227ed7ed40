//! What asymmetric keys do: signatures, RSA encryption and key agreement.

use ed25519_dalek::{Signer, Verifier};
use p256::ecdsa::signature::hazmat::{PrehashSigner, PrehashVerifier};
use rsa::{Oaep, Pkcs1v15Encrypt, Pkcs1v15Sign, Pss};

use super::{
    hashes::with_hash,
    keys::{Key, random},
};
use crate::binding::{Bytes, Fallible, Handle, Input, Object, export};

const WRONG_KEY: &str = "ERR_CRYPTO_INVALID_KEY_OBJECT_TYPE: the key cannot do this";

/// RSA and ECDSA take the digest of a message, so that it can be streamed. Ed25519 takes the message itself.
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
    export!(host, sign(key: Handle<Key>, hash: String, salt_bytes: Option<i32>, is_der: bool, input: Input) {
        Bytes(Scheme { hash, salt_bytes, is_der }.sign(&key, &input)?)
    });
    export!(host, verify(key: Handle<Key>, hash: String, salt_bytes: Option<i32>, is_der: bool, input: Input, signature: Input) {
        Scheme { hash, salt_bytes, is_der }.verify(&key, &input, &signature)?
    });
    export!(host, oaep(encrypts: bool, key: Handle<Key>, hash: String, label: Input, bytes: Input) {
        Bytes(with_hash!(hash, H => match (encrypts, &*key) {
            (true, Key::Rsa(key, _)) => key.encrypt(&mut random(), Oaep::<H>::new_with_label(&*label), &bytes)?,
            (false, Key::Rsa(_, Some(key))) => key.decrypt_blinded(&mut random(), Oaep::<H>::new_with_label(&*label), &bytes)?,
            _ => return Err(WRONG_KEY.into()),
        }))
    });
    // There is no decryption with this padding: its errors and its timing reveal the plain text (Bleichenbacher).
    export!(host, encryptPkcs1(key: Handle<Key>, bytes: Input) {
        let Key::Rsa(key, _) = &*key else { return Err(WRONG_KEY.into()) };
        Bytes(key.encrypt(&mut random(), Pkcs1v15Encrypt, &bytes)?)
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
    fn sign(&self, key: &Key, input: &[u8]) -> Fallible<Vec<u8>> {
        Ok(match key {
            Key::Rsa(_, Some(key)) => with_hash!(self.hash, H => match self.salt_bytes {
                Some(salt) => key.sign_with_rng(&mut random(), Pss::<H>::new_blinded_with_salt(salt.try_into()?), input)?,
                None => key.sign_with_rng(&mut random(), Pkcs1v15Sign::new::<H>(), input)?,
            }),
            Key::P256(_, Some(key)) => ecdsa!(sign, p256, key, input, self.is_der),
            Key::P384(_, Some(key)) => ecdsa!(sign, p384, key, input, self.is_der),
            Key::Ed25519(_, Some(key)) => key.sign(input).to_vec(),
            _ => return Err(WRONG_KEY.into()),
        })
    }

    fn verify(&self, key: &Key, input: &[u8], signature: &[u8]) -> Fallible<bool> {
        Ok(match key {
            Key::Rsa(key, _) => with_hash!(self.hash, H => match self.salt_bytes {
                Some(salt) => key.verify(Pss { salt_len: salt.try_into().ok(), ..Pss::<H>::new() }, input, signature).is_ok(),
                None => key.verify(Pkcs1v15Sign::new::<H>(), input, signature).is_ok(),
            }),
            Key::P256(key, _) => ecdsa!(verify, p256, key, input, self.is_der, signature),
            Key::P384(key, _) => ecdsa!(verify, p384, key, input, self.is_der, signature),
            Key::Ed25519(key, _) => signature.try_into().and_then(|signature| key.verify(input, &signature)).is_ok(),
        })
    }
}
