//! The file `control/reached.json`: what the servers have acknowledged in both Raft groups. It lies outside the directories of the logs,
//! so it also reveals a log that was deleted or restored alone.

use std::{fs, io, path::Path};

use api::peer::{ServerAddress, StandingAnswer};
use consensus::Acknowledgments;
use model::id::{Index, NodeId};
use serde::{Deserialize, Serialize};

use crate::founding::files::{read_json, write_atomic};

const FILE: &str = "control/reached.json";

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LogWatermark {
    /// An entry of the control plane's log that this server has acknowledged.
    pub index: u64,
    /// The record of the control plane's group.
    pub acknowledgments: Acknowledgments,
    /// Only for an established group, because the log of an abandoned group is deleted.
    pub storage: Option<StorageWatermark>,
    /// The other servers.
    pub servers: Vec<ServerAddress>,
    /// The peer address under which the cluster knows this server.
    pub address: Option<String>,
    /// Why this server must not start again under its ID.
    pub barred: Option<BarReason>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageWatermark {
    pub generation: Index,
    /// An entry of the storage log that this server has acknowledged.
    pub index: u64,
    pub acknowledgments: Acknowledgments,
}

/// What a running control plane has found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum BarReason {
    /// A log is outdated or has diverged.
    Log {
        message: String,
    },
    Clone {
        original: String,
    },
}

impl LogWatermark {
    /// `None` without a file.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read(data: &Path) -> io::Result<Option<Self>> {
        read_json(&data.join(FILE))
    }

    /// Writes the file atomically.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self, data: &Path) -> io::Result<()> {
        write_atomic(&data.join(FILE), self)
    }

    /// Takes over the current record of the control plane's group on the server `own`.
    pub fn set_control(&mut self, own: NodeId, record: Acknowledgments) {
        self.index = self.index.max(index_of(&record, own));
        self.acknowledgments = record;
    }

    /// Takes over the current record of the storage group on the server `own`.
    pub fn set_storage(&mut self, own: NodeId, generation: Index, record: Acknowledgments) {
        let storage = self.raise_storage(generation, index_of(&record, own));
        storage.acknowledgments = record;
    }

    /// Adds what another server of the same group reports about this server.
    pub(super) fn add_answer(&mut self, answer: &StandingAnswer) {
        self.index = self.index.max(answer.acknowledged.unwrap_or(0));
        if let Some(storage) = answer.storage {
            self.raise_storage(storage.generation, storage.acknowledged);
        }
    }

    fn raise_storage(&mut self, generation: Index, index: u64) -> &mut StorageWatermark {
        self.storage.take_if(|storage| storage.generation != generation);
        let storage = self.storage.get_or_insert_with(|| StorageWatermark { generation, index, acknowledgments: Default::default() });
        storage.index = storage.index.max(index);
        storage
    }
}

fn index_of(record: &Acknowledgments, node: NodeId) -> u64 {
    record.of(node.0).map_or(0, |entry| entry.index)
}

/// For a recovered group, whose log starts again.
///
/// # Errors
/// The file cannot be removed.
pub fn remove_watermark(data: &Path) -> io::Result<()> {
    match fs::remove_file(data.join(FILE)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extends_the_file_of_older_releases_and_never_lowers_an_index() {
        let mut watermark: LogWatermark = serde_json::from_str(r#"{"index": 7, "servers": []}"#).unwrap();
        let record = |index: u64| serde_json::from_value(serde_json::json!({"5": {"term": 2, "index": index}})).unwrap();
        for (reported, expected) in [(3, (7, 3)), (9, (9, 9)), (8, (9, 9))] {
            watermark.set_control(NodeId(5), record(reported));
            watermark.set_storage(NodeId(5), Index(4), record(reported));
            assert_eq!((watermark.index, watermark.storage.as_ref().unwrap().index), expected);
        }
        assert_eq!(serde_json::from_str::<LogWatermark>(&serde_json::to_string(&watermark).unwrap()).unwrap(), watermark);
    }
}
