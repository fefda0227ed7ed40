//! `cargo xtask release`: the files that users download, and the record of the formats that they will store. Never tags, commits or uploads.

mod formats;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::{
    engines,
    package::{self, Program},
    process, test,
};

const USAGE: &str = "usage: cargo xtask release [--skip-advisories] [--no-profile | --binary FILE]
  checks the commit, tests native Python packages, builds the archives with their checksums,
  and records the formats of this version unless they are recorded
  --skip-advisories   release without checking the dependencies for known vulnerabilities
  --no-profile        pack the release build in place of the profile-guided one
  --binary            pack this program, which must be built from the same sources
needs cargo-deny; to record also root, strace and postgresql";

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The files that make the program, as git names them.
const PROGRAM_SOURCES: [&str; 7] =
    ["Cargo.toml", "Cargo.lock", "crates", "wit", "docs/reference/errors", ":!crates/xtask", ":(glob,exclude)crates/*/tests/**"];

#[derive(Debug, PartialEq, Eq)]
struct Options {
    skips_advisories: bool,
    program: Program,
}

impl Options {
    fn parse(arguments: &[String]) -> Result<Self> {
        let (skips, rest): (Vec<_>, Vec<_>) = arguments.iter().map(String::as_str).partition(|word| *word == "--skip-advisories");
        Ok(Self { skips_advisories: !skips.is_empty(), program: Program::parse(&rest).context(USAGE)? })
    }
}

/// Prints the paths of the files to publish. What can be refused is refused before the build.
///
/// # Errors
/// The commit is not fit for a release, or a step fails.
pub fn run(root: &Path, arguments: &[String]) -> Result<()> {
    let options = Options::parse(arguments)?;
    check_commit(root, VERSION)?;
    for manifest in [root.join("Cargo.toml"), engines::javascript_manifest(root)?] {
        check_dependencies(root, &manifest, &cargo_deny()?, options.skips_advisories)?;
    }
    formats::check_tools(root, VERSION)?;
    test::native_packages(root)?;
    let binary = options.program.build(root)?;
    let version: Value = serde_json::from_str(&process::output(Command::new(&binary).args(["version", "--client", "-o", "json"]))?)?;
    check_origin(root, version["client"]["commit"].as_str()).with_context(|| format!("{} is not of this commit", binary.display()))?;
    let [archive, engine_archive] = package::pack(root, &binary)?;
    let installer = archive.with_file_name("get-shoal.sh");
    fs::copy(root.join("deploy/download/get-shoal.sh"), &installer).context("copying get-shoal.sh")?;
    let files = [archive, engine_archive, installer];
    let checksums = write_checksums(&files)?;
    formats::record(root, VERSION, &binary)?;
    for file in files.iter().chain([&checksums]) {
        println!("{}", file.display());
    }
    let changed = git(root, &["status", "--short"])?;
    if !changed.is_empty() {
        eprintln!("release: test and commit the recorded formats:\n{changed}");
    }
    eprintln!("next: git tag v{VERSION}, and publish these files");
    Ok(())
}

fn check_commit(root: &Path, version: &str) -> Result<()> {
    let changed = git(root, &["status", "--short"])?;
    ensure!(changed.is_empty(), "a release is made of a commit, so commit or remove these first:\n{changed}");
    let changelog = fs::read_to_string(root.join("CHANGELOG.md")).context("reading CHANGELOG.md")?;
    let newest = changelog.lines().find_map(|line| line.strip_prefix("## ")?.split(' ').next());
    ensure!(newest == Some(version), "CHANGELOG.md must begin with a section `## {version}`");
    Ok(())
}

/// Where `.ci/run` installs it, or else on the PATH.
fn cargo_deny() -> Result<PathBuf> {
    Ok(Some(process::cache_directory()?.join("tools/bin/cargo-deny")).filter(|path| path.is_file()).unwrap_or_else(|| "cargo-deny".into()))
}

fn check_dependencies(root: &Path, manifest: &Path, cargo_deny: &Path, skips_advisories: bool) -> Result<()> {
    let check = |what: &[&str]| {
        let mut command = Command::new(cargo_deny);
        command.arg("--manifest-path").arg(manifest).arg("--config").arg(root.join("deny.toml"));
        process::output(command.arg("check").args(what).current_dir(root)).map(drop)
    };
    check(&["bans", "licenses", "sources"]).context("checking the licenses, with the program of `cargo install --locked cargo-deny`")?;
    if skips_advisories {
        eprintln!("release: the dependencies are NOT checked for known vulnerabilities");
        return Ok(());
    }
    check(&["advisories"]).context("the advisories are not checked, or one applies; `--skip-advisories` releases all the same")
}

/// The formats are committed after the program is built, so its commit may be an earlier one with the same sources.
fn check_origin(root: &Path, commit: Option<&str>) -> Result<()> {
    let commit = commit.context("it names no commit")?;
    let changed = git(root, &[&["diff", "--name-only", commit, "HEAD", "--"], &PROGRAM_SOURCES[..]].concat())?;
    ensure!(changed.is_empty(), "these have changed since {commit}:\n{changed}");
    Ok(())
}

/// For `sha256sum --check`, beside the archives.
fn write_checksums(archives: &[PathBuf]) -> Result<PathBuf> {
    let directory = archives.first().and_then(|archive| archive.parent()).context("an archive is a file")?;
    let names = archives.iter().filter_map(|archive| archive.file_name());
    let checksums = directory.join("SHA256SUMS");
    fs::write(&checksums, process::output(Command::new("sha256sum").args(names).current_dir(directory))?)?;
    Ok(checksums)
}

fn git(root: &Path, arguments: &[&str]) -> Result<String> {
    Ok(process::output(Command::new("git").args(arguments).current_dir(root))?.trim_end().to_owned())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    /// Returns the commit.
    fn commit(root: &Path, file: &str, text: &str) -> String {
        fs::create_dir_all(root.join(file).parent().unwrap()).unwrap();
        fs::write(root.join(file), text).unwrap();
        let identity = ["-c", "user.name=Ada", "-c", "user.email=ada@example.com", "-c", "commit.gpgsign=false"];
        for command in [&["init"][..], &["add", "."], &["commit", "--message", "change"]] {
            git(root, &[&identity, command].concat()).unwrap();
        }
        git(root, &["rev-parse", "HEAD"]).unwrap()
    }

    #[test]
    fn needs_a_clean_commit_whose_changelog_begins_with_the_version() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        commit(root, "CHANGELOG.md", "# Changelog\n\n## 1.1.0\n\n## 1.0.0\n");
        check_commit(root, "1.1.0").unwrap();
        assert!(check_commit(root, "1.0.0").is_err());
        fs::write(root.join("new.rs"), "").unwrap();
        assert!(check_commit(root, "1.1.0").unwrap_err().to_string().contains("new.rs"));
    }

    #[test]
    fn takes_only_a_program_of_the_same_sources() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        let built = commit(root, "crates/state/src/lib.rs", "one");
        commit(root, "crates/state/tests/past/log.hex", "00");
        check_origin(root, Some(&built)).unwrap();
        assert!(check_origin(root, None).is_err());
        commit(root, "crates/state/src/lib.rs", "two");
        assert!(check_origin(root, Some(&built)).unwrap_err().to_string().contains("lib.rs"));
    }

    #[test]
    fn refuses_without_a_check_of_advisories_unless_told() {
        let directory = tempfile::tempdir().unwrap();
        let offline = directory.path().join("cargo-deny");
        fs::write(&offline, "#!/bin/sh\n[ \"$6\" != advisories ]\n").unwrap();
        fs::set_permissions(&offline, fs::Permissions::from_mode(0o755)).unwrap();
        let check = |line: &str| {
            let options = Options::parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())?;
            check_dependencies(directory.path(), Path::new("Cargo.toml"), &offline, options.skips_advisories)
        };
        assert!(check("--no-profile").unwrap_err().to_string().contains("--skip-advisories"));
        check("--binary shoal --skip-advisories").unwrap();
    }

    #[test]
    fn checksum_names_the_archive_without_its_directory() {
        let directory = tempfile::tempdir().unwrap();
        let archive = directory.path().join("shoal.tar.gz");
        fs::write(&archive, "").unwrap();
        let text = fs::read_to_string(write_checksums(&[archive]).unwrap()).unwrap();
        assert_eq!(text, "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855  shoal.tar.gz\n");
    }
}
