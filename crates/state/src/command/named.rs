//! The commands that carry the names of their fields. See [`crate::named`] for their rules.

use model::id::ObjectId;
use serde::{Deserialize, Serialize};

use super::{Command, CommandV1, Restore, SealedBytes};
use crate::named::Named;

/// The first schema with [`CommandV1::Named`].
pub const NAMED_SCHEMA: u32 = 19;

/// Variants and fields are encoded by name, so they keep their names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum NamedCommand {
    /// A restore after which no credential of the snapshot is valid. One entry, so that the cluster never serves with them.
    RestoreAndRevoke { restore: Box<Restore>, revocation: Revocation },
    /// The number of voters that the leader keeps from now on. An even number is rounded up when a server is removed.
    ChooseVoters { count: u32 },
}

/// What replaces the credentials that the state cannot read. API tokens are simply removed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Revocation {
    /// The next version of each Secret with API keys. It has the same names, because a component may read one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub api_keys: Vec<(ObjectId, SealedBytes)>,
    /// The spec of the Cluster without its login rules, if it has any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_spec: Option<String>,
}

impl From<NamedCommand> for Command {
    fn from(command: NamedCommand) -> Self {
        Self::V1(CommandV1::Named(Named(command)))
    }
}
