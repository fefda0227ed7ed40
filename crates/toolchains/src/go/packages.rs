//! Refuses programs that Go would build into something else than their authors meant.

use std::{path::Path, process::Stdio};

use anyhow::Context as _;
use serde::Deserialize;

use super::installation::Installation;
use crate::{error::Error, progress::Progress};

/// Packages that compile, but fail at their usual purpose.
const UNSUPPORTED: [(&str, &str); 2] = [
    ("github.com/mattn/go-sqlite3", "needs cgo, so opening a database will fail; use modernc.org/sqlite, PostgreSQL or an `upstream`"),
    // The drivers of modernc and glebarez both import it.
    ("modernc.org/sqlite/lib", "keeps its databases only in a Volume; add their directory to the `paths` of a `volume`"),
];

/// It compiles for WASI, but needs its files for Linux. go/adapt/variants.go gives the reason.
const MYSQL_DRIVER: &str = "github.com/go-sql-driver/mysql";

/// What the build must know about the packages of a program.
pub struct Imports {
    pub uses_os: bool,
    pub needs_adapter: bool,
}

/// What `go list` says.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Package {
    import_path: String,
    name: String,
    standard: bool,
    go_files: Vec<String>,
    cgo_files: Vec<String>,
}

pub fn check(go: &Installation, target: &Path, entry: &Path, progress: Progress<'_>) -> Result<Imports, Error> {
    let with_cgo = list(go, target, "1")?;
    if let Some(Package { name, .. }) = with_cgo.last().filter(|last| !["main", ""].contains(&last.name.as_str())) {
        let message = format!("{} is the package `{name}`, not a program", entry.display());
        return Err(Error::usage(message, "name the directory of a main package: shoal componentize ./cmd/api"));
    }
    for (name, problem) in UNSUPPORTED.iter().filter(|(name, _)| with_cgo.iter().any(|package| package.import_path == *name)) {
        progress(&format!("warning: {name} {problem}"));
    }
    // Without cgo Go leaves out the files that use it, in silence. That is right only if others take their place.
    for package in with_cgo.iter().filter(|package| !package.standard && !package.cgo_files.is_empty()) {
        let without = list(go, Path::new(if package.name == "main" { "." } else { &package.import_path }), "0")?;
        if without.last().is_none_or(|pure| pure.go_files.iter().all(|file| package.go_files.contains(file))) {
            let message = format!("the package {} uses cgo, which no sandbox can run", package.import_path);
            return Err(Error::new(message, "replace it with a pure Go package"));
        }
    }
    let uses = |path: &str| with_cgo.iter().any(|package| package.import_path == path);
    Ok(Imports { uses_os: uses("os"), needs_adapter: uses(MYSQL_DRIVER) })
}

/// The package comes after its dependencies. The build reports their errors.
fn list(go: &Installation, target: &Path, cgo: &str) -> Result<Vec<Package>, Error> {
    let mut command = go.command();
    command.args(["list", "-e", "-deps", "-json=ImportPath,Name,Standard,GoFiles,CgoFiles"]).arg(target).env("CGO_ENABLED", cgo);
    let output = command.stderr(Stdio::inherit()).output().context("starting Go")?;
    if !output.status.success() {
        return Err(Error::new("Go cannot list the packages of the program", "see its errors above"));
    }
    let packages = serde_json::Deserializer::from_slice(&output.stdout).into_iter().collect::<Result<_, _>>();
    Ok(packages.context("reading the list of packages")?)
}
