//! Why a local file of a component cannot be used.

use std::{io, path::Path};

use crate::failure::io_error_text;

pub(super) struct FileError {
    pub(super) message: String,
    pub(super) help: &'static str,
}

pub(super) fn unreadable(path: &Path, error: &io::Error) -> FileError {
    FileError { message: format!("cannot read {}: {}", path.display(), io_error_text(error)), help: "the path is relative to the manifest" }
}
