//! The part of a large cluster that an answer is about.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The nodes that a partial answer comes from. Only a cluster of more than 200 workers gives such answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Coverage {
    /// The nodes that were asked and answered.
    pub nodes: Vec<String>,
    /// The number of workers in the cluster.
    pub total: usize,
    /// How many of those are silent, and are never asked.
    pub silent: usize,
}

impl fmt::Display for Coverage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} of {} nodes", self.nodes.len(), self.total)?;
        if self.silent > 0 { write!(formatter, " ({} silent)", self.silent) } else { Ok(()) }
    }
}
