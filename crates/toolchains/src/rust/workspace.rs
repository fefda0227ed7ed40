//! What Cargo knows about a project: its programs, and the crates of its lock file.

use std::{
    fs, io,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::Context as _;
use serde::Deserialize;

use super::{crates::LockedCrate, installation::missing_rust};
use crate::{error::Error, progress::Progress};

/// The end of Cargo's id for its default registry, also if a mirror serves it.
const DEFAULT_REGISTRY: &str = "/crates.io-index";

pub struct Workspace {
    pub root: PathBuf,
    pub target_directory: PathBuf,
    pub programs: Vec<Program>,
}

/// A binary or an example of a member.
#[derive(Debug, Default)]
pub struct Program {
    pub name: String,
    pub is_example: bool,
    /// The file with `main`.
    pub source: PathBuf,
    /// The directory of its package.
    pub directory: PathBuf,
    /// The direct dependencies of its package.
    pub dependencies: Vec<String>,
    /// The directories of its package and of the local packages that it uses.
    pub local_packages: Vec<PathBuf>,
    pub(super) package_id: String,
    pub(super) required_features: Vec<String>,
    /// Whether `cargo run` in its package selects it from several binaries, or its source is src/main.rs.
    pub(super) is_default: bool,
}

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
    workspace_root: PathBuf,
    target_directory: PathBuf,
}

#[derive(Deserialize)]
struct Package {
    id: String,
    name: String,
    version: String,
    source: Option<String>,
    manifest_path: PathBuf,
    default_run: Option<String>,
    targets: Vec<Target>,
    dependencies: Vec<Dependency>,
}

#[derive(Deserialize)]
struct Target {
    name: String,
    kind: Vec<String>,
    src_path: PathBuf,
    #[serde(default, rename = "required-features")]
    required_features: Vec<String>,
}

#[derive(Deserialize)]
struct Dependency {
    name: String,
    /// None unless it is for tests or for the build script.
    kind: Option<String>,
    path: Option<PathBuf>,
}

#[derive(Deserialize)]
struct LockFile {
    package: Vec<LockEntry>,
}

#[derive(Deserialize)]
struct LockEntry {
    name: String,
    version: String,
    source: Option<String>,
    checksum: Option<String>,
}

impl Workspace {
    /// The workspace that contains `entry`. Nothing is downloaded or written.
    pub fn around(entry: &Path) -> Result<Self, Error> {
        let path = resolved(entry)?;
        let directory = if path.is_dir() { &path } else { path.parent().unwrap_or(&path) };
        let Metadata { packages, workspace_root, target_directory } = metadata(directory, &["--no-deps"], "see its errors above")?;
        let programs = packages.iter().flat_map(|package| package.programs(&packages)).collect();
        Ok(Self { root: workspace_root, target_directory, programs })
    }

    /// The program whose source is `entry`, or the only or the default binary in that directory.
    pub fn program_at(&self, entry: &Path) -> Result<&Program, Error> {
        let mut path = resolved(entry)?;
        if path.ends_with("Cargo.toml") {
            path.pop();
        }
        match select(&self.programs, &path)[..] {
            [only] => Ok(only),
            [] => Err(Error::usage(
                format!("{} has no binary", entry.display()),
                "name the directory of a package with `fn main`, or that source file; build a `cdylib` with `cargo build --target wasm32-wasip2`",
            )),
            ref several => {
                let shown = |program: &&Program| entry_of(program, entry, &path);
                let names: Vec<_> = several.iter().map(shown).collect();
                let example = names.iter().find(|name| name.contains("server")).unwrap_or(&names[0]);
                let help = format!("name the source file of the server, such as {example}");
                Err(Error::usage(format!("the project has several programs: {}", names.join(", ")), help))
            }
        }
    }

    /// The crates from the default registry, for every platform and feature: Cargo checks them all against the lock file.
    pub(super) fn locked_crates(&self, progress: Progress<'_>) -> Result<Vec<LockedCrate>, Error> {
        let path = self.root.join("Cargo.lock");
        let flags: &[&str] = if path.exists() { &["--all-features", "--locked"] } else { &["--all-features"] };
        if !path.exists() {
            progress("the project has no Cargo.lock, so Cargo writes one");
        }
        let help =
            "see its errors above; if Cargo.toml has changed, run `cargo fetch` to update Cargo.lock, which this build never changes";
        let packages = metadata(&self.root, flags, help)?.packages;
        let lock: LockFile = toml::from_str(&fs::read_to_string(path).context("reading Cargo.lock")?).context("reading Cargo.lock")?;
        let locked = |Package { name, version, source, manifest_path, .. }: Package| {
            let entry = lock.package.iter().find(|entry| (&entry.name, &entry.version, &entry.source) == (&name, &version, &source))?;
            source.filter(|source| source.ends_with(DEFAULT_REGISTRY))?;
            Some(LockedCrate { name, version, checksum: entry.checksum.clone(), directory: manifest_path.parent()?.to_owned() })
        };
        Ok(packages.into_iter().filter_map(locked).collect())
    }
}

impl Package {
    fn directory(&self) -> &Path {
        self.manifest_path.parent().expect("a manifest is in a directory")
    }

    fn normal_dependencies(&self) -> impl Iterator<Item = &Dependency> {
        self.dependencies.iter().filter(|dependency| dependency.kind.is_none())
    }

    fn programs(&self, members: &[Self]) -> Vec<Program> {
        let targets = self.targets.iter().filter(|target| target.kind == ["bin"] || target.kind == ["example"]);
        let program = |target: &Target| Program {
            name: target.name.clone(),
            is_example: target.kind == ["example"],
            source: target.src_path.canonicalize().unwrap_or_else(|_| target.src_path.clone()),
            directory: self.directory().to_owned(),
            dependencies: self.normal_dependencies().map(|dependency| dependency.name.clone()).collect(),
            local_packages: self.local_packages(members),
            package_id: self.id.clone(),
            required_features: target.required_features.clone(),
            is_default: self.default_run.as_ref().map_or_else(|| target.src_path.ends_with("src/main.rs"), |name| *name == target.name),
        };
        targets.map(program).collect()
    }

    fn local_packages(&self, members: &[Self]) -> Vec<PathBuf> {
        let (mut found, mut pending) = (Vec::new(), vec![self.directory()]);
        while let Some(directory) = pending.pop() {
            if !found.iter().any(|known| known == directory) {
                found.push(directory.to_owned());
                let dependencies = members.iter().filter(|member| member.directory() == directory).flat_map(Self::normal_dependencies);
                pending.extend(dependencies.filter_map(|dependency| dependency.path.as_deref()));
            }
        }
        found
    }
}

/// The candidates for `path`, from the most specific rule that has any.
fn select<'a>(programs: &'a [Program], path: &Path) -> Vec<&'a Program> {
    let rules: [&dyn Fn(&Program) -> bool; 4] = [
        &|program| program.source == path,
        &|program| !program.is_example && program.directory == path && program.is_default,
        &|program| !program.is_example && program.directory == path,
        &|program| !program.is_example && program.directory.starts_with(path),
    ];
    let matches = rules.iter().map(|rule| programs.iter().filter(|program| rule(program)).collect::<Vec<_>>());
    matches.into_iter().find(|found| !found.is_empty()).unwrap_or_default()
}

/// The source of `program`, spelled like `entry`, which stands for `directory`.
fn entry_of(program: &Program, entry: &Path, directory: &Path) -> String {
    let base = if entry.ends_with("Cargo.toml") { entry.with_file_name("") } else { entry.to_owned() };
    base.join(program.source.strip_prefix(directory).unwrap_or(&program.source)).display().to_string()
}

fn resolved(entry: &Path) -> anyhow::Result<PathBuf> {
    entry.canonicalize().with_context(|| format!("reading {}", entry.display()))
}

fn metadata(directory: &Path, flags: &[&str], help: &str) -> Result<Metadata, Error> {
    let mut cargo = Command::new("cargo");
    cargo.args(["metadata", "--format-version=1"]).args(flags).current_dir(directory).stderr(Stdio::inherit());
    let output = match cargo.output() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(missing_rust()),
        output => output.context("starting Cargo")?,
    };
    if !output.status.success() {
        return Err(Error::new(format!("Cargo cannot read the project in {}", directory.display()), help));
    }
    Ok(serde_json::from_slice(&output.stdout).context("reading the output of `cargo metadata`")?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_selects_the_most_specific_programs() {
        let programs =
            [("api", "src/main.rs"), ("api", "src/bin/seed.rs"), ("api", "examples/demo.rs"), ("tools", "a.rs"), ("tools", "b.rs")];
        let programs = programs.map(|(package, file)| Program {
            name: file.to_owned(),
            is_example: file.starts_with("examples"),
            is_default: file == "src/main.rs",
            source: format!("/shop/{package}/{file}").into(),
            directory: format!("/shop/{package}").into(),
            ..Program::default()
        });
        for (path, expected) in [
            ("/shop/api", "src/main.rs"),
            ("/shop/api/src/bin/seed.rs", "src/bin/seed.rs"),
            ("/shop/api/examples/demo.rs", "examples/demo.rs"),
            ("/shop/api/src/lib.rs", ""),
            ("/shop/tools", "a.rs b.rs"),
            ("/shop", "src/main.rs src/bin/seed.rs a.rs b.rs"),
        ] {
            let names: Vec<_> = select(&programs, Path::new(path)).iter().map(|program| program.name.as_str()).collect();
            assert_eq!(names.join(" "), expected, "{path}");
        }
    }
}
