//! `cargo xtask tidy`: lints for the rules of the repository. Owns reading the files and printing offences. Each rule is a pure function of the
//! files, and must never change one.

mod binaries;
mod code;
mod cycles;
mod layers;
pub mod links;
mod mask;
pub mod offence;
mod old_releases;
mod sizes;
mod words;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};

use self::offence::File;
use crate::process;

/// Prints all offences.
///
/// # Errors
/// There is at least one offence, or the tree cannot be read.
pub fn run(root: &Path) -> Result<()> {
    let files = read_tree(root)?;
    // Crates for browsers, which are never built, depend on Tokio.
    let arguments = ["metadata", "--format-version", "1", "--filter-platform", "x86_64-unknown-linux-gnu"];
    let metadata = process::output(process::cargo().args(arguments).current_dir(root))?;
    let metadata = serde_json::from_str(&metadata).context("reading what `cargo metadata` prints")?;
    let mut offences = layers::check(&layers::Graph::read(&metadata)?);
    offences.extend(code::check(&files));
    offences.extend(cycles::check(&files));
    offences.extend(old_releases::check(&files));
    offences.extend(sizes::check(&files));
    offences.extend(words::check(&files));
    if root.join(".git").exists() {
        offences.extend(binaries::check(&tracked_binaries(root)?));
    } else {
        eprintln!("tidy: binary files are not checked, because this is not a Git checkout");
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

/// The binary files that are committed or staged. Only Git can tell them from build outputs.
fn tracked_binaries(root: &Path) -> Result<Vec<String>> {
    let tracked = process::output(Command::new("git").args(["ls-files", "-z"]).current_dir(root))?;
    let mut found = Vec::new();
    for path in tracked.split_terminator('\0').filter(|path| root.join(path).is_file()) {
        if binaries::is_binary(&fs::read(root.join(path)).with_context(|| format!("reading {path}"))?) {
            found.push(path.to_owned());
        }
    }
    Ok(found)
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
                // Files that are not UTF-8 are left to the rule for binary files.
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
