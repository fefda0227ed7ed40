//! The output of a run, for the one reader that has started it. Nodes keep each chunk until it is acknowledged, so a request can be repeated.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::log::LogStream;

/// How a run is started.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct RunQuery {
    /// Its tasks wait for the caller to read their output.
    #[serde(default)]
    pub attach: bool,
}

/// The body of `POST …/jobs/NAME/output`.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct OutputRequest {
    /// The number of the run.
    pub run: u64,
    /// For each source, the last chunk that the reader has written.
    #[serde(default)]
    pub acknowledged: Vec<OutputPosition>,
}

/// Names a chunk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OutputPosition {
    /// The buffer of the run on one node.
    pub source: String,
    /// Grows within it.
    pub number: u64,
}

/// The next chunks; empty if no output arrived within one second.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct RunOutput {
    /// In order for each source.
    pub chunks: Vec<OutputChunk>,
}

/// Lines of one attempt on one stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct OutputChunk {
    /// What acknowledges it.
    pub position: OutputPosition,
    /// `RUN.INDEX.ATTEMPT`
    pub attempt: String,
    /// Where they were written.
    pub stream: LogStream,
    /// Byte for byte.
    pub data_base64: String,
    /// The last line goes on in the next chunk of this attempt and stream.
    pub continues: bool,
}
