//! The program of the previous release: built once from its commit, and kept in the user's cache. Must never touch the working tree or its target
//! directory.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};

use crate::process;

/// Release 0.5.0.
pub const COMMIT: &str = "9bae5bff0380b29dbff53ce501f226ab2a29bedd";

/// The release build of `commit` of the clone at `root`.
///
/// # Errors
/// The clone lacks the commit, or it does not build.
pub fn build(root: &Path, commit: &str, cache: &Path) -> Result<PathBuf> {
    let home = cache.join("releases").join(commit);
    let program = home.join("shoal");
    if program.is_file() {
        return Ok(program);
    }
    process::output(git(root).args(["cat-file", "-e", &format!("{commit}^{{commit}}")])).with_context(|| {
        format!(
            "the previous release, commit {commit}, is not in this clone: run `git fetch --unshallow`, or name its program with --previous"
        )
    })?;
    eprintln!("rehearse: building the previous release once, into {}", home.display());
    // The directory has a fixed name, so that an interrupted build goes on where it was.
    let sources = home.join("sources");
    fs::create_dir_all(&sources).with_context(|| format!("making {}", sources.display()))?;
    let archive = sources.join("sources.tar");
    process::run(git(root).args(["archive", "--output"]).arg(&archive).arg(commit))?;
    process::run(Command::new("tar").args(["--extract", "--file"]).arg(&archive).current_dir(&sources))?;
    let mut cargo = process::cargo();
    process::run(cargo.args(["build", "--release", "--locked", "--package", "shoal", "--target-dir", "target"]).current_dir(&sources))?;
    fs::rename(sources.join("target/release/shoal"), &program).context("keeping the program of the previous release")?;
    fs::remove_dir_all(&sources).with_context(|| format!("removing {}", sources.display()))?;
    Ok(program)
}

fn git(directory: &Path) -> Command {
    let mut command = Command::new("git");
    command.current_dir(directory);
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn builds_the_commit_once_and_names_a_missing_one() {
        let [clone, cache] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let write = |name: &str, text: &str| fs::write(clone.path().join(name), text).unwrap();
        write(
            "Cargo.toml",
            "[workspace]\n[package]\nname = 'shoal'\nversion = '0.1.0'\nedition = '2024'\n[[bin]]\nname = 'shoal'\npath = 'main.rs'\n",
        );
        write("Cargo.lock", "version = 4\n\n[[package]]\nname = \"shoal\"\nversion = \"0.1.0\"\n");
        write("main.rs", "fn main() { print!(\"released\") }");
        let run = |line: &str| process::output(git(clone.path()).args(line.split(' '))).unwrap();
        run("init");
        run("add .");
        let tree = run("write-tree");
        let commit = run(&format!("-c user.name=a -c user.email=a@example.com commit-tree -m release {}", tree.trim()));
        write("main.rs", "work in progress");

        let error = build(clone.path(), COMMIT, cache.path()).unwrap_err().to_string();
        assert!(error.contains("is not in this clone") && error.contains("--previous"), "{error}");
        let program = build(clone.path(), commit.trim(), cache.path()).unwrap();
        assert_eq!(process::output(&mut Command::new(&program)).unwrap(), "released");
        assert_eq!(build(Path::new("no clone"), commit.trim(), cache.path()).unwrap(), program);
    }
}
