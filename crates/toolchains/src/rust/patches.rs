//! The changes of crates. rust/patches.toml explains them.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use serde::Deserialize;

use crate::{authorities, cache::Carried};

const PATCHES: &str = include_str!("../../rust/patches.toml");
const ADDED_FILES: &[Carried] = include!(concat!(env!("OUT_DIR"), "/rust.rs"));

const AUTHORITIES_FILE: &str = "shoal_authorities.pem";

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Patch {
    oldest: String,
    newest: String,
    replace: BTreeMap<PathBuf, BTreeMap<String, String>>,
    append: BTreeMap<PathBuf, String>,
    everywhere: BTreeMap<String, String>,
    needs_authorities: bool,
}

/// Why a version of a crate cannot be edited.
#[derive(Debug, PartialEq, Eq)]
pub enum Refusal {
    /// With the oldest supported version.
    TooOld(String),
    /// The changes do not fit.
    Unknown { newest: String, cause: String },
}

impl Patch {
    /// By the name of the crate.
    pub fn all() -> BTreeMap<String, Self> {
        toml::from_str(PATCHES).expect("the carried patches are valid")
    }

    /// The changed and added files of the crate in `directory`.
    pub fn apply(&self, name: &str, version: &str, directory: &Path) -> Result<BTreeMap<PathBuf, String>, Refusal> {
        if numbers(version) < numbers(&self.oldest) {
            return Err(Refusal::TooOld(self.oldest.clone()));
        }
        let mut files =
            self.edit(directory).map_err(|error| Refusal::Unknown { newest: self.newest.clone(), cause: format!("{error:#}") })?;
        let prefix = format!("crates/{name}/");
        let added = |(path, content): &Carried| Some((path.strip_prefix(&prefix)?.into(), String::from_utf8_lossy(content).into_owned()));
        files.extend(ADDED_FILES.iter().filter_map(added));
        files.extend(self.needs_authorities.then(|| (AUTHORITIES_FILE.into(), authorities::as_pem())));
        Ok(files)
    }

    fn edit(&self, directory: &Path) -> anyhow::Result<BTreeMap<PathBuf, String>> {
        let mut names: Vec<PathBuf> = self.replace.keys().chain(self.append.keys()).cloned().collect();
        if !self.everywhere.is_empty() {
            names.push("Cargo.toml".into());
            names.extend(sources_below(directory, Path::new("src")));
        }
        let mut files = BTreeMap::new();
        for name in names {
            let original = fs::read_to_string(directory.join(&name)).with_context(|| name.display().to_string())?;
            let text = self.edit_file(&name, original.clone())?;
            files.extend((text != original).then_some((name, text)));
        }
        Ok(files)
    }

    fn edit_file(&self, name: &Path, mut text: String) -> anyhow::Result<String> {
        let replaced = |text: &str, anchor: &str, new: &str| text.replace(anchor, &new.replace("{anchor}", anchor));
        for (anchor, new) in self.replace.get(name).into_iter().flatten() {
            let count = text.matches(anchor).count();
            ensure!(count == 1, "{} has `{anchor}` {count} times", name.display());
            text = replaced(&text, anchor, new);
        }
        text = self.everywhere.iter().fold(text, |text, (anchor, new)| replaced(&text, anchor, new));
        text.extend(self.append.get(name).map(|end| format!("\n{end}")));
        Ok(text)
    }
}

fn sources_below(root: &Path, directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(root.join(directory)).into_iter().flatten().flatten().map(|entry| directory.join(entry.file_name()));
    let found = paths.flat_map(|path| if root.join(&path).is_dir() { sources_below(root, &path) } else { vec![path] });
    found.filter(|path| path.extension().is_some_and(|extension| extension == "rs")).collect()
}

/// Major, minor and patch version.
pub fn numbers(version: &str) -> Vec<u64> {
    version.split(['.', '-', '+']).map_while(|part| part.parse().ok()).take(3).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_is_edited_if_it_is_new_enough_and_has_each_anchor_once() {
        let patch = "oldest = '1.9.0'\nnewest = '1.10.0'\nreplace.'src/a.rs'.once = '{anchor}!'\neverywhere.any = 'all'";
        let (patch, root) = (toml::from_str::<Patch>(patch).unwrap(), tempfile::tempdir().unwrap());
        fs::create_dir(root.path().join("src")).and_then(|()| fs::write(root.path().join("Cargo.toml"), "")).unwrap();
        let unknown = |count: u32| Refusal::Unknown { newest: "1.10.0".to_owned(), cause: format!("src/a.rs has `once` {count} times") };
        for (version, text, expected) in [
            ("1.10.0", "once any any", Ok("once! all all")),
            ("2.0.0-rc.1", "once", Ok("once!")),
            ("1.8.9+meta", "once", Err(Refusal::TooOld("1.9.0".to_owned()))),
            ("1.11.0", "", Err(unknown(0))),
            ("1.11.0", "once once", Err(unknown(2))),
        ] {
            fs::write(root.path().join("src/a.rs"), text).unwrap();
            let files = patch.apply("a", version, root.path()).map(|files| files.into_values().collect::<String>());
            assert_eq!(files, expected.map(str::to_owned), "{version}");
        }
    }

    #[test]
    fn the_tests_build_the_oldest_and_the_newest_version_of_each_crate() {
        let locked = |directory: &str, name: &str| {
            let path = format!("{}/../../tests/rust-service/{directory}/Cargo.lock", env!("CARGO_MANIFEST_DIR"));
            let lock: serde_json::Value = toml::from_str(&fs::read_to_string(path).unwrap()).unwrap();
            let packages = lock["package"].as_array().unwrap().iter().filter(|package| package["name"] == name);
            packages.map(|package| package["version"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
        };
        for (name, patch) in Patch::all() {
            let both = [locked("oldest", &name), locked(".", &name)].concat();
            assert!((patch.oldest.is_empty() || both.contains(&patch.oldest)) && both.contains(&patch.newest), "{name}: {both:?}");
        }
    }
}
