//! The format of the backup file.
//!
//! ```text
//! "SHOALBAK" | part … | end            part: kind, name, chunks, an empty chunk; the end has the SHA-256 of all before it
//! ```

use model::id::Digest;
use serde::{Deserialize, Serialize};

pub(super) const MAGIC: &[u8; 8] = b"SHOALBAK";

/// A file without the data of Stores, which every version reads.
pub const FORMAT: u32 = 1;

/// A file with [`PartKind::Storage`].
pub const FORMAT_WITH_STORES: u32 = 2;

/// Small enough for many buffers at once, large enough that the length prefix costs nothing.
pub const CHUNK_BYTES_MAX: usize = 256 << 10;

/// For parts that are read into memory: the description and the key have a few hundred bytes.
pub const SMALL_PART_BYTES_MAX: usize = 64 << 10;

/// The kind of a part. The numbers are part of the file format.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PartKind {
    /// [`BackupInfo`] as JSON. The first part.
    Info,
    /// A snapshot of the consensus state machine.
    State,
    /// Opens the sealed values in the state.
    Key,
    Artifact(Digest),
    /// A snapshot of the storage group: the data of all Stores.
    Storage,
    /// An artifact that is kept as an encrypted file of its own. The content is its path, relative to the directory of the backup.
    ArtifactReference(Digest),
}

impl PartKind {
    pub(super) fn number(&self) -> u8 {
        match self {
            Self::Info => 1,
            Self::State => 2,
            Self::Key => 3,
            Self::Artifact(_) => 4,
            Self::Storage => 5,
            Self::ArtifactReference(_) => 6,
        }
    }
}

/// The kind number of the end marker.
pub(super) const END: u8 = 0;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BackupInfo {
    pub format: u32,
    /// The cluster id as text.
    pub cluster: String,
    /// The last log entry in the state.
    pub index: u64,
    pub state_hash: Digest,
    /// Milliseconds since 1970.
    pub saved_at: u64,
    /// The version of the program that wrote it.
    pub release: String,
    /// The number of artifacts. `None` for a backup without them.
    pub artifacts: Option<u64>,
    /// Artifacts that running apps need and no server had. Truncated if there are very many.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<Digest>,
    /// Whether the file contains the cluster key.
    pub with_keys: bool,
}
