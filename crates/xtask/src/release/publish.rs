//! The list of files that users download, with their checksums, and the draft of a release on GitHub.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};

use crate::{package::platform, process};

const INSTALLER: &str = "get-shoal.sh";
const CHECKSUMS: &str = "SHA256SUMS";

/// Completes the release in `directory`, which must have the files of all platforms. Returns the paths of all its files.
pub fn collect(root: &Path, directory: &Path, version: &str) -> Result<Vec<PathBuf>> {
    let names = platform::released_files(version);
    let missing: Vec<&str> = names.iter().map(String::as_str).filter(|name| !directory.join(name).is_file()).collect();
    ensure!(missing.is_empty(), "{} lacks these files of `cargo xtask package`:\n  {}", directory.display(), missing.join("\n  "));
    add_installer_and_checksums(root, directory, names)
}

/// Returns the paths of `names` and of both new files.
pub fn add_installer_and_checksums(root: &Path, directory: &Path, mut names: Vec<String>) -> Result<Vec<PathBuf>> {
    fs::copy(root.join("deploy/download").join(INSTALLER), directory.join(INSTALLER)).context("copying the installer")?;
    names.push(INSTALLER.to_owned());
    fs::write(directory.join(CHECKSUMS), process::output(Command::new("sha256sum").args(&names).current_dir(directory))?)?;
    names.push(CHECKSUMS.to_owned());
    Ok(names.iter().map(|name| directory.join(name)).collect())
}

/// Uploads `files` to a draft for the tag of `version`, which must be pushed. Users cannot download a draft.
pub fn draft(root: &Path, version: &str, files: &[PathBuf]) -> Result<()> {
    let mut gh = Command::new("gh");
    gh.args(["release", "create", &format!("v{version}"), "--draft", "--verify-tag", "--title", &format!("Shoal {version}")]);
    process::run(gh.args(["--notes", "CHANGELOG.md in each archive lists the changes."]).args(files).current_dir(root))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_needs_every_file_and_has_a_checksum_of_each() {
        let (root, directory) = (process::root(), tempfile::tempdir().unwrap());
        let names = platform::released_files("1.0.0");
        for name in &names {
            assert!(collect(&root, directory.path(), "1.0.0").unwrap_err().to_string().contains(name));
            fs::write(directory.path().join(name), name).unwrap();
        }
        assert_eq!(collect(&root, directory.path(), "1.0.0").unwrap().len(), names.len() + 2);
        let checked = process::output(Command::new("sha256sum").args(["--check", CHECKSUMS]).current_dir(&directory)).unwrap();
        let expected: Vec<_> = names.iter().map(String::as_str).chain([INSTALLER]).map(|name| format!("{name}: OK")).collect();
        assert_eq!(checked.lines().collect::<Vec<_>>(), expected);
    }
}
