//! Which commands the servers of older releases can read. See docs/design/mixed-versions.md.

use crate::command::{COMMANDS_V2_SCHEMA, Command};

impl Command {
    /// The newest form of the command that all servers of a cluster with `schema` read.
    #[must_use]
    pub fn for_schema(self, schema: u32) -> Self {
        match self {
            _ if schema < COMMANDS_V2_SCHEMA => self,
            Self::Batch { at, batch } => Self::BatchV2 { at, batch },
            Self::ConfigureTopic { topic, consumers, as_of } => Self::ConfigureTopicV2 { topic, consumers, as_of },
            other => other,
        }
    }
}
