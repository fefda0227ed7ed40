//! bcrypt and Argon2. The formats of their hashes are in the runtime.

use argon2::{Algorithm, Argon2, AssociatedData, ParamsBuilder, Version};
use rquickjs::convert::List;

use crate::binding::{Bytes, Input, Object, export};

/// bcrypt ignores the rest of a key.
const BCRYPT_KEY_BYTES_MAX: usize = 72;

/// The variant, the version, the memory in KiB, the passes and the lanes.
type Settings = List<(String, u32, u32, u32, u32)>;

pub fn install(host: &Object) {
    export!(host, bcrypt(key: Input, salt: Input, cost: u32) {
        if key.is_empty() || !(4..=31).contains(&cost) {
            return Err("ERR_OUT_OF_RANGE: bcrypt needs a key and a cost between 4 and 31".into());
        }
        Bytes(bcrypt::bcrypt(cost, (*salt).try_into()?, &key[..key.len().min(BCRYPT_KEY_BYTES_MAX)]).to_vec())
    });
    export!(host, argon2(password: Input, salt: Input, secret: Input, associated: Input, settings: Settings, length: usize) {
        let mut hash = vec![0; length];
        let hashed = hasher(&secret, &associated, settings).and_then(|hasher| hasher.hash_password_into(&password, &salt, &mut hash));
        hashed.map_err(|error| match error {
            argon2::Error::OutOfMemory => "ENOMEM: Argon2 needs more memory than the sandbox has; raise `resources.memory`".to_owned(),
            other => other.to_string(),
        })?;
        Bytes(hash)
    });
}

fn hasher<'a>(secret: &'a [u8], associated: &[u8], settings: Settings) -> argon2::Result<Argon2<'a>> {
    let List((variant, version, memory_kib, passes, lanes)) = settings;
    let parameters = ParamsBuilder::new().m_cost(memory_kib).t_cost(passes).p_cost(lanes).data(AssociatedData::new(associated)?).build()?;
    Argon2::new_with_secret(secret, Algorithm::new(variant)?, Version::try_from(version)?, parameters)
}
