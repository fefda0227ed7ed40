//! Hashes, and the derivation of keys from passwords.

use std::cell::RefCell;

use hmac::{Hmac, KeyInit};
use sha2::digest::{ExtendableOutput, FixedOutput, Update};

use crate::binding::{Bytes, Handle, Input, Object, export};

/// Evaluates `$body` with `$hash` as the type that `$name` stands for.
macro_rules! with_hash {
    ($name:expr, $hash:ident => $body:expr) => {
        match &*$name {
            "md5" => with_hash!(@ $hash = md5::Md5, $body),
            "sha1" => with_hash!(@ $hash = sha1::Sha1, $body),
            "sha224" => with_hash!(@ $hash = sha2::Sha224, $body),
            "sha256" => with_hash!(@ $hash = sha2::Sha256, $body),
            "sha384" => with_hash!(@ $hash = sha2::Sha384, $body),
            "sha512" => with_hash!(@ $hash = sha2::Sha512, $body),
            other => return Err(format!("ERR_CRYPTO_INVALID_DIGEST: Shoal has MD5, SHA-1 and SHA-2 for this use, and not `{other}`").into()),
        }
    };
    (@ $hash:ident = $kind:ty, $body:expr) => {{
        type $hash = $kind;
        $body
    }};
}
pub(super) use with_hash;

trait Hasher: Update {
    fn digest(&self) -> Vec<u8>;
    /// The output in `length` bytes. A hash with a fixed length returns its digest.
    fn extend(&self, _length: usize) -> Vec<u8> {
        self.digest()
    }
    fn share(&self) -> State;
}

type State = Handle<RefCell<Box<dyn Hasher>>>;

impl<T: FixedOutput + Clone + 'static> Hasher for T {
    fn digest(&self) -> Vec<u8> {
        self.clone().finalize_fixed().to_vec()
    }

    fn share(&self) -> State {
        Handle::new(RefCell::new(Box::new(self.clone())))
    }
}

/// A hash whose output has any length, and by default `LENGTH` bytes.
#[derive(Clone, Default)]
struct Extendable<T, const LENGTH: usize>(T);

impl<T: Update, const LENGTH: usize> Update for Extendable<T, LENGTH> {
    fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }
}

impl<T: ExtendableOutput + Clone + 'static, const LENGTH: usize> Hasher for Extendable<T, LENGTH> {
    fn digest(&self) -> Vec<u8> {
        self.extend(LENGTH)
    }

    fn extend(&self, length: usize) -> Vec<u8> {
        let mut output = vec![0; length];
        self.0.clone().finalize_xof_into(&mut output);
        output
    }

    fn share(&self) -> State {
        Handle::new(RefCell::new(Box::new(self.clone())))
    }
}

pub fn install(host: &Object) {
    export!(host, hash(name: String) {
        match &*name {
            "sha3-224" => sha3::Sha3_224::default().share(),
            "sha3-256" => sha3::Sha3_256::default().share(),
            "sha3-384" => sha3::Sha3_384::default().share(),
            "sha3-512" => sha3::Sha3_512::default().share(),
            "shake128" => Extendable::<shake::Shake128, 16>::default().share(),
            "shake256" => Extendable::<shake::Shake256, 32>::default().share(),
            _ => with_hash!(name, H => H::default().share()),
        }
    });
    export!(host, hmac(name: String, key: Input) { with_hash!(name, H => Hmac::<H>::new_from_slice(&key)?.share()) });
    export!(host, hashUpdate(state: State, bytes: Input) { state.borrow_mut().update(&bytes) });
    export!(host, hashCopy(state: State) { state.borrow().share() });
    export!(host, hashDigest(state: State) { Bytes(state.borrow().digest()) });
    export!(host, hashExtend(state: State, length: usize) { Bytes(state.borrow().extend(length)) });
    export!(host, pbkdf2(name: String, password: Input, salt: Input, rounds: u32, length: usize) {
        let mut key = vec![0; length];
        with_hash!(name, H => pbkdf2::pbkdf2::<Hmac<H>>(&password, &salt, rounds, &mut key)?);
        Bytes(key)
    });
    export!(host, scrypt(password: Input, salt: Input, log_cost: u8, block_size: u32, lanes: u32, length: usize) {
        let mut key = vec![0; length];
        scrypt::scrypt(&password, &salt, &scrypt::Params::new(log_cost, block_size, lanes)?, &mut key)?;
        Bytes(key)
    });
}
