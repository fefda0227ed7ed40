//! Records since when the data directory has been at its address. A restart keeps the record, and a copy at another address starts a
//! later one. All servers therefore prefer the same machine, whichever they hear first.

use std::{
    fs,
    path::{Path, PathBuf},
};

use api::{
    load::{NodeHealth, ProcessId},
    peer::Introduction,
};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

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

pub fn new_process() -> ProcessId {
    ProcessId::new(crate::clock::now(), u16::from_le_bytes(transport::random()))
}

/// Draws a new `process` whenever the mesh address changes. A machine that was copied with its memory has the process of the original,
/// and differs only in its address. A machine that has merely moved looks as if it had restarted. Runs until the worker ends.
pub async fn follow(
    directory: PathBuf,
    mut introduction: watch::Receiver<Option<Introduction>>,
    process: watch::Sender<ProcessId>,
    health: watch::Sender<NodeHealth>,
) {
    introduction.mark_changed();
    while introduction.changed().await.is_ok() {
        let address = introduction.borrow_and_update().as_ref().and_then(|introduction| introduction.mesh.clone());
        let Some(address) = address.filter(|address| health.borrow().address.as_ref() != Some(address)) else { continue };
        let next = new_process();
        let directory = directory.clone();
        let record = tokio::task::spawn_blocking(move || (first_process(&directory, &address, next), address));
        let Ok((first, address)) = record.await else { return };
        process.send_replace(next);
        health.send_modify(|health| {
            health.process = Some(next);
            health.first_process = Some(first);
            health.address = Some(address);
        });
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_new_address_makes_a_running_worker_a_new_process() {
        let directory = tempfile::tempdir().unwrap();
        let first = Some(first_process(directory.path(), "a", ProcessId(1)));
        let health =
            watch::Sender::new(NodeHealth { process: first, first_process: first, address: Some("a".into()), ..Default::default() });
        let process = watch::Sender::new(ProcessId(1));
        let introduction = watch::Sender::new(None);
        tokio::spawn(follow(directory.path().into(), introduction.subscribe(), process.clone(), health.clone()));
        for (mesh, memory, is_new) in [("a", 1, false), ("a", 2, false), ("b", 2, true)] {
            let facts = serde_json::json!({"name": "n", "mesh": mesh, "memoryBytes": memory, "cpuMillis": 1, "release": "", "schema": 1});
            let mut reported = health.subscribe();
            introduction.send_replace(Some(serde_json::from_value(facts).unwrap()));
            assert_eq!(tokio::time::timeout(std::time::Duration::from_secs(1), reported.changed()).await.is_ok(), is_new);
            assert_eq!(reported.borrow().first_process > first, is_new);
            assert_eq!(reported.borrow().process, Some(*process.borrow()));
        }
    }

    #[test]
    fn only_a_new_address_starts_a_later_record() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join(FILE), "{").unwrap();
        for (address, process, expected) in [("a", 10, 10), ("a", 20, 10), ("b", 30, 30), ("b", 40, 30), ("c", 5, 31)] {
            assert_eq!(first_process(directory.path(), address, ProcessId(process)), ProcessId(expected), "{address} {process}");
        }
    }
}
