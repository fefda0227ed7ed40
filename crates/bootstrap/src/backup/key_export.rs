//! A server's record that a copy of the cluster key exists outside the cluster.

use std::{fs, io, path::Path};

use transport::KeyId;

/// Below the data directory. It contains the key id, so it does not apply to the key of a cluster that the server joins later.
pub const FILE: &str = "control/key-exported";

pub fn is_recorded(data: &Path, key: KeyId) -> bool {
    fs::read_to_string(data.join(FILE)).is_ok_and(|recorded| recorded == key.to_string())
}

/// # Errors
/// The file cannot be written.
pub fn record(data: &Path, key: KeyId) -> io::Result<()> {
    if is_recorded(data, key) { Ok(()) } else { atomic_file::write(&data.join(FILE), key.to_string().as_bytes()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_applies_to_one_key() {
        let data = tempfile::tempdir().expect("a directory");
        fs::create_dir(data.path().join("control")).expect("created");
        let keys = [[1; 8], [2; 8]].map(KeyId::from_bytes);
        record(data.path(), keys[0]).expect("written");
        assert_eq!(keys.map(|key| is_recorded(data.path(), key)), [true, false]);
    }
}
