//! `cargo xtask tidy`: lints for the rules of the repository. Owns reading the files and printing offences. Each rule is a pure function of the
//! files, and must never change one.

mod code;
mod cycles;
mod layers;
pub mod links;
mod mask;
pub mod offence;
mod sizes;
mod words;

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};

use self::offence::{File, Offence};
use crate::{embed, process};

/// Prints all offences.
///
/// # Errors
/// There is at least one offence, or the tree cannot be read.
pub fn run(root: &Path) -> Result<()> {
    let files = read_tree(root)?;
    let metadata = process::output(process::cargo().args(["metadata", "--format-version", "1"]).current_dir(root))?;
    let metadata = serde_json::from_str(&metadata).context("reading what `cargo metadata` prints")?;
    let mut offences = layers::check(&layers::Graph::read(&metadata)?);
    offences.extend(code::check(&files));
    offences.extend(sizes::check(&files));
    offences.extend(cycles::check(&files));
    offences.extend(words::check(&files));
    for sources in embed::outdated(root)? {
        let message = "its sources have changed since the program's copy was built: cargo xtask embed".to_owned();
        offences.push(Offence { path: sources.to_owned(), line: 0, rule: "embedded", message });
    }
    offences.extend(links::check(&files, |path| root.join(path).exists()));
    offences.sort();
    for offence in &offences {
        println!("{offence}");
    }
    ensure!(offences.is_empty(), "{} rules broken in {} files", offences.len(), files.len());
    println!("tidy: {} files keep the rules", files.len());
    Ok(())
}

/// Every text file that belongs to the repository.
fn read_tree(root: &Path) -> Result<Vec<File>> {
    let mut files = Vec::new();
    let mut directories = vec![root.to_path_buf()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(&directory).with_context(|| format!("listing {}", directory.display()))? {
            let (path, kind) = entry.and_then(|entry| Ok((entry.path(), entry.file_type()?)))?;
            if kind.is_dir() && !is_foreign(&path) {
                directories.push(path);
            } else if kind.is_file() && !is_foreign(&path) {
                // Files that are not UTF-8 are no text; no rule applies.
                let Ok(text) = fs::read_to_string(&path) else { continue };
                files.push(File { path: relative(root, &path), text });
            }
        }
    }
    files.sort_by(|one, other| one.path.cmp(&other.path));
    Ok(files)
}

/// True for built, downloaded and generated files.
fn is_foreign(path: &Path) -> bool {
    let foreign = ["target", ".git", ".shoal", "node_modules", "Cargo.lock", "package-lock.json", "LICENSE"];
    path.file_name().is_some_and(|name| foreign.iter().any(|foreign| name == *foreign))
}

fn relative(root: &Path, path: &Path) -> String {
    path.strip_prefix(root).map(PathBuf::from).unwrap_or_default().to_string_lossy().replace('\\', "/")
}
