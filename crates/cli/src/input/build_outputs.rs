//! Remembers which of a project's ignored files its builds have produced. They belong to the project's `files`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::unix::ffi::OsStrExt as _,
    path::{Path, PathBuf},
};

use model::{app::Component, id::Digest};

/// Such a directory counts as a whole, because an incremental build does not write all of its files. Any other ignored directory may
/// also have data or secrets.
const OUTPUT_DIRECTORIES: [&str; 4] = ["dist", "build", "out", "_site"];

/// Stylesheets and translations hold no secret, and an incremental build writes them only once.
const PUBLIC_EXTENSIONS: [&str; 2] = ["css", "mo"];

/// What bundlers and compilers for the web emit.
const CODE_EXTENSIONS: [&str; 9] = ["js", "mjs", "cjs", "ts", "tsbuildinfo", "map", "wasm", "css", "html"];

#[derive(Debug)]
pub(super) enum Outputs {
    /// Files and directories, relative to the project.
    Recorded(BTreeSet<String>),
    /// A build on another machine leaves no record here.
    Conventional,
}

impl Outputs {
    pub(super) const NONE: Self = Self::Recorded(BTreeSet::new());

    /// `records` is the directory of the build records.
    pub(super) fn of(component: &Component, directory: &Path, records: Option<&Path>) -> Self {
        let unrecorded = if component.build.is_some() { Self::Conventional } else { Self::NONE };
        records.and_then(|records| recorded(directory, records)).map_or(unrecorded, Self::Recorded)
    }

    pub(super) fn contains(&self, name: &str, is_directory: bool) -> bool {
        match self {
            Self::Recorded(names) => names.contains(name),
            Self::Conventional => is_directory && is_output_directory(Path::new(name)),
        }
    }

    pub(super) fn has_any_below(&self, directory: &str) -> bool {
        let prefix = format!("{directory}/");
        matches!(self, Self::Recorded(names) if names.range(prefix.clone()..).next().is_some_and(|name| name.starts_with(&prefix)))
    }
}

pub(super) fn is_output_directory(path: &Path) -> bool {
    OUTPUT_DIRECTORIES.iter().any(|name| path.ends_with(name))
}

pub(super) fn is_public(path: &Path) -> bool {
    has_extension(path, &PUBLIC_EXTENSIONS)
}

pub(super) fn is_code(path: &Path) -> bool {
    has_extension(path, &CODE_EXTENSIONS)
}

fn has_extension(path: &Path, extensions: &[&str]) -> bool {
    path.extension().is_some_and(|own| extensions.iter().any(|known| own == *known))
}

/// None for a directory.
pub(super) fn digest_of(path: &Path) -> Option<Digest> {
    fs::read(path).ok().map(|bytes| Digest::of(&bytes))
}

pub(super) fn record(directory: &Path, records: &Path, outputs: &BTreeSet<String>) -> io::Result<()> {
    let digests: BTreeMap<_, _> = outputs.iter().map(|name| (name, digest_of(&directory.join(name)))).collect();
    fs::create_dir_all(records)?;
    atomic_file::write(&record_path(directory, records)?, &serde_json::to_vec(&digests)?)
}

/// Without the files that somebody has changed since the build, and that may now hold a secret.
pub(super) fn recorded(directory: &Path, records: &Path) -> Option<BTreeSet<String>> {
    let digests: BTreeMap<String, Option<Digest>> = serde_json::from_slice(&fs::read(record_path(directory, records).ok()?).ok()?).ok()?;
    let is_kept = |name: &String, digest| is_public(Path::new(name)) || digest_of(&directory.join(name)) == digest;
    Some(digests.into_iter().filter(|(name, digest)| is_kept(name, *digest)).map(|(name, _)| name).collect())
}

fn record_path(directory: &Path, records: &Path) -> io::Result<PathBuf> {
    Ok(records.join(format!("{}.outputs", Digest::of(directory.canonicalize()?.as_os_str().as_bytes()).hex())))
}
