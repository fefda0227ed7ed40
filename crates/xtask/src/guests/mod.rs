//! `cargo xtask guests`: builds the sample apps as WebAssembly components. Must never change the system outside the user's own directories.

mod languages;
mod target;

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::SystemTime,
};

use anyhow::{Context, Result, bail, ensure};

use crate::process;
use target::TARGET;

/// Variables for builds for this machine: compiler flags, target, compiler wrapper.
const HOST_ONLY: [&str; 5] =
    ["RUSTFLAGS", "CARGO_ENCODED_RUSTFLAGS", "CARGO_BUILD_TARGET", "CARGO_BUILD_RUSTFLAGS", "RUSTC_WORKSPACE_WRAPPER"];

/// Extensions of the files that go into a guest: code, and what it embeds.
const SOURCES: [&str; 9] = ["rs", "toml", "lock", "html", "css", "js", "mjs", "json", "svg"];

/// Guests that no test uses, which are built only by name.
const NAMED_ONLY: [&str; 1] = ["calls"];

const USAGE: &str = "usage: cargo xtask guests [--languages] [NAME…]
  builds sample-apps/ for wasm32-wasip2 and prints the paths of the components
  NAME          a directory of sample-apps/, like `hello` or `drones`, or one component of an app, like `drones-api`; default: all but `calls`
  --languages   build the JavaScript and Python guests instead, with tools from npm and PyPI in the user's cache; skips guests whose tools are unavailable";

/// `cargo xtask guests …`: builds the selected guests and prints one path per line.
pub fn command(root: &Path, arguments: &[String]) -> Result<()> {
    let (selection, names) = parse(arguments)?;
    let built = match selection {
        Selection::Languages => languages::build(root, &names)?,
        Selection::Rust => build(root, &names)?,
    };
    for path in built {
        println!("{}", path.display());
    }
    Ok(())
}

/// Builds all outdated guests but [`NAMED_ONLY`]; returns their components.
///
/// # Errors
/// There is no compiler for the target, or a guest does not compile.
pub fn run(root: &Path) -> Result<Vec<PathBuf>> {
    build(root, &[])
}

/// Builds the outdated guests of `names`.
///
/// # Errors
/// As [`run`].
pub fn build_named(root: &Path, names: &[&str]) -> Result<Vec<PathBuf>> {
    build(root, &names.iter().map(|&name| name.to_owned()).collect::<Vec<_>>())
}

/// Builds the guest `name` in JavaScript or Python if it is outdated.
///
/// # Errors
/// Its tool cannot be had, or it does not build.
pub fn build_language(root: &Path, name: &str) -> Result<PathBuf> {
    try_build_language(root, name)?.with_context(|| format!("`{name}` cannot be built without its tool"))
}

/// The same; `None` if its tool cannot be had.
///
/// # Errors
/// It does not build.
pub fn try_build_language(root: &Path, name: &str) -> Result<Option<PathBuf>> {
    Ok(languages::build(root, &[name.to_owned()])?.pop())
}

/// The selected kind of guests.
enum Selection {
    Rust,
    Languages,
}

fn parse(arguments: &[String]) -> Result<(Selection, Vec<String>)> {
    let mut selection = Selection::Rust;
    let mut names = Vec::new();
    for argument in arguments {
        match argument.as_str() {
            "--languages" => selection = Selection::Languages,
            flag if flag.starts_with('-') => bail!(USAGE),
            name => names.push(name.to_owned()),
        }
    }
    Ok((selection, names))
}

fn build(root: &Path, names: &[String]) -> Result<Vec<PathBuf>> {
    let apps = root.join("sample-apps");
    let guests = select(&apps, names)?;
    let outputs: Vec<PathBuf> = guests.iter().map(|(name, directory)| output(&apps, name, directory)).collect();
    // Cargo would compile a current guest again if the other selected packages enable more features of its dependencies.
    let sources_changed = newest_source(&apps)?;
    let is_outdated = |output: &Path| !is_fresh(output, sources_changed);
    let outdated: Vec<_> = guests.into_iter().map(|(name, _)| name).zip(&outputs).filter(|(_, output)| is_outdated(output)).collect();
    if !outdated.is_empty() {
        target::require()?;
        let start = SystemTime::now();
        compile(&apps, &outdated.iter().map(|(name, _)| name.clone()).collect::<Vec<_>>())?;
        for (_, output) in outdated {
            ensure!(output.is_file(), "the build went through, but {} is missing", output.display());
            // A source that changes during the build is newer than this time.
            fs::File::create(stamp(output))?.set_modified(start)?;
        }
    }
    Ok(outputs)
}

/// Path of the component of the guest `name`. Libraries have underscores in their file name where the package has hyphens; programs keep hyphens.
fn output(apps: &Path, name: &str, directory: &Path) -> PathBuf {
    let is_library = directory.join("src/lib.rs").is_file();
    let stem = if is_library { name.replace('-', "_") } else { name.to_owned() };
    apps.join(format!("target/{TARGET}/release/{stem}.wasm"))
}

/// Package and directory of the guests to build: those of `names`, or all but [`NAMED_ONLY`].
fn select(apps: &Path, names: &[String]) -> Result<Vec<(String, PathBuf)>> {
    let known = discover(apps)?;
    if names.is_empty() {
        return Ok(known.into_iter().filter(|(package, _)| !NAMED_ONLY.contains(&package.as_str())).collect());
    }
    let mut selected = Vec::new();
    for name in names {
        let before = selected.len();
        let matching = known.iter().filter(|(package, directory)| *package == name || directory.parent() == Some(&apps.join(name)));
        selected.extend(matching.map(|(package, directory)| (package.clone(), directory.clone())));
        if selected.len() == before {
            bail!("there is no guest `{name}` in sample-apps/; there are {}", known.into_keys().collect::<Vec<_>>().join(", "));
        }
    }
    Ok(selected)
}

/// A directory with a `Cargo.toml` is a guest, unless it is a workspace of its own. An app of several components has them one level down,
/// as packages `APP-COMPONENT`; a library there that is no `cdylib` is code that they share.
fn discover(apps: &Path) -> Result<BTreeMap<String, PathBuf>> {
    let mut guests = BTreeMap::new();
    for (app, directory) in subdirectories(apps)? {
        if let Ok(manifest) = fs::read_to_string(directory.join("Cargo.toml")) {
            guests.extend((!manifest.contains("[workspace]")).then_some((app, directory)));
            continue;
        }
        for (component, directory) in subdirectories(&directory)? {
            let manifest = fs::read_to_string(directory.join("Cargo.toml"));
            if manifest.is_ok_and(|text| text.contains("cdylib") || directory.join("src/main.rs").is_file()) {
                guests.insert(format!("{app}-{component}"), directory);
            }
        }
    }
    Ok(guests)
}

fn subdirectories(directory: &Path) -> Result<Vec<(String, PathBuf)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).with_context(|| format!("listing {}", directory.display()))? {
        let entry = entry?;
        if entry.path().is_dir() {
            found.push((entry.file_name().to_string_lossy().into_owned(), entry.path()));
        }
    }
    Ok(found)
}

/// Runs cargo in `apps`, without the [`HOST_ONLY`] variables.
fn compile(apps: &Path, guests: &[String]) -> Result<()> {
    eprintln!("guests: building {}", guests.join(", "));
    let mut command = process::cargo();
    command.current_dir(apps).args(["build", "--release", "--locked", "--target", TARGET]);
    command.arg("--target-dir").arg(apps.join("target"));
    for guest in guests {
        command.args(["--package", guest]);
    }
    for host_only in HOST_ONLY {
        command.env_remove(host_only);
    }
    process::run(&mut command)
}

/// The file whose modification time is the start of the last build of `output`; cargo does not touch an unchanged output.
fn stamp(output: &Path) -> PathBuf {
    output.with_extension("built")
}

/// True if `output` exists and its build started after the last change to the sources.
fn is_fresh(output: &Path, sources_changed: SystemTime) -> bool {
    let built = fs::metadata(stamp(output)).and_then(|metadata| metadata.modified());
    output.is_file() && built.is_ok_and(|built| sources_changed <= built)
}

fn newest_source(directory: &Path) -> Result<SystemTime> {
    let mut newest = SystemTime::UNIX_EPOCH;
    for entry in fs::read_dir(directory).with_context(|| format!("listing {}", directory.display()))? {
        let (path, kind) = entry.and_then(|entry| Ok((entry.path(), entry.file_type()?)))?;
        let is_source = path.extension().is_some_and(|extension| SOURCES.iter().any(|known| extension == *known));
        if kind.is_dir() && !path.ends_with("target") && !path.ends_with("node_modules") {
            newest = newest.max(newest_source(&path)?);
        } else if kind.is_file() && is_source {
            newest = newest.max(fs::metadata(&path)?.modified()?);
        }
    }
    Ok(newest)
}

#[cfg(test)]
mod tests {
    use std::{fs, time::Duration};

    use super::*;

    #[test]
    fn changed_sources_make_outputs_stale() {
        let apps = tempfile::tempdir().unwrap();
        let source = apps.path().join("hello/src/main.rs");
        fs::create_dir_all(source.parent().unwrap()).unwrap();
        fs::write(&source, "fn main() {}").unwrap();
        let output = apps.path().join("hello.wasm");
        let is_current = || is_fresh(&output, newest_source(apps.path()).unwrap());
        assert!(!is_current(), "a missing output is stale");
        fs::write(stamp(&output), "").unwrap();
        assert!(!is_current(), "a stamp alone is no output");
        fs::write(&output, "").unwrap();
        assert!(is_current());
        let later = SystemTime::now() + Duration::from_secs(5);
        fs::File::options().write(true).open(&source).unwrap().set_modified(later).unwrap();
        assert!(!is_current());
    }

    #[test]
    fn unknown_guest_error_lists_the_known_ones() {
        let apps = tempfile::tempdir().unwrap();
        for name in ["hello", "echo"] {
            fs::create_dir(apps.path().join(name)).unwrap();
            fs::write(apps.path().join(name).join("Cargo.toml"), "").unwrap();
        }
        assert_eq!(packages(apps.path(), &[]), ["echo", "hello"]);
        let error = select(apps.path(), &["helo".into()]).unwrap_err().to_string();
        assert_eq!(error, "there is no guest `helo` in sample-apps/; there are echo, hello");
    }

    #[test]
    fn app_name_selects_its_components() {
        let apps = tempfile::tempdir().unwrap();
        for (directory, manifest) in [("shop/web", "cdylib"), ("shop/api", "cdylib"), ("shop/shared", ""), ("shop-p3", "")] {
            fs::create_dir_all(apps.path().join(directory)).unwrap();
            fs::write(apps.path().join(directory).join("Cargo.toml"), manifest).unwrap();
        }
        assert_eq!(packages(apps.path(), &[]), ["shop-api", "shop-p3", "shop-web"]);
        assert_eq!(packages(apps.path(), &["shop".into()]), ["shop-api", "shop-web"]);
        assert_eq!(packages(apps.path(), &["shop-web".into()]), ["shop-web"]);
    }

    #[test]
    fn guest_of_a_benchmark_is_built_only_by_name() {
        let apps = process::root().join("sample-apps");
        assert!(!packages(&apps, &[]).contains(&"calls".to_owned()));
        assert_eq!(packages(&apps, &["calls".into()]), ["calls"]);
    }

    fn packages(apps: &Path, names: &[String]) -> Vec<String> {
        select(apps, names).unwrap().into_iter().map(|(package, _)| package).collect()
    }
}
