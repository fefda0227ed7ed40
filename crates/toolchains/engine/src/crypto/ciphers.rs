//! AES in the modes GCM, CBC and CTR.

use std::cell::RefCell;

use aes::cipher::{
    Array, BlockModeDecrypt, BlockModeEncrypt, KeyInit, KeyIvInit, StreamCipher,
    consts::{U12, U16},
};
use aes_gcm::{
    AesGcm,
    aead::{Aead, Payload},
};

use crate::binding::{Bytes, Fallible, Handle, Input, Object, export};

macro_rules! with_aes {
    ($key:expr, $aes:ident => $body:expr) => {
        match $key.len() {
            16 => with_aes!(@ $aes = aes::Aes128, $body),
            24 => with_aes!(@ $aes = aes::Aes192, $body),
            32 => with_aes!(@ $aes = aes::Aes256, $body),
            _ => return Err("ERR_CRYPTO_INVALID_KEYLEN: Invalid key length".into()),
        }
    };
    (@ $aes:ident = $kind:ty, $body:expr) => {{
        type $aes = $kind;
        $body
    }};
}

/// Changes the next bytes in place; for CBC they are whole blocks.
type Mode = Box<dyn FnMut(&mut [u8])>;

pub fn install(host: &Object) {
    export!(host, gcm(encrypts: bool, key: Input, nonce: Input, associated: Input, bytes: Input) {
        let payload = Payload { msg: &bytes, aad: &associated };
        Bytes(with_aes!(key, A => match nonce.len() {
            12 => authenticated::<AesGcm<A, U12>>(encrypts, &key, &nonce, payload)?,
            16 => authenticated::<AesGcm<A, U16>>(encrypts, &key, &nonce, payload)?,
            _ => return Err("ERR_CRYPTO_INVALID_IV: in Shoal the initialization vector of GCM has 12 or 16 bytes".into()),
        }))
    });
    export!(host, cipher(name: String, encrypts: bool, key: Input, vector: Input) {
        Handle::new(RefCell::new(mode(&name, encrypts, &key, &vector)?))
    });
    export!(host, cipherUpdate(mode: Handle<RefCell<Mode>>, bytes: Input) {
        let mut bytes = bytes.to_vec();
        mode.borrow_mut()(&mut bytes);
        Bytes(bytes)
    });
}

fn authenticated<C: Aead + KeyInit>(encrypts: bool, key: &[u8], nonce: &[u8], payload: Payload) -> Fallible<Vec<u8>> {
    let (cipher, nonce) = (C::new_from_slice(key)?, nonce.try_into()?);
    let result = if encrypts { cipher.encrypt(nonce, payload) } else { cipher.decrypt(nonce, payload) };
    Ok(result.map_err(|_| "Unsupported state or unable to authenticate data")?)
}

fn mode(name: &str, encrypts: bool, key: &[u8], vector: &[u8]) -> Fallible<Mode> {
    if vector.len() != 16 {
        return Err("ERR_CRYPTO_INVALID_IV: Invalid initialization vector".into());
    }
    with_aes!(key, A => Ok(match (name, encrypts) {
        ("ctr", _) => {
            let mut cipher = ctr::Ctr128BE::<A>::new_from_slices(key, vector)?;
            Box::new(move |bytes| cipher.apply_keystream(bytes))
        }
        ("ctr32", _) => {
            let mut cipher = ctr::Ctr32BE::<A>::new_from_slices(key, vector)?;
            Box::new(move |bytes| cipher.apply_keystream(bytes))
        }
        (_, true) => {
            let mut cipher = cbc::Encryptor::<A>::new_from_slices(key, vector)?;
            Box::new(move |bytes| cipher.encrypt_blocks(Array::slice_as_chunks_mut(bytes).0))
        }
        (_, false) => {
            let mut cipher = cbc::Decryptor::<A>::new_from_slices(key, vector)?;
            Box::new(move |bytes| cipher.decrypt_blocks(Array::slice_as_chunks_mut(bytes).0))
        }
    }))
}
