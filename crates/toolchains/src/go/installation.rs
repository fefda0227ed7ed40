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
/// The newest that Shoal was tested with. A later one is used if the patches apply.
const MINOR_VERSION_TESTED: u32 = 27;

pub const TESTED_ADVICE: &str = "update Shoal, or build with Go 1.24 to 1.27: GOTOOLCHAIN=go1.27.3";

pub struct Installation {
    /// Like `go1.24.3`.
    pub version: String,
    pub minor_version: u32,
    pub root: PathBuf,
    /// GOOS and GOARCH of this machine.
    host: [String; 2],
    package: PathBuf,
}

impl Installation {
    /// Go reads go.mod for this, and may download a newer toolchain.
    pub fn for_package(package: &Path) -> Result<Self, Error> {
        let output = match Command::new("go").args(["env", "GOVERSION", "GOROOT", "GOHOSTOS", "GOHOSTARCH"]).current_dir(package).output() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(Error::new("Go programs cannot be built on this machine", ADVICE));
            }
            output => output.context("starting Go")?,
        };
        let said = String::from_utf8_lossy(&output.stdout);
        let (true, &[version, root, system, architecture]) = (output.status.success(), said.lines().collect::<Vec<_>>().as_slice()) else {
            return Err(Error::new(format!("`go env` failed: {}", String::from_utf8_lossy(&output.stderr).trim()), ""));
        };
        let Some(minor_version) = minor_version(version).filter(|minor| *minor >= MINOR_VERSION_MIN) else {
            return Err(Error::new(format!("{version} cannot build a component"), ADVICE));
        };
        let host = [system, architecture].map(str::to_owned);
        Ok(Self { version: version.to_owned(), minor_version, root: root.into(), host, package: package.to_owned() })
    }

    pub fn is_tested(&self) -> bool {
        self.minor_version <= MINOR_VERSION_TESTED
    }

    /// Go for WASI, in the directory of the package.
    pub fn command(&self) -> Command {
        self.command_of(&self.root.join("bin/go"))
    }

    /// Go for this machine, in the directory of a module of Shoal, and without the settings of the project.
    pub fn native_command(&self, module: &Path) -> Command {
        let mut go = self.command();
        go.envs(["GOOS", "GOARCH"].into_iter().zip(&self.host)).env("PWD", module).current_dir(module);
        go.envs([("GOFLAGS", "-buildvcs=false"), ("GOWORK", "off"), ("GO111MODULE", "on")]);
        go
    }

    /// A program in the environment of [`Self::command`].
    pub fn command_of(&self, program: &Path) -> Command {
        let mut go = Command::new(program);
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
