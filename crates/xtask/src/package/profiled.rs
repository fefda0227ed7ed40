//! The program for packages, built with profile-guided optimization: two builds with a run under load between them. Owns both builds and the profile;
//! must never depend on the other contents of a package.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::SystemTime,
};

use anyhow::{Context, Result, ensure};

use super::{profdata, training};
use crate::process;

/// Counters are inserted before link-time optimization, so the first build records the same profile without it, in much less time.
/// These are compiler flags, because other settings in the cargo profile would give the functions other names.
const WITHOUT_LTO: [&str; 2] = ["-Clinker-plugin-lto=no", "-Clto=off"];

/// Cargo ignores `strip` in a profile with package overrides. Function names stay for backtraces; line tables would double the download.
const STRIP: &str = "-Cstrip=debuginfo";

/// Builds the program and returns its path.
///
/// # Errors
/// A build fails, or the profile cannot be recorded: a program without it would be slower than the manual says.
pub fn build(root: &Path) -> Result<PathBuf> {
    let merge = profdata::find()?;
    eprintln!("package: building twice, with a run under load between: 40 to 90 minutes on two cores");
    // The processes of a node start in its data directory, where a worker may write only to `worker/`.
    let trained = compile(root, &[&["-Cprofile-generate=worker"], &WITHOUT_LTO[..]].concat())?;
    let profile = trained.with_file_name("shoal.profdata");
    // A new profile would rebuild everything.
    if modified(&profile) < modified(&trained) {
        train(root, &trained, &merge, &profile).context("recording the profile")?;
    }
    compile(root, &[&format!("-Cprofile-use={}", profile.display())])
}

/// Writes the profile of `trained` under load to `profile`.
fn train(root: &Path, trained: &Path, merge: &Path, profile: &Path) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let counts = training::run(root, trained, directory.path())?;
    // rustc only warns about a profile that it cannot read, so an interrupted merge must leave none.
    let partial = profile.with_extension("partial");
    // A sparse profile omits the functions that never ran. With a count of zero, they would be optimized for size and become slower.
    process::run(Command::new(merge).args(["merge", "--sparse", "--output"]).arg(&partial).args(counts))?;
    let functions = process::output(Command::new(merge).args(["show", "--covered"]).arg(&partial))?;
    let missing = missing_modules(&functions, &training::MODULES);
    ensure!(missing.is_empty(), "the profile has no counts for {}: check that the load runs this code", missing.join(", "));
    Ok(fs::rename(partial, profile)?)
}

/// The `modules` that contain none of the `functions`, which are mangled names.
fn missing_modules<'a>(functions: &str, modules: &[&'a str]) -> Vec<&'a str> {
    let mangle = |module: &str| module.split("::").map(|name| format!("{}{name}", name.len())).collect::<String>();
    modules.iter().copied().filter(|module| !functions.contains(&mangle(module))).collect()
}

/// Modification time of the file; the epoch if it is missing.
fn modified(path: &Path) -> SystemTime {
    path.metadata().and_then(|file| file.modified()).unwrap_or(SystemTime::UNIX_EPOCH)
}

/// Builds the program with `flags` for the compiler, in addition to `RUSTFLAGS`.
fn compile(root: &Path, flags: &[&str]) -> Result<PathBuf> {
    let host = process::host_target()?;
    let mut cargo = process::cargo();
    // With an explicit target, the flags do not apply to build scripts and procedural macros.
    cargo.args(["build", "--locked", "--package", "shoal", "--release", "--target", &host]);
    let given = std::env::var("RUSTFLAGS").unwrap_or_default();
    let all: Vec<&str> = given.split_whitespace().chain([STRIP]).chain(flags.iter().copied()).collect();
    cargo.env("CARGO_ENCODED_RUSTFLAGS", all.join("\x1f"));
    process::run(cargo.current_dir(root))?;
    Ok(process::target_directory(root).join(host).join("release/shoal"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_the_modules_without_counts() {
        let functions =
            "_ZN7gateway4mesh7forward17h0123456789abcdefE\n_RNvNtCs1a_7runtime10reuse_pool4take\n_RNvNtCs2b_6server6stores3get\n";
        assert!(missing_modules(functions, &["gateway::mesh", "server::stores"]).is_empty());
        assert_eq!(missing_modules(functions, &["gateway::mesh", "runtime::reuse", "worker::mesh"]), ["runtime::reuse", "worker::mesh"]);
    }
}
