//! Records since when the data directory has been at its address. A restart keeps the record, and a copy at another address starts a
//! later one. All servers therefore prefer the same machine, whichever they hear first.

use std::{fs, path::Path};

use api::load::ProcessId;
use serde::{Deserialize, Serialize};

const FILE: &str = "address.json";

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct AddressRecord {
    address: String,
    first_process: ProcessId,
}

/// The first process that ran in `directory` at `address`. Records `process` if the address is new. Blocks.
pub fn first_process(directory: &Path, address: &str, process: ProcessId) -> ProcessId {
    let path = directory.join(FILE);
    let first_process = match fs::read(&path).ok().and_then(|text| serde_json::from_slice::<AddressRecord>(&text).ok()) {
        Some(saved) if saved.address == address => return saved.first_process,
        // The clock of a copied machine may be behind.
        Some(saved) => process.max(ProcessId(saved.first_process.0.saturating_add(1))),
        None => process,
    };
    let text = serde_json::to_vec(&AddressRecord { address: address.to_owned(), first_process }).expect("the record has string keys only");
    if let Err(error) = atomic_file::write(&path, &text) {
        tracing::warn!(error = %error, "cannot record the address of this node");
    }
    first_process
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_address_starts_a_later_record() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join(FILE), "{").unwrap();
        for (address, process, expected) in [("a", 10, 10), ("a", 20, 10), ("b", 30, 30), ("b", 40, 30), ("c", 5, 31)] {
            assert_eq!(first_process(directory.path(), address, ProcessId(process)), ProcessId(expected), "{address} {process}");
        }
    }
}
