//! The files that `go build -overlay` reads in place of those of the standard library.

use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use model::id::Digest;
use serde::Deserialize;

use super::installation::{Installation, TESTED_ADVICE};
use crate::{
    cache::{Carried, cache_of, prepare},
    error::Error,
    progress::Progress,
};

const SOURCES: &[Carried] = include!(concat!(env!("OUT_DIR"), "/go.rs"));
const PATCHES: &str = include_str!("../../go/glue/patches.toml");

const AUTHORITIES_FILE: &str = "crypto/x509/shoal_authorities.go";

/// Go takes a package for one of its own only if the directory exists.
const OWN_PACKAGE: [&str; 3] = ["src", "internal", "shoal"];
/// Likewise, below src/shoal. Only adapted packages import them, and the adapter supplies the content of `syscall`.
const ADAPTER_PACKAGES: [&str; 2] = ["syscall", "linux"];

pub struct Overlay {
    /// The unpacked sources of the toolchain.
    directory: PathBuf,
    /// Links to the parts of GOROOT. Go refuses an overlay below GOMODCACHE, where it keeps the toolchains that it downloads.
    root: PathBuf,
    files: BTreeMap<PathBuf, PathBuf>,
}

/// The changes of one file. patches.toml explains them.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Patch {
    wrap: Vec<String>,
    replace: BTreeMap<String, String>,
    /// By the minor version of Go. Keys of TOML are strings.
    since: BTreeMap<String, Patch>,
    before: BTreeMap<String, Patch>,
}

impl Overlay {
    pub fn prepare(go: &Installation, progress: Progress<'_>) -> Result<Self, Error> {
        let mut made = patched_files(go)?;
        made.insert(AUTHORITIES_FILE.to_owned(), authorities());
        let key = Digest::of(format!("{}{made:?}", go.root.display()).as_bytes());
        let directory = prepare(&cache_of("go")?.join(key.short()), SOURCES, |directory| {
            progress(&format!("compiling the standard library of {} for Shoal, once", go.version));
            for (path, text) in made.iter().map(|(name, text)| (directory.join("glue/src").join(name), text)) {
                fs::create_dir_all(path.parent().unwrap_or(directory))?;
                fs::write(path, text)?;
            }
            for name in ADAPTER_PACKAGES {
                let package = directory.join("root/src/shoal").join(name);
                fs::create_dir_all(&package)?;
                fs::write(package.join("doc.go"), format!("package {name}\n"))?;
            }
            Ok(mirror(&go.root, &directory.join("root"), &OWN_PACKAGE)?)
        })?;
        let root = directory.join("root");
        let names = SOURCES.iter().filter_map(|(name, _)| name.strip_prefix("glue/src/")).chain(made.keys().map(String::as_str));
        let files = names.map(|name| (root.join("src").join(name), directory.join("glue/src").join(name))).collect();
        Ok(Self { directory, root, files })
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// The GOROOT to build with.
    pub fn root(&self) -> &Path {
        &self.root
    }

    pub fn replace(&mut self, path: PathBuf, by: PathBuf) {
        self.files.insert(path, by);
    }

    pub fn to_json(&self) -> String {
        let files: BTreeMap<_, _> = self.files.iter().map(|(path, by)| (path.to_string_lossy(), by.to_string_lossy())).collect();
        serde_json::json!({ "Replace": files }).to_string()
    }
}

/// Fills `copy` with links to the entries of `original`, and adds a package at the path `added`.
fn mirror(original: &Path, copy: &Path, added: &[&str]) -> io::Result<()> {
    fs::create_dir_all(copy)?;
    let Some((next, rest)) = added.split_first() else { return fs::write(copy.join("doc.go"), "package shoal\n") };
    for entry in fs::read_dir(original)? {
        let name = entry?.file_name();
        if name != *next && !copy.join(&name).is_symlink() {
            symlink(original.join(&name), copy.join(&name))?;
        }
    }
    mirror(&original.join(next), &copy.join(next), rest)
}

fn patched_files(go: &Installation) -> Result<BTreeMap<String, String>, Error> {
    let patches: BTreeMap<String, Patch> = toml::from_str(PATCHES).expect("the carried patches are valid");
    let patched = |(name, patch): (String, Patch)| {
        let original = fs::read_to_string(go.root.join("src").join(&name)).context("it cannot be read");
        let text = original.and_then(|text| patch.apply(text, go.minor_version)).map_err(|error| {
            let message = format!("Shoal does not support the standard library of {}: {name}: {error}", go.version);
            Error::new(message, TESTED_ADVICE)
        })?;
        Ok((name, text))
    };
    patches.into_iter().filter(|(_, patch)| patch.concerns(go.minor_version)).map(patched).collect()
}

impl Patch {
    fn parts_for(&self, minor_version: u32) -> impl Iterator<Item = &Self> {
        let is_reached = move |bound: &str| minor_version >= bound.parse().expect("a bound is a minor version");
        let since = self.since.iter().filter(move |(bound, _)| is_reached(bound));
        since.chain(self.before.iter().filter(move |(bound, _)| !is_reached(bound))).map(|(_, part)| part)
    }

    /// A file that a version does not need changed may not exist in it.
    fn concerns(&self, minor_version: u32) -> bool {
        !self.wrap.is_empty() || !self.replace.is_empty() || self.parts_for(minor_version).next().is_some()
    }

    fn apply(&self, mut text: String, minor_version: u32) -> anyhow::Result<String> {
        let renamed = self.wrap.iter().map(|start| {
            let (keyword, name) = start.rsplit_once(' ').expect("a declaration starts with `func`");
            (format!("\n{start}"), format!("\n{keyword} native_{name}"))
        });
        for (old, new) in renamed.chain(self.replace.clone()) {
            let count = text.matches(&old).count();
            ensure!(count == 1, "it has `{}` {count} times", old.trim());
            text = text.replace(&old, &new);
        }
        self.parts_for(minor_version).try_fold(text, |text, part| part.apply(text, minor_version))
    }
}

/// A file of Go with Mozilla's root certificates.
fn authorities() -> String {
    format!("package x509\n\nconst shoalAuthorities = `{}`\n", crate::authorities::as_pem())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_patch_needs_its_text_exactly_once() {
        let apply = |text: &str| Patch { wrap: vec!["func (a *A) Read(".to_owned()], ..Patch::default() }.apply(text.to_owned(), 24).ok();
        assert_eq!(apply("\nfunc (a *A) Read() {}").as_deref(), Some("\nfunc (a *A) native_Read() {}"));
        assert_eq!([apply("\nfunc Read() {}"), apply(&"\nfunc (a *A) Read() {}".repeat(2))], [None, None]);
    }

    #[test]
    fn a_later_version_gets_the_patches_of_the_newest_known_one() {
        let patch: Patch = toml::from_str("before.27.replace.a = 'old'\nsince.27.replace.a = 'new'").unwrap();
        assert_eq!([26, 27, 28].map(|minor| patch.apply("a".to_owned(), minor).unwrap()), ["old", "new", "new"]);
    }
}
