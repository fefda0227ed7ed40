//! The directory that replaces the registry during a build. Unlike `[patch]`, such a source leaves Cargo.lock unchanged.

use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use model::id::Digest;
use serde_json::json;

use super::patches::{Patch, Refusal};

const CHECKSUMS: &str = ".cargo-checksum.json";

pub struct LockedCrate {
    pub name: String,
    pub version: String,
    pub checksum: Option<String>,
    /// Where Cargo has unpacked it.
    pub directory: PathBuf,
}

/// Why crates could not be edited, by name and version. It matters only if the program contains them.
pub type Refusals = BTreeMap<(String, String), Refusal>;

/// Adds `crates` to `sources`. Each consists of links to Cargo's own copy, and of the edited files.
pub fn provide(crates: &[LockedCrate], sources: &Path) -> anyhow::Result<Refusals> {
    let (patches, mut refusals) = (Patch::all(), Refusals::new());
    for one in crates {
        let edited = patches.get(&one.name).map(|patch| patch.apply(&one.name, &one.version, &one.directory)).transpose();
        let files = edited.unwrap_or_else(|refusal| {
            refusals.insert((one.name.clone(), one.version.clone()), refusal);
            None
        });
        let placed = place(one, &files.unwrap_or_default(), sources);
        placed.with_context(|| format!("adding {} {} to {}", one.name, one.version, sources.display()))?;
    }
    Ok(refusals)
}

/// Cargo assumes that the files of a dependency never change, so other content gets another path.
fn place(one: &LockedCrate, files: &BTreeMap<PathBuf, String>, sources: &Path) -> io::Result<()> {
    let prefix = format!("{}-{}@", one.name, one.version);
    let digest = Digest::of(format!("{:?}{:?}{files:?}", one.directory, one.checksum).as_bytes());
    let directory = sources.join(format!("{prefix}{}", digest.short()));
    if directory.exists() {
        return Ok(());
    }
    // Cargo ignores a hidden directory.
    let partial = sources.join(".partial");
    fs::create_dir_all(&partial)?;
    for entry in fs::read_dir(sources)? {
        let path = entry?.path();
        if path == partial || path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(&prefix)) {
            fs::remove_dir_all(path)?;
        }
    }
    // The links of an edited crate are for single files: `../` below a linked directory would lead to the original.
    mirror(&one.directory, &partial, !files.is_empty())?;
    let checksums = (PathBuf::from(CHECKSUMS), json!({"files": {}, "package": one.checksum}).to_string());
    for (name, text) in files.iter().chain([(&checksums.0, &checksums.1)]) {
        let path = partial.join(name);
        fs::create_dir_all(path.parent().unwrap_or(&partial))?;
        if path.is_symlink() {
            fs::remove_file(&path)?;
        }
        fs::write(path, text)?;
    }
    fs::rename(partial, directory)
}

fn mirror(original: &Path, copy: &Path, is_deep: bool) -> io::Result<()> {
    fs::create_dir_all(copy)?;
    for entry in fs::read_dir(original)? {
        let entry = entry?;
        let (from, to) = (entry.path(), copy.join(entry.file_name()));
        if is_deep && from.is_dir() { mirror(&from, &to, is_deep) } else { symlink(from, to) }?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_replaces_the_earlier_copy_and_never_reaches_the_original() {
        let root = tempfile::tempdir().unwrap();
        let (directory, sources) = (root.path().join("original"), root.path().join("sources"));
        fs::create_dir_all(directory.join("src")).unwrap();
        ["src/lib.rs", CHECKSUMS].iter().for_each(|name| fs::write(directory.join(name), "original").unwrap());
        let one = LockedCrate { name: "a".to_owned(), version: "1.0.0".to_owned(), checksum: None, directory: directory.clone() };
        let placed = [None, Some("first"), Some("second"), Some("second")].map(|edit| {
            place(&one, &edit.into_iter().map(|text| ("src/lib.rs".into(), text.to_owned())).collect(), &sources).unwrap();
            let copies: Vec<_> = fs::read_dir(&sources).unwrap().map(|entry| entry.unwrap().path()).collect();
            assert_eq!((copies.len(), fs::read_to_string(copies[0].join("src/lib.rs")).unwrap().as_str()), (1, edit.unwrap_or("original")));
            copies
        });
        assert!(placed[1] != placed[2] && placed[2] == placed[3]);
        assert!(["src/lib.rs", CHECKSUMS].iter().all(|name| fs::read(directory.join(name)).unwrap() == b"original"));
    }
}
