//! The toolchain for Go.

use std::path::Path;

use crate::{
    failure::{Exit, Failure},
    terminal::Terminal,
};

/// Builds the main package `entry` into the component `to`.
pub async fn componentize(entry: &Path, to: &Path, _terminal: &Terminal) -> Result<(), Failure> {
    Err(Failure::new(Exit::Error, format!("{} cannot be built into {}", entry.display(), to.display()), ""))
}
