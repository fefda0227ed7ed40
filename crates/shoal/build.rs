//! Sets `SHOAL_COMMIT` to the commit that is built. It is in this crate, so that a new commit compiles no other.

use std::{path::Path, process::Command};

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // Sources from an archive may lie in a repository of something else.
    let is_tracked = git(&["ls-files", "--error-unmatch", "Cargo.toml"]).is_some();
    let Some(commit) = git(&["rev-parse", "HEAD"]).filter(|_| is_tracked) else { return };
    println!("cargo::rustc-env=SHOAL_COMMIT={commit}");
    for name in ["HEAD", "refs/heads"] {
        // Cargo takes a missing path for changed.
        if let Some(path) = git(&["rev-parse", "--git-path", name]).filter(|path| Path::new(path).exists()) {
            println!("cargo::rerun-if-changed={path}");
        }
    }
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
