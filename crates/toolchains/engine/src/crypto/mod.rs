//! Cryptography. It runs inside the sandbox, so the limits of the component hold for it.

mod ciphers;
mod hashes;
mod keys;
mod passwords;
mod signatures;
mod tls;

use crate::binding::{Bytes, Object, export};

pub fn install(host: &Object) {
    export!(host, randomBytes(length: usize) {
        let mut bytes = vec![0; length];
        // The host limits one call.
        bytes.chunks_mut(64 << 10).try_for_each(getrandom::fill)?;
        Bytes(bytes)
    });
    for install in [hashes::install, passwords::install, ciphers::install, keys::install, signatures::install, tls::install] {
        install(host);
    }
}
