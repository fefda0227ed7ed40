//! Finds the version of Go that a package asks for.

use std::{
    io,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Context as _;

use crate::error::Error;

pub const ADVICE: &str = "Go 1.24 or later is needed: `brew install go`, `sudo snap install go --classic`, or see https://go.dev/dl";

/// The first with `go:wasmexport`.
const MINOR_VERSION_MIN: u32 = 24;

pub struct Installation {
    /// Like `go1.24.3`.
    pub version: String,
    pub root: PathBuf,
    package: PathBuf,
}

impl Installation {
    /// Go reads go.mod for this, and may download a newer toolchain.
    pub fn for_package(package: &Path) -> Result<Self, Error> {
        let output = match Command::new("go").args(["env", "GOVERSION", "GOROOT"]).current_dir(package).output() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(Error::new("Go programs cannot be built on this machine", ADVICE));
            }
            output => output.context("starting Go")?,
        };
        let said = String::from_utf8_lossy(&output.stdout);
        let Some((version, root)) = said.trim_end().split_once('\n').filter(|_| output.status.success()) else {
            return Err(Error::new(format!("`go env` failed: {}", String::from_utf8_lossy(&output.stderr).trim()), ""));
        };
        if minor_version(version) < Some(MINOR_VERSION_MIN) {
            return Err(Error::new(format!("{version} cannot build a component"), ADVICE));
        }
        Ok(Self { version: version.to_owned(), root: root.into(), package: package.to_owned() })
    }

    /// Go for WASI, in the directory of the package.
    pub fn command(&self) -> Command {
        let mut go = Command::new(self.root.join("bin/go"));
        go.envs([("GOOS", "wasip1"), ("GOARCH", "wasm"), ("CGO_ENABLED", "0"), ("GOTOOLCHAIN", "local")]);
        go.env("GOROOT", &self.root).env("PWD", &self.package).current_dir(&self.package);
        go
    }
}

fn minor_version(version: &str) -> Option<u32> {
    version.split_once("go1.")?.1.split(|letter: char| !letter.is_ascii_digit()).next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_and_previews_have_a_minor_version() {
        let versions = ["go1.9", "go1.24.3", "go1.27rc1", "devel go1.28-abcdef", "gccgo"];
        assert_eq!(versions.map(minor_version), [Some(9), Some(24), Some(27), Some(28), None]);
    }
}
