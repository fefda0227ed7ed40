//! `cargo xtask release`: the files that users download, and the record of the formats that they will store. Never tags or commits.

mod edited_crates;
mod formats;
mod patches;
pub mod publish;
#[cfg(test)]
mod workflow_tests;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::{
    engines,
    package::{
        self, Program, VERSION,
        platform::{self, Platform},
    },
    process, test,
};

const USAGE: &str = "usage: cargo xtask release [--skip-advisories] [--no-profile | --binary FILE]
  checks the commit, tests native Python packages, builds the archives of this machine with their checksums,
  and records the formats of this version unless they are recorded
  --skip-advisories   release without checking the dependencies for known vulnerabilities
  --no-profile        pack the release build in place of the profile-guided one
  --binary            pack this program, which must be built from the same sources
single steps:
  release audit         fail for an advisory, a forbidden license, a newer patch of wasmtime or of the C code in the engines,
                        or a new release of a crate that the Rust build cannot edit
  release record FILE   record the formats with this program
  release check TAG     check the tag, the changelog, the recorded formats and the dependencies
  release collect       check that target/package has the files of all platforms, and add get-shoal.sh and SHA256SUMS
  release draft         collect, and upload the files to a draft release on GitHub with `gh`
needs cargo-deny; to record also root, strace and postgresql";

/// The files that make the program, as git names them.
const PROGRAM_SOURCES: [&str; 7] =
    ["Cargo.toml", "Cargo.lock", "crates", "wit", "docs/reference/errors", ":!crates/xtask", ":(glob,exclude)crates/*/tests/**"];

#[derive(Debug, PartialEq, Eq)]
enum Task {
    All { skips_advisories: bool, program: Program },
    Audit,
    Record { binary: PathBuf },
    Check { tag: String },
    Collect,
    Draft,
}

impl Task {
    fn parse(arguments: &[&str]) -> Option<Self> {
        Some(match arguments {
            ["audit"] => Self::Audit,
            ["record", binary] => Self::Record { binary: binary.into() },
            ["check", tag] => Self::Check { tag: (*tag).to_owned() },
            ["collect"] => Self::Collect,
            ["draft"] => Self::Draft,
            _ => {
                let (skips, rest): (Vec<&str>, Vec<&str>) = arguments.iter().partition(|word| **word == "--skip-advisories");
                Self::All { skips_advisories: !skips.is_empty(), program: Program::parse(&rest)? }
            }
        })
    }
}

/// # Errors
/// The commit is not fit for a release, or a step fails.
pub fn run(root: &Path, arguments: &[String]) -> Result<()> {
    let collect = || publish::collect(root, &package::output_directory(root)?, VERSION);
    match Task::parse(&arguments.iter().map(String::as_str).collect::<Vec<_>>()).context(USAGE)? {
        Task::All { skips_advisories, program } => release_here(root, &program, skips_advisories),
        Task::Audit => audit(root),
        Task::Record { binary } => {
            formats::check_tools(root, VERSION)?;
            formats::record(root, VERSION, &build_from_these_sources(root, &Program::Given(binary))?)
        }
        Task::Check { tag } => {
            ensure!(tag == format!("v{VERSION}"), "the tag is {tag}, but Cargo.toml has the version {VERSION}");
            check_commit(root, VERSION)?;
            formats::check_recorded(root, VERSION)?;
            check_all_dependencies(root, false)
        }
        Task::Collect => collect().map(|files| print_paths(&files)),
        Task::Draft => publish::draft(root, VERSION, &collect()?),
    }
}

/// Runs every check, even if an earlier check fails.
fn audit(root: &Path) -> Result<()> {
    let results = [patches::check(root), check_all_dependencies(root, false), edited_crates::check(root)];
    let errors: Vec<_> = results.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")).collect();
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    Ok(())
}

/// Prints the paths of the files for this machine. What can be refused is refused before the build.
fn release_here(root: &Path, program: &Program, skips_advisories: bool) -> Result<()> {
    check_commit(root, VERSION)?;
    check_all_dependencies(root, skips_advisories)?;
    formats::check_tools(root, VERSION)?;
    test::native_packages(root)?;
    let binary = build_from_these_sources(root, program)?;
    package::pack(root, &binary, &package::pack_engines(root, &binary)?)?;
    let archives = vec![Platform::HOST.archive(VERSION), platform::engine_archive(VERSION)];
    let files = publish::add_installer_and_checksums(root, &package::output_directory(root)?, archives)?;
    formats::record(root, VERSION, &binary)?;
    print_paths(&files);
    let changed = git(root, &["status", "--short"])?;
    if !changed.is_empty() {
        eprintln!("release: test and commit the recorded formats:\n{changed}");
    }
    eprintln!("next: git tag v{VERSION}, and push the tag");
    Ok(())
}

fn print_paths(files: &[PathBuf]) {
    files.iter().for_each(|file| println!("{}", file.display()));
}

fn build_from_these_sources(root: &Path, program: &Program) -> Result<PathBuf> {
    let binary = program.build(root)?;
    let version: Value = serde_json::from_str(&process::output(Command::new(&binary).args(["version", "--client", "-o", "json"]))?)?;
    check_origin(root, version["client"]["commit"].as_str()).with_context(|| format!("{} is not of this commit", binary.display()))?;
    Ok(binary)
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

fn check_all_dependencies(root: &Path, skips_advisories: bool) -> Result<()> {
    let manifests = [root.join("Cargo.toml"), engines::javascript_manifest(root)?];
    manifests.iter().try_for_each(|manifest| check_dependencies(root, manifest, &cargo_deny()?, skips_advisories))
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
    check(&["advisories"])
        .context("an advisory applies, or the database is unreachable; `cargo xtask release --skip-advisories` omits this check")
}

/// The formats are committed after the program is built, so its commit may be an earlier one with the same sources.
fn check_origin(root: &Path, commit: Option<&str>) -> Result<()> {
    let commit = commit.context("it names no commit")?;
    let changed = git(root, &[&["diff", "--name-only", commit, "HEAD", "--"], &PROGRAM_SOURCES[..]].concat())?;
    ensure!(changed.is_empty(), "these have changed since {commit}:\n{changed}");
    Ok(())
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
            let Some(Task::All { skips_advisories, .. }) = Task::parse(&line.split(' ').collect::<Vec<_>>()) else { panic!("{line}") };
            check_dependencies(directory.path(), Path::new("Cargo.toml"), &offline, skips_advisories)
        };
        assert!(check("--no-profile").unwrap_err().to_string().contains("--skip-advisories"));
        check("--binary shoal --skip-advisories").unwrap();
    }
}
