//! AES in the modes GCM, CBC, CTR and ECB.

use std::cell::RefCell;

use aes::cipher::{Array, BlockCipherDecrypt, BlockCipherEncrypt, BlockModeDecrypt, BlockModeEncrypt, KeyInit, KeyIvInit, StreamCipher};
use ghash::{GHash, universal_hash::UniversalHash};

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

const BLOCK: usize = 16;
const INVALID_VECTOR: &str = "ERR_CRYPTO_INVALID_IV: Invalid initialization vector";

/// Changes the next bytes in place; for CBC and ECB they are whole blocks.
type Mode = Box<dyn FnMut(&mut [u8])>;

/// GCM (NIST SP 800-38D) in constant memory. The crate `aes-gcm` needs the whole message at once.
struct Gcm {
    encrypts: bool,
    key_stream: Mode,
    /// The first block of the key stream.
    mask: [u8; BLOCK],
    hash: GHash,
    /// What the hash has not seen yet: less than a block.
    partial: Vec<u8>,
    associated_bytes: u64,
    text_bytes: u64,
}

pub fn install(host: &Object) {
    export!(host, gcm(encrypts: bool, key: Input, nonce: Input) { Handle::new(RefCell::new(Gcm::new(encrypts, &key, &nonce)?)) });
    export!(host, gcmAssociate(gcm: Handle<RefCell<Gcm>>, bytes: Input) { gcm.borrow_mut().associate(&bytes)? });
    export!(host, gcmUpdate(gcm: Handle<RefCell<Gcm>>, bytes: Input) { Bytes(gcm.borrow_mut().update(&bytes)) });
    export!(host, gcmTag(gcm: Handle<RefCell<Gcm>>) { Bytes(gcm.borrow().tag()) });
    export!(host, cipher(name: String, encrypts: bool, key: Input, vector: Input) {
        Handle::new(RefCell::new(mode(&name, encrypts, &key, &vector)?))
    });
    export!(host, cipherUpdate(mode: Handle<RefCell<Mode>>, bytes: Input) {
        let mut bytes = bytes.to_vec();
        mode.borrow_mut()(&mut bytes);
        Bytes(bytes)
    });
}

impl Gcm {
    fn new(encrypts: bool, key: &[u8], nonce: &[u8]) -> Fallible<Self> {
        let mut hash_key = [0; BLOCK];
        mode("ecb", true, key, &[])?(&mut hash_key);
        let hash = GHash::new(&hash_key.into());
        let counter = match nonce.len() {
            0 => return Err(INVALID_VECTOR.into()),
            12 => [nonce, &[0, 0, 0, 1]].concat(),
            length => finish(hash.clone(), nonce, [0, length as u64]),
        };
        let (mut key_stream, mut mask) = (mode("ctr32", true, key, &counter)?, [0; BLOCK]);
        key_stream(&mut mask);
        Ok(Self { encrypts, key_stream, mask, hash, partial: Vec::new(), associated_bytes: 0, text_bytes: 0 })
    }

    fn associate(&mut self, bytes: &[u8]) -> Fallible<()> {
        if self.text_bytes > 0 {
            return Err("ERR_CRYPTO_INVALID_STATE: Invalid state for operation setAAD".into());
        }
        self.associated_bytes += bytes.len() as u64;
        self.absorb(bytes);
        Ok(())
    }

    fn update(&mut self, input: &[u8]) -> Vec<u8> {
        if self.text_bytes == 0 && !input.is_empty() {
            self.hash.update_padded(&std::mem::take(&mut self.partial));
        }
        self.text_bytes += input.len() as u64;
        let mut output = input.to_vec();
        (self.key_stream)(&mut output);
        self.absorb(if self.encrypts { &output } else { input });
        output
    }

    fn tag(&self) -> Vec<u8> {
        let sum = finish(self.hash.clone(), &self.partial, [self.associated_bytes, self.text_bytes]);
        sum.iter().zip(self.mask).map(|(byte, mask)| byte ^ mask).collect()
    }

    fn absorb(&mut self, bytes: &[u8]) {
        let (head, rest) = bytes.split_at(bytes.len().min(BLOCK - self.partial.len()));
        self.partial.extend(head);
        if self.partial.len() == BLOCK {
            let (blocks, tail) = rest.split_at(rest.len() - rest.len() % BLOCK);
            self.hash.update_padded(&self.partial);
            self.hash.update_padded(blocks);
            self.partial = tail.to_vec();
        }
    }
}

/// The hash after `last` and the block with the two lengths.
fn finish(mut hash: GHash, last: &[u8], lengths_bytes: [u64; 2]) -> Vec<u8> {
    hash.update_padded(last);
    hash.update_padded(lengths_bytes.map(|length| (length * 8).to_be_bytes()).as_flattened());
    hash.finalize().to_vec()
}

fn mode(name: &str, encrypts: bool, key: &[u8], vector: &[u8]) -> Fallible<Mode> {
    if vector.len() != if name == "ecb" { 0 } else { BLOCK } {
        return Err(INVALID_VECTOR.into());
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
        ("ecb", true) => {
            let cipher = A::new_from_slice(key)?;
            Box::new(move |bytes| BlockCipherEncrypt::encrypt_blocks(&cipher, Array::slice_as_chunks_mut(bytes).0))
        }
        ("ecb", false) => {
            let cipher = A::new_from_slice(key)?;
            Box::new(move |bytes| BlockCipherDecrypt::decrypt_blocks(&cipher, Array::slice_as_chunks_mut(bytes).0))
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
