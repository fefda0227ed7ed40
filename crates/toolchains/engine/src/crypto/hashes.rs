//! Hashes, and the derivation of keys from passwords.

use std::cell::RefCell;

use hmac::{Hmac, KeyInit};
use sha2::digest::{FixedOutput, Update};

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
            other => return Err(format!("ERR_CRYPTO_INVALID_DIGEST: Shoal has MD5, SHA-1 and SHA-2, and not `{other}`").into()),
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

pub fn install(host: &Object) {
    export!(host, hash(name: String) { with_hash!(name, H => H::default().share()) });
    export!(host, hmac(name: String, key: Input) { with_hash!(name, H => Hmac::<H>::new_from_slice(&key)?.share()) });
    export!(host, hashUpdate(state: State, bytes: Input) { state.borrow_mut().update(&bytes) });
    export!(host, hashCopy(state: State) { state.borrow().share() });
    export!(host, hashDigest(state: State) { Bytes(state.borrow().digest()) });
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
