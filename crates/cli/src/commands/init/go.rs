//! The app.yaml of a project in Go.

use std::path::Path;

use model::id::Name;

use crate::failure::Failure;

pub fn manifest(directory: &Path, name: &Name, entry: Option<String>) -> Result<String, Failure> {
    Err(Failure::usage(format!("{name} in {} has no main package {entry:?}", directory.display()), ""))
}
