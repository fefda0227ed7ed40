//! The configuration of the logs. Must never open a file.

use std::path::PathBuf;

use crate::{file_key::LogKind, guest_queue::LogRate, limits::FILE_BYTES_MAX};

/// The configuration of a [`crate::LogStore`].
#[derive(Debug, Clone)]
pub struct LogConfig {
    /// The directory of all log files.
    pub directory: PathBuf,
    /// The name of the node, which every line contains.
    pub node: String,
    /// Maximum size of a file; a component has two of each kind.
    pub file_bytes_max: u64,
    /// The rate limit per component.
    pub rate: LogRate,
    /// The kinds of lines that are also written to an [`crate::ExportQueue`].
    pub exported: Vec<LogKind>,
}

impl LogConfig {
    /// The default file size in `directory`.
    pub fn new(directory: PathBuf, node: String, rate: LogRate) -> Self {
        Self { directory, node, file_bytes_max: FILE_BYTES_MAX, rate, exported: Vec::new() }
    }
}
