//! The interface of a replicated state machine.

use std::io;

use serde::{Serialize, de::DeserializeOwned};

/// A replicated state machine. Cheap to clone: a clone is published after every batch.
pub trait StateMachine: Clone + Send + Sync + 'static {
    /// Stored in the log for ever: append variants only, never change fields.
    type Command: Serialize + DeserializeOwned + Clone + Send + Sync + 'static;
    /// Returned to the proposer.
    type Response: Send + 'static;

    /// Applies the entry at `index`. Must be a pure function of state, index and command; a panic ends the process.
    /// Indices grow, but some belong to entries that are no commands.
    fn apply(&mut self, index: u64, command: &Self::Command) -> Self::Response;

    /// The whole state as records in a fixed order, each at most [`crate::limits::RECORD_BYTES_MAX`] long.
    fn records(&self) -> Box<dyn Iterator<Item = Vec<u8>> + Send + '_>;

    /// Restores the state from `records`. Stops at the first error, which may come from a damaged file.
    fn restore(records: &mut dyn Iterator<Item = io::Result<Vec<u8>>>) -> Result<Self, RestoreError>;

    /// A digest of the whole state. Equal states have equal hashes.
    fn hash(&self) -> [u8; 32];

    /// About the size of a snapshot, for a state that can be large. The next snapshot waits for commands of half as many
    /// bytes, so that writing snapshots costs at most twice as much as writing the log.
    fn size_bytes(&self) -> u64 {
        0
    }
}

/// Why the records do not restore a state.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error("reading the records of a snapshot")]
    Read {
        #[from]
        source: io::Error,
    },
    /// A record cannot be decoded.
    #[error("record {number} of the snapshot does not decode: {reason}")]
    Record {
        /// From 0.
        number: u64,
        reason: String,
    },
    /// The records are readable but inconsistent.
    #[error("the records of the snapshot are inconsistent: {reason}")]
    State { reason: String },
}

/// The hash of the state at one index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Checkpoint {
    /// A multiple of [`crate::limits::CHECKPOINT_ENTRIES`]. The hash covers every entry up to it and none after.
    pub index: u64,
    pub hash: [u8; 32],
}
