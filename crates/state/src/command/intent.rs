//! Records actions outside of the state in the audit log, before they start.

use serde::{Deserialize, Serialize};

/// An action that is about to start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordIntent {
    pub action: ExternalAction,
    /// Kind and name.
    pub object: String,
}

/// Variants are only appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExternalAction {
    /// A server gets a vote.
    Promote,
    /// The leadership moves to another server.
    Transfer,
    /// A server loses its vote before its node is removed.
    RemoveMember,
    /// The user gets the key of the cluster.
    GiveKey,
    /// The cluster becomes the owner of its data in databases.
    Adopt,
    /// A server loses its vote, and stays a member.
    Demote,
}

impl ExternalAction {
    /// The verb in the audit log.
    pub fn verb(self) -> &'static str {
        match self {
            Self::Promote => "promote",
            Self::Transfer => "transfer",
            Self::RemoveMember => "remove",
            Self::GiveKey => "give",
            Self::Adopt => "adopt",
            Self::Demote => "demote",
        }
    }
}
