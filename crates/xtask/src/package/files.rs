//! Lists the files below a directory.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};

/// In the order of their paths.
pub fn files_below(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).with_context(|| format!("listing {}", directory.display()))? {
        let path = entry?.path();
        found.extend(if path.is_dir() { files_below(&path)? } else { vec![path] });
    }
    found.sort();
    Ok(found)
}
